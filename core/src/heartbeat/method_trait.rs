//! The interface that a heartbeat method implements. To add a method, implement [`Method`] in a new file and
//! add it to `heartbeat::methods`.

use alloc::vec::Vec;
use core::any::Any;
use core::fmt::Debug;
use core::time::Duration;

use super::region_membership::Layer;
use crate::call_context::Call;
use crate::effect::{Effect, Effects};
use crate::entry_name::Name;
use crate::error::Refusal;
use crate::fence::FenceDeadlines;
use crate::ids::{ItemId, NodeNum, RequestId};
use crate::messages::node_event::{Cause, EventScope, NodeEdge, NodeName};
use crate::net::SendError;
use crate::nodeman::NodeManager;
use crate::time::Instant;
use crate::tree::{ItemType, Stored};

/// The parts of the stack that a heartbeat method can use during a call.
#[derive(Debug)]
pub struct Context<'a> {
    /// The time and caller of the call, and the request id for a deferred reply.
    pub call: Call,
    /// The generic layer, with the regions of all methods and their live nodes.
    pub layer: &'a mut Layer,
    /// The configured nodes.
    pub nodes: &'a NodeManager,
    /// The queue for the method's requests to the rest of the stack.
    pub effects: &'a mut Effects,
}

impl Context<'_> {
    /// Reports that a node joined a region. Returns true if it was not up in any region before.
    pub fn node_up(&mut self, region: ItemId, node: NodeName, cause: Cause) -> bool {
        let edge = self.layer.join(region, node, cause, self.call.now.unix);
        edge.is_some_and(|edge| self.queue_edge(edge))
    }

    /// Reports that a node left a region. Returns true if it is now up in no region.
    pub fn node_down(&mut self, region: ItemId, node: NodeNum, cause: Cause) -> bool {
        let edge = self.layer.leave(region, node, cause, self.call.now.unix);
        edge.is_some_and(|edge| self.queue_edge(edge))
    }

    fn queue_edge(&mut self, edge: NodeEdge) -> bool {
        let whole = edge.whole;
        self.effects.push(Effect::Edge(edge));
        whole
    }
}

/// Allows downcasting a [`Method`] to its concrete type.
pub trait AsAny {
    /// The method as [`Any`].
    fn as_any(&self) -> &dyn Any;

    /// The method as mutable [`Any`].
    fn as_any_mut(&mut self) -> &mut dyn Any;
}

impl<T: Any> AsAny for T {
    fn as_any(&self) -> &dyn Any {
        self
    }

    fn as_any_mut(&mut self) -> &mut dyn Any {
        self
    }
}

/// A heartbeat method, which determines the nodes that are up in each region.
// A default that calls a hidden method supports the released name. Unless its comment says otherwise, it does nothing.
#[allow(unused_variables)]
pub trait Method: AsAny + Debug + Send {
    /// The name that selects this method in `heartbeat_mode`.
    fn name(&self) -> &'static str;

    /// Which up/down transitions the method reports to consumers. The default is every join and leave in every region.
    fn event_scope(&self) -> EventScope {
        self.telling()
    }

