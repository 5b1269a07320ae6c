//! A model of three hosts with three volumes: the kernels, the disks and the network. `daemon` has the daemons' threads.
//!
//! It panics if a kernel would lose data or evict a live node.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::*;
use super::daemon::Daemon;
use crate::synthetic_heartbeat::STEP;

pub(super) const ALL: [usize; 3] = [0, 1, 2];
pub(super) const NAMES: [&str; 3] = ["A", "B", "C"];
const TICKS_PER_HEARTBEAT: u32 = 4;
const TICKS_UNTIL_STEADY: u32 = 3 * TICKS_PER_HEARTBEAT;
/// `o2cb_cluster_check` waits this long for connections to the live nodes.
const MOUNT_TIMEOUT_TICKS: u32 = 120;

pub(super) fn num(host: usize) -> NodeNum {
    NodeNum::new(host as u64).unwrap()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Mount,
    /// Joins the lock domain like a mount, but does not keep the device open exclusively.
    Fsck,
}

/// A region in a kernel, with its private disk.
#[derive(Default)]
pub(super) struct KernelRegion {
    age: u32,
    pub(super) beating: NodeSet,
    /// The nodes whose final block has been written. They go down even if the daemon wants them back.
    leaving: NodeSet,
    pub(super) live: NodeSet,
    pub(super) saved: Vec<u8>,
}

impl KernelRegion {
    pub(super) fn set_beating(&mut self, nodes: NodeSet) {
        if nodes != self.beating {
            self.leaving.extend(&self.beating.iter().filter(|node| !nodes.contains(*node)).collect());
            self.beating = nodes;
        }
    }
}

#[derive(Default)]
pub(super) struct Host {
    /// 0 while the host is off.
    pub(super) boot: u64,
    pub(super) uptime: Duration,
    pub(super) wall_clock_offset: Duration,
    pub(super) daemon: Option<Daemon>,
    pub(super) regions: [Option<KernelRegion>; 3],
    /// The members of each mounted volume's lock domain, with their boot IDs.
    pub(super) domains: [Option<BTreeMap<usize, u64>>; 3],
    /// The remaining ticks of each mount or tool that has passed the gate, but has no lock domain yet.
    pub(super) waiting: [Option<(Program, u32)>; 3],
    /// The nodes that have crashed with a marker on each volume, and have been live in this kernel ever since.
    crashed_users: [NodeSet; 3],

    pub(super) is_disk_hung: [bool; 3],
    /// Each access fails with an I/O error.
    pub(super) is_disk_failed: [bool; 3],
    /// A failed device cannot even be opened.
    pub(super) are_failed_disks_offline: bool,
    /// The host does not have the disk.
    pub(super) is_disk_absent: [bool; 3],
    /// Reads complete, but the next write waits.
    pub(super) is_write_stalled: [bool; 3],
    /// Another program has opened the device exclusively.
    pub(super) is_disk_busy: [bool; 3],
    /// A SCSI target holds the markers' device permanently, and mounts use another path.
    pub(super) is_disk_exported: [bool; 3],
    /// The kernel refuses to start a region.
    pub(super) do_starts_fail: bool,
    /// The kernel's heartbeat threads do not run.
    pub(super) is_kernel_stalled: bool,
    /// The threads of the gates do not run.
    pub(super) are_gates_stalled: bool,
    /// A disk without a volume hangs.
    pub(super) is_other_disk_hung: bool,
    pub(super) other_disk_use: DeviceUse,
    /// The host has no network.
    pub(super) is_cut_off: bool,
    /// The host does not run, and its uptime does not advance, as in a suspended virtual machine.
    pub(super) is_paused: bool,
}

impl Host {
    pub(super) fn live(&self) -> NodeSet {
        let mut live = NodeSet::EMPTY;
        for region in self.regions.iter().flatten() {
            live.extend(&region.live);
        }
        live
    }

