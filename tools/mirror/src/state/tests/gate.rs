//! Single histories in which a volume is closed or opened.

use super::faults::with_separate_volumes;
use super::*;

impl Cluster {
    /// Runs until the calls of `host` have returned, and returns the number of ticks.
    #[track_caller]
    pub(super) fn complete_calls(&mut self, host: usize) -> usize {
        self.until(|cluster| cluster.is_idle(host))
    }

    pub(super) fn run(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.tick();
        }
    }

    /// Runs until `condition` holds, and returns the number of ticks.
    #[track_caller]
    pub(super) fn until(&mut self, condition: impl Fn(&Self) -> bool) -> usize {
        for ticks in 0..1000 {
            if condition(self) {
                return ticks;
            }
            self.tick();
        }
        panic!("the condition never holds");
    }

    pub(super) fn state_mut(&mut self, host: usize) -> &mut MirrorState {
        &mut self.hosts[host].daemon.as_mut().unwrap().state
    }

    /// Returns when mkdir(2) would.
    fn mkdir(&mut self, host: usize, volume: usize) {
        self.hosts[host].daemon.as_mut().unwrap().has_region[volume] = true;
        self.tick();
        self.until(|cluster| cluster.state(host).is_creation_settled(model::NAMES[volume], Duration::ZERO));
    }

    pub(super) fn is_mountable(&self, host: usize, volume: usize) -> bool {
        self.state(host).mountable_regions().get(model::NAMES[volume]) == Some(&true)
    }
}

/// Host 1 has mounted A. It has unlinked itself from B, where `program` waits for host 0. Further
/// calls in B can follow if the caller of that unlink is killed.
fn after_a_leave_with_a_waiting(program: Program) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.mount_on(A, &[1, 2]);
    cluster.mount_on(B, &[0, 1]);
    cluster.unmount(1, B);
    cluster.hosts[0].is_cut_off = true;
    cluster.begin(program, 1, B);

    cluster.begin_unlink(1, B, 1);
    cluster.complete_calls(1);
    assert!(cluster.state(1).is_leave_delayed("B"));
    cluster
}

#[test]
fn the_kernel_keeps_a_region_and_its_peers_until_a_waiting_tool_has_failed() {
    for program in [Program::Mount, Program::Fsck] {
        let mut cluster = after_a_leave_with_a_waiting(program);

        cluster.begin_unlink(1, B, 0);
        cluster.hosts[1].daemon.as_mut().unwrap().has_region[B] = false;
        cluster.run(40);
        assert_eq!(cluster.state(1).obstacles(), [("B".into(), Obstacle::WaitingTool)]);
        assert_eq!(cluster.state(1).closures(), [("B".into(), Closure::Leaving)]);

        cluster.settle();
        assert!(!cluster.hosts[1].has_joined(B));
        assert!(Marker::decode(&cluster.slots[B][1]).is_final());
    }
}

#[test]
fn a_waiting_tool_does_not_delay_the_recovery_of_another_volume() {
    let mut cluster = after_a_leave_with_a_waiting(Program::Fsck);
    cluster.crash(2);

    cluster.begin_unlink(1, A, 2);
    cluster.complete_calls(1);

    assert!(!cluster.has_dead_member(1, A, 2));
    assert!(cluster.hosts[1].waiting[B].is_some());
}

#[test]
fn a_restarted_daemon_links_the_nodes_for_which_a_tool_may_wait() {
    let mut cluster = after_a_leave_with_a_waiting(Program::Fsck);
    cluster.begin_unlink(1, B, 0);
    cluster.complete_calls(1);

    cluster.kill_daemon(1);
    cluster.start_daemon(1);
    cluster.settle();

    assert_eq!(cluster.state(1).linked_peers("B"), [num(0)].into_iter().collect());
}

#[test]
fn a_new_link_waits_for_the_tool_of_the_last_join() {
    let mut cluster = after_a_leave_with_a_waiting(Program::Fsck);

    cluster.begin_link(1, B, 1);
    cluster.run(40);
    assert!(!cluster.is_mountable(1, B));

    cluster.settle();
    assert!(cluster.is_mountable(1, B));
}

#[test]
fn a_tool_that_succeeds_after_a_leave_and_a_new_link_causes_a_self_fence() {
    let mut cluster = after_a_leave_with_a_waiting(Program::Fsck);
    cluster.begin_link(1, B, 1);
    cluster.complete_calls(1);

    cluster.hosts[0].is_cut_off = false;
    cluster.tick();

    assert_eq!(cluster.fences, [(1, B)]);
}

#[test]
fn a_disk_that_is_offline_at_the_link_cannot_be_mounted_when_it_returns() {
    let mut cluster = with_separate_volumes();
    cluster.hosts[1].are_failed_disks_offline = true;
    cluster.hosts[1].is_disk_failed[B] = true;
    cluster.link(0, B, 1);
    cluster.join(1, B, &[0, 1]);

    cluster.hosts[1].is_disk_failed[B] = false;

    assert!(!cluster.mount(1, B));
    cluster.assert_mounts(1, B);
}

