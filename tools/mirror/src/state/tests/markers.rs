//! Single histories for the rules of the markers and the links. In most, only host 0 runs, and the test writes the
//! markers of node 1. That node's boots have the IDs 7, 8 and 9.

use super::super::marker::HOLD;
use super::search::{acknowledging, marker, waiting};
use super::*;

impl Cluster {
    /// Only host 0 runs. It has mounted `volumes`.
    fn alone(volumes: &[usize]) -> Self {
        let mut cluster = Self::new();
        cluster.crash(1);
        cluster.crash(2);
        for &volume in volumes {
            cluster.mount_on(volume, &[0]);
        }
        cluster
    }

    fn put(&mut self, volume: usize, node: usize, marker: Marker) {
        marker.encode(num(node), &mut self.slots[volume][node]);
    }

    fn slot(&self, volume: usize, node: usize) -> Marker {
        Marker::decode(&self.slots[volume][node])
    }

    /// Node 1 writes markers for 10 s. All markers of one boot have the same generation.
    fn peer_writes(&mut self, volume: usize, boot: u64) {
        for _ in 0..5 {
            self.put(volume, 1, marker(boot, boot, self.slot(volume, 1).seq.max(boot) + 1));
            self.run(4);
        }
    }

    fn peer_joins(&mut self, volume: usize, boot: u64) {
        self.link(0, volume, 1);
        self.peer_writes(volume, boot);
    }

    /// Node 1 has rebooted, and replaces its marker with a waiting one.
    fn peer_waits(&mut self, volume: usize) {
        let generation = self.slot(volume, 1).waiting_generation();
        self.put(volume, 1, waiting(marker(8, generation, generation)));
    }

    /// Runs until the kernel of host 0 lacks node 1, and returns whether that has happened.
    fn peer_goes_down(&mut self) -> bool {
        (0..100).any(|_| {
            self.tick();
            !self.hosts[0].live().contains(num(1))
        })
    }

    fn confirms_death(&self, volume: usize) -> bool {
        self.slot(volume, 0).acknowledges(num(1), self.slot(volume, 1).token())
    }

    fn asks_to_hold(&self, volume: usize) -> bool {
        self.slot(volume, 0).acknowledges(num(1), HOLD)
    }
}

fn death_in_a_waits_for_b() -> (String, Obstacle) {
    ("A".into(), Obstacle::PendingDeath(num(1), ["B".into()].into()))
}

#[test]
fn a_link_and_an_unlink_return_when_the_kernel_has_followed() {
    let mut cluster = Cluster::alone(&[A]);

    for (edge, is_up) in [(Edge::Up, true), (Edge::Down, false)] {
        cluster.hosts[0].is_kernel_stalled = true;
        cluster.queue_event(0, A, 1, edge);
        cluster.run(20);
        cluster.hosts[0].is_kernel_stalled = false;
        cluster.complete_calls(0);

        assert_eq!(cluster.hosts[0].live().contains(num(1)), is_up);
    }
}

#[test]
fn the_link_of_a_rebooted_node_returns_when_it_can_mount() {
    let mut cluster = Cluster::alone(&[A]);
    cluster.reboot(0);

    cluster.begin_link(0, A, 0);
    cluster.complete_calls(0);

    assert!(cluster.mount(0, A));
}

#[test]
fn a_refused_join_returns_early_and_writes_no_marker() {
    let mut cluster = Cluster::alone(&[]);

    cluster.begin_link(0, A, 0);
    cluster.peer_writes(A, 7);

    assert!(cluster.is_idle(0));
    assert_eq!(cluster.slot(A, 0), Marker::default());
}

#[test]
fn a_peer_needs_an_entry_in_the_kernel_to_become_live_but_not_to_stay_live() {
    let mut cluster = Cluster::alone(&[A]);
    cluster.link(0, A, 1);

    cluster.state_mut(0).set_configured(NodeSet::EMPTY);
    cluster.link(0, A, 2);

    assert_eq!(cluster.state(0).heartbeats("A"), [num(1)].into_iter().collect());
}

