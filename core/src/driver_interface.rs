//! The interface between the engine and its driver: inputs, actions and replies.

use alloc::vec::Vec;
use core::time::Duration;

use crate::address::Address;
use crate::error::{Errno, Refusal};
use crate::fence::{FenceMethod, FenceReason};
use crate::ids::{Caller, ConsumerId, ItemId, RequestId, View};
use crate::log_record::{Note, Topic};
use crate::messages::disk_io::{Access, DiskRequest, DiskResult};
use crate::messages::net_io::{NetEvent, NetRequest};
use crate::messages::node_event::{Edge, Event, NodeName};
use crate::tree::{Answer, Change, Op};

/// An input from the driver. New versions add variants.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "most fields say by their names what they are")]
pub enum Input<'a> {
    /// A call on a tree. Answered by [`Action::Reply`] with [`Reply::Tree`].
    Tree { request: RequestId, caller: Caller, view: View, op: Op<'a> },
    /// Cancel a pending request, because its caller was killed. If canceling is still possible, the request
    /// gets its reply now.
    Cancel(RequestId),
    /// Result of [`Action::Listen`].
    Listening {
        request: RequestId,
        /// The result of binding and listening.
        result: Result<(), Errno>,
    },
    /// Result of [`Action::Disk`], with the id of the region.
    Disk(ItemId, DiskResult<'a>),
    /// A socket event.
    Net(NetEvent<'a>),
    /// Register a consumer of heartbeat events. Answered by [`Action::Reply`] with [`Reply::Subscribed`].
    Subscribe(Subscribe<'a>),
    /// Remove a consumer and its pins. Unknown consumers are ignored.
    Unsubscribe(ConsumerId),
    /// The consumer acknowledges the event from [`Action::Deliver`], so delivery can continue.
    Delivered {
        consumer: ConsumerId,
        /// [`Event::number`].
        event: u64,
    },
    /// Shut down. All pending requests get a reply, every disk region writes its final block, and then
    /// [`Action::Stopped`] is emitted.
    Shutdown,
    /// A heartbeat method has used the waker that the driver gave to
    /// [`Method::set_waker`](crate::heartbeat::Method::set_waker).
    Wake,
}

/// Registration of a consumer.
#[derive(Clone, Copy, Debug)]
pub struct Subscribe<'a> {
    /// The id of the request.
    pub request: RequestId,
    /// The consumer's id, which must be new for each registration.
    pub consumer: ConsumerId,
    /// The name of the region to subscribe to. The consumer pins this region and the local node. `None`
    /// subscribes to all regions and pins nothing.
    pub region: Option<&'a [u8]>,
    /// Filters the events by direction. `None` selects both up and down events.
    pub edge: Option<Edge>,
    /// Lower values receive an event first. Consumers of equal priority receive it in order of registration.
    pub priority: i32,
    /// Receive an event for every join and leave in every region, with the region's name. Without this flag,
    /// some heartbeat methods report only when a node joins its first region or leaves its last one.
    pub each_region: bool,
    /// The acknowledgement timeout: the time to wait for [`Input::Delivered`] before the consumer is evicted.
    /// `None` means no limit.
    pub ack_timeout: Option<Duration>,
}

/// An action for the driver. Actions must be performed in order and must not block. New versions add
/// variants.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "most fields say by their names what they are")]
pub enum Action {
    /// Reply to a request. Each request gets exactly one reply.
    Reply {
        request: RequestId,
        /// The result. On error, the requesting process gets the error's errno.
        result: Result<Reply, Refusal>,
    },
    /// Deliver an event to a consumer, then pass in [`Input::Delivered`].
    Deliver { consumer: ConsumerId, event: Event },
    /// The consumer was evicted and receives no further events.
    Evicted { consumer: ConsumerId },
    /// A tree changed, so the driver must invalidate its caches.
    Changed {
        view: View,
        /// The call that made the change, or `None` if the engine made it.
        request: Option<RequestId>,
        change: Change,
    },
    /// Listen on the local node's address, then pass in [`Input::Listening`].
    Listen {
        /// The request id to pass back in [`Input::Listening`].
        request: RequestId,
        /// The process that set the local node. The driver must listen in the network namespace of this
        /// process.
        caller: Caller,
        address: Address,
        port: u16,
    },
    /// Close the listening socket.
    StopListening,
    /// Perform a socket operation.
    Net(NetRequest),
    /// Perform an operation on this region's disk, then pass in [`Input::Disk`]. No result is expected after
    /// [`DiskRequest::Close`]. A disk has at most one read or write in flight.
    Disk(ItemId, DiskRequest),
    /// Send this log record to the clients that watch the node, whether or not the record is logged. These
    /// clients also receive the up/down events.
    Watched(Topic, Note),
    /// Self-fence immediately. This action comes before all other actions of the same input, except for the
    /// [`Action::Note`] and [`Action::Watched`] records that explain the fence.
    Fence {
        /// The value of `fence_method`.
        method: FenceMethod,
        reason: FenceReason,
    },
    /// Write this record to the log.
    Note(Note),
    /// The shutdown requested by [`Input::Shutdown`] is complete. No further actions follow.
    Stopped,
}

impl Action {
    /// Whether the action writes to a disk.
    pub fn is_disk_write(&self) -> bool {
        matches!(self, Self::Disk(_, DiskRequest::Slots(_, Access::Write { .. })))
    }
}

/// A successful reply to a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply {
    /// The reply to a call on a tree.
    Tree(Answer),
    /// The reply to a subscription, with the nodes that are currently up. Every later change is delivered as
    /// an event exactly once.
    Subscribed(Vec<LiveNode>),
}

/// A node that is up when a consumer registers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LiveNode {
    /// The region in which the node is up, or `None` if the heartbeat method does not report individual
    /// regions.
    pub region: Option<ItemId>,
    /// The node.
    pub node: NodeName,
    /// The wall-clock time (since the epoch) at which the node came up.
    pub since: Duration,
}