#[test]
fn an_unjoined_volume_is_closed_without_a_claim_until_its_user_leaves() {
    let mut cluster = with_separate_volumes();

    cluster.mkdir(1, B);
    assert!(!cluster.hosts[1].is_device_free(B));
    cluster.settle();
    assert!(!cluster.state(1).must_claim("B"));
    assert_eq!(cluster.state(1).closures(), [("B".into(), Closure::OtherUser(num(0)))]);

    cluster.leave(0, B, &[]);
    assert!(cluster.hosts[1].is_device_free(B));
}

#[test]
fn an_idle_volume_is_open_from_its_mkdir_until_another_node_joins() {
    let mut cluster = Cluster::new();
    cluster.mount_on(A, &[1]);

    cluster.mkdir(1, B);
    assert!(cluster.hosts[1].is_device_free(B));

    cluster.begin_link(0, B, 0);
    cluster.complete_calls(0);
    assert!(!cluster.hosts[1].is_device_free(B));
}

#[test]
fn an_unjoined_volume_is_closed_while_its_disk_hangs() {
    let mut cluster = Cluster::new();
    cluster.mount_on(A, &[1]);
    cluster.hosts[1].is_disk_hung[B] = true;

    cluster.mkdir(1, B);

    assert_eq!(cluster.state(1).closure("B"), Some(Closure::Unreadable("B".into())));
    assert!(!cluster.hosts[1].is_device_free(B));
}

#[test]
fn a_lasting_claim_blocks_neither_a_join_nor_a_leave() {
    let mut cluster = Cluster::new();
    cluster.hosts[0].is_disk_exported[B] = true;

    cluster.mount_on(B, &[0]);
    cluster.leave(0, B, &[]);

    assert!(!cluster.hosts[0].has_joined(B));
}

#[test]
fn a_volume_is_claimed_during_the_join_and_free_when_the_link_returns() {
    let mut cluster = Cluster::new();
    cluster.begin_link(0, A, 0);
    cluster.until(|cluster| cluster.hosts[0].regions[A].is_some());
    assert!(cluster.hosts[0].is_claimed(A));

    cluster.hosts[0].is_disk_hung[A] = true;
    cluster.run(30);
    assert!(!cluster.is_mountable(0, A));
    assert!(!cluster.is_idle(0));

    cluster.hosts[0].is_disk_hung[A] = false;
    cluster.complete_calls(0);
    assert!(cluster.mount(0, A));
}

#[test]
fn a_claim_on_a_hung_disk_does_not_block_events() {
    let mut cluster = Cluster::new();
    cluster.begin_link(0, A, 0);
    cluster.until(|cluster| cluster.hosts[0].regions[A].is_some());

    cluster.hosts[0].is_disk_hung[A] = true;
    cluster.settle();

    assert!(cluster.is_idle(0));
}

#[test]
fn the_first_region_starts_only_behind_closed_gates() {
    let mut cluster = Cluster::new();
    cluster.hosts[0].are_gates_stalled = true;

    cluster.begin_link(0, A, 0);
    cluster.run(60);

    assert!(cluster.hosts[0].regions[A].is_none());
    assert!(!cluster.is_idle(0));
}

#[test]
fn a_leave_waits_for_the_gate_and_reports_its_failure() {
    let mut cluster = Cluster::new();
    cluster.join(0, A, &[]);
    cluster.hosts[0].are_gates_stalled = true;
    cluster.begin_unlink(0, A, 0);
    cluster.run(20);
    assert!(!cluster.is_idle(0));

    cluster.state_mut(0).set_gate("A", Gate::Failed("no memory".into()));
    cluster.complete_calls(0);

    assert!(cluster.hosts[0].has_joined(A));
    assert_eq!(cluster.state(0).obstacles(), [("A".into(), Obstacle::Failed("no memory".into()))]);
}

#[test]
fn a_mkdir_waits_for_the_gate() {
    let mut cluster = with_separate_volumes();
    cluster.hosts[1].are_gates_stalled = true;

    cluster.hosts[1].daemon.as_mut().unwrap().has_region[B] = true;
    cluster.settle();

    assert!(!cluster.state(1).is_creation_settled("B", Duration::from_secs(100)));
}

#[test]
fn a_volume_with_an_unseen_user_is_not_mountable_even_before_its_gate_closes() {
    let mut cluster = Cluster::new();
    cluster.join(0, A, &[]);
    cluster.hosts[0].are_gates_stalled = true;

    cluster.join(1, A, &[0]);

    assert_eq!(cluster.state(0).closure("A"), Some(Closure::UnseenUser(num(1))));
    assert!(!cluster.is_mountable(0, A));
}

#[test]
fn a_volume_is_closed_if_the_kernel_has_lost_its_region() {
    let mut cluster = Cluster::new();
    cluster.mount_on(A, &[1]);
    cluster.mount_on(B, &[0, 1]);
    cluster.unmount(1, B);

    cluster.hosts[1].regions[B] = None;
    cluster.tick();

    assert!(!cluster.mount(1, B));
}