#[test]
fn a_node_that_moves_to_another_region_keeps_its_heartbeat_until_it_is_live_there() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(A, 7);
    cluster.hosts[0].is_kernel_stalled = true;
    cluster.peer_writes(B, 7);

    cluster.put(A, 1, marker(7, 0, 99));
    cluster.begin_unlink(0, A, 1);
    cluster.peer_writes(B, 7);

    assert!(cluster.state(0).heartbeats("A").contains(num(1)));
}

#[test]
fn links_that_are_replaced_region_by_region_deliver_the_death_with_the_last_unlink() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.crash(1);
    cluster.relink(0, A, 1);

    cluster.begin_unlink(0, B, 1);
    cluster.complete_calls(0);

    assert!(!cluster.has_dead_member(0, A, 1));
}

#[test]
fn a_first_link_during_a_pending_death_is_held_back() {
    let mut cluster = Cluster::alone(&[A, B, C]);
    cluster.peer_joins(A, 7);
    cluster.peer_joins(B, 7);
    cluster.unlink(0, A, 1);

    cluster.link(0, C, 1);
    cluster.begin_unlink(0, B, 1);

    assert!(cluster.peer_goes_down());
}

#[test]
fn a_user_that_is_first_linked_after_its_reboot_is_recovered() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(A, 7);
    cluster.peer_writes(B, 7);
    cluster.settle();

    cluster.link(0, B, 1);
    cluster.unlink(0, A, 1);
    assert_eq!(cluster.state(0).obstacles(), [death_in_a_waits_for_b()]);

    cluster.peer_waits(B);
    assert!(cluster.peer_goes_down());
}

#[test]
fn a_user_that_was_never_linked_is_recovered_once_its_marker_stops() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(A, 7);
    cluster.peer_writes(B, 7);

    cluster.begin_unlink(0, A, 1);
    cluster.peer_writes(B, 7);
    assert!(cluster.hosts[0].live().contains(num(1)));

    assert!(cluster.peer_goes_down());
}

#[test]
fn a_link_in_a_recreated_region_is_held_back() {
    let mut cluster = Cluster::alone(&[A]);
    cluster.peer_joins(A, 7);
    cluster.link(0, B, 1);
    cluster.unlink(0, B, 1);
    cluster.hosts[0].daemon.as_mut().unwrap().has_region[B] = false;
    cluster.settle();

    cluster.join(0, B, &[0, 1]);
    cluster.begin_unlink(0, A, 1);

    assert!(cluster.peer_goes_down());
}

#[test]
fn a_link_after_a_slow_leave_is_held_back() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(A, 7);
    cluster.peer_joins(B, 7);
    cluster.begin_unlink(0, B, 1);
    cluster.peer_writes(B, 7);
    cluster.put(B, 1, marker(7, 0, 99));
    cluster.settle();

    cluster.link(0, B, 1);
    cluster.begin_unlink(0, A, 1);

    assert!(cluster.peer_goes_down());
}

#[test]
fn a_link_long_after_the_final_marker_of_an_earlier_boot_is_no_reboot() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.put(B, 1, marker(7, 0, 99));
    cluster.link(0, C, 1);
    cluster.peer_writes(A, 8);
    cluster.settle();

    cluster.link(0, B, 1);

    assert_eq!(cluster.state(0).obstacles(), [("A".into(), Obstacle::UnlinkedKernel(num(1)))]);
}

#[test]
fn an_older_marker_on_a_copy_is_no_reboot() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(A, 8);
    cluster.peer_joins(B, 8);

    cluster.put(B, 1, marker(7, 1, 1));
    cluster.settle();

    assert_eq!(cluster.state(0).obstacles(), []);
}

#[test]
fn an_unlink_that_arrives_after_the_next_join_does_not_evict_the_new_incarnation() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(A, 7);
    cluster.peer_joins(B, 8);

    for volume in [B, A] {
        cluster.begin_unlink(0, volume, 1);
        cluster.peer_writes(B, 8);
    }

    assert!(cluster.hosts[0].live().contains(num(1)));
}

#[test]
fn an_unlinked_node_that_continues_or_resumes_its_markers_closes_the_volume() {
    for pause in [0, 100] {
        let mut cluster = Cluster::alone(&[A]);
        cluster.peer_joins(A, 7);

        cluster.begin_unlink(0, A, 1);
        cluster.run(pause);
        cluster.peer_writes(A, 7);

        assert_eq!(cluster.state(0).closure("A"), Some(Closure::UnseenUser(num(1))));
    }
}

