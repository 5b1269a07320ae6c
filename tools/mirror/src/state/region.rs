//! The local node's progress in one region.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_core::{NodeNum, NodeSet};

use super::KernelView;
use super::peer::{Death, Peer, Slot};

/// The steps of a join and a leave, in order. A region with the disk heartbeat omits those that only concern markers.
///
/// `generation` identifies one join in the local node's markers. It is 0 with the disk heartbeat, and in a restarted
/// daemon until its first read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Phase {
    #[default]
    Outside,
    /// The node reads the markers until it is safe to join. After a crash, it writes a waiting marker meanwhile.
    Inspecting,
    /// The node writes its marker and then reads the others again. Of two nodes that join concurrently, at least one
    /// thus sees the other.
    Announcing { generation: u64 },
    /// The daemon starts the region in the kernel.
    Starting { generation: u64 },
    /// The kernel has the region. `is_ready` tells whether it has also had all linked peers since the local link.
    Joined { generation: u64, is_ready: bool },
    /// The local node is unlinked, but the kernel still has the region.
    Stopping { generation: u64, drain: Drain },
    /// The kernel does not have the region, and the node writes its final marker.
    Leaving { generation: u64 },
}

/// Whether a mount or a tool that has passed the gate delays a leave.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Drain {
    /// The daemon has not yet looked for tools behind the closed gate.
    Unchecked,
    ToolWaits,
    Complete,
}

impl Phase {
    pub(super) fn generation(self) -> u64 {
        match self {
            Self::Outside | Self::Inspecting => 0,
            Self::Announcing { generation }
            | Self::Starting { generation }
            | Self::Joined { generation, .. }
            | Self::Stopping { generation, .. }
            | Self::Leaving { generation } => generation,
        }
    }
}

/// The local node's reads and writes of a volume's markers.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    /// The start of the last read.
    pub(super) read_at: Option<Duration>,
    /// The time of the local node's last marker.
    pub(super) written_at: Option<Duration>,
    /// Why the last read or write has failed.
    pub(super) disk_error: Option<String>,
    /// The local node's slot. Before the join, another host or an earlier boot may have written it.
    pub(super) own_slot: Slot,
    /// Whether the marker in `own_slot` cannot come from another running host.
    pub(super) is_own_slot_free: bool,
}

#[derive(Debug, Default)]
pub(super) struct Region {
    /// Whether the region has the user heartbeat.
    pub(super) has_markers: bool,
    pub(super) is_in_tree: bool,
    /// The local node, once it has been up in this region.
    pub(super) local: Option<NodeNum>,
    pub(super) is_local_up: bool,
    /// The time of the last link of any node, which may start or continue the join.
    pub(super) linked_at: Duration,
    /// Why the join has failed. The next link begins another one.
    pub(super) failure: Option<String>,
    pub(super) phase: Phase,
    pub(super) exchange: Exchange,
    pub(super) peers: BTreeMap<NodeNum, Peer>,
}

impl Region {
    /// Whether the kernel follows the links of this region. In [`Phase::Stopping`], it only keeps the nodes that it has.
    pub(super) fn kernel_follows_links(&self) -> bool {
        matches!(self.phase, Phase::Starting { .. } | Phase::Joined { .. })
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.phase, Phase::Joined { is_ready: true, .. })
    }

    pub(super) fn is_stopping(&self) -> bool {
        matches!(self.phase, Phase::Stopping { .. })
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.phase, Phase::Leaving { .. })
    }

    /// Whether the local node is linked, and waits for the markers.
    pub(super) fn is_joining(&self) -> bool {
        self.is_local_up
            && matches!(self.phase, Phase::Inspecting | Phase::Announcing { .. } | Phase::Leaving { .. })
    }

    /// Whether the volume may show the local node as a user.
    pub(super) fn may_have_marker(&self) -> bool {
        self.has_markers && !matches!(self.phase, Phase::Outside | Phase::Inspecting)
    }

    /// Whether another host may be using the volume under the local node's number.
    pub(super) fn is_own_slot_taken(&self) -> bool {
        self.exchange.own_slot.marker.generation != 0 && !self.exchange.is_own_slot_free
    }

    /// Creates the entry on first use. A node without an entry was not live in the view `kernel`.
    pub(super) fn peer(&mut self, node: NodeNum, kernel: &KernelView) -> &mut Peer {
        let death = Death { dead_by: None, absent_at: kernel.at };
        self.peers.entry(node).or_insert_with(|| Peer { death, ..Peer::default() })
    }

    pub(super) fn nodes(&self, filter: impl Fn(&Peer) -> bool) -> NodeSet {
        self.peers.iter().filter(|(_, peer)| filter(peer)).map(|(node, _)| *node).collect()
    }

    /// Makes the transitions that depend only on the local node's link.
    pub(super) fn follow_local_link(&mut self) {
        let wants_to_join = self.is_local_up && self.failure.is_none();
        self.phase = match (self.phase, wants_to_join) {
            (Phase::Outside, true) if self.has_markers => Phase::Inspecting,
            (Phase::Outside, true) => Phase::Starting { generation: 0 },
            (Phase::Inspecting, false) => Phase::Outside,
            (Phase::Announcing { generation }, false) => Phase::Leaving { generation },
            (Phase::Joined { generation, .. }, false) => {
                Phase::Stopping { generation, drain: Drain::Unchecked }
            }
            (phase, _) => phase,
        };

        if self.phase == Phase::Outside {
            // Without reads, the knowledge about the volume becomes stale.
            self.exchange = Exchange { written_at: self.exchange.written_at, ..Exchange::default() };
            for peer in self.peers.values_mut() {
                peer.forget_volume();
            }
        }
    }
}