    /// The configfs item type of the directory `cluster/C/heartbeat`. The default has no attributes.
    fn group_type(&self) -> &'static ItemType {
        self.group()
    }

    /// The configfs item type of a region's directory, `cluster/C/heartbeat/R`. The default has no attributes and
    /// allows no symlinks.
    fn region_type(&self) -> &'static ItemType {
        self.region()
    }

    /// The time without a successful heartbeat after which a node self-fences. Zero means never. o2net
    /// rejects a peer with a different value.
    fn heartbeat_timeout(&self) -> Duration {
        Duration::ZERO
    }

    /// The delay between the loss of a connection and the quorum decision. If this returns `Some`, quorum is
    /// enabled and receives this method's node up/down events. If it returns `None`, userspace decides which
    /// nodes are down.
    fn quorum_delay(&self) -> Option<Duration> {
        None
    }

    /// Handles mkdir of a region. On error, the method must not have changed any state.
    fn make_region(&mut self, cx: Context<'_>, region: ItemId, name: &Name) -> Result<(), Refusal>;

    /// Called on rmdir of a region. Returns true to defer the removal until the method emits
    /// [`Effect::Quiet`].
    fn defer_removal(&mut self, region: ItemId) -> bool {
        self.detains(region)
    }

    /// Called when a deferred rmdir is canceled.
    fn cancel_removal(&mut self, region: ItemId) {
        self.stays(region);
    }

    /// Handles rmdir of a region. The region is still in the layer during this call.
    fn drop_region(&mut self, cx: Context<'_>, region: ItemId);

    /// Reads an attribute of `region`, or of the `heartbeat` directory if `region` is `None`. `file` is an
    /// index into that directory's list of attributes.
    fn show(&self, region: Option<ItemId>, file: usize, out: &mut Vec<u8>) -> Result<(), Refusal> {
        Err(Refusal::Gone)
    }

    /// Writes an attribute of `region`, or of the `heartbeat` directory if `region` is `None`.
    fn store(
        &mut self,
        cx: Context<'_>,
        region: Option<ItemId>,
        file: usize,
        data: &[u8],
    ) -> Result<Stored, Refusal> {
        Err(Refusal::Gone)
    }

    /// Handles the creation of a symlink from a region to a node of the same cluster. It is called only if
    /// the item type returned by `Method::region_type` allows symlinks.
    fn allow_link(
        &mut self,
        cx: Context<'_>,
        region: ItemId,
        node: &Name,
        num: Option<NodeNum>,
    ) -> Result<(), Refusal> {
        Err(Refusal::NoLinksHere)
    }

    /// Handles the removal of a symlink from a region to a node.
    fn drop_link(&mut self, cx: Context<'_>, region: ItemId, node: NodeName) {}

    /// Called when a consumer starts to hold a region. Pins the items that must not be removed while it is
    /// held.
    fn hold(&mut self, cx: Context<'_>, region: ItemId) {
        cx.effects.push(Effect::Pin(region));
    }

    /// Called when a consumer stops holding a region. Removes the pins that `hold` took.
    fn release(&mut self, cx: Context<'_>, region: ItemId) {
        cx.effects.push(Effect::Unpin(region));
    }

    /// Called when a process is killed while its write to an attribute is still pending.
    fn cancel_store(&mut self, cx: Context<'_>, request: RequestId) {
        self.cancel(cx, request);
    }

    /// Handles an o2net message for which a region has registered ([`Effect::Handle`]). Returns the status to
    /// send back.
    fn handle_message(
        &mut self,
        cx: Context<'_>,
        region: ItemId,
        message: u16,
        from: NodeNum,
        payload: &[u8],
    ) -> i32 {
        self.message(cx, region, message, from, payload)
    }

    /// Handles the reply to a message that a region sent ([`Effect::Send`]), or the failure to get one.
    fn handle_reply(
        &mut self,
        cx: Context<'_>,
        region: ItemId,
        message: u16,
        to: NodeNum,
        result: Result<i32, SendError>,
    ) {
        self.answered(cx, region, message, to, result);
    }

    /// Stops all regions cleanly, because the local node was cleared or the stack is shutting down.
    fn stop_all(&mut self, cx: Context<'_>) {}

    /// Whether any region is still stopping.
    fn is_stopping(&self) -> bool {
        self.stopping()
    }

    /// Runs the timers that are due. It is called at the time that [`next_timeout`](Self::next_timeout)
    /// returns.
    fn handle_timeout(&mut self, cx: Context<'_>) {
        self.timeout(cx);
    }

    /// The time at which to call [`handle_timeout`](Self::handle_timeout) next. The result may change only during a call
    /// that takes `&mut self`, because the engine caches it after each input.
    fn next_timeout(&self) -> Option<Instant> {
        None
    }

    /// Returns how long peers will regard this node as alive if it writes no further heartbeats. Returns
    /// `None` if peers do not rely on this method's heartbeats.
    fn fence_deadlines(&self) -> Option<FenceDeadlines> {
        self.good()
    }

    /// Stops all activity immediately because this node is self-fencing. Nothing more may be written.
    fn stop_uncleanly(&mut self, effects: &mut Effects) {}

    crate::old_names::method_defaults!();
}
