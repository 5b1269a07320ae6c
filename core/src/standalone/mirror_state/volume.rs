//! The decisions that follow from a volume's markers: which nodes have died, whether the local node may join, and which
//! markers to write.

use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::marker::{Details, Marker};
use super::peer::{Peer, SignOfLife};
use super::{JOIN_WAIT, MAX_MARKER_AGE, MirrorState, Obstacle, Phase, Region};
use crate::heartbeat::disk::PERIOD;
use crate::heartbeat::kernel_mirror::STEP;
use crate::ids::{NodeNum, NodeSet};
use crate::messages::heartbeat_block::next_seq;

/// A node whose marker has not changed for this long has no running daemon.
const INACTIVITY_TIMEOUT: Duration = PERIOD.saturating_mul(2);

/// One read of a volume's heartbeat area.
#[derive(Debug)]
pub struct MarkerRead {
    /// The time just before the read.
    pub began: Duration,
    /// The time just after the read.
    pub ended: Duration,
    /// The wall-clock time, since the Unix epoch.
    pub unix: Duration,
    /// The contents of all slots, in order.
    pub markers: Vec<Marker>,
}

/// The result of a connection attempt to the o2net port of another node's kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Probe {
    /// The kernel has a cluster.
    Accepted,
    /// The host is running, and its kernel has no cluster.
    Refused,
    /// There was no response.
    Unreachable,
}

impl Region {
    /// Why the node cannot join without an action of the stack or of another host.
    pub(super) fn refusal(&self) -> Option<Obstacle> {
        if self.own_slot.is_user() && self.own_slot.sign_of_life.is_some() {
            return self.local.map(Obstacle::DuplicateNumber);
        }

        let mut unlinked_users = self.peers.iter().filter(|(_, peer)| peer.is_user() && !peer.is_linked);
        unlinked_users.find_map(|(node, peer)| match peer.sign_of_life? {
            SignOfLife::MarkerChanged => Some(Obstacle::UnlinkedUser(*node)),
            SignOfLife::KernelListens => Some(Obstacle::UnlinkedKernel(*node)),
        })
    }

    /// The kernel would consider these nodes dead, and replay their journals.
    fn unlinked_users(&self) -> NodeSet {
        self.nodes(|peer| peer.is_user() && !peer.is_linked)
    }

    /// The users of the volume that have not acknowledged the death of `node`. Versions up to 0.9.0 never do, so their
    /// nodes are omitted.
    fn missing_acknowledgments(&self, node: NodeNum, generation: u64) -> NodeSet {
        self.nodes(|peer| {
            peer.is_user() && peer.marker.details.is_some() && !peer.marker.acknowledges(node, generation)
        })
    }

    /// The users whose kernels may still have the local node's incarnation from before a reboot.
    fn survivors_to_await(&self, boot: u64) -> NodeSet {
        let own = &self.own_slot.marker;
        let has_crashed = own.generation != 0 && (own.is_waiting() || own.boot() != Some(boot));
        match self.local {
            Some(local) if has_crashed => self.missing_acknowledgments(local, own.generation),
            _ => NodeSet::EMPTY,
        }
    }

    /// Advances the join or the leave after a read.
    fn advance(&mut self, boot: u64, read: &MarkerRead) {
        let own = &self.own_slot.marker;
        match self.phase {
            Phase::Inspecting => {
                let is_free = !self.own_slot.is_user();
                if is_free && self.unlinked_users().is_empty() && self.survivors_to_await(boot).is_empty() {
                    // A marker's `seq` is at least its generation, so no generation is used twice.
                    self.generation = next_seq(own.seq, read.unix);
                    self.phase = Phase::Announcing;
                }
            }
            Phase::Announcing if !self.unlinked_users().is_empty() => self.phase = Phase::Leaving,
            Phase::Announcing if own.generation == self.generation => self.phase = Phase::Starting,
            Phase::Joined if self.generation == 0 => {
                self.generation =
                    if own.generation == 0 { next_seq(own.seq, read.unix) } else { own.generation };
            }
            Phase::Leaving if own.generation == 0 || own.generation != self.generation => {
                self.phase = Phase::Outside
            }
            Phase::Outside
            | Phase::Announcing
            | Phase::Starting
            | Phase::Joined
            | Phase::Stopping
            | Phase::Leaving => {}
        }
        self.follow_local_link();
    }
}

impl MirrorState {
    /// How long to wait before the next read of a region's markers. Returns `None` if the volume can be closed.
    pub fn marker_interval(&self, name: &str) -> Option<Duration> {
        let region = self.regions.get(name).filter(|region| region.has_markers)?;
        let is_unsettled = |(node, peer): (&NodeNum, &Peer)| {
            let is_uncleared = peer.dead_by.is_some() && peer.marker.generation != 0;
            is_uncleared || peer.unlinked_at.is_some() || self.is_death_pending(*node)
        };

        match region.phase {
            Phase::Outside => region.is_local_up.then_some(STEP),
            Phase::Announcing | Phase::Leaving => Some(Duration::ZERO),
            Phase::Joined if !region.peers.iter().any(is_unsettled) => Some(PERIOD),
            Phase::Inspecting | Phase::Starting | Phase::Joined | Phase::Stopping => Some(STEP),
        }
    }