#[test]
fn a_relinked_node_that_has_written_during_a_stall_is_not_dead() {
    let mut cluster = Cluster::alone(&[A]);
    cluster.peer_joins(A, 7);
    cluster.hosts[0].is_disk_failed[A] = true;
    cluster.relink(0, A, 1);
    cluster.peer_writes(A, 7);

    cluster.hosts[0].is_disk_failed[A] = false;

    assert!(!cluster.peer_goes_down());
}

#[test]
fn an_unlinked_node_without_any_marker_is_dead_until_it_writes_a_final_one() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.link(0, A, 1);
    cluster.link(0, B, 1);

    cluster.unlink(0, A, 1);
    assert_eq!(cluster.state(0).obstacles(), [death_in_a_waits_for_b()]);

    cluster.put(A, 1, marker(7, 0, 99));
    cluster.settle();
    assert_eq!(cluster.state(0).obstacles(), []);
}

#[test]
fn a_crash_between_two_reads_is_a_new_death_and_the_survivor_asks_before_it_holds_the_link_back() {
    let mut cluster = Cluster::alone(&[A]);
    cluster.peer_joins(A, 7);
    cluster.unlink(0, A, 1);
    cluster.link(0, A, 1);

    cluster.put(A, 1, waiting(marker(9, 100, 100)));
    cluster.until(|cluster| cluster.asks_to_hold(A));

    assert!(cluster.state(0).heartbeats("A").contains(num(1)));
    assert!(cluster.peer_goes_down());
}

/// Node 1 has died, and has new links in A and B. Only that in A is held back, because the disk of B hangs.
fn with_one_of_two_links_held_back() -> Cluster {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(A, 7);
    cluster.peer_joins(B, 7);
    cluster.relink(0, B, 1);
    cluster.hosts[0].is_disk_hung[B] = true;
    cluster.relink(0, A, 1);

    assert!(cluster.asks_to_hold(A));
    assert!(cluster.state(0).obstacles().contains(&death_in_a_waits_for_b()));
    cluster
}

#[test]
fn a_hold_lasts_until_the_other_region_has_one_too() {
    let mut cluster = with_one_of_two_links_held_back();

    cluster.hosts[0].is_disk_hung = [true, false, false];

    assert!(cluster.peer_goes_down());
}

#[test]
fn a_hold_ends_if_the_node_has_joined_the_other_region() {
    let mut cluster = with_one_of_two_links_held_back();
    cluster.peer_writes(B, 8);

    cluster.hosts[0].is_disk_hung[B] = false;

    assert!(!cluster.peer_goes_down());
    assert!(!cluster.asks_to_hold(A));
}

#[test]
fn a_joining_node_obeys_a_hold_that_crosses_its_first_marker() {
    let mut cluster = Cluster::alone(&[B]);
    cluster.peer_joins(A, 7);
    cluster.hosts[0].is_write_stalled[A] = true;
    cluster.link(0, A, 0);

    cluster.put(A, 1, acknowledging(marker(7, 7, 50), 0, HOLD));
    cluster.hosts[0].is_write_stalled[A] = false;
    cluster.settle();
    assert!(!cluster.hosts[0].has_joined(A));

    cluster.peer_writes(A, 7);
    assert!(cluster.hosts[0].has_joined(A));
}

#[test]
fn a_death_on_an_unmounted_volume_is_confirmed_at_once() {
    let mut cluster = Cluster::alone(&[A]);
    cluster.peer_joins(A, 7);
    cluster.unmount(0, A);

    cluster.peer_waits(A);
    cluster.settle();

    assert!(cluster.confirms_death(A));
}

#[test]
fn a_death_that_is_pending_on_another_volume_is_confirmed_only_in_a_final_marker() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(B, 7);
    cluster.peer_joins(A, 7);
    cluster.unmount(0, A);

    cluster.peer_waits(A);
    cluster.settle();
    assert!(!cluster.confirms_death(A));

    cluster.leave(0, A, &[]);
    assert!(cluster.confirms_death(A));
}

