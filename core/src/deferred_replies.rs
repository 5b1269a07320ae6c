//! The requests whose reply is deferred, grouped by the condition that they wait for.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use crate::driver_interface::{Action, Reply};
use crate::error::Refusal;
use crate::ids::{Caller, ItemId, RequestId};
use crate::tree::Answer;

/// A write to a configfs attribute that is waiting for a state machine to report its result.
#[derive(Debug)]
pub(crate) struct PendingStore {
    pub(crate) item: ItemId,
    pub(crate) attribute: u8,
    /// The written value. On success, the store returns its length.
    pub(crate) data: Vec<u8>,
    pub(crate) caller: Caller,
}

#[derive(Debug, Default)]
pub(crate) struct DeferredReplies {
    pub(crate) stores: BTreeMap<RequestId, PendingStore>,
    /// The rmdir calls that are waiting, by item. An rmdir waits for the pending writes to the item's
    /// attributes. For a region, it also waits for the current heartbeat cycle.
    pub(crate) removals: BTreeMap<ItemId, (RequestId, Caller)>,
    /// Results that are known but not yet sent, each with an event number. A result is sent once all events
    /// with a lower number have been delivered.
    pub(crate) replies: BTreeMap<RequestId, (u64, Result<Reply, Refusal>)>,
    /// Removals whose reply must also wait until the region has written its final block.
    pub(crate) blocked_rmdirs: Vec<RequestId>,
}

impl DeferredReplies {
    pub(crate) fn len(&self) -> usize {
        self.stores.len() + self.removals.len() + self.replies.len()
    }

    /// Forgets a waiting rmdir, and returns its item and caller.
    pub(crate) fn cancel_removal(&mut self, request: RequestId) -> Option<(ItemId, Caller)> {
        let (&item, &(_, caller)) = self.removals.iter().find(|(_, (pending, _))| *pending == request)?;
        self.removals.remove(&item);
        Some((item, caller))
    }

    /// Records that the rmdir `request` no longer waits for its region to write the final block.
    pub(crate) fn unblock_rmdir(&mut self, request: RequestId) {
        self.blocked_rmdirs.retain(|blocked| *blocked != request);
    }

    /// Makes the reply to `request` independent of the delivery of events, unless it is a write.
    pub(crate) fn release_reply(&mut self, request: RequestId) {
        if let Some((end_event, Ok(Reply::Tree(Answer::Done | Answer::Attr(_))))) =
            self.replies.get_mut(&request)
        {
            *end_event = 0;
        }
    }

    /// Emits the replies that are ready, in request order. `delivered` is the number of the first event that
    /// has not been delivered yet.
    pub(crate) fn send_ready_replies(&mut self, delivered: u64, actions: &mut VecDeque<Action>) {
        if self.replies.is_empty() {
            return;
        }
        self.replies.retain(|request, (end_event, result)| {
            let waits = *end_event > delivered || self.blocked_rmdirs.contains(request);
            if !waits {
                actions.push_back(Action::Reply { request: *request, result: result.clone() });
            }
            waits
        });
    }
}
