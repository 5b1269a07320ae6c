//! The decisions that follow from a volume's markers: which nodes have died, whether the local node may join, and which
//! markers to write.

use std::time::Duration;

use uo2cb_core::heartbeat::disk::{PERIOD, next_seq};
use uo2cb_core::{NodeNum, NodeSet};

use super::marker::{
    Details, HOLD, MAX_ACKNOWLEDGMENTS, Marker, MarkerRead, encode_address, is_acknowledged,
};
use super::peer::{DeathState, Peer, SignOfLife};
use super::{INACTIVITY_TIMEOUT, JOIN_WAIT, MirrorState, Obstacle, Phase, Region};
use crate::synthetic_heartbeat::STEP;

/// Why the local node writes no markers on a volume that it has joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum MarkerFailure {
    /// The last exchange of markers has failed for this reason.
    Error(String),
    /// A read, a write or the search for the device has not ended.
    SilentDisk,
}

/// The result of a connection attempt to the o2net port of another node's kernel.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Probe {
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
        if self.is_own_slot_taken() && self.exchange.own_slot.sign_of_life.is_some() {
            return self.local.map(Obstacle::DuplicateNumber);
        }

        let writer = self.unlinked_user_with(SignOfLife::MarkerChanged);
        writer.map(Obstacle::UnlinkedUser).or(self.silent_user().map(Obstacle::UnlinkedKernel))
    }

    fn unlinked_user_with(&self, sign: SignOfLife) -> Option<NodeNum> {
        let is_found = |peer: &Peer| {
            peer.is_user()
                && !peer.link.exists
                && peer.link.unlinked_at.is_none()
                && peer.slot.sign_of_life == Some(sign)
        };
        self.nodes(is_found).iter().next()
    }

    /// A node that is not linked, and whose marker has stopped although its host is up.
    pub(super) fn silent_user(&self) -> Option<NodeNum> {
        self.unlinked_user_with(SignOfLife::HostIsUp)
    }

    /// The kernel would consider these nodes dead, and replay their journals.
    fn unlinked_users(&self) -> NodeSet {
        self.nodes(|peer| peer.is_user() && !peer.link.exists)
    }

    /// The users whose kernels may still have the local node's incarnation from before a reboot. Also includes
    /// the users that request a hold.
    fn survivors_to_await(&self, boot: u64) -> NodeSet {
        let Some(local) = self.local else { return NodeSet::EMPTY };
        let own = &self.exchange.own_slot.marker;
        let has_crashed = own.generation != 0 && (own.is_waiting() || own.boot() != Some(boot));

        self.nodes(|peer| {
            let has_acknowledged = own.is_waiting() && peer.slot.marker.acknowledges(local, own.token());
            let is_awaited = has_crashed && !has_acknowledged || peer.slot.marker.requests_hold(local);
            peer.is_user() && is_awaited
        })
    }

    fn update_own_slot(&mut self, boot: u64, local: NodeNum, marker: &Marker, read: &MarkerRead) {
        let own = &mut self.exchange.own_slot;
        own.update(marker, self.exchange.read_at, read);

        // Any other marker may come from a running host that has the same node number.
        self.exchange.is_own_slot_free = marker.boot() == Some(boot)
            || read.began >= own.quiet_since + INACTIVITY_TIMEOUT
            || !marker.is_waiting() && is_acknowledged(&read.markers, local, marker);
    }

    /// Advances the join or the leave after a read.
    fn advance(&mut self, boot: u64, may_start: bool, read: &MarkerRead) {
        let own = &self.exchange.own_slot.marker;
        let is_admitted = self.survivors_to_await(boot).is_empty();
        match self.phase {
            Phase::Inspecting => {
                let is_free = !self.is_own_slot_taken();
                if is_free && self.unlinked_users().is_empty() && is_admitted {
                    // A marker's `seq` is at least its generation, so no generation is used twice.
                    self.phase = Phase::Announcing { generation: next_seq(own.seq, read.unix) };
                }
            }
            Phase::Announcing { generation } if !self.unlinked_users().is_empty() => {
                self.phase = Phase::Leaving { generation };
            }
            Phase::Announcing { generation } if own.generation == generation && is_admitted && may_start => {
                self.phase = Phase::Starting { generation };
            }
            // A restarted daemon continues the markers of its predecessor.
            Phase::Joined { generation: 0, is_ready } => {
                let generation =
                    if own.generation == 0 { next_seq(own.seq, read.unix) } else { own.generation };
                self.phase = Phase::Joined { generation, is_ready };
            }
            Phase::Leaving { generation } if own.generation == 0 || own.generation != generation => {
                self.phase = Phase::Outside;
            }
            Phase::Outside
            | Phase::Announcing { .. }
            | Phase::Starting { .. }
            | Phase::Joined { .. }
            | Phase::Stopping { .. }
            | Phase::Leaving { .. } => {}
        }
        self.follow_local_link();
    }
}

