//! A model of three hosts with three volumes: the kernels, the daemons' threads and the volumes' heartbeat areas.
//!
//! It panics if a kernel would lose data or evict a live node.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::super::*;
use crate::heartbeat::kernel_mirror::STEP;

pub(super) const ALL: [usize; 3] = [0, 1, 2];
pub(super) const NAMES: [&str; 3] = ["A", "B", "C"];
const TICKS_PER_HEARTBEAT: u32 = 4;
const TICKS_UNTIL_STEADY: u32 = 3 * TICKS_PER_HEARTBEAT;

pub(super) fn num(host: usize) -> NodeNum {
    crate::testing::node(host as u8)
}

/// A region in a kernel, with its private disk.
#[derive(Default)]
pub(super) struct KernelRegion {
    age: u32,
    beating: NodeSet,
    live: NodeSet,
    saved: Vec<u8>,
}

#[derive(Default)]
pub(super) struct Daemon {
    pub(super) state: MirrorState,
    /// The region, the node and the direction of each event that is not complete.
    pub(super) events: VecDeque<(usize, usize, bool)>,
    /// The time at which the first event was handled.
    event_began: Option<Duration>,
    task: Option<usize>,
    next_read: [Duration; 3],
    /// Reads whose result has not been handled yet.
    reads: [Option<MarkerRead>; 3],
}

#[derive(Default)]
pub(super) struct Host {
    /// 0 while the host is off.
    pub(super) boot: u64,
    uptime: Duration,
    pub(super) daemon: Option<Daemon>,
    pub(super) regions: [Option<KernelRegion>; 3],
    /// The members of each mounted volume's lock domain, with their boot IDs.
    pub(super) domains: [Option<BTreeMap<usize, u64>>; 3],
    pub(super) is_disk_hung: [bool; 3],
}

impl Host {
    pub(super) fn live(&self) -> NodeSet {
        self.regions.iter().flatten().flat_map(|region| region.live.iter()).collect()
    }

    pub(super) fn has_joined(&self, volume: usize) -> bool {
        self.regions[volume].as_ref().is_some_and(|region| region.age >= TICKS_UNTIL_STEADY)
    }
}

pub(super) struct Cluster {
    pub(super) hosts: [Host; 3],
    pub(super) slots: [[[u8; 512]; 3]; 3],
    /// If false, the state machines see no markers, so they pass each link on, as with the disk heartbeat.
    has_markers: bool,
    boots: u64,
    pub(super) fences: u32,
}

impl Cluster {
    pub(super) fn new(has_markers: bool) -> Self {
        let mut cluster =
            Self { hosts: Default::default(), slots: [[[0; 512]; 3]; 3], has_markers, boots: 0, fences: 0 };
        for host in ALL {
            cluster.boot(host);
        }
        cluster
    }

    pub(super) fn crash(&mut self, host: usize) {
        self.hosts[host] = Host::default();
    }

    pub(super) fn boot(&mut self, host: usize) {
        self.boots += 1;
        self.hosts[host].boot = self.boots;
        self.start_daemon(host);
    }

    pub(super) fn kill_daemon(&mut self, index: usize) {
        self.hosts[index].daemon = None;
        // The signal aborts the write to `dev`.
        for volume in ALL {
            if !self.hosts[index].has_joined(volume) {
                self.hosts[index].regions[volume] = None;
            }
        }
    }

    pub(super) fn start_daemon(&mut self, index: usize) {
        let host = &mut self.hosts[index];
        let mut state = MirrorState::new(host.boot);
        for (name, region) in NAMES.into_iter().zip(&host.regions) {
            if let Some(region) = region {
                state.restore(name, num(index), &region.saved, region.beating);
            }
        }
        state.set_configured(ALL.map(num).into_iter().collect());
        host.daemon = Some(Daemon { state, ..Daemon::default() });
    }

    pub(super) fn state(&self, host: usize) -> &MirrorState {
        &self.hosts[host].daemon.as_ref().unwrap().state
    }

    /// Creates or removes the link to `node` on `host`.
    pub(super) fn set_link(&mut self, host: usize, volume: usize, node: usize, is_up: bool) {
        self.hosts[host].daemon.as_mut().unwrap().events.push_back((volume, node, is_up));
    }

    /// Whether the kernel of `host` has a dead incarnation of `node` in a volume.
    pub(super) fn has_dead_member(&self, host: usize, volume: usize, node: usize) -> bool {
        let boot = self.hosts[host].domains[volume].as_ref().and_then(|domain| domain.get(&node));
        boot.is_some_and(|boot| *boot != self.hosts[node].boot)
    }

    /// Attempts a mount, and returns whether it has succeeded.
    pub(super) fn mount(&mut self, index: usize, volume: usize) -> bool {
        // The kernel needs the local node in any region, and a connection to every live node.
        let live = self.hosts[index].live();
        let is_connected = |node: NodeNum| self.hosts[usize::from(node.get())].live().contains(num(index));
        if !live.contains(num(index)) || !live.iter().all(is_connected) {
            return false;
        }
        if self.state(index).must_block_mount(NAMES[volume]) {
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
            if self.hosts[index].boot == 0 {
                continue;
            }
            self.hosts[index].uptime += STEP;
            self.run_kernel(index);

            let Some(mut daemon) = self.hosts[index].daemon.take() else { continue };
            if self.must_fence(index, &daemon) {
                self.fences += 1;
                self.crash(index);
                continue;
            }
            self.handle_event(index, &mut daemon);
            for volume in ALL {
                self.exchange_markers(index, volume, &mut daemon);
            }
            self.control_kernel(index, &mut daemon);
            self.evict(index);
            self.write_heartbeats(index, &mut daemon);
            self.hosts[index].daemon = Some(daemon);
        }
    }

