//! The decisions of the kernel mirror: which peers get a synthetic heartbeat, when this node may use a volume, and
//! when it must self-fence. The daemon's threads report what they observe, and carry out the results.
//!
//! Read docs/dev/kernel-mirror.md first. It has the terms, the invariants and the phases.
//!
//! | Module | Subject |
//! |---|---|
//! | `region`, `peer` | What is known about the local node and about each other node, in one region |
//! | `heartbeats` | Which peers the kernel sees |
//! | `volume`, `boots` | What follows from the markers, and which [`Marker`] to write |
//! | `devices` | Which block devices to read |
//! | `gate`, `waiting_tool` | Which volumes are closed, and when a leave can proceed |
//! | `crash_wait` | When a node with the disk heartbeat may return after a crash |
//! | `marker`, `saved_state` | The two stored formats |
//!
//! The kernel's debugfs file `dlm_state` lists the members of a lock domain, but is not safe to read during an unmount.
//! The decisions use the markers instead.
//!
//! All times are uptimes of the local host, so they remain valid for a restarted daemon. A death is dated by this host's
//! own observations, and never by another host's clock. A date that is too late costs time, but no data.

mod boots;
mod crash_wait;
mod devices;
mod gate;
mod heartbeats;
mod marker;
mod peer;
mod region;
mod saved_state;
#[cfg(test)]
mod tests;
mod volume;
mod waiting_tool;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::time::Duration;

use uo2cb_core::heartbeat::Edge;
use uo2cb_core::heartbeat::disk::PERIOD;
use uo2cb_core::{NodeNum, NodeSet};

use self::boots::Boot;
pub(crate) use self::crash_wait::CrashWait;
use self::devices::Devices;
pub(crate) use self::devices::{Closure, Contents, DeviceUse, ListedDevice, Location};
pub(crate) use self::gate::Gate;
pub(crate) use self::marker::Marker;
pub(crate) use self::marker::MarkerRead;
use self::peer::Peer;
use self::region::{Drain, Phase, Region};
pub(crate) use self::volume::{MarkerFailure, Probe};
use self::waiting_tool::UnknownReferences;
pub(crate) use self::waiting_tool::{OpenDevice, ToolView};

/// How long an event waits for a join that depends on a disk or on other nodes. The join continues afterwards.
const JOIN_WAIT: Duration = Duration::from_secs(15);
/// How long an event waits for any other access to a volume, which may hang.
const MARKER_WAIT: Duration = Duration::from_secs(2);
/// A marker that has not changed for this long has stopped.
const INACTIVITY_TIMEOUT: Duration = PERIOD.saturating_mul(2);

/// An up or down event of the tree.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeEvent {
    /// The local node or a peer.
    pub node: NodeNum,
    /// Whether the node has come up or gone down.
    pub edge: Edge,
    /// The heartbeat of the event's region.
    pub mode: HeartbeatMode,
}

/// How the tree learns which nodes are up in a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HeartbeatMode {
    /// From symlinks. The volume then has markers and a gate.
    User,
    /// From heartbeats on a disk.
    Disk,
}

/// The kernel's state at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct KernelView {
    /// The time just before the state was read.
    pub at: Duration,
    /// The nodes that are live in any region.
    pub live: NodeSet,
    /// The live nodes of each region. A region is missing if its synthetic heartbeats have failed.
    pub regions: BTreeMap<String, NodeSet>,
    /// The regions whose volume has a lock domain.
    pub used: Vec<String>,
}

/// A change that the daemon must make in the kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum KernelTask {
    /// Create and start a region.
    Start {
        /// The local node.
        local: NodeNum,
        /// Whether the region has the user heartbeat.
        has_markers: bool,
    },
    /// Remove a region.
    Stop,
}

/// Why the kernel does not follow the tree in a region.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Obstacle {
    /// This node's death cannot be delivered, because it is still up in these regions.
    PendingDeath(NodeNum, Vec<String>),
    /// The join waits until these nodes have acknowledged the local node's crash.
    Unacknowledged(NodeSet),
    /// The join waits because this node writes markers but is not linked.
    UnlinkedUser(NodeNum),
    /// This node is not linked and has not left. Its marker has stopped, but its host is up.
    UnlinkedKernel(NodeNum),
    /// The join waits because another host writes to the slot of the local node, which has this number.
    DuplicateNumber(NodeNum),
    /// The join waits for a read or a write of the volume.
    SilentDisk,
    /// The search for the volume waits for these devices, because each could have it.
    SilentDevices(Vec<String>),
    /// The kernel keeps the region and its live nodes after the leave, until a waiting mount or tool has failed.
    WaitingTool,
    /// The join has failed for this reason. It is repeated after a disk error, and otherwise at the next link.
    Failed(String),
}

