//! The clean stop of a region. The region waits for the read or write in flight, writes its final block, and
//! closes its device. Only then does a blocked rmdir return.

use alloc::string::String;

use super::context::DiskContext;
use crate::entry_name::Name;
use crate::error::Errno;
use crate::ids::{ItemId, OpId, RequestId};
use crate::messages::disk_log::DiskNote;
use crate::messages::heartbeat_block::{Block, next_seq};
use crate::time::Instant;

/// A region that is writing its final heartbeat block. That block has generation 0, which tells the peers
/// that this node has left.
#[derive(Debug)]
pub(super) struct StoppingRegion {
    pub(super) id: ItemId,
    pub(super) region: Name,
    pub(super) device: String,
    /// The rmdir that is waiting for the final block, if any.
    pub(super) request: Option<RequestId>,
    pub(super) block: Block,
    pub(super) op: OpId,
    /// Whether `op` is the write of the final block. Otherwise it belongs to the preceding heartbeat cycle.
    pub(super) is_final_write: bool,
    /// The expiry of the write timeout, or `None` if the region was not steady. The final block must be
    /// written by then, or peers declare this node dead.
    pub(super) write_deadline: Option<Instant>,
}

impl StoppingRegion {
    pub(super) fn write_final_block(&mut self, cx: &mut DiskContext<'_>) {
        self.op = cx.next_op();
        self.is_final_write = true;

        // Refresh the sequence number, because the block may have waited for an earlier request.
        self.block.seq = next_seq(self.block.seq, cx.now.unix);
        cx.engine.write_slot(self.id, self.op, self.block.node.into(), self.block);
    }

    /// Returns true if the completed request was the final write.
    pub(super) fn handle_completion(
        &mut self,
        op: OpId,
        error: Option<Errno>,
        cx: &mut DiskContext<'_>,
    ) -> bool {
        if op != self.op {
            return false;
        }
        if !self.is_final_write {
            self.write_final_block(cx);
            return false;
        }

        // As in the kernel, the region stops even if the final write failed. Peers then see a node failure
        // instead of a clean stop.
        if let Some(errno) = error {
            cx.log(&self.region, &self.device, DiskNote::BeatFailed(errno));
        }

        cx.engine.close_device(self.id);
        if let Some(request) = self.request {
            cx.engine.complete_rmdir(request);
        }
        true
    }
}
