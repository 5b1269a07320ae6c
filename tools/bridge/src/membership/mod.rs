//! The protocol that maintains the symlinks of the user heartbeat. It runs in a bridge, a program that
//! connects uo2cb to a cluster engine such as Corosync. The cluster engine knows which nodes are alive, and
//! the links declare which nodes are up in a region.
//!
//! A [`Group`] represents one region on one node. A driver passes in the cluster engine's notifications as
//! [`Input`]s, performs the [`Action`]s in order, and calls [`Group::handle_timeout`] at the time that
//! [`Group::poll_timeout`] returns.
//!
//! A node that cannot safely stay up *gives up* the region: it removes its own link and leaves the group.
//!
//! # The algorithm
//!
//! The cluster engine delivers the group's messages to all members in the same order. There is no leader.
//! Each member sends its [`View`], and derives its own links from the views that it receives.
//!
//! 1. **Join.** The new member sends a view with its incarnation. When every member has sent a view in the
//!    current ring, each member links the others and reports those links in its next view. The new member
//!    links itself when all other views show it as up.
//! 2. **Stay.** With [`FencePolicy::Wait`], a member holds a lease, which it renews by sending echo messages to
//!    itself. If the lease expires, the member gives up the region.
//! 3. **Leave.** A member removes its own link, waits until its local consumers have been notified, and
//!    leaves the group. The other members then remove their links for it.
//! 4. **Fail.** If a member disappears in any other way, the others mark its incarnation as dead and report
//!    it in their views. They remove its link when it counts as fenced: its fence is confirmed, the
//!    [`FencePolicy::Wait`] time has passed, a member that is up has no link for it, or the [`Roster`] proves that its
//!    node has been fenced or has rebooted.
//!
//! Each input first updates the group's state (`group/inputs.rs`). Then the same decisions run in a fixed
//! order, whatever the input was (`group/decisions.rs`).
//!
//! # The rules
//!
//! - **No decisions during a ring change.** While rings merge, live nodes disappear and return within
//!   milliseconds. So every decision waits until the group and the quorum service report the same ring, and
//!   that ring is quorate.
//! - **A link is removed immediately only if its node left cleanly.** A node that died or was partitioned may
//!   still be writing. Its link stays until its fence is confirmed, or until the node has had enough time to
//!   give up on its own (see [`FencePolicy`]).
//! - **Eviction is final.** Each time a node joins, it is a new [`Incarnation`]. An evicted incarnation is
//!   never linked again, even if it has not noticed its eviction. After each change, every member sends a
//!   [`View`] with its linked and dead incarnations. A member that finds itself among the dead gives up the
//!   region.
//! - **One of two members that have evicted each other survives.** This happens under Corosync's `two_node` option,
//!   because both nodes keep quorum in a partition. After the merge, the first view wins. A node that
//!   [fences its peers](Group::with_peer_fencing) instead stays until its own fence is confirmed.
//! - **Giving up is not a clean leave.** The local users of the region are notified that the node is down,
//!   but they may still be writing. The other nodes therefore treat the node as dead.
//! - **A node without quorum never declares other nodes dead.** It gives up the region instead. So does a node
//!   that a peer's bridge has seen fail or has fenced (`witness.rs`). A group learns of a ring's quorum only from the
//!   [`Roster`], after the arriving bridges have been heard, so such a node never acts on its outdated links.
//! - **A member that may have missed a quorate ring stays up, but vouches for nobody** (`ring_history.rs`). It may have
//!   been fenced in that ring, and other nodes may have joined. So its views do not show it as up, until it has all the
//!   links of a member that is.
//! - **A node joins no region while any bridge awaits its fence.** A confirmation names only the node, and could
//!   otherwise reach a later failure in another region.
//! - **A joining node links itself last**, after all other members have linked it and no fence is
//!   outstanding. If no other member is up, the joining node cannot know whether a node outside the ring is
//!   still up. With [`FencePolicy::Wait`], it waits long enough for that node to give up. With [`FencePolicy::Confirm`],
//!   it waits until the [`Roster`] has accounted for every node.

mod boot;
mod fence_delays;
mod group;
mod idle_nodes;
mod lease;
mod message;
mod ring_history;
mod roster;
#[cfg(test)]
mod tests;
mod witness;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use boot::Boot;
pub use group::{Group, Phase};
pub use message::{Message, ReportedLink, View};
pub use roster::{Absence, LocalState, Refusal, Report, Roster};
pub(crate) use witness::before;