/// The state of one host's kernel mirror.
#[derive(Debug, Default)]
pub(crate) struct MirrorState {
    /// Identifies this boot of the host.
    boot: u64,
    regions: BTreeMap<String, Region>,
    kernel: KernelView,
    /// The nodes that the kernel has with the tree's number and address. It ignores the heartbeats of unknown nodes.
    configured: NodeSet,
    addresses: BTreeMap<NodeNum, SocketAddrV4>,
    boots: BTreeMap<NodeNum, Boot>,
    devices: Devices,
    /// The gates that are not open.
    gates: BTreeMap<String, Gate>,
    /// The regions whose device the daemon may have open exclusively.
    claims: BTreeSet<String>,
    unknown_references: BTreeMap<String, UnknownReferences>,
    is_shutting_down: bool,
}

impl MirrorState {
    /// `boot` must differ for each boot of the host.
    pub(crate) fn new(boot: u64) -> Self {
        Self { boot, ..Self::default() }
    }

    /// Handles an event in the region `name`. `local` is the tree's local node.
    pub(crate) fn handle_event(
        &mut self,
        now: Duration,
        name: &str,
        local: Option<NodeNum>,
        event: NodeEvent,
    ) {
        let NodeEvent { node, edge, mode } = event;
        if local == Some(node) {
            self.unknown_references.remove(name);
        }

        // The attribute `local` can change while a node is linked.
        let joined_as =
            self.regions.get(name).filter(|region| region.is_local_up).and_then(|region| region.local);
        let local = joined_as.or(local);
        if local == Some(node) {
            return self.local_event(now, name, node, edge, mode);
        }

        self.peer_event(now, name, node, edge);
        if let Some(local) = local.filter(|local| self.linked_peers(name).contains(*local)) {
            self.local_event(now, name, local, Edge::Up, mode);
        }
    }

    fn local_event(&mut self, now: Duration, name: &str, local: NodeNum, edge: Edge, mode: HeartbeatMode) {
        let region = self.regions.entry(name.into()).or_default();
        region.has_markers = mode == HeartbeatMode::User;
        region.local = Some(local);
        region.peers.remove(&local);
        region.is_local_up = edge == Edge::Up;
        if let Phase::Joined { is_ready, .. } = &mut region.phase {
            *is_ready = false;
        }
        region.linked_at = now;
        region.failure = None;
        region.follow_local_link();
        self.devices.needed_at = now;
    }

    fn peer_event(&mut self, now: Duration, name: &str, node: NodeNum, edge: Edge) {
        let is_up = edge == Edge::Up;
        let is_death_pending = self.is_death_pending(node);
        let region = self.regions.entry(name.into()).or_default();
        let reads_markers = region.has_markers && region.phase != Phase::Outside;

        let peer = region.peer(node, &self.kernel);
        peer.link.exists = is_up;
        peer.link.is_new |= !is_up || is_death_pending || peer.slot.marker.generation != 0;
        // While a death is pending, the unlink may be for that death. It then does not dismiss a node that still writes.
        peer.link.is_dismissed = !is_up && reads_markers && !is_death_pending;
        if !is_up && reads_markers {
            peer.link.unlinked_at = Some(now);
        }

        if is_up {
            peer.link.linked_at = now;
            region.linked_at = now;
            region.failure = None;
            region.follow_local_link();
        }
    }

    /// The other nodes that are up in a region, according to the events.
    pub(crate) fn linked_peers(&self, name: &str) -> NodeSet {
        self.regions.get(name).map(|region| region.nodes(|peer| peer.link.exists)).unwrap_or_default()
    }

    /// Sets the nodes that the kernel has with the same number and address as the tree.
    pub(crate) fn set_configured(&mut self, nodes: NodeSet) {
        self.configured = nodes;
    }

    /// Sets the addresses of the tree's nodes.
    pub(crate) fn set_addresses(&mut self, addresses: BTreeMap<NodeNum, SocketAddrV4>) {
        self.addresses = addresses;
    }