#[test]
fn a_failed_start_leaves_the_volume_closed_until_the_next_link() {
    let mut cluster = with_separate_volumes();
    cluster.hosts[1].do_starts_fail = true;
    cluster.link(0, B, 1);
    cluster.join(1, B, &[0, 1]);

    cluster.hosts[1].do_starts_fail = false;
    cluster.settle();
    assert_eq!(cluster.state(1).obstacles(), [("B".into(), Obstacle::Failed("no loop device".into()))]);
    assert!(Marker::decode(&cluster.slots[B][1]).is_final());
    assert!(!cluster.mount(1, B));

    cluster.relink(1, B, 1);
    assert!(cluster.mount(1, B));
}

#[test]
fn a_shutdown_writes_a_final_marker_only_on_an_unused_volume() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.unmount(1, B);

    cluster.stop_daemon(1);

    assert!(!Marker::decode(&cluster.slots[A][1]).is_final());
    assert!(Marker::decode(&cluster.slots[B][1]).is_final());
}

#[test]
fn a_shutdown_opens_all_gates() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.relink(1, C, 1);

    cluster.state_mut(1).begin_shutdown();
    cluster.state_mut(1).shut_down(&[]);

    assert_eq!(cluster.state(1).closures(), []);
}

#[test]
fn an_unjoined_volume_is_closed_only_while_it_has_a_region_and_the_kernel_could_mount_it() {
    let mut cluster = Cluster::new();
    cluster.mount_on(B, &[0]);
    cluster.link(1, B, 0);
    assert_eq!(cluster.state(1).closure("B"), None);

    cluster.mount_on(A, &[0, 1]);
    assert_eq!(cluster.state(1).closure("B"), Some(Closure::OtherUser(num(0))));

    cluster.unlink(1, B, 0);
    cluster.hosts[1].daemon.as_mut().unwrap().has_region[B] = false;
    cluster.settle();
    assert_eq!(cluster.state(1).closure("B"), None);
}

#[test]
fn an_earlier_boot_does_not_dismiss_the_stopped_marker_of_a_later_one() {
    let mut cluster = Cluster::new();
    cluster.mount_on(A, &[0, 1]);
    cluster.reboot(1);
    cluster.unlink(0, A, 1);
    cluster.mount_on(B, &[1]);
    cluster.kill_daemon(1);

    cluster.mkdir(0, B);

    assert!(!cluster.mount(0, B));
}

#[test]
fn a_volume_stays_open_while_a_dead_node_is_unlinked() {
    let mut cluster = Cluster::new();
    cluster.mount_on(A, &[0, 1]);
    cluster.crash(1);

    cluster.begin_unlink(0, A, 1);

    for _ in 0..20 {
        cluster.tick();
        assert!(cluster.is_mountable(0, A));
    }
}

#[test]
fn a_peer_that_is_linked_during_the_start_is_live_before_the_volume_opens() {
    for delay in 0..12 {
        let mut cluster = Cluster::new();
        cluster.hosts[0].is_disk_hung[A] = true;
        cluster.link(0, A, 0);
        cluster.hosts[0].is_disk_hung[A] = false;
        cluster.until(|cluster| cluster.hosts[0].regions[A].is_some());

        cluster.run(delay);
        cluster.begin_link(0, A, 1);
        cluster.until(|cluster| cluster.state(0).closure("A").is_none());

        assert!(cluster.hosts[0].live().contains(num(1)));
    }
}

#[test]
fn a_permanent_disk_error_ends_the_join_and_leaves_the_volume_closed() {
    let mut cluster = with_separate_volumes();
    cluster.link(1, B, 1);

    cluster.state_mut(1).markers_failed("B", "two copies".into());
    cluster.leave(0, B, &[]);

    assert_eq!(cluster.state(1).obstacles(), [("B".into(), Obstacle::Failed("two copies".into()))]);
    assert_eq!(cluster.state(1).marker_writer("B"), None);
    assert!(!cluster.mount(1, B));
}

#[test]
fn a_region_with_the_disk_heartbeat_has_no_gate() {
    let mut state = MirrorState::new(1);
    let event = |state: &mut MirrorState, node, edge| {
        let event = NodeEvent { node: num(node), edge, mode: HeartbeatMode::Disk };
        state.handle_event(Duration::ZERO, "A", Some(num(0)), event);
        state.observe(KernelView::default());
    };
    event(&mut state, 0, Edge::Up);
    state.kernel_task_done("A", Err("no loop device".into()));
    state.observe(KernelView::default());

    event(&mut state, 1, Edge::Up);
    assert!(matches!(state.kernel_task(), Some((_, KernelTask::Start { .. }))));
    assert_eq!(state.closures(), []);

    state.kernel_task_done("A", Ok(()));
    event(&mut state, 1, Edge::Down);
    event(&mut state, 0, Edge::Down);
    assert_eq!(state.kernel_task(), Some(("A".into(), KernelTask::Stop)));
}
