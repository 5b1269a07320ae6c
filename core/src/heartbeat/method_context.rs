//! The context through which a heartbeat method acts on the rest of the engine.

use alloc::vec::Vec;

use super::region_membership::Layer;
use crate::call_context::Call;
use crate::driver_interface::Action;
use crate::effect::{Effect, Effects};
use crate::error::Refusal;
use crate::fence::FenceReason;
use crate::ids::{ItemId, NodeNum, OpId, RequestId};
use crate::log_record::Note;
use crate::messages::disk_io::{Access, DiskRequest, Extent, OpenRequest};
use crate::messages::heartbeat_block::Block;
use crate::messages::net_io::{Handler, Outgoing};
use crate::messages::net_wire::MessageKind;
use crate::messages::node_event::{Cause, NodeEdge, NodeName};
use crate::nodeman::NodeManager;

/// What a [`Method`](super::Method) can see and do during a call.
///
/// Only [`node_up`](Self::node_up) and [`node_down`](Self::node_down) change anything immediately. The other requests
/// are queued, and the engine carries them out in order after the method has returned.
#[derive(Debug)]
pub struct Context<'a> {
    /// The time and caller of the call, and the request id for a deferred reply.
    pub call: Call,
    /// The regions and their live nodes. Only [`node_up`](Self::node_up) and [`node_down`](Self::node_down) change them.
    pub layer: &'a mut Layer,
    /// The configured nodes.
    pub nodes: &'a NodeManager,
    /// The queue of requests. The functions of this type fill it.
    pub(crate) effects: &'a mut Effects,
}

/// Membership and fencing.
impl Context<'_> {
    /// Reports that a node is up in a region. Returns true if it was not up in any region before.
    pub fn node_up(&mut self, region: ItemId, node: NodeName, cause: Cause) -> bool {
        let Some(edge) = self.layer.join(region, node, cause, self.call.now.unix) else { return false };
        self.queue_edge(edge)
    }

    /// Reports that a node is down in a region. Returns true if that was its last region.
    pub fn node_down(&mut self, region: ItemId, node: NodeNum, cause: Cause) -> bool {
        let Some(edge) = self.layer.leave(region, node, cause, self.call.now.unix) else { return false };
        self.queue_edge(edge)
    }

    fn queue_edge(&mut self, edge: NodeEdge) -> bool {
        let is_first_or_last_region = edge.is_first_or_last_region;
        self.effects.push(Effect::Edge(edge));
        is_first_or_last_region
    }

    /// Fences the local node. No further disk write is performed, even if it is already queued.
    /// [`FenceReason::Custom`] carries the method's own words.
    pub fn self_fence(&mut self, reason: FenceReason) {
        self.effects.push(Effect::Fence(reason));
    }

    /// Logs a record, if `logmask` enables its subject. [`Note::Custom`] carries the method's own words.
    pub fn log(&mut self, note: Note) {
        self.effects.note(note);
    }
}

/// configfs.
impl Context<'_> {
    /// Makes rmdir of a region or node fail with EBUSY until the matching [`unpin`](Self::unpin)
    /// (`o2nm_depend_item`).
    pub(super) fn pin(&mut self, item: ItemId) {
        self.effects.push(Effect::Pin(item));
    }

    /// Removes one pin (`o2nm_undepend_item`).
    pub(super) fn unpin(&mut self, item: ItemId) {
        self.effects.push(Effect::Unpin(item));
    }

    /// Completes a write for which [`store`](super::Method::store) has returned
    /// [`Stored::Later`](crate::tree::Stored::Later). `request` is `call.request` of that write.
    pub fn complete_store(&mut self, request: RequestId, result: Result<(), Refusal>) {
        self.effects.push(Effect::EndStore { request, result });
    }

    /// Lets an rmdir continue that [`defer_removal`](super::Disk::defer_removal) has deferred.
    pub(super) fn resume_removal(&mut self, region: ItemId) {
        self.effects.push(Effect::ResumeRemoval(region));
    }

    /// Blocks the caller of an rmdir until [`complete_rmdir`](Self::complete_rmdir), although the directory is gone.
    /// `request` is `call.request` during [`drop_region`](super::Method::drop_region).
    pub(super) fn block_rmdir(&mut self, request: RequestId) {
        self.effects.push(Effect::BlockRmdir(request));
    }

    /// Lets a [blocked](Self::block_rmdir) rmdir return.
    pub(super) fn complete_rmdir(&mut self, request: RequestId) {
        self.effects.push(Effect::CompleteRmdir(request));
    }
}

/// Disk I/O. A region has one device, with at most one read or write in flight. The results arrive in
/// [`Disk::handle_disk_result`](super::Disk::handle_disk_result).
impl Context<'_> {
    /// Opens the device that the current caller has open as `descriptor`. Call this from
    /// [`store`](super::Method::store), and keep that write pending until the result has arrived.
    ///
    /// # Errors
    /// The region does not exist.
    pub(super) fn open_device(
        &mut self,
        region: ItemId,
        descriptor: i32,
        extent: Extent,
    ) -> Result<(), Refusal> {
        let name = self.layer.by_id(region).ok_or(Refusal::Gone)?.name.clone();
        let Call { request, caller, .. } = self.call;

        let open = OpenRequest { request, caller, descriptor, region: name, extent };
        self.submit(region, DiskRequest::Open(open));
        Ok(())
    }

    /// Reads `count` slots, starting at slot `first`. The method chooses `op`, and the result repeats it.
    pub(super) fn read_slots(&mut self, region: ItemId, op: OpId, first: u32, count: u32) {
        self.submit(region, DiskRequest::Slots(op, Access::Read { first, count }));
    }

    /// Writes `block` to a slot. The method chooses `op`, and the result repeats it.
    pub(super) fn write_slot(&mut self, region: ItemId, op: OpId, slot: u32, block: Block) {
        self.submit(region, DiskRequest::Slots(op, Access::Write { slot, block }));
    }

    /// Closes an open device. The result of a read or write in flight is discarded.
    pub(super) fn close_device(&mut self, region: ItemId) {
        self.submit(region, DiskRequest::Close);
    }

    fn submit(&mut self, region: ItemId, request: DiskRequest) {
        self.effects.push_action(Action::Disk(region, request));
    }
}

/// o2net messages.
impl Context<'_> {
    /// Passes the messages of `kind` to [`handle_message`](super::Disk::handle_message) for this region
    /// (`o2net_register_handler`). Their payload may have up to `max_len` bytes.
    pub(super) fn register_handler(&mut self, region: ItemId, kind: MessageKind, max_len: usize) {
        self.effects.push(Effect::RegisterHandler(kind, max_len, Handler::Region(region)));
    }

    /// Removes all handlers of a region (`o2net_unregister_handler_list`).
    pub(super) fn unregister_handlers(&mut self, region: ItemId) {
        self.effects.push(Effect::UnregisterHandlers(Handler::Region(region)));
    }

    /// Sends a message to another node (`o2net_send_message`). The result arrives in
    /// [`handle_reply`](super::Disk::handle_reply).
    pub(super) fn send_message(&mut self, region: ItemId, to: NodeNum, kind: MessageKind, payload: Vec<u8>) {
        self.effects.push(Effect::Send(Outgoing { user: Handler::Region(region), to, kind, payload }));
    }
}