    /// Takes in the kernel's state.
    pub(crate) fn observe(&mut self, kernel: KernelView) {
        for (name, region) in &mut self.regions {
            for node in kernel.live.iter() {
                if Some(node) != region.local && region.phase != Phase::Outside {
                    region.peer(node, &self.kernel);
                }
            }

            let is_used = kernel.used.contains(name);
            for (node, peer) in &mut region.peers {
                let is_live = kernel.live.contains(*node);
                if !is_live || !is_used {
                    peer.death.absent_at = kernel.at;
                }
                peer.link.is_new &= is_live || peer.slot.marker.generation != 0;
            }
        }

        self.regions.retain(|_, region| {
            let has_links = region.peers.values().any(|peer| peer.link.exists || peer.link.is_new);
            has_links || region.is_in_tree || region.is_local_up || region.phase != Phase::Outside
        });
        self.kernel = kernel;
        self.end_holds();

        let is_ready = |(name, region): (&String, &Region)| {
            let is_running =
                matches!(region.phase, Phase::Joined { .. }) && self.kernel.regions.contains_key(name);
            is_running && (region.is_ready() || self.is_in_sync(name, region))
        };
        let readiness: Vec<_> = self.regions.iter().map(is_ready).collect();
        for (region, readiness) in self.regions.values_mut().zip(readiness) {
            if let Phase::Joined { is_ready, .. } = &mut region.phase {
                *is_ready = readiness;
            }
        }
    }

    fn followed_regions(&self) -> impl Iterator<Item = (&String, &Region)> {
        self.regions.iter().filter(|(_, region)| region.kernel_follows_links())
    }

    /// Returns the next change to make in the kernel. Report its result before you ask again.
    pub(crate) fn kernel_task(&self) -> Option<(String, KernelTask)> {
        self.regions.iter().find_map(|(name, region)| {
            let task = match region.phase {
                Phase::Starting { .. } => {
                    KernelTask::Start { local: region.local?, has_markers: region.has_markers }
                }
                Phase::Stopping { .. } if !region.has_markers => KernelTask::Stop,
                // After the leave, the examinations decide whether the gate opens.
                Phase::Stopping { drain: Drain::Complete, .. } if self.are_devices_examined() => {
                    KernelTask::Stop
                }
                Phase::Outside
                | Phase::Inspecting
                | Phase::Announcing { .. }
                | Phase::Joined { .. }
                | Phase::Stopping { .. }
                | Phase::Leaving { .. } => return None,
            };
            Some((name.clone(), task))
        })
    }

    /// Reports the result of a [`kernel_task`](Self::kernel_task). After a failed start, the kernel must not have the
    /// region.
    pub(crate) fn kernel_task_done(&mut self, name: &str, result: Result<(), String>) {
        let Some(region) = self.regions.get_mut(name) else { return };
        region.failure = result.err();
        let generation = region.phase.generation();
        region.phase = if matches!(region.phase, Phase::Starting { .. }) && region.failure.is_none() {
            Phase::Joined { generation, is_ready: false }
        } else if region.has_markers {
            Phase::Leaving { generation }
        } else {
            Phase::Outside
        };
        region.follow_local_link();
    }

    /// Closes all joined volumes, because the stopping daemon is about to remove their regions from the kernel.
    pub(crate) fn begin_shutdown(&mut self) {
        self.is_shutting_down = true;
    }

    /// Reports that the stopping daemon has removed all regions from the kernel, except those that are `kept`. Only
    /// the final markers remain to be written.
    pub(crate) fn shut_down(&mut self, kept: &[String]) {
        self.regions.retain(|name, region| !kept.contains(name) && region.may_have_marker());
        for region in self.regions.values_mut() {
            region.is_local_up = false;
            region.phase = Phase::Leaving { generation: region.phase.generation() };
        }
    }

