//! The requests whose reply is deferred, grouped by the condition that they wait for.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::driver_interface::{Action, Reply};
use crate::error::Refusal;
use crate::ids::{Caller, ItemId, RequestId};

/// A write to a configfs attribute that has no result yet. The state machine that received the value reports
/// the result later.
#[derive(Debug)]
pub(crate) struct PendingStore {
    /// The item whose attribute is being stored.
    pub(crate) item: ItemId,
    /// The index of the attribute.
    pub(crate) attribute: u8,
    /// The written value. On success, the store returns its length.
    pub(crate) data: Vec<u8>,
    /// The caller of the store.
    pub(crate) caller: Caller,
}

/// All requests whose reply is deferred.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    /// Stores that wait for their state machine to report a result.
    pub(crate) stores: BTreeMap<RequestId, PendingStore>,
    /// Pending removals, by item. A removal waits until the stores on its item have finished. The removal of
    /// a region also waits for the current heartbeat cycle.
    pub(crate) removals: BTreeMap<ItemId, (RequestId, Caller)>,
    /// Results that are known but not yet sent, each with an event number. A result is sent once all events
    /// with a lower number have been delivered.
    pub(crate) answers: BTreeMap<RequestId, (u64, Result<Reply, Refusal>)>,
    /// Removals whose reply must also wait until the region has written its final block.
    pub(crate) stopping: Vec<RequestId>,
}

impl Pending {
    pub(crate) fn len(&self) -> usize {
        self.stores.len() + self.removals.len() + self.answers.len()
    }

    /// Cancels the pending removal of this request, and returns its item and caller.
    pub(crate) fn cancel_removal(&mut self, request: RequestId) -> Option<(ItemId, Caller)> {
        let item = *self.removals.iter().find(|(_, (asked, _))| *asked == request)?.0;
        self.removals.remove(&item).map(|(_, caller)| (item, caller))
    }

    /// Records that the reply to this removal no longer has to wait for the region's final block.
    pub(crate) fn stopped(&mut self, request: RequestId) {
        self.stopping.retain(|stopping| *stopping != request);
    }

    /// Emits the replies that are ready, in request order. All events numbered below `delivered` have been
    /// delivered.
    pub(crate) fn send_ready_replies(&mut self, delivered: u64, actions: &mut VecDeque<Action>) {
        if self.answers.is_empty() {
            return;
        }
        let stopping = &self.stopping;
        self.answers.retain(|request, (events, result)| {
            let waits = *events > delivered || stopping.contains(request);
            if !waits {
                actions.push_back(Action::Reply { request: *request, result: result.clone() });
            }
            waits
        });
    }
}