    pub(super) fn has_joined(&self, volume: usize) -> bool {
        self.regions[volume].as_ref().is_some_and(|region| region.age >= TICKS_UNTIL_STEADY)
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.boot != 0 && !self.is_cut_off && !self.is_paused
    }

    /// Whether a program other than the daemon has opened the device exclusively.
    pub(super) fn is_device_taken(&self, volume: usize) -> bool {
        let is_mounting = matches!(self.waiting[volume], Some((Program::Mount, _)));
        self.is_disk_busy[volume] || is_mounting || self.domains[volume].is_some()
    }

    pub(super) fn is_claimed(&self, volume: usize) -> bool {
        self.daemon.as_ref().is_some_and(|daemon| daemon.claims[volume])
    }

    /// Whether a mount or a tool can reach the kernel.
    pub(super) fn is_device_free(&self, volume: usize) -> bool {
        let is_closed = self.daemon.as_ref().is_some_and(|daemon| daemon.closed_gates[volume]);
        !self.is_device_taken(volume) && !self.is_claimed(volume) && !is_closed
    }

    fn does_disk_work(&self, volume: usize) -> bool {
        !self.is_disk_hung[volume] && !self.is_disk_failed[volume] && !self.is_write_stalled[volume]
    }
}

pub(super) struct Cluster {
    pub(super) hosts: [Host; 3],
    pub(super) slots: [[[u8; 512]; 3]; 3],
    /// With the disk heartbeat, the state machines see no markers, so they pass each link on.
    pub(super) mode: HeartbeatMode,
    boots: u64,
    /// The hosts that have self-fenced, each with the volume that was the reason.
    pub(super) fences: Vec<(usize, usize)>,
}

impl Cluster {
    pub(super) fn new() -> Self {
        Self::with_mode(HeartbeatMode::User)
    }

    pub(super) fn with_mode(mode: HeartbeatMode) -> Self {
        let slots = [[[0; 512]; 3]; 3];
        let mut cluster = Self { hosts: Default::default(), slots, mode, boots: 0, fences: Vec::new() };
        for host in ALL {
            cluster.boot(host);
        }
        cluster
    }

    pub(super) fn crash(&mut self, host: usize) {
        for volume in
            ALL.into_iter().filter(|volume| Marker::decode(&self.slots[*volume][host]).generation != 0)
        {
            for survivor in &mut self.hosts {
                survivor.crashed_users[volume].insert(num(host));
            }
        }
        self.hosts[host] = Host::default();
    }

    pub(super) fn boot(&mut self, host: usize) {
        self.boots += 1;
        self.hosts[host].boot = self.boots;
        self.start_daemon(host);
    }

    /// Whether the kernel of `host` has a dead incarnation of `node` in a volume.
    pub(super) fn has_dead_member(&self, host: usize, volume: usize, node: usize) -> bool {
        let boot = self.hosts[host].domains[volume].as_ref().and_then(|domain| domain.get(&node));
        boot.is_some_and(|boot| *boot != self.hosts[node].boot)
    }

    /// Like [`has_dead_member`](Self::has_dead_member), but `node` need not have mounted the volume. Its marker does
    /// not tell.
    pub(super) fn may_have_dead_member(&self, host: usize, volume: usize, node: usize) -> bool {
        self.hosts[host].crashed_users[volume].contains(num(node))
    }

    /// Attempts a mount that does not wait, and returns whether it has succeeded.
    pub(super) fn mount(&mut self, index: usize, volume: usize) -> bool {
        self.hosts[index].is_device_free(volume) && self.join_domain(index, volume)
    }

    /// Starts a mount or a tool that waits for the live nodes.
    pub(super) fn begin(&mut self, program: Program, index: usize, volume: usize) {
        if self.hosts[index].is_device_free(volume) {
            self.hosts[index].waiting[volume] = Some((program, MOUNT_TIMEOUT_TICKS));
        }
    }

