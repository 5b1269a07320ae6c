//! The requests to the engine that only the disk method makes.

use alloc::vec::Vec;

use crate::call_context::Call;
use crate::driver_interface::Action;
use crate::effect::Effect;
use crate::error::Refusal;
use crate::heartbeat::method_context::Context;
use crate::ids::{ItemId, NodeNum, OpId, RequestId};
use crate::messages::disk_io::{Access, DiskRequest, Extent, OpenRequest};
use crate::messages::heartbeat_block::Block;
use crate::messages::net_io::{Handler, Outgoing};
use crate::messages::net_wire::MessageKind;

/// Pins and rmdir.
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

    /// Lets an rmdir continue that [`defer_removal`](super::Disk::defer_removal) has deferred.
    pub(super) fn resume_removal(&mut self, region: ItemId) {
        self.effects.push(Effect::ResumeRemoval(region));
    }

    /// Blocks the caller of an rmdir until [`complete_rmdir`](Self::complete_rmdir), although the directory is gone.
    /// `request` is `call.request` during [`drop_region`](crate::heartbeat::Method::drop_region).
    pub(super) fn block_rmdir(&mut self, request: RequestId) {
        self.effects.push(Effect::BlockRmdir(request));
    }

    /// Lets a [blocked](Self::block_rmdir) rmdir return.
    pub(super) fn complete_rmdir(&mut self, request: RequestId) {
        self.effects.push(Effect::CompleteRmdir(request));
    }
}

/// Disk I/O. A region has one device, with at most one read or write in flight. The results arrive in
/// `Disk::handle_disk_result`.
impl Context<'_> {
    /// Opens the device that the current caller has open as `descriptor`. Call this from
    /// [`store`](crate::heartbeat::Method::store), and keep that write pending until the result has arrived.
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
