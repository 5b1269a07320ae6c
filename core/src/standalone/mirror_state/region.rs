//! The local node's progress in one region.

use alloc::collections::BTreeMap;
use alloc::string::String;
use core::time::Duration;

use super::KernelView;
use super::peer::{Death, Peer, Slot};
use crate::ids::{NodeNum, NodeSet};

/// The progress of the local node in a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Phase {
    #[default]
    Outside,
    /// The node reads the markers until it is safe to join.
    Inspecting,
    /// The node writes its marker and then reads the others again. Of two nodes that join concurrently, at least one
    /// thus sees the other.
    Announcing,
    Starting,
    Joined,
    Stopping,
    /// The kernel does not have the region, and the node writes its final marker.
    Leaving,
}

#[derive(Debug, Default)]
pub(super) struct Region {
    pub(super) has_markers: bool,
    pub(super) is_in_tree: bool,
    /// The local node, once it has been up in this region.
    pub(super) local: Option<NodeNum>,
    pub(super) is_local_up: bool,
    pub(super) phase: Phase,
    /// Whether the kernel has had all linked peers since the join.
    pub(super) is_ready: bool,
    pub(super) failure: Option<String>,
    /// Why the last exchange of markers has failed.
    pub(super) disk_error: Option<String>,
    /// Whether a tool delays the leave, or `None` until that has been checked behind the closed gate.
    pub(super) has_waiting_tool: Option<bool>,
    /// The generation of the local node's markers, or 0 if it is not known yet.
    pub(super) generation: u64,
    /// The local node's slot. Before the join, another host or an earlier boot may have written it.
    pub(super) own_slot: Slot,
    /// Whether the marker in `own_slot` cannot come from another running host.
    pub(super) is_own_slot_free: bool,
    pub(super) peers: BTreeMap<NodeNum, Peer>,
    /// The time of the last link, which may start or continue the join.
    pub(super) linked_at: Duration,
    /// The start of the last read of the markers.
    pub(super) read_at: Option<Duration>,
    /// The time of the local node's last marker.
    pub(super) written_at: Option<Duration>,
}

impl Region {
    pub(super) fn is_in_kernel(&self) -> bool {
        matches!(self.phase, Phase::Starting | Phase::Joined)
    }

    /// Whether the local node is linked, and waits for the markers.
    pub(super) fn is_joining(&self) -> bool {
        self.is_local_up && matches!(self.phase, Phase::Inspecting | Phase::Announcing | Phase::Leaving)
    }

    /// Whether the volume may show the local node as a user.
    pub(super) fn may_have_marker(&self) -> bool {
        self.has_markers && !matches!(self.phase, Phase::Outside | Phase::Inspecting)
    }

    /// Whether another host may be using the volume under the local node's number.
    pub(super) fn is_own_slot_taken(&self) -> bool {
        self.own_slot.marker.generation != 0 && !self.is_own_slot_free
    }

    /// Creates the entry on first use. A node without an entry was not live in the view `kernel`.
    pub(super) fn peer(&mut self, node: NodeNum, kernel: &KernelView) -> &mut Peer {
        self.peers.entry(node).or_insert_with(|| Peer {
            death: Death { dead_by: None, absent_at: kernel.at },
            ..Peer::default()
        })
    }

    pub(super) fn nodes(&self, filter: impl Fn(&Peer) -> bool) -> NodeSet {
        self.peers.iter().filter(|(_, peer)| filter(peer)).map(|(node, _)| *node).collect()
    }

    /// Makes the transitions that depend only on the local node's link.
    pub(super) fn follow_local_link(&mut self) {
        let wants_to_join = self.is_local_up && self.failure.is_none();
        self.phase = match (self.phase, wants_to_join) {
            (Phase::Outside, true) if self.has_markers => Phase::Inspecting,
            (Phase::Outside, true) => Phase::Starting,
            (Phase::Inspecting, false) => Phase::Outside,
            (Phase::Announcing, false) => Phase::Leaving,
            (Phase::Joined, false) => Phase::Stopping,
            (phase, _) => phase,
        };

        if self.phase == Phase::Outside {
            // Without reads, the knowledge about the volume becomes stale.
            self.read_at = None;
            self.disk_error = None;
            self.own_slot = Slot::default();
            self.is_own_slot_free = false;
            for peer in self.peers.values_mut() {
                peer.forget_volume();
            }
        }
    }
}
