//! Single histories with faults. The model itself panics if a mount loses data, or if a live node is evicted.

use super::*;

impl Cluster {
    pub(super) fn mount_on(&mut self, volume: usize, members: &[usize]) {
        for &host in members {
            self.join(host, volume, members);
        }
        assert!(members.iter().all(|host| self.mount(*host, volume)));
        self.settle();
    }

    pub(super) fn link(&mut self, host: usize, volume: usize, node: usize) {
        self.begin_link(host, volume, node);
        self.settle();
    }

    pub(super) fn unlink(&mut self, host: usize, volume: usize, node: usize) {
        self.begin_unlink(host, volume, node);
        self.settle();
    }

    /// The `peers` unlink `host` after it has unlinked itself.
    pub(super) fn leave(&mut self, host: usize, volume: usize, peers: &[usize]) {
        self.unmount(host, volume);
        for &other in [host].iter().chain(peers) {
            self.unlink(other, volume, host);
        }
    }

    pub(super) fn is_idle(&self, host: usize) -> bool {
        self.hosts[host].daemon.as_ref().unwrap().events.is_empty()
    }

    #[track_caller]
    pub(super) fn assert_mounts(&mut self, host: usize, volume: usize) {
        for _ in 0..10 {
            self.settle();
        }
        let obstacles = [0, 1].map(|host| self.state(host).obstacles());
        assert!(self.mount(host, volume), "{obstacles:?} {:?}", self.state(host).obstacles());
    }
}

#[test]
fn after_a_power_failure_each_node_can_take_one_volume() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.reboot(0);
    cluster.reboot(1);
    cluster.mount_on(A, &[1]);

    cluster.join(0, B, &[0]);

    cluster.assert_mounts(0, B);
}

#[test]
fn a_node_that_left_with_a_failed_disk_does_not_keep_others_out() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.unmount(1, B);
    cluster.hosts[1].is_disk_failed[B] = true;
    cluster.unlink(1, B, 1);
    cluster.unlink(0, B, 1);
    cluster.hosts[1].is_disk_failed[B] = false;

    cluster.link(0, B, 2);
    cluster.join(2, B, &[0, 2]);

    cluster.assert_mounts(2, B);
}

#[test]
fn a_canceled_first_join_is_no_death() {
    let mut cluster = Cluster::new();
    cluster.mount_on(A, &[0, 1]);
    cluster.mount_on(B, &[0]);

    cluster.link(0, B, 1);
    cluster.unlink(0, B, 1);

    assert_eq!(cluster.state(0).obstacles(), []);
}

#[test]
fn one_read_error_does_not_end_a_waiting_join() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.reboot(1);
    cluster.relink(0, A, 1);
    cluster.join(1, A, &[0, 1]);

    cluster.hosts[1].is_disk_failed[A] = true;
    cluster.tick();
    cluster.hosts[1].is_disk_failed[A] = false;
    cluster.unlink(0, B, 1);

    cluster.assert_mounts(1, A);
}

#[test]
fn a_suspended_survivor_does_not_confirm_too_early() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.hosts[0].is_paused = true;
    cluster.reboot(1);
    cluster.join(1, A, &[0, 1]);
    for _ in 0..10 {
        cluster.settle();
    }

    cluster.hosts[0].is_paused = false;
    cluster.relink(0, A, 1);

    assert!(!cluster.mount(1, A));
}

#[test]
fn a_node_that_rejoined_a_hung_volume_is_not_evicted_when_the_disk_resumes() {
    // The outcome depends on the phase of the kernel's heartbeat.
    for delay in 0..8 {
        let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
        cluster.hosts[0].is_disk_hung[A] = true;
        cluster.leave(1, A, &[0]);
        cluster.link(0, A, 1);
        cluster.link(1, A, 1);
        assert!(cluster.mount(1, A));
        cluster.leave(1, B, &[0]);

        (0..delay).for_each(|_| cluster.tick());
        cluster.hosts[0].is_disk_hung[A] = false;
        cluster.settle();
    }
}

#[test]
fn a_linked_survivor_with_stalled_markers_must_still_confirm() {
    let mut cluster = Cluster::with_two_mounted_volumes(&ALL);
    cluster.mount_on(C, &ALL);
    cluster.unmount(0, A);
    cluster.hosts[0].is_disk_hung = [true; 3];
    cluster.leave(0, A, &[1, 2]);

    cluster.reboot(1);
    for volume in [A, B, C] {
        cluster.unlink(2, volume, 1);
    }
    cluster.hosts[0].is_disk_hung = [false; 3];
    cluster.link(2, B, 1);
    cluster.relink(0, B, 1);
    cluster.join(1, B, &ALL);

    assert!(!cluster.mount(1, B));
}

/// Host 0 has mounted B, and host 1 has mounted only A.
pub(super) fn with_separate_volumes() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.mount_on(B, &[0]);
    cluster.mount_on(A, &[1]);
    cluster
}

#[test]
fn a_device_that_goes_offline_stays_closed() {
    let mut cluster = with_separate_volumes();
    cluster.link(1, B, 1);

    cluster.hosts[1].are_failed_disks_offline = true;
    cluster.hosts[1].is_disk_failed[B] = true;
    cluster.settle();
    cluster.hosts[1].is_disk_failed[B] = false;

    assert!(!cluster.mount(1, B));
}