    /// Returns the local node if the markers of a region must be exchanged.
    pub fn marker_writer(&self, name: &str) -> Option<NodeNum> {
        self.regions.get(name).filter(|region| region.has_markers && region.phase != Phase::Outside)?.local
    }

    /// Takes in a read of a region's markers. Returns the markers to write, in order.
    #[must_use]
    pub fn markers_read(&mut self, name: &str, read: &MarkerRead) -> Vec<(NodeNum, Marker)> {
        if self.marker_writer(name).is_none() {
            return Vec::new();
        }
        for (node, marker) in (0..).map_while(NodeNum::new).zip(&read.markers) {
            self.update_slot(name, node, marker, read);
        }

        let Some(region) = self.regions.get_mut(name) else { return Vec::new() };
        region.read_at = Some(read.began);
        if region.phase == Phase::Inspecting {
            accept_acknowledged_deaths(region, read.ended);
        }
        region.advance(self.boot, read);

        let writes = self.markers_to_write(name, read).unwrap_or_default();
        if let Some(region) = self.regions.get_mut(name) {
            if writes.iter().any(|(node, _)| Some(*node) == region.local) {
                region.written_at = Some(read.began);
            }
        }
        writes
    }

    /// Reports that a region's volume cannot be found, read or written. Returns whether the join has failed, which
    /// makes the reason an [`Obstacle`].
    pub fn markers_failed(&mut self, name: &str, why: String) -> bool {
        let Some(region) = self.regions.get_mut(name) else { return false };
        match region.phase {
            Phase::Inspecting | Phase::Announcing => region.failure = Some(why),
            Phase::Leaving => region.phase = Phase::Outside,
            Phase::Outside | Phase::Starting | Phase::Joined | Phase::Stopping => {}
        }
        region.follow_local_link();
        region.failure.is_some()
    }

    fn update_slot(&mut self, name: &str, node: NodeNum, marker: &Marker, read: &MarkerRead) {
        let Some(region) = self.regions.get_mut(name) else { return };
        let previous_read = region.read_at;
        if Some(node) == region.local {
            let own = &mut region.own_slot;
            own.update(marker.clone(), previous_read, read.began);
            // Any other marker may come from a running host that has the same node number.
            let is_free =
                marker.boot() == Some(self.boot) || read.began >= own.quiet_since + INACTIVITY_TIMEOUT;
            own.dead_by = is_free.then_some(read.began);
            return;
        }
        if marker.generation == 0 && !region.peers.contains_key(&node) {
            return;
        }

        let peer = region.peer(node, &self.kernel);
        let is_written = peer.update(marker.clone(), previous_read, read.began);
        let booted_by = marker.details.as_ref().map(|details| read.ended.saturating_sub(details.uptime));
        if marker.is_waiting() {
            peer.died_by(booted_by.unwrap_or(read.ended));
        }

        let has_left = marker.generation == 0 && marker.seq != 0;
        let mut death = None;
        if let Some(unlinked_at) = peer.unlinked_at.take_if(|at| *at <= read.began) {
            peer.is_dismissed = true;
            if !has_left {
                peer.died_by(unlinked_at);
                death = Some(unlinked_at);
            }
        }
        if has_left {
            peer.dead_by = None;
        }

        // The boot ID extends these facts to the node's markers on other volumes.
        let Some((boot, booted_by)) = marker.boot().zip(booted_by) else { return };
        let is_current_boot = is_written && previous_read.is_some_and(|at| at + MAX_MARKER_AGE >= read.ended);
        for other in self.regions.values_mut().filter_map(|region| region.peers.get_mut(&node)) {
            let Some(other_boot) = other.marker.boot() else { continue };
            if other_boot != boot && is_current_boot {
                other.died_by(booted_by);
            }

            // An unlink can be late, so it counts only for the volumes that the node may be blocking.
            let is_same_incarnation = other_boot == boot && !marker.is_waiting();
            if let Some(at) =
                death.filter(|at| is_same_incarnation && other.absent_at < self.kernel.at.min(*at))
            {
                other.died_by(at);
            }
        }
    }

