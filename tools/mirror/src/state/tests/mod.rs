//! Tests of single histories. `random` tests many more.
#![allow(clippy::unwrap_used)]

mod crash_wait;
mod daemon;
mod faults;
mod gate;
mod markers;
mod model;
mod random;
mod search;
mod stack;
mod stored_formats;
mod waiting_tool;

use uo2cb_core::heartbeat::disk::Block;

use self::model::{ALL, Cluster, Program, num};
use super::*;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

fn user_event(node: usize, edge: Edge) -> NodeEvent {
    NodeEvent { node: num(node), edge, mode: HeartbeatMode::User }
}

impl Cluster {
    fn settle(&mut self) {
        for _ in 0..200 {
            self.tick();
        }
    }

    /// Links the `members` on `host`, and the local node last.
    fn join(&mut self, host: usize, volume: usize, members: &[usize]) {
        for &node in members.iter().filter(|node| **node != host).chain([&host]) {
            self.begin_link(host, volume, node);
        }
        self.settle();
    }

    fn relink(&mut self, host: usize, volume: usize, node: usize) {
        self.begin_unlink(host, volume, node);
        self.begin_link(host, volume, node);
        self.settle();
    }

    fn reboot(&mut self, host: usize) {
        self.crash(host);
        self.settle();
        self.boot(host);
    }

    fn with_two_mounted_volumes(members: &[usize]) -> Self {
        let mut cluster = Self::new();
        for volume in [A, B] {
            for &host in members {
                cluster.join(host, volume, members);
            }
            assert!(members.iter().all(|host| cluster.mount(*host, volume)));
        }
        cluster.settle();
        cluster
    }
}

#[test]
fn a_returning_node_waits_for_the_last_region_of_the_last_survivor() {
    let mut cluster = Cluster::with_two_mounted_volumes(&ALL);
    cluster.reboot(2);
    cluster.join(2, A, &ALL);

    for (host, volume) in [(0, A), (0, B), (1, B)] {
        cluster.relink(host, volume, 2);
        assert!(!cluster.mount(2, A));
    }
    let survivors = [num(1)].into_iter().collect();
    assert_eq!(cluster.state(2).obstacles(), [("A".into(), Obstacle::Unacknowledged(survivors))]);
    assert!(
        cluster
            .state(1)
            .obstacles()
            .contains(&("B".into(), Obstacle::PendingDeath(num(2), ["A".into()].into())))
    );

    cluster.relink(1, A, 2);
    assert!(cluster.mount(2, A));
}

#[test]
fn a_volume_cannot_be_mounted_before_the_kernel_has_the_peers() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0]);
    cluster.begin_link(0, A, 1);
    cluster.begin_link(1, A, 0);
    cluster.begin_link(1, A, 1);

    let is_mounted = (0..200).any(|_| {
        cluster.tick();
        cluster.mount(1, A)
    });

    assert!(is_mounted);
}

#[test]
fn a_node_stays_up_until_the_stack_unlinks_it() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.reboot(1);

    cluster.join(1, A, &[0, 1]);
    cluster.join(1, B, &[0, 1]);
    cluster.relink(0, A, 1);

    assert!(cluster.has_dead_member(0, B, 1));
}

#[test]
fn a_restarted_daemon_keeps_a_link_held_back() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.reboot(1);
    cluster.relink(0, A, 1);

    cluster.kill_daemon(0);
    cluster.start_daemon(0);
    cluster.relink(0, B, 1);

    assert!(!cluster.has_dead_member(0, A, 1));
    assert!(cluster.state(0).heartbeats("A").contains(num(1)));
}

#[test]
fn a_hung_volume_does_not_delay_the_recovery_of_another() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.hosts[0].is_disk_hung[B] = true;
    cluster.crash(1);

    cluster.begin_unlink(0, B, 1);
    cluster.begin_unlink(0, A, 1);
    cluster.settle();

    assert!(!cluster.has_dead_member(0, A, 1));
}

#[test]
fn a_node_that_rejoins_a_hung_volume_is_not_evicted() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.hosts[0].is_disk_hung[A] = true;
    cluster.unmount(1, A);
    cluster.relink(1, A, 1);
    cluster.relink(0, A, 1);
    assert!(cluster.mount(1, A));

    cluster.unmount(1, B);
    cluster.begin_unlink(1, B, 1);
    cluster.begin_unlink(0, B, 1);
    cluster.settle();

    assert!(cluster.hosts[0].live().contains(num(1)));
}

#[test]
fn a_join_on_a_hung_volume_returns_and_continues_later() {
    let mut cluster = Cluster::new();
    cluster.hosts[0].is_disk_hung[A] = true;
    cluster.join(0, A, &[]);
    assert_eq!(cluster.state(0).obstacles(), [("A".into(), Obstacle::SilentDevices(["A".into()].into()))]);

    cluster.hosts[0].is_disk_hung[A] = false;
    cluster.settle();

    assert!(cluster.mount(0, A));
}

#[test]
fn a_second_host_with_the_same_number_is_refused() {
    let mut cluster = Cluster::new();
    cluster.begin_link(0, A, 0);

    for seq in 1..100 {
        Block { seq, node: 0, generation: 7, dead_ms: 0 }.encode(&mut cluster.slots[A][0]);
        cluster.tick();
        assert_eq!(Block::decode(&cluster.slots[A][0]).block.seq, seq);
    }

    assert_eq!(cluster.state(0).obstacles(), [("A".into(), Obstacle::DuplicateNumber(num(0)))]);
}

#[test]
fn a_marker_is_a_valid_heartbeat_block_for_earlier_versions() {
    let cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    let mut slot = cluster.slots[A][1];
    let marker = Marker::decode(&slot);

    Marker::tag(&mut slot, 7);

    assert_eq!(Marker::decode(&slot), marker);
    for found in [slot, cluster.slots[A][1]].map(|slot| Block::decode(&slot)) {
        assert!(found.good);
        assert_eq!((found.block.node, found.block.generation), (1, marker.generation));
    }
}

#[test]
fn a_mounted_volume_needs_its_pinned_global_regions_and_at_least_one() {
    let mut state = MirrorState::new(1);
    let names = ["A", "B", "C", "D"].map(|name| (String::from(name), num(0)));
    for (name, _) in &names {
        state.local_event(Duration::ZERO, name, num(0), Edge::Up, HeartbeatMode::Disk);
        state.kernel_task_done(name, Ok(()));
    }

    assert_eq!(state.region_to_fence_for(&names[..3], true, true, |_| true, |name| name == "D"), None);
    assert_eq!(state.region_to_fence_for(&names[..2], true, true, |_| true, |name| name == "B"), Some("B"));
    assert_eq!(state.region_to_fence_for(&names, true, true, |_| true, |_| false), Some("A"));
    assert_eq!(state.region_to_fence_for(&names, true, false, |_| false, |_| false), None);
}