#[test]
fn a_refused_link_closes_the_volume_of_a_busy_device() {
    let mut cluster = with_separate_volumes();
    cluster.hosts[1].is_disk_busy[B] = true;

    cluster.link(1, B, 1);
    assert!(cluster.is_idle(1));

    cluster.hosts[1].is_disk_busy[B] = false;
    assert!(!cluster.mount(1, B));
}

#[test]
fn a_tool_on_an_unjoined_volume_does_not_block_events() {
    let mut cluster = with_separate_volumes();
    cluster.hosts[1].is_disk_busy[B] = true;

    cluster.link(1, B, 0);

    assert!(cluster.is_idle(1));
}

#[test]
fn a_hung_disk_with_partitions_does_not_block_events() {
    let mut cluster = Cluster::new();
    cluster.hosts[0].other_disk_use = DeviceUse::Partitioned;
    cluster.hosts[0].is_other_disk_hung = true;
    cluster.hosts[0].is_disk_hung[B] = true;

    cluster.link(0, B, 0);
    cluster.link(0, A, 0);
    assert!(cluster.is_idle(0));
    assert!(!cluster.mount(0, A));

    cluster.hosts[0].is_disk_hung[B] = false;
    cluster.settle();
    assert!(cluster.mount(0, A));
}

#[test]
fn a_join_and_a_leave_open_a_volume_with_a_stale_marker() {
    let mut cluster = with_separate_volumes();
    cluster.crash(0);
    cluster.hosts[1].daemon.as_mut().unwrap().has_region[B] = true;
    cluster.settle();
    assert!(!cluster.hosts[1].is_device_free(B));

    cluster.link(1, B, 1);
    assert!(cluster.hosts[1].is_device_free(B));

    cluster.unlink(1, B, 1);
    assert!(cluster.hosts[1].is_device_free(B));
}

#[test]
fn an_unlink_dismisses_the_marker_of_a_host_that_shares_no_other_disk() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.reboot(0);
    cluster.reboot(1);
    cluster.mount_on(A, &[1]);
    cluster.hosts[0].is_disk_absent[A] = true;
    cluster.join(0, B, &[0]);
    assert_eq!(cluster.state(0).obstacles(), [("B".into(), Obstacle::UnlinkedKernel(num(1)))]);

    cluster.link(0, B, 1);
    cluster.unlink(0, B, 1);

    assert!(cluster.mount(0, B));
}

#[test]
fn a_late_unlink_of_a_user_closes_the_volume() {
    let mut cluster = Cluster::new();
    cluster.mount_on(B, &[0, 1]);
    cluster.unmount(0, B);
    cluster.hosts[0].is_disk_hung[B] = true;
    cluster.leave(1, B, &[]);
    cluster.mount_on(B, &[1]);

    cluster.unlink(0, B, 1);
    cluster.hosts[0].is_disk_hung[B] = false;
    cluster.settle();

    assert!(!cluster.mount(0, B));
    assert_eq!(cluster.state(0).obstacles(), [("B".into(), Obstacle::UnlinkedUser(num(1)))]);
}

#[test]
fn a_late_unlink_does_not_evict_a_node_whose_disk_has_stalled() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.leave(1, B, &[]);
    cluster.mount_on(B, &[1]);
    cluster.hosts[1].is_disk_hung[B] = true;
    cluster.settle();

    cluster.relink(0, B, 1);
    cluster.leave(1, A, &[0]);

    assert!(cluster.hosts[0].live().contains(num(1)));
}

#[test]
fn a_mount_that_succeeds_after_the_leave_causes_a_self_fence() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.unmount(1, B);
    cluster.hosts[1].is_cut_off = true;
    cluster.begin(Program::Mount, 1, B);
    cluster.begin_unlink(1, B, 1);
    for _ in 0..40 {
        cluster.tick();
    }

    cluster.hosts[1].is_cut_off = false;
    cluster.tick();

    assert_eq!(cluster.fences, [(1, B)]);
}

#[test]
fn after_a_power_failure_joins_in_opposite_orders_become_mountable() {
    let mut cluster = Cluster::with_two_mounted_volumes(&[0, 1]);
    cluster.reboot(0);
    cluster.reboot(1);

    // Each node waits for its first volume before it joins the second.
    for (host, volume) in [(1, A), (0, B), (1, B), (0, A)] {
        cluster.begin_link(host, volume, 1 - host);
        cluster.begin_link(host, volume, host);
        let is_mountable = (0..60).any(|_| {
            cluster.tick();
            cluster.state(host).mountable_regions().get(model::NAMES[volume]) == Some(&true)
        });

        assert!(is_mountable, "{:?}", cluster.state(host).obstacles());
        assert!(cluster.hosts[host].is_device_free(volume));
    }

    for (host, volume) in [(0, A), (0, B), (1, A), (1, B)] {
        assert!(cluster.mount(host, volume));
    }
}

#[test]
fn only_the_last_leave_under_an_unjoined_mount_causes_a_self_fence() {
    let mut cluster = Cluster::new();
    cluster.link(0, A, 0);
    cluster.link(0, B, 0);
    assert!(cluster.mount(0, C));

    cluster.unlink(0, A, 0);
    assert_eq!(cluster.fences, []);

    cluster.unlink(0, B, 0);
    assert_eq!(cluster.fences, [(0, B)]);
}