#[test]
fn a_view_of_the_kernel_from_before_the_death_confirms_nothing() {
    let mut cluster = Cluster::alone(&[A]);
    let later = cluster.hosts[0].uptime + Duration::from_secs(100);
    let markers = [cluster.slot(A, 0), waiting(marker(8, 20, 20))].into();

    let read = MarkerRead { began: later, ended: later, unix: later, markers };
    let written = cluster.state_mut(0).markers_read("A", &read).unwrap();

    assert!(!written.acknowledges(num(1), 20));
}

#[test]
fn a_rebooted_node_ignores_a_marker_that_is_reported_dead_unless_it_has_linked_that_node() {
    for (linked_in, joins) in [(A, false), (B, true)] {
        let mut cluster = Cluster::alone(&[A]);
        cluster.reboot(0);
        cluster.put(A, 1, marker(7, 7, 20));
        cluster.put(A, 2, acknowledging(marker(5, 0, 30), 1, 20));

        cluster.link(0, linked_in, 1);
        cluster.link(0, A, 0);

        assert_eq!(cluster.hosts[0].has_joined(A), joins);
    }
}

#[test]
fn the_saved_state_of_version_0_9_1_keeps_a_pending_death() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.peer_joins(A, 7);
    cluster.peer_joins(B, 7);
    cluster.unlink(0, A, 1);

    cluster.kill_daemon(0);
    // These bytes have the `seq` of the first peer.
    cluster.hosts[0].regions[A].as_mut().unwrap().saved[9..13].fill(0);
    cluster.start_daemon(0);
    cluster.settle();

    assert_eq!(cluster.state(0).obstacles(), [death_in_a_waits_for_b()]);
}

#[test]
fn a_marker_of_an_earlier_daemon_of_this_boot_is_not_announced_as_a_crash() {
    let mut cluster = Cluster::alone(&[]);
    cluster.put(A, 2, waiting(marker(5, 30, 30)));
    cluster.begin_link(0, A, 0);
    cluster.peer_writes(A, 7);

    cluster.put(A, 0, marker(cluster.hosts[0].boot, 3, 3));
    cluster.peer_writes(A, 7);

    assert!(cluster.slot(A, 0).is_final());
    assert!(!cluster.slot(A, 0).is_waiting());
}

#[test]
fn a_final_marker_does_not_replace_that_of_another_join() {
    let mut cluster = Cluster::alone(&[A]);
    cluster.hosts[0].is_disk_failed[A] = true;
    cluster.leave(0, A, &[]);

    cluster.put(A, 0, marker(7, 7000, 7000));
    cluster.hosts[0].is_disk_failed[A] = false;
    cluster.settle();

    assert_eq!(cluster.slot(A, 0), marker(7, 7000, 7000));
}

#[test]
fn stopped_markers_are_reported_until_they_continue() {
    let mut cluster = Cluster::alone(&[A, B, C]);
    assert_eq!(cluster.state(0).marker_failures(), []);

    cluster.hosts[0].is_disk_failed[A] = true;
    cluster.hosts[0].is_disk_hung[B] = true;
    cluster.hosts[0].is_write_stalled[C] = true;
    cluster.run(24);
    assert_eq!(
        cluster.state(0).marker_failures(),
        [
            ("A".into(), MarkerFailure::Error("I/O error".into())),
            ("B".into(), MarkerFailure::SilentDisk),
            ("C".into(), MarkerFailure::SilentDisk),
        ]
    );

    cluster.hosts[0].is_disk_failed[A] = false;
    cluster.hosts[0].is_disk_hung[B] = false;
    cluster.hosts[0].is_write_stalled[C] = false;
    cluster.settle();
    assert_eq!(cluster.state(0).marker_failures(), []);
}

#[test]
fn a_restarted_daemon_reports_a_volume_only_if_its_search_takes_too_long() {
    let mut cluster = Cluster::alone(&[A, B]);
    cluster.kill_daemon(0);
    cluster.hosts[0].is_disk_hung[B] = true;

    cluster.start_daemon(0);
    let at = cluster.hosts[0].uptime;
    cluster.state_mut(0).observe(KernelView { at, ..KernelView::default() });
    assert_eq!(cluster.state(0).marker_failures(), []);
    cluster.run(2);
    assert_eq!(cluster.state(0).marker_failures(), []);

    cluster.settle();
    assert_eq!(cluster.state(0).marker_failures(), [("B".into(), MarkerFailure::SilentDisk)]);
}
