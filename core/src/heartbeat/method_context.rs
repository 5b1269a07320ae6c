//! The context through which a heartbeat method acts on the rest of the engine.

use super::region_membership::Layer;
use crate::call_context::Call;
use crate::effect::{Effect, Effects};
use crate::error::Refusal;
use crate::fence::FenceReason;
use crate::ids::{ItemId, NodeNum, RequestId};
use crate::log_record::Note;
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
    /// The regions and their live nodes. A method changes them only with `node_up` and `node_down`.
    pub layer: &'a mut Layer,
    /// The configured nodes.
    pub nodes: &'a NodeManager,
    /// The queue of requests. The functions of this type fill it.
    pub(crate) effects: &'a mut Effects,
}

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

    /// Completes a write for which [`store`](super::Method::store) has returned
    /// [`Stored::Later`](crate::tree::Stored::Later). `request` is `call.request` of that write.
    pub fn complete_store(&mut self, request: RequestId, result: Result<(), Refusal>) {
        self.effects.push(Effect::EndStore { request, result });
    }
}
