//! Decides which peers get a synthetic heartbeat, and thus when the kernel learns of a death.

use uo2cb_core::{NodeNum, NodeSet};

use super::peer::Peer;
use super::{MirrorState, Region};

impl MirrorState {
    /// Whether the kernel may have `peer` in the lock domain of its volume, as of the last view.
    pub(super) fn may_be_in_domain(&self, peer: &Peer) -> bool {
        peer.death.absent_at < self.kernel.at
    }

    /// Whether the death of `node` is pending on any volume.
    pub(super) fn is_death_pending(&self, node: NodeNum) -> bool {
        let mut peers = self.followed_regions().filter_map(|(_, region)| region.peers.get(&node));
        peers.any(|peer| peer.death.is_pending() && self.may_be_in_domain(peer))
    }

    /// Whether the kernel must consider `node` alive for the sake of this region.
    fn keeps_alive(&self, region: &Region, node: NodeNum) -> bool {
        let Some(peer) = region.peers.get(&node) else { return false };
        if !peer.link.exists {
            // A node that is live through another region can mount this volume before the stack links it here.
            let was_unlinked = peer.link.is_dismissed || peer.link.unlinked_at.is_some();
            return peer.is_user() && !was_unlinked && self.kernel.live.contains(node);
        }
        !peer.link.is_held_back && (self.configured.contains(node) || self.kernel.live.contains(node))
    }

    pub(super) fn can_hold_back(&self, region: &Region, node: NodeNum) -> bool {
        let peer = &region.peers[&node];
        // A node that still writes to another volume was not fenced. Only its disk may have stalled.
        let death = self.boots.get(&node).zip(peer.death.dead_by);
        let is_running = death.is_some_and(|(boot, dead_by)| boot.has_outlived(&peer.slot.marker, dead_by));
        peer.link.is_new && !peer.is_user() && !is_running
    }

    /// Whether the death of `node` is pending only because of new links, in volumes that the node does not use.
    pub(super) fn must_hold_back(&self, node: NodeNum) -> bool {
        let can_hold_back = |name: &String| self.can_hold_back(&self.regions[name], node);
        self.is_death_pending(node) && self.regions_keeping_alive(node).all(can_hold_back)
    }

    /// Ends a hold once the kernel has lost the node, or once a region that cannot be held back keeps it live. It must
    /// not end earlier, because the last synthetic heartbeat cannot be taken back.
    pub(super) fn end_holds(&mut self) {
        let mut held = NodeSet::EMPTY;
        for region in self.regions.values() {
            held.extend(&region.nodes(|peer| peer.link.is_held_back));
        }

        for node in held.iter() {
            let stays_live = self.regions_keeping_alive(node).any(|name| self.is_live_in(name, node));
            if !self.kernel.live.contains(node) || stays_live && !self.must_hold_back(node) {
                for peer in self.regions.values_mut().filter_map(|region| region.peers.get_mut(&node)) {
                    peer.link.is_held_back = false;
                }
            }
        }
    }

    pub(super) fn regions_keeping_alive(&self, node: NodeNum) -> impl Iterator<Item = &String> {
        self.followed_regions()
            .filter(move |(_, region)| self.keeps_alive(region, node))
            .map(|(name, _)| name)
    }

    pub(super) fn is_live_in(&self, name: &str, node: NodeNum) -> bool {
        self.kernel.regions.get(name).is_some_and(|live| live.contains(node))
    }

    /// The peers that must have a synthetic heartbeat in a region.
    pub(crate) fn heartbeats(&self, name: &str) -> NodeSet {
        let Some(region) = self.regions.get(name) else { return NodeSet::EMPTY };
        let needs_heartbeat = |node: NodeNum, peer: &Peer| {
            if self.keeps_alive(region, node) {
                return true;
            }
            if !self.is_live_in(name, node) {
                return false;
            }
            // A tool may be waiting for this node. After a leave, a stack also unlinks nodes that still use the volume.
            if region.is_stopping() {
                return true;
            }

            // Keep the heartbeat while a dead node may be in this lock domain and another region keeps it live. Also
            // keep it until the node is live in such a region, because a gap would evict it.
            let may_be_dead = peer.death.is_pending() || peer.link.unlinked_at.is_some();
            let stays_in_domain = may_be_dead && self.may_be_in_domain(peer);
            self.regions_keeping_alive(node).any(|other| stays_in_domain || !self.is_live_in(other, node))
        };
        region
            .peers
            .iter()
            .filter(|(node, peer)| needs_heartbeat(**node, peer))
            .map(|(node, _)| *node)
            .collect()
    }
}
