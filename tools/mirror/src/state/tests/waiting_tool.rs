//! Which references in the count of ocfs2-tools delay a leave.

use super::*;

/// The state of a host that has joined A and B. Each device has the name of its volume.
fn joined() -> MirrorState {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0]);
    cluster.hosts[0].daemon.take().unwrap().state
}

fn view(references: i16, open_devices: Option<Vec<OpenDevice>>) -> ToolView {
    ToolView { references, open_devices, has_superblock: false }
}

/// A process that waits for other nodes has this device open.
fn open(device: &str) -> OpenDevice {
    OpenDevice { name: device.into(), may_wait_for_tree: false }
}

fn waits(state: &mut MirrorState, seconds: u64, view: &ToolView) -> bool {
    state.has_waiting_tool(Duration::from_secs(seconds), "A", view)
}

#[test]
fn a_reference_counts_only_while_an_active_process_has_the_volume_open() {
    let mut state = joined();

    assert!(waits(&mut state, 0, &view(1, Some([open("B"), open("A")].into()))));
    assert!(waits(&mut state, 1000, &view(1, Some([open("A")].into()))));
    assert!(!waits(&mut state, 1000, &view(1, Some([open("B")].into()))));
    assert!(!waits(&mut state, 1000, &view(1, Some(Vec::new()))));
}

#[test]
fn without_a_reference_only_a_mount_counts() {
    let mut state = joined();

    assert!(!waits(&mut state, 0, &view(0, Some([open("A")].into()))));
    assert!(!waits(&mut state, 0, &view(0, None)));
    assert!(waits(&mut state, 0, &ToolView { has_superblock: true, ..view(0, None) }));
}

#[test]
fn a_reference_of_an_unknown_owner_counts_for_70_s() {
    let blocked_by_tree = OpenDevice { may_wait_for_tree: true, ..open("A") };

    for open_devices in [None, Some([open("unexamined")].into()), Some([blocked_by_tree].into())] {
        let mut state = joined();
        let view = view(1, open_devices);

        assert!(waits(&mut state, 100, &view), "{view:?}");
        assert!(waits(&mut state, 169, &view), "{view:?}");
        assert!(!waits(&mut state, 170, &view), "{view:?}");
    }
}

#[test]
fn a_known_tool_outlasts_an_unknown_one() {
    let mut state = joined();
    let view = view(2, Some([open("A"), open("unexamined")].into()));

    assert!(waits(&mut state, 0, &view));
    assert!(waits(&mut state, 1000, &view));
}

#[test]
fn the_70_s_begin_again_when_the_count_changes() {
    let mut state = joined();
    assert!(waits(&mut state, 0, &view(1, None)));

    assert!(waits(&mut state, 60, &view(2, None)));

    assert!(waits(&mut state, 129, &view(2, None)));
    assert!(!waits(&mut state, 130, &view(2, None)));
}

#[test]
fn the_70_s_begin_again_after_all_owners_were_known() {
    let mut state = joined();
    assert!(waits(&mut state, 0, &view(1, None)));

    assert!(!waits(&mut state, 1, &view(1, Some(Vec::new()))));

    assert!(waits(&mut state, 100, &view(1, None)));
}

#[test]
fn the_70_s_begin_again_at_an_event_of_the_local_node_but_not_of_a_peer() {
    let mut state = joined();
    assert!(waits(&mut state, 0, &view(1, None)));

    state.handle_event(Duration::from_secs(100), "A", Some(num(0)), user_event(1, Edge::Down));
    assert!(!waits(&mut state, 100, &view(1, None)));

    state.handle_event(Duration::from_secs(100), "A", Some(num(0)), user_event(0, Edge::Down));
    assert!(waits(&mut state, 100, &view(1, None)));
}
