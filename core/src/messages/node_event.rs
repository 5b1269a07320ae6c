//! Node up/down events. [`NodeEdge`] is the form used inside the engine, and [`Event`] is the form delivered
//! to consumers.

use core::fmt;
use core::time::Duration;

use crate::entry_name::Name;
use crate::ids::{ItemId, NodeNum};

/// Whether a node went up or down.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Edge {
    /// The node is alive, or has joined the region.
    Up,
    /// The node is dead, or has left the region.
    Down,
}

impl fmt::Display for Edge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Up => "up",
            Self::Down => "down",
        })
    }
}

/// What caused an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The node's symlink was created in the region. The field is the id of the thread that created it.
    Linked(u32),
    /// The node's symlink was removed from the region. The field is the id of the thread that removed it.
    Unlinked(u32),
    /// The node's heartbeat was detected. On a disk, its block changed twice.
    Beats,
    /// The node's heartbeat timed out. On a disk, its block did not change for `dead_threshold` samples.
    Silent,
    /// The node has restarted. On a disk, the generation in its block changed.
    Restarted,
    /// The node stopped cleanly, or the region stopped on this node.
    Stopped,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linked(pid) => write!(f, "linked by pid {pid}"),
            Self::Unlinked(pid) => write!(f, "unlinked by pid {pid}"),
            Self::Beats => f.write_str("heartbeat detected"),
            Self::Silent => f.write_str("heartbeat timed out"),
            Self::Restarted => f.write_str("node restarted"),
            Self::Stopped => f.write_str("heartbeat stopped"),
        }
    }
}

/// Identifies a region in events and replies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegionName {
    /// The region's configfs directory.
    pub id: ItemId,
    /// The region's name.
    pub name: Name,
}

/// Identifies a node in events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeName {
    /// The node number.
    pub num: NodeNum,
    /// The node's name.
    pub name: Name,
}

/// A node joined or left a region. In its first or last region, the engine notifies quorum and o2net first, and then
/// the consumers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeEdge {
    /// Whether the node went up or down.
    pub edge: Edge,
    /// The node that joined or left.
    pub node: NodeName,
    /// The region that the node joined or left.
    pub region: RegionName,
    /// True if the node was in no region before the transition, or is in none after it.
    pub is_first_or_last_region: bool,
    /// Which transitions the region's heartbeat method reports to consumers.
    pub scope: EventScope,
    /// The cause of the transition.
    pub cause: Cause,
    /// The wall-clock time (since the epoch) of the transition.
    pub at: Duration,
}

/// Which up/down transitions a heartbeat method reports to consumers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventScope {
    /// Every transition in every region. The event names the region.
    Regions,
    /// Only the transitions in which a node joins its first region or leaves its last one. The event names no
    /// region.
    Nodes,
}

/// A node up/down event, as delivered to a consumer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// The event's sequence number. It increases by one with each event of this engine.
    pub number: u64,
    /// Whether the node went up or down.
    pub edge: Edge,
    /// The node that went up or down.
    pub node: NodeName,
    /// The region that the node joined or left. `None` if the heartbeat method does not report events per
    /// region. The `disk` method, for example, reports only a node's first join and last departure.
    pub region: Option<RegionName>,
    /// The cause of the event.
    pub cause: Cause,
    /// The wall-clock time (since the epoch) at which the event was queued.
    pub at: Duration,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} ({}) {}", self.node.name, self.node.num, self.edge)?;
        if let Some(region) = &self.region {
            write!(f, " in region {}", region.name)?;
        }
        write!(f, ", {}", self.cause)
    }
}
