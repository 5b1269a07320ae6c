//! Stresses a mount with eight processes that are killed at random. At the end, the tree, the events and the
//! status must agree.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use uo2cb_test_support::poll::until;

use crate::node::callers::event_checker::{Member, Watcher, member};
use crate::node::callers::running_node::RunningNode;
use crate::node::callers::stress_workers::Workers;
use crate::node::callers::worker::{SHARED, SHARED_NODE};

const PROCESSES: usize = 8;

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn tree_events_and_status_agree_after_many_processes() {
    let seconds = std::env::var("UO2CB_STRESS_SECONDS").map_or(5, |value| value.parse().unwrap());
    stress(Duration::from_secs(seconds), 1);
}

/// A small leak needs many calls before it exceeds the limit on memory growth, so this test runs for a
/// minute.
#[test]
#[ignore = "host tier: takes a minute"]
fn the_daemon_does_not_grow_under_sustained_load() {
    stress(Duration::from_secs(60), 2);
}

fn stress(time: Duration, seed: u64) {
    let env = RunningNode::mountable();
    let watcher = Watcher::start(env.client());
    let mut workers = Workers::start(env.mount.clone(), PROCESSES, seed);

    // Warm up before measuring memory, because buffers and caches still grow at the start.
    workers.work(time / 4, &watcher);
    let start = env.resident_kib();
    workers.work(time - time / 4, &watcher);
    let end = env.resident_kib();
    workers.stop(&watcher);
    assert!(workers.all_finished_with("end"));
    watcher.check();

    let mut tree = BTreeSet::new();
    walk(&env.mount, &env.mount, &mut tree);
    let links: BTreeSet<Member> = tree.iter().filter_map(|name| member(name)).collect();
    assert_eq!(tree, expected_tree(&workers, &tree));
    let log = watcher.log.lock().unwrap();
    assert_eq!(log.up, links, "events, and links in the tree");
    assert_eq!(members_in_status(&env), links, "status, and links in the tree");
    until("all calls have been answered", || env.client().status().unwrap()["waiting"] == 0);

    println!(
        "{} events, {} kills, slowest call {:?}, memory {start} to {end} KiB",
        log.events, workers.kills, workers.slowest
    );
    assert!(end < start + 8 * 1024, "the daemon grew from {start} to {end} KiB");
}

/// The entries that [`walk`] must find after the workers have stopped.
fn expected_tree(workers: &Workers, actual: &BTreeSet<String>) -> BTreeSet<String> {
    let mut expected = workers.names();
    expected
        .extend(["cluster", "cluster/c", "cluster/c/node", "cluster/c/heartbeat", SHARED].map(str::to_owned));
    expected.extend([SHARED_NODE.to_owned(), format!("{SHARED_NODE}#")]);

    // All workers create and remove this symlink, so it may or may not exist at the end. The caller
    // checks that the events agree with the tree.
    let common = format!("{SHARED}/s1");
    if actual.contains(&common) {
        expected.insert(common);
    }
    expected
}

fn members_in_status(env: &RunningNode) -> BTreeSet<Member> {
    let status = env.client().status().unwrap();
    let text = |value: &serde_json::Value| value.as_str().unwrap().to_owned();

    let mut members = BTreeSet::new();
    for region in status["regions"].as_array().unwrap() {
        for node in region["up"].as_array().unwrap() {
            members.insert((text(&region["name"]), text(&node["name"])));
        }
    }
    members
}

/// Collects the paths of the directories and symlinks below `dir`. A node that has a number gets a second
/// entry, `PATH#`. Also checks that each symlink points to the node of the same name.
fn walk(root: &Path, dir: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let kind = entry.file_type().unwrap();
        let name = path.strip_prefix(root).unwrap().to_str().unwrap().to_owned();
        if kind.is_dir() {
            walk(root, &path, found);
        } else if kind.is_symlink() {
            let last = name.rsplit('/').next().unwrap();
            let body = fs::read_link(&path).unwrap();
            assert_eq!(body, Path::new("../../../../cluster/c/node").join(last));
        } else {
            if entry.file_name() == "num" && fs::read_to_string(&path).unwrap() != "0\n" {
                found.insert(format!("{}#", name.trim_end_matches("/num")));
            }
            continue;
        }
        found.insert(name);
    }
}