    fn run_kernel(&mut self, index: usize) {
        for volume in ALL {
            if let Some(region) = &mut self.hosts[index].regions[volume] {
                region.age += 1;
                if region.age % TICKS_PER_HEARTBEAT == 0 {
                    // The local node is live one heartbeat before its peers.
                    if region.age > TICKS_PER_HEARTBEAT {
                        region.live = region.beating;
                    }
                    region.live.insert(num(index));
                }
            }
            self.evict(index);
        }
    }

    /// The lock manager learns only of nodes that have left all regions.
    fn evict(&mut self, index: usize) {
        let live = self.hosts[index].live();
        for node in ALL.into_iter().filter(|node| !live.contains(num(*node))) {
            let boot = self.hosts[node].boot;
            for domain in self.hosts[index].domains.iter_mut().flatten() {
                assert_ne!(domain.remove(&node), Some(boot), "{index} has evicted the live node {node}");
            }
        }
    }

    fn used(&self, index: usize) -> Vec<String> {
        let mounted = ALL.into_iter().filter(|volume| self.hosts[index].domains[*volume].is_some());
        mounted.map(|volume| NAMES[volume].into()).collect()
    }

    fn must_fence(&self, index: usize, daemon: &Daemon) -> bool {
        let down = daemon.events.iter().filter(|(.., is_up)| !is_up);
        let queued: Vec<_> = down.map(|(volume, node, _)| (NAMES[*volume].into(), num(*node))).collect();
        let is_used = |name: &str| self.used(index).contains(&name.into());
        daemon.state.region_to_fence_for(&queued, false, is_used, is_used).is_some()
    }

    fn handle_event(&self, index: usize, daemon: &mut Daemon) {
        let now = self.hosts[index].uptime;
        let Some(&(volume, node, is_up)) = daemon.events.front() else { return };
        let Some(began) = daemon.event_began else {
            daemon.state.event(now, NAMES[volume], Some(num(index)), num(node), is_up, self.has_markers);
            daemon.event_began = Some(now);
            daemon.next_read = [now; 3];
            return;
        };

        assert!(now - began < Duration::from_secs(60), "an event hangs on {index}");
        if daemon.state.is_settled(NAMES[volume], now - began) {
            daemon.events.pop_front();
            daemon.event_began = None;
        }
    }

    /// A read and the writes that follow from it take place in different ticks, so other hosts can come between.
    fn exchange_markers(&mut self, index: usize, volume: usize, daemon: &mut Daemon) {
        let name = NAMES[volume];
        let now = self.hosts[index].uptime;
        if daemon.state.marker_writer(name).is_none() {
            daemon.reads[volume] = None;
            return;
        }

        if let Some(read) = daemon.reads[volume].take() {
            for (node, marker) in daemon.state.markers_read(name, &MarkerRead { ended: now, ..read }) {
                marker.encode(node, &mut self.slots[volume][usize::from(node.get())]);
            }
            for node in daemon.state.nodes_to_probe(name).iter() {
                let probe = match &self.hosts[usize::from(node.get())] {
                    Host { boot: 0, .. } => Probe::Unreachable,
                    Host { regions: [None, None, None], .. } => Probe::Refused,
                    _ => Probe::Accepted,
                };
                daemon.state.probed(now, name, node, probe);
            }
            daemon.next_read[volume] = now + daemon.state.marker_interval(name).unwrap_or_default() - STEP;
        }

        if now >= daemon.next_read[volume] && !self.hosts[index].is_disk_hung[volume] {
            let markers = self.slots[volume].iter().map(|slot| Marker::decode(slot)).collect();
            daemon.reads[volume] = Some(MarkerRead { began: now, ended: now, unix: now, markers });
        }
    }

    fn control_kernel(&mut self, index: usize, daemon: &mut Daemon) {
        let host = &mut self.hosts[index];
        if let Some(volume) = daemon.task {
            if host.has_joined(volume) {
                daemon.state.kernel_task_done(NAMES[volume], Ok(()));
                daemon.task = None;
            }
            return;
        }

        let Some((name, task)) = daemon.state.kernel_task() else { return };
        let volume = NAMES.iter().position(|known| *known == name).unwrap();
        if task == KernelTask::Stop {
            assert!(
                host.domains[volume].is_none(),
                "{index} has left the mounted volume {volume} without a fence"
            );
            host.regions[volume] = None;
            daemon.state.kernel_task_done(&name, Ok(()));
        } else {
            host.regions[volume] = Some(KernelRegion::default());
            daemon.task = Some(volume);
        }
    }

    fn write_heartbeats(&mut self, index: usize, daemon: &mut Daemon) {
        let used = self.used(index);
        let host = &mut self.hosts[index];
        let regions = NAMES.into_iter().zip(&host.regions);
        let regions =
            regions.filter_map(|(name, region)| Some((name.into(), region.as_ref()?.live))).collect();
        daemon.state.observe(KernelView { at: host.uptime, live: host.live(), regions, used });

        for (name, region) in NAMES.into_iter().zip(&mut host.regions) {
            if let Some(region) = region {
                region.saved = daemon.state.save(name);
                region.beating = daemon.state.heartbeats(name);
            }
        }
    }
}