/// The id of a Corosync ring. Rings with the same id have the same members.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Ring {
    /// The ring's representative node.
    pub node: u32,
    /// The sequence number, which increases with each ring.
    pub seq: u64,
}

/// A report from the quorum service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuorumReport {
    /// The current ring.
    pub ring: Ring,
    /// Whether the ring is quorate.
    pub is_quorate: bool,
    /// The ring's nodes.
    pub nodes: Vec<u32>,
    /// The nodes that have come from other rings since the last report, even if they were also in the previous ring.
    pub arrived: Vec<u32>,
}

/// A process in a group, as identified by the cluster engine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Member {
    /// The node id in the cluster engine.
    pub node: u32,
    /// The process id.
    pub pid: u32,
}

/// One period of a node's membership. It begins when the node joins, and ends when the node leaves, gives up
/// the region or dies. A pid cannot identify an incarnation, because in containers every incarnation may have
/// the same pid.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Incarnation {
    /// The node id in the cluster engine.
    pub node: u32,
    /// A number that differs for each incarnation of the node.
    pub number: u64,
}

/// The policy for removing the link of a member that died or was partitioned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FencePolicy {
    /// Remove the link once the node's fence has been confirmed.
    Confirm,
    /// Remove the link after this time. This is safe because a member gives up the region by itself after
    /// receiving no messages for this long. All members must therefore use the same value. The value must
    /// exceed the time that the cluster engine takes to form a new ring. It is rounded up to whole
    /// milliseconds, and to at least 1 ms.
    Wait(Duration),
}

impl FencePolicy {
    /// The policy as messages carry it: the time in milliseconds, or 0 for [`Confirm`](Self::Confirm).
    fn to_millis(self) -> u64 {
        match self {
            Self::Confirm => 0,
            Self::Wait(time) => u64::try_from(time.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX).max(1),
        }
    }

    fn from_millis(millis: u64) -> Self {
        if millis == 0 { Self::Confirm } else { Self::Wait(Duration::from_millis(millis)) }
    }
}

impl fmt::Display for FencePolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Confirm => f.write_str("confirm"),
            Self::Wait(time) => write!(f, "wait={time:?}"),
        }
    }
}

/// How a member departed from the group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Departure {
    /// The member left cleanly and no longer uses the region.
    Left,
    /// The member's process exited without leaving.
    Died,
    /// The member's node dropped out of the ring.
    NodeDown,
}

/// The other bridges' answer to a join.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Admission {
    /// Some bridge has not answered yet.
    Pending,
    /// The bridge on this node awaits a fence of the joining node.
    Refused(u32),
    /// All bridges know the new incarnation, and none awaits a fence of its node.
    Granted,
}

/// An input from the driver.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "most fields say by their names what they are")]
pub enum Input {
    /// The group has changed.
    Members {
        members: Vec<Member>,
        left: Vec<(Member, Departure)>,
        /// The members that joined. The flag is true if the member's node has just joined the ring, and false
        /// if the member is a new process on a node that was already in the ring.
        joined: Vec<(Member, bool)>,
    },
    /// From now on, the messages of the group belong to this ring.
    Ring {
        ring: Ring,
        nodes: Vec<u32>,
        /// Whether the ring contains all nodes of the cluster.
        whole: bool,
    },
    /// The [`Roster`] has checked this ring. The flag is true if the ring is quorate.
    Quorum(Ring, bool),
    /// The other nodes may have formed a quorate ring without this one. Precedes the `Quorum` of the current ring.
    MissedRing,
    /// This node has been in a ring without quorum, however briefly. Precedes the `Quorum` of the current ring.
    LostQuorum,
    /// The bridge on this node has seen the incarnation, a local one, fail.
    SeenFailing(Incarnation, u32),
    /// The bridge on this node knows of a fence that has hit the incarnation, a local one.
    SeenFenced(Incarnation, u32),
    /// A message to the group, with the member that sent it. All members get all messages in the same order.
    Message(Member, Message),
    /// A node's fence is confirmed.
    Fenced(u32),
    /// The [`Roster`] has proof that this incarnation's node has rebooted, so it needs no fence.
    Ended(Incarnation),
    /// The [`Roster`] has a record of a fence that has ended this incarnation.
    FenceRecorded(Incarnation),
    /// Whether the other bridges let this node join, according to the [`Roster`].
    Admission(Admission),
    /// The nodes that may use the region, according to the [`Roster`]. Has the local node until the roster is ready.
    Outsiders(BTreeSet<u32>),
    /// The requested link was created, and every local consumer has been notified.
    Linked(Incarnation),
    /// The requested link could not be created.
    Refused(Incarnation),
    /// This node's own link was removed, and every local consumer has been notified.
    Unlinked {
        /// Whether a local process is still using the region. If so, the other nodes must wait until this
        /// node is fenced.
        used: bool,
    },
    /// Leave the region cleanly.
    Leave,
    /// Give up the region, because this node cannot continue.
    GiveUp(Reason),
}