impl MirrorState {
    /// How long to wait before the next read of a region's markers. Returns `None` if no read is needed.
    pub(crate) fn marker_interval(&self, name: &str) -> Option<Duration> {
        let region = self.regions.get(name).filter(|region| region.has_markers)?;
        let is_unsettled = |(node, peer): (&NodeNum, &Peer)| {
            let may_return = peer.death.is_known() && peer.slot.marker.generation != 0 && peer.link.exists;
            may_return || peer.link.unlinked_at.is_some() || self.is_death_pending(*node)
        };

        match region.phase {
            Phase::Outside => None,
            // The join or the leave continues as soon as the new marker has been read back.
            Phase::Announcing { .. } | Phase::Leaving { .. }
                if region.exchange.disk_error.is_none()
                    && region.exchange.written_at == region.exchange.read_at =>
            {
                Some(Duration::ZERO)
            }
            Phase::Joined { .. }
                if region.exchange.read_at.is_some() && !region.peers.iter().any(is_unsettled) =>
            {
                Some(PERIOD)
            }
            Phase::Inspecting
            | Phase::Announcing { .. }
            | Phase::Starting { .. }
            | Phase::Joined { .. }
            | Phase::Stopping { .. }
            | Phase::Leaving { .. } => Some(STEP),
        }
    }

    /// Whether the join of a region waits for the markers. A disk error is then an [`Obstacle`].
    pub(crate) fn is_joining(&self, name: &str) -> bool {
        self.regions.get(name).is_some_and(Region::is_joining)
    }

    /// Returns the local node if the markers of a region must be exchanged.
    pub(crate) fn marker_writer(&self, name: &str) -> Option<NodeNum> {
        self.regions.get(name).filter(|region| region.has_markers && region.phase != Phase::Outside)?.local
    }

    /// Takes in a read of a region's markers. Returns the local node's next marker, which must be written before the
    /// next read begins.
    #[must_use]
    pub(crate) fn markers_read(&mut self, name: &str, read: &MarkerRead) -> Option<Marker> {
        let local = self.marker_writer(name)?;
        for (node, marker) in read.slots() {
            if node == local {
                self.regions.get_mut(name)?.update_own_slot(self.boot, node, marker, read);
            } else {
                self.update_peer(name, node, marker, read);
            }
        }

        let peers = self.regions.get(name)?.peers.keys().copied();
        let to_hold: NodeSet = peers.filter(|node| self.must_hold_back(*node)).collect();
        // With its first region, the kernel can mount every volume.
        let may_start = self.followed_regions().next().is_some()
            || self.are_devices_examined() && self.are_gates_closed();

        let region = self.regions.get_mut(name)?;
        region.exchange.read_at = Some(read.began);
        for (node, peer) in &mut region.peers {
            // This read began after the request was written. The node has not joined, so it will see the request first.
            peer.link.is_held_back |= to_hold.contains(*node)
                && !peer.is_user()
                && region.exchange.own_slot.marker.requests_hold(*node);
        }
        region.advance(self.boot, may_start, read);

        let marker = self.next_marker(name, to_hold, read)?;
        self.regions.get_mut(name)?.exchange.written_at = Some(read.began);
        Some(marker)
    }

    /// Reports why a region's volume cannot be found, read or written, or `None` after a success. The daemon retries.
    pub(crate) fn set_disk_error(&mut self, name: &str, why: Option<String>) {
        if let Some(region) = self.regions.get_mut(name) {
            region.exchange.disk_error = why;
        }
    }

