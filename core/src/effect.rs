//! Effects are requests from the state machines (node manager, heartbeat, quorum, o2net) to the rest of the
//! stack. The engine executes them in the order in which they were queued.

use alloc::vec::Vec;

use crate::driver_interface::Action;
use crate::error::Refusal;
use crate::fence::FenceReason;
use crate::ids::{ItemId, NodeNum, RequestId};
use crate::log_record::Note;
use crate::messages::net_io::{ConnectionEdge, Handler, Incoming, Outgoing, SendError};
use crate::messages::net_wire::MessageKind;
use crate::messages::node_event::NodeEdge;

/// A request from a state machine to the engine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// An action for the driver, passed on unchanged.
    Action(Action),
    /// A log record. It is logged if `logmask` enables its subject.
    Note(Note),
    /// A node joined or left a region, so the up or down callbacks must be fired.
    Edge(NodeEdge),
    /// A write to a configfs attribute has completed. Its store method had returned
    /// [`Stored::Later`](crate::tree::Stored::Later).
    EndStore { request: RequestId, result: Result<(), Refusal> },
    /// Resume the [deferred](crate::heartbeat::Disk::defer_removal) removal of this region, because its
    /// heartbeat cycle has finished.
    ResumeRemoval(ItemId),
    /// The reply to this rmdir must wait for [`Effect::CompleteRmdir`], because the region is still writing its
    /// final heartbeat block.
    BlockRmdir(RequestId),
    /// The region has written its final heartbeat block, so the reply to this rmdir can be sent.
    CompleteRmdir(RequestId),
    /// Pin an item of the config tree.
    Pin(ItemId),
    /// Remove a pin of an item.
    Unpin(ItemId),
    /// A region was created.
    RegionMade(ItemId),
    /// A region was removed.
    RegionDropped(ItemId),
    /// The state of the connection to a node changed.
    Connection(NodeNum, ConnectionEdge),
    /// A request from another node arrived for a [message handler](Handler).
    Message(Incoming),
    /// Send a request to another node. [`Effect::Answered`] reports the result.
    Send(Outgoing),
    /// A sent request received its reply or failed.
    Answered {
        /// The handler that sent the request.
        user: Handler,
        /// The node to which the request was sent.
        node: NodeNum,
        /// The message type and key of the request.
        kind: MessageKind,
        /// The status that the peer's handler returned, or the send error.
        result: Result<i32, SendError>,
    },
    /// Register a handler for messages of this kind, with this maximum payload length in bytes.
    RegisterHandler(MessageKind, usize, Handler),
    /// Unregister this handler for all message kinds.
    UnregisterHandlers(Handler),
    /// A node was assigned its number.
    NodeNumbered(NodeNum),
    /// The node with this number was removed from the configuration.
    NodeRemoved(NodeNum),
    /// The local node was cleared. Close the listening socket and all connections.
    StopListening,
    /// The local node was cleared, or the engine is shutting down. Stop all regions.
    StopRegions,
    /// This node must fence itself.
    Fence(FenceReason),
}

/// The queue of effects that have not yet been executed.
#[derive(Debug, Default)]
pub(crate) struct Effects(Vec<Effect>);

impl Effects {
    /// Adds an effect.
    pub(crate) fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    /// Adds an action for the driver.
    pub(crate) fn push_action(&mut self, action: Action) {
        self.push(Effect::Action(action));
    }

    /// Adds a log record.
    pub(crate) fn note(&mut self, note: Note) {
        self.push(Effect::Note(note));
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes all effects for execution. Return the buffer afterwards with [`restore`](Self::restore).
    pub(crate) fn take(&mut self) -> Vec<Effect> {
        core::mem::take(&mut self.0)
    }

    /// Takes back the buffer that `take` returned and reuses it, so that heartbeat cycles do not allocate.
    pub(crate) fn restore(&mut self, mut buffer: Vec<Effect>) {
        buffer.clear();
        if self.0.capacity() < buffer.capacity() {
            buffer.append(&mut self.0);
            self.0 = buffer;
        }
    }
}
