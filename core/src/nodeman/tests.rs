//! Tests of the node manager's log records and status. The results of file operations are tested in
//! `tests/system/model` and `tests/data/conformance`.

use alloc::string::ToString;
use alloc::vec::Vec;

use super::ClusterFile;
use crate::testing::{Harness, name};
use crate::{Action, Errno, Note, Refusal, View};

#[test]
fn with_a_peer_connected_idle_and_keepalive_keep_their_values() {
    let mut manager = super::NodeManager { connected_peers: 1, ..super::NodeManager::default() };
    manager.make_cluster(crate::ItemId(1), &name("c")).unwrap();
    let mut effects = super::Effects::default();
    for (file, what) in
        [(ClusterFile::IdleTimeout, "idle timeout"), (ClusterFile::KeepaliveDelay, "keepalive delay")]
    {
        assert_eq!(manager.store_cluster(file, b"40000", &mut effects), Err(Refusal::PeerConnected));
        // The message matches the kernel's, including the double space.
        let line = alloc::format!(
            "o2net: cannot change {what} after the first peer has agreed to it.  1 connected peers"
        );
        let logged = effects.take().into_iter().map(|effect| match effect {
            crate::effect::Effect::Note(note) => note.to_string(),
            other => panic!("{other:?}"),
        });
        assert_eq!(logged.collect::<Vec<_>>(), [line]);
    }
    let mut store = |file, data: &[u8]| manager.store_cluster(file, data, &mut super::Effects::default());
    assert_eq!(store(ClusterFile::IdleTimeout, b"30000"), Ok(()));
    assert_eq!(store(ClusterFile::KeepaliveDelay, b"2000"), Ok(()));
    assert_eq!(store(ClusterFile::ReconnectDelay, b"9"), Ok(()));
    assert_eq!(store(ClusterFile::IdleTimeout, b"0"), Err(Refusal::TimeoutZero));
}

#[test]
fn fence_method_is_logged_only_when_it_changes() {
    let mut harness = Harness::user();
    harness.write("cluster/c/fence_method", "reset\n").unwrap();
    assert!(harness.log_records().is_empty());
    harness.write("cluster/c/fence_method", "panic\n").unwrap();
    assert_eq!(harness.log_lines(), ["ocfs2: Changing fence method to panic"]);
}

#[test]
fn stale_listen_result_is_logged_and_ignored() {
    let mut harness = Harness::user();
    harness.write("cluster/c/node/n0/local", "0").unwrap();
    let request = harness.submit_local("n0", "1");
    harness.listening(request, Ok(()));
    harness.log.clear();
    harness.listening(request, Err(Errno(98)));
    assert_eq!(harness.log, [Action::Note(Note::Stale(request))]);
    assert_eq!(harness.read("cluster/c/node/n0/local"), "1\n");
}

#[test]
fn change_is_attributed_to_the_deferred_rmdir() {
    let mut harness = Harness::user();
    harness.write("cluster/c/node/n0/local", "0").unwrap();
    let store = harness.submit_local("n0", "1");
    let rmdir = harness.submit_rmdir("cluster/c/node/n0");
    harness.log.clear();
    harness.listening(store, Ok(()));
    let changes = harness.log.iter().filter_map(|action| match action {
        Action::Changed { view: View::Config, request, .. } => Some(*request),
        _ => None,
    });
    assert_eq!(changes.collect::<Vec<_>>(), [Some(rmdir)]);
}

#[test]
fn status_lists_configured_nodes() {
    let harness = Harness::user();
    let cluster = harness.engine.cluster().unwrap();
    assert_eq!(cluster.name.as_bytes(), b"c");
    let nodes = cluster
        .nodes()
        .map(|node| (node.name.to_string(), node.num.unwrap().get(), cluster.local() == Some(node)));
    let nodes: Vec<_> = nodes.collect();
    assert_eq!(nodes[0], ("n0".to_string(), 0, true));
    assert_eq!(nodes[3], ("n3".to_string(), 3, false));
}

#[test]
fn node_does_not_become_local_if_its_address_cannot_be_bound() {
    let mut harness = Harness::disk();
    harness.node(0);
    let request = harness.submit_local("n0", "1");

    harness.listening(request, Err(Errno::EADDRINUSE));

    assert_eq!(harness.done(request), Some(Err(Refusal::System(Errno::EADDRINUSE))));
    assert_eq!(harness.read("cluster/c/node/n0/local"), "0\n");
}

#[test]
fn node_becomes_local_only_when_its_own_address_is_bound() {
    let mut harness = Harness::disk();
    (0..2).for_each(|num| harness.node(num));
    let withdrawn = harness.submit_local("n0", "1");
    harness.write("cluster/c/node/n0/local", "0").unwrap();
    let current = harness.submit_local("n1", "1");

    harness.listening(withdrawn, Ok(()));
    assert_eq!(harness.read("cluster/c/node/n1/local"), "0\n");

    harness.listening(current, Ok(()));
    assert_eq!(harness.read("cluster/c/node/n1/local"), "1\n");
}

#[test]
fn node_name_has_at_most_64_bytes() {
    let mut harness = Harness::disk();
    let path = |length| alloc::format!("cluster/c/node/{}", "n".repeat(length));

    assert_eq!(harness.mkdir(&path(64)), Ok(()));
    assert_eq!(harness.mkdir(&path(65)), Err(Refusal::NodeNameTooLong));
}