    /// Whether an event in the region `name` is complete, after it has `waited` this long. An event waits for the
    /// kernel and the gate. It waits only briefly for disks and other nodes, and not for a tool, because it delays all
    /// later events.
    pub(crate) fn is_settled(&self, name: &str, waited: Duration) -> bool {
        let is_disk_late = waited >= MARKER_WAIT;
        let is_gate_settled = self.is_gate_settled(name);
        let Some(region) = self.regions.get(name) else { return is_gate_settled };
        let since_link = waited.max(self.kernel.at.saturating_sub(region.linked_at));

        let is_region_settled = match region.phase {
            Phase::Outside => true,
            Phase::Leaving { .. } if !region.is_local_up => is_disk_late,
            Phase::Inspecting | Phase::Announcing { .. } | Phase::Leaving { .. } => {
                // A refusal often needs another link, which this event would block.
                region.refusal().is_some()
                    || is_disk_late && region.exchange.disk_error.is_some()
                    || since_link >= JOIN_WAIT
            }
            Phase::Starting { .. } => false,
            Phase::Stopping { drain, .. } => {
                drain == Drain::ToolWaits || matches!(self.gate(name), Gate::Failed(_))
            }
            Phase::Joined { is_ready: false, .. } => !self.kernel.regions.contains_key(name),
            Phase::Joined { is_ready: true, .. } => {
                let awaits_read = |(node, peer): (&NodeNum, &Peer)| {
                    peer.link.unlinked_at > region.exchange.read_at || self.must_hold_back(*node)
                };
                is_disk_late || !region.peers.iter().any(awaits_read)
            }
        };

        // A mount may follow the link immediately. The thread that has the claim may hang on the disk.
        let has_released =
            !self.claims.contains(name) || self.must_claim(name) || since_link >= 2 * JOIN_WAIT;
        // An unlink can deliver a death that was pending in another region.
        let is_in_sync = self.followed_regions().all(|(name, region)| self.is_in_sync(name, region));
        is_region_settled && is_gate_settled && has_released && is_in_sync
    }

    fn is_in_sync(&self, name: &str, region: &Region) -> bool {
        let Some(live) = self.kernel.regions.get(name) else { return true };
        live.iter().filter(|node| Some(*node) != region.local).collect::<NodeSet>() == self.heartbeats(name)
    }

    /// Returns a region for which the host must self-fence, because other nodes may be replaying its journal.
    ///
    /// `queued` has the region and the node of each down event that is not complete. `is_used` tells
    /// whether a file system depends on a region now. With the global heartbeat, it depends on the regions that the
    /// kernel has pinned, and on at least one. `has_mounts` tells whether any clustered volume is mounted. Even a
    /// volume that the node has not joined depends on the last region.
    pub(crate) fn region_to_fence_for(
        &self,
        queued: &[(String, NodeNum)],
        is_global: bool,
        has_mounts: bool,
        is_used: impl Fn(&str) -> bool,
        is_pinned: impl Fn(&str) -> bool,
    ) -> Option<&str> {
        let mirrored =
            self.regions.iter().filter(|(_, region)| region.kernel_follows_links() || region.is_stopping());
        let (kept, lost): (Vec<_>, Vec<_>) = mirrored.partition(|(name, region)| {
            let is_queued = queued.iter().any(|(other, node)| other == *name && Some(*node) == region.local);
            region.is_local_up && !region.is_stopping() && !is_queued
        });

        let mut lost = lost.into_iter().map(|(name, _)| name.as_str());
        let is_needed =
            |name: &&str| if is_global && !kept.is_empty() { is_pinned(name) } else { is_used(name) };
        // The kernel may not have a starting region yet.
        let stays_live = kept.iter().any(|(_, region)| matches!(region.phase, Phase::Joined { .. }));
        lost.clone().find(is_needed).or_else(|| lost.next().filter(|_| has_mounts && !stays_live))
    }

    /// Returns what keeps the kernel from following the tree, with the region concerned.
    pub(crate) fn obstacles(&self) -> Vec<(String, Obstacle)> {
        let mut all = Vec::new();
        for (name, region) in &self.regions {
            all.extend(self.marker_obstacle(name, region).map(|obstacle| (name.clone(), obstacle)));
            if let Gate::Failed(why) = self.gate(name) {
                all.push((name.clone(), Obstacle::Failed(why.clone())));
            }
            if matches!(region.phase, Phase::Stopping { drain: Drain::ToolWaits, .. }) {
                all.push((name.clone(), Obstacle::WaitingTool));
            }

            for node in region.nodes(|peer| peer.death.is_pending() && self.may_be_in_domain(peer)).iter() {
                let is_in_the_way = |other: &&String| {
                    let other = &self.regions[*other];
                    let is_disk_late = other.exchange.read_at.unwrap_or(other.linked_at) + INACTIVITY_TIMEOUT
                        <= self.kernel.at;
                    !self.can_hold_back(other, node) || is_disk_late || other.exchange.disk_error.is_some()
                };
                let links: Vec<_> = self.regions_keeping_alive(node).filter(is_in_the_way).cloned().collect();
                if !links.is_empty() {
                    all.push((name.clone(), Obstacle::PendingDeath(node, links)));
                }
            }
        }
        all
    }
}