    fn markers_to_write(&self, name: &str, read: &MarkerRead) -> Option<Vec<(NodeNum, Marker)>> {
        let region = self.regions.get(name)?;
        let local = region.local?;
        let on_disk = &region.own_slot.marker;
        let cleared =
            |old: &Marker| Marker { seq: next_seq(old.seq, read.unix), generation: 0, details: None };

        let is_waiting = match region.phase {
            Phase::Leaving => return Some([(local, cleared(on_disk))].into()),
            Phase::Inspecting if on_disk.generation != 0 && !region.own_slot.is_user() => true,
            Phase::Outside | Phase::Inspecting => return None,
            Phase::Announcing | Phase::Starting | Phase::Joined | Phase::Stopping => false,
        };
        // A marker that an earlier daemon of this boot has left does not stand for a crash.
        if is_waiting && on_disk.boot() == Some(self.boot) && !on_disk.is_waiting() {
            return Some([(local, cleared(on_disk))].into());
        }

        let mut writes = Vec::new();
        let mut acknowledged = Vec::new();
        let is_lowest_user = region.nodes(Peer::is_user).iter().all(|user| user > local);
        for (&node, peer) in &region.peers {
            let generation = peer.marker.generation;
            // The node's return to this volume would keep it alive in all others.
            let is_delivered =
                peer.dead_by.is_some() && !peer.is_death_pending() && !self.is_death_pending(node);
            if generation == 0 || !is_delivered || is_waiting {
                continue;
            }

            acknowledged.push((node.get(), generation as u32));
            let is_complete = region.missing_acknowledgments(node, generation).is_empty();
            // A waiting node writes to its slot itself.
            if is_lowest_user && is_complete && !peer.marker.is_waiting() {
                writes.push((node, cleared(&peer.marker)));
            }
        }

        let generation = if is_waiting { on_disk.generation } else { region.generation };
        let is_current = on_disk.generation == generation
            && on_disk
                .details
                .as_ref()
                .is_some_and(|old| old.boot == self.boot && old.acknowledged == acknowledged);
        if !is_current || region.written_at.is_none_or(|at| read.began + STEP > at + PERIOD) {
            let details = Details { is_waiting, boot: self.boot, uptime: read.ended, acknowledged };
            writes.push((
                local,
                Marker { seq: next_seq(on_disk.seq, read.unix), generation, details: Some(details) },
            ));
        }
        Some(writes)
    }

    /// The nodes whose markers have stopped, and still delay a join or a recovery. Such a node has crashed, or only
    /// its daemon has. Report a connection attempt to each with [`probed`](Self::probed).
    pub fn nodes_to_probe(&self, name: &str) -> NodeSet {
        let Some(region) = self.regions.get(name) else { return NodeSet::EMPTY };

        let mut delaying = region.unlinked_users();
        if region.phase == Phase::Inspecting {
            delaying.extend(&region.survivors_to_await(self.boot));
        } else {
            delaying = delaying.iter().filter(|node| self.keeps_alive(region, *node)).collect();
        }

        let quiet = region.nodes(|peer| region.read_at >= Some(peer.quiet_since + INACTIVITY_TIMEOUT));
        quiet.iter().filter(|node| delaying.contains(*node)).collect()
    }

    /// Takes in the result of a connection attempt that began at the time `at`.
    pub fn probed(&mut self, at: Duration, name: &str, node: NodeNum, probe: Probe) {
        let Some(peer) = self.regions.get_mut(name).and_then(|region| region.peers.get_mut(&node)) else {
            return;
        };
        peer.quiet_since = at;
        match probe {
            Probe::Accepted => peer.sign_of_life = Some(SignOfLife::KernelListens),
            // The stack says that the node is alive, so the network may have failed.
            Probe::Unreachable if peer.is_linked => {}
            Probe::Unreachable | Probe::Refused => peer.died_by(at),
        }
    }

    pub(super) fn join_obstacle(&self, region: &Region) -> Option<Obstacle> {
        if let Some(why) = &region.failure {
            return Some(Obstacle::Failed(why.clone()));
        }
        if !matches!(region.phase, Phase::Inspecting | Phase::Announcing) {
            return None;
        }
        if region.read_at.unwrap_or(region.linked_at) + JOIN_WAIT <= self.kernel.at {
            return Some(Obstacle::SilentDisk);
        }

        let survivors = region.survivors_to_await(self.boot);
        let is_unacknowledged = region.own_slot.marker.is_waiting() && !survivors.is_empty();
        region.refusal().or(is_unacknowledged.then_some(Obstacle::Unacknowledged(survivors)))
    }
}

/// Saves a joining node the wait for a marker whose writer another node knows to be dead.
fn accept_acknowledged_deaths(region: &mut Region, now: Duration) {
    for node in region.unlinked_users().iter() {
        let Peer { marker, sign_of_life, .. } = &region.peers[&node];
        let is_acknowledged =
            region.peers.values().any(|other| other.marker.acknowledges(node, marker.generation));
        if is_acknowledged && *sign_of_life != Some(SignOfLife::MarkerChanged) {
            region.peers.entry(node).or_default().died_by(now);
        }
    }
}