/// An action for the driver. Links must be created and removed in the order of these actions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Create the link for this incarnation's node. Report the result with [`Input::Linked`] or
    /// [`Input::Refused`].
    Link(Incarnation),
    /// Remove a node's link. For the local node, report completion with [`Input::Unlinked`].
    Unlink(u32),
    /// Send this message to the group.
    Send(Message),
    /// Leave the group. The field is the kind of departure that the other members must see. No further action
    /// follows.
    Depart(Departure),
    /// Log this record.
    Note(Note),
}

/// The reason that a node gives up a region instead of leaving it cleanly.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The node's ring has no quorum.
    NoQuorum,
    /// The bridge on the node with this id has had a quorate ring without the local node.
    SeenFailing(u32),
    /// The bridge on the node with this id knows of a fence of the local node.
    SeenFenced(u32),
    /// Corosync's `two_node` option is set, and the policy does not wait for fence confirmations. This risks
    /// a split brain, because both nodes keep quorum in a partition.
    TwoNodes,
    /// The node with this id has evicted the local node.
    Evicted(u32),
    /// The cluster engine delivered no message for so long that other nodes may have evicted this node.
    Silent,
    /// The lease expired while a member had sent no view in the new ring. That member may have evicted this
    /// node.
    Unheard,
    /// Another process on this node, with the given pid, is already in the group.
    Twice(u32),
    /// The connection to the cluster engine was lost.
    EngineLost,
    /// The node with this id uses the given policy, which differs from the local node's policy.
    OtherFence(u32, FencePolicy),
    /// This node had to leave while a local process was still using the region.
    InUse,
    /// Another process removed links from the region.
    LinksRemoved,
}

impl Reason {
    /// Describes the reason. `node` maps a node id to its display name.
    pub fn describe(self, node: impl Fn(u32) -> String) -> String {
        match self {
            Self::NoQuorum => "this node has lost quorum".into(),
            Self::SeenFailing(by) => format!("{} has formed a quorum without this node", node(by)),
            Self::SeenFenced(by) => format!("{} reports that this node has been fenced", node(by)),
            Self::TwoNodes => {
                "Corosync has `two_node: 1`, so both nodes keep quorum in a network partition; \
                 set up fencing and use --fence-policy confirm".into()
            }
            Self::Evicted(by) => format!("{} has evicted this node", node(by)),
            Self::Silent => "timed out waiting for Corosync to deliver messages".into(),
            Self::Unheard => {
                "another member of the region's process group is not responding and may have evicted this node".into()
            }
            Self::Twice(pid) => format!("the region is already managed by pid {pid} on this node"),
            Self::EngineLost => "lost the connection to Corosync".into(),
            Self::OtherFence(of, fence) => {
                format!("{} uses --fence-policy {fence}; all nodes must use the same value", node(of))
            }
            Self::LinksRemoved => "another process removed symlinks from the region".into(),
            Self::InUse => "the region is still in use, so other nodes treat this node as failed \
                 until it is fenced".into(),
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(|node| format!("node {node}")))
    }
}

/// A log record for the administrator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Note {
    /// The node died or was partitioned. Its link stays until it is fenced.
    Died(u32),
    /// The node counts as fenced. Either its fence is confirmed, or the node has had enough time to give up
    /// the region by itself.
    Fenced(u32),
    /// The node has rebooted.
    Ended(u32),
    /// The node's fence was confirmed, but the node is alive, so the confirmation is discarded.
    Alive(u32),
    /// This node is giving up the region.
    GivenUp(Reason),
}