    fn continue_waiting(&mut self, index: usize, volume: usize) {
        let Some((program, ticks)) = self.hosts[index].waiting[volume].take() else { return };
        let host = &self.hosts[index];
        if host.domains[volume].is_none()
            && host.live().contains(num(index))
            && !self.join_domain(index, volume)
        {
            self.hosts[index].waiting[volume] = ticks.checked_sub(1).map(|ticks| (program, ticks));
        }
    }

    fn join_domain(&mut self, index: usize, volume: usize) -> bool {
        // The kernel needs the local node in any region, and a connection to every live node.
        let host = &self.hosts[index];
        let live = host.live();
        let is_connected =
            |peer: &Host| host.is_reachable() && peer.is_reachable() && peer.live().contains(num(index));
        let mut peers = ALL.into_iter().filter(|peer| *peer != index && live.contains(num(*peer)));
        if !live.contains(num(index)) || !peers.all(|peer| is_connected(&self.hosts[peer])) {
            return false;
        }
        if !host.does_disk_work(volume) {
            return false;
        }

        let members: Vec<_> =
            ALL.into_iter().filter(|host| self.hosts[*host].domains[volume].is_some()).collect();
        for &member in &members {
            assert!(
                !self.has_dead_member(member, volume, index),
                "data loss: {index} mounts {volume} while {member} has its old incarnation"
            );
        }
        if members.iter().any(|member| !live.contains(num(*member))) {
            // A member refuses a node that lacks another member.
            let is_refused = members.iter().any(|member| live.contains(num(*member)));
            assert!(is_refused, "data loss: {index} replays the journal of a live node on {volume}");
            return false;
        }
        if members.iter().any(|member| ALL.iter().any(|node| self.has_dead_member(*member, volume, *node))) {
            return false;
        }

        let boot = self.hosts[index].boot;
        for &member in &members {
            self.hosts[member].domains[volume].as_mut().unwrap().insert(index, boot);
        }
        self.hosts[index].domains[volume] =
            Some(members.iter().map(|host| (*host, self.hosts[*host].boot)).collect());
        true
    }

    pub(super) fn unmount(&mut self, index: usize, volume: usize) {
        if self.hosts[index].domains[volume].take().is_some() {
            for domain in self.hosts.iter_mut().filter_map(|host| host.domains[volume].as_mut()) {
                domain.remove(&index);
            }
        }
    }

    /// Advances all hosts by one [`STEP`].
    pub(super) fn tick(&mut self) {
        for index in ALL {
            if self.hosts[index].boot == 0 || self.hosts[index].is_paused {
                continue;
            }
            self.hosts[index].uptime += STEP;
            if !self.hosts[index].is_kernel_stalled {
                self.run_kernel(index);
            }
            self.run_daemon(index);
        }
    }

    fn run_kernel(&mut self, index: usize) {
        for volume in ALL {
            self.continue_waiting(index, volume);

            let Some(region) = &mut self.hosts[index].regions[volume] else { continue };
            region.age += 1;
            if region.age % TICKS_PER_HEARTBEAT != 0 {
                continue;
            }

            // The local node is live one heartbeat before its peers.
            if region.age > TICKS_PER_HEARTBEAT {
                let leaving = std::mem::take(&mut region.leaving);
                region.live = region.beating.iter().filter(|node| !leaving.contains(*node)).collect();
            }
            region.live.insert(num(index));
            self.evict(index);
        }
    }

    /// The lock manager learns only of nodes that have left all regions.
    pub(super) fn evict(&mut self, index: usize) {
        let live = self.hosts[index].live();
        for node in ALL.into_iter().filter(|node| !live.contains(num(*node))) {
            for users in &mut self.hosts[index].crashed_users {
                users.remove(num(node));
            }

            let boot = self.hosts[node].boot;
            for domain in self.hosts[index].domains.iter_mut().flatten() {
                assert!(domain.remove(&node) != Some(boot), "{index} has evicted the live node {node}");
            }
        }
    }
}