    /// The joined regions in which the local node's markers have stopped. Other nodes may take those volumes for idle.
    pub(crate) fn marker_failures(&self) -> Vec<(String, MarkerFailure)> {
        let mut failures = Vec::new();
        for (name, region) in self.followed_regions().filter(|(_, region)| region.has_markers) {
            // A restarted daemon begins its search when it learns of the region in the tree.
            let since = region.exchange.read_at.or(region.is_in_tree.then_some(self.devices.needed_at));

            if let Some(why) = &region.exchange.disk_error {
                failures.push((name.clone(), MarkerFailure::Error(why.clone())));
            } else if since.is_some_and(|since| since + 2 * INACTIVITY_TIMEOUT <= self.kernel.at) {
                failures.push((name.clone(), MarkerFailure::SilentDisk));
            }
        }
        failures
    }

    /// Ends a join or a leave after an error that a retry cannot cure.
    pub(crate) fn markers_failed(&mut self, name: &str, why: String) {
        let Some(region) = self.regions.get_mut(name) else { return };
        match region.phase {
            Phase::Inspecting | Phase::Announcing { .. } => region.failure = Some(why),
            Phase::Leaving { .. } => region.phase = Phase::Outside,
            Phase::Outside | Phase::Starting { .. } | Phase::Joined { .. } | Phase::Stopping { .. } => {}
        }
        region.follow_local_link();
    }

    fn update_peer(&mut self, name: &str, node: NodeNum, marker: &Marker, read: &MarkerRead) {
        let Some(region) = self.regions.get_mut(name) else { return };
        if marker.generation == 0 && !region.peers.contains_key(&node) {
            return;
        }

        let previous_read = region.exchange.read_at;
        let is_inspecting = region.phase == Phase::Inspecting;
        let peer = region.peer(node, &self.kernel);
        let is_written = peer.update(marker, previous_read, read);

        // Another node's report saves a joining node the wait for a marker that has stopped.
        let is_reported = is_inspecting
            && peer.is_user()
            && !peer.link.exists
            && is_acknowledged(&read.markers, node, marker);
        if marker.is_waiting() || is_reported {
            peer.death.record(read.ended);
        }
        peer.resolve_unlink(read.began);

        // An unwritten slot shows that a node has never joined, provided that it writes markers at all.
        if marker.seq == 0 && self.boots.contains_key(&node) {
            peer.death.dead_by = None;
        }
        if let Some(previous_read) = previous_read.filter(|_| is_written) {
            self.marker_written(node, marker, previous_read, read.ended);
        }
    }

    /// The entries of the local node's marker. Those that another node depends on come first, because not all may fit.
    fn acknowledgments(&self, region: &Region, to_hold: NodeSet) -> Vec<(u8, u32)> {
        let mut entries = Vec::new();
        for (&node, peer) in &region.peers {
            // Wait until the death is pending on no volume. The node's return here would keep it alive in all others.
            let is_delivered = peer.death.state() == DeathState::Delivered && !self.is_death_pending(node);
            let is_reported = is_delivered || peer.death.is_known() && region.is_leaving();

            if region.kernel_follows_links()
                && (peer.link.is_held_back || peer.link.exists && to_hold.contains(node))
            {
                entries.push((0, node, HOLD));
            } else if is_reported && peer.slot.marker.generation != 0 {
                entries.push((
                    if peer.slot.marker.is_waiting() { 1 } else { 2 },
                    node,
                    peer.slot.marker.token(),
                ));
            }
        }

        entries.sort_unstable();
        entries.into_iter().take(MAX_ACKNOWLEDGMENTS).map(|(_, node, token)| (node.get(), token)).collect()
    }

    fn next_marker(&self, name: &str, to_hold: NodeSet, read: &MarkerRead) -> Option<Marker> {
        let region = self.regions.get(name)?;
        let on_disk = &region.exchange.own_slot.marker;
        let generation = match region.phase {
            Phase::Outside => return None,
            Phase::Inspecting if on_disk.generation == 0 || region.is_own_slot_taken() => return None,
            // A marker that an earlier daemon of this boot has left does not stand for a crash.
            Phase::Inspecting if on_disk.boot() == Some(self.boot) && !on_disk.is_waiting() => 0,
            Phase::Inspecting => on_disk.waiting_generation(),
            Phase::Announcing { generation }
            | Phase::Starting { generation }
            | Phase::Joined { generation, .. }
            | Phase::Stopping { generation, .. } => generation,
            Phase::Leaving { .. } => 0,
        };

        let acknowledged = self.acknowledgments(region, to_hold);
        let is_current = on_disk.generation == generation
            && on_disk
                .details
                .as_ref()
                .is_some_and(|old| old.boot == self.boot && old.acknowledged == acknowledged);
        if is_current && region.exchange.written_at.is_some_and(|at| read.began + STEP <= at + PERIOD) {
            return None;
        }

        let details = (generation != 0 || !acknowledged.is_empty()).then_some(Details {
            is_waiting: region.phase == Phase::Inspecting && generation != 0,
            boot: self.boot,
            address: self.addresses.get(&region.local?).copied().map(encode_address).unwrap_or_default(),
            acknowledged,
        });
        Some(Marker { seq: next_seq(on_disk.seq, read.unix), generation, details })
    }

    /// The nodes whose markers have stopped, and still delay a join or a recovery. Such a node has crashed, or only
    /// its daemon or its disk has. Report a connection attempt to each with [`probed`](Self::probed).
    pub(crate) fn nodes_to_probe(&self, name: &str) -> NodeSet {
        let Some(region) = self.regions.get(name) else { return NodeSet::EMPTY };

        let mut delaying = region.unlinked_users();
        if region.is_joining() {
            delaying.extend(&region.survivors_to_await(self.boot));
        }

        let quiet = region.nodes(|peer| {
            region.exchange.read_at
                >= Some(peer.slot.quiet_since.max(peer.slot.probed_at) + INACTIVITY_TIMEOUT)
        });
        quiet.iter().filter(|node| delaying.contains(*node)).collect()
    }

    /// Takes in the result of a connection attempt that ended at the time `at`.
    pub(crate) fn probed(&mut self, at: Duration, name: &str, node: NodeNum, probe: Probe) {
        let is_linked = self.regions.keys().any(|name| self.linked_peers(name).contains(node));
        let Some(peer) = self.regions.get_mut(name).and_then(|region| region.peers.get_mut(&node)) else {
            return;
        };

        peer.slot.probed_at = at;
        // While the stack says that the node is alive, a missing response only shows that the network has failed.
        if probe == Probe::Accepted || probe == Probe::Unreachable && is_linked {
            peer.slot.sign_of_life = Some(SignOfLife::HostIsUp);
        } else {
            peer.death.record(at);
        }
    }

    pub(super) fn marker_obstacle(&self, name: &str, region: &Region) -> Option<Obstacle> {
        if let Some(why) = &region.failure {
            return Some(Obstacle::Failed(why.clone()));
        }

        // A restarted daemon searches too.
        let lacks_device =
            region.exchange.read_at.is_none() || region.is_joining() && region.exchange.disk_error.is_some();
        if region.has_markers && region.is_local_up && lacks_device {
            let devices = self.awaited_devices(name);
            if !devices.is_empty() {
                return Some(Obstacle::SilentDevices(devices));
            }
        }

        if !region.is_joining() {
            let silent = region.silent_user().map(Obstacle::UnlinkedKernel);
            let unseen = self.unseen_user(region).map(Obstacle::UnlinkedUser);
            return silent.or(unseen).filter(|_| region.is_local_up);
        }

        if let Some(why) = &region.exchange.disk_error {
            return Some(Obstacle::Failed(why.clone()));
        }
        if region.exchange.read_at.unwrap_or(region.linked_at) + JOIN_WAIT <= self.kernel.at {
            return Some(Obstacle::SilentDisk);
        }

        // An acknowledgment normally takes a moment.
        let survivors = region.survivors_to_await(self.boot);
        let is_late = !survivors.is_empty() && region.linked_at + 2 * INACTIVITY_TIMEOUT <= self.kernel.at;
        region.refusal().or(is_late.then_some(Obstacle::Unacknowledged(survivors)))
    }
}
