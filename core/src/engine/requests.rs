//! Handling of tree operations and subscriptions, with immediate or deferred replies.
//!
//! Most calls get their reply immediately. The others wait in `deferred_replies.rs`:
//!
//! - A write that starts a region or sets the local node waits for its result.
//! - An rmdir waits for pending writes to the item, and for a region's heartbeat cycle and final block.
//! - A call that causes events waits until the consumers have acknowledged them.

use alloc::vec::Vec;

use super::{Engine, Lifecycle};
use crate::call_context::Call;
use crate::deferred_replies::PendingStore;
use crate::driver_interface::{Action, Reply, Subscribe};
use crate::effect::Effect;
use crate::error::{Errno, Refusal};
use crate::failure_details::error_context;
use crate::ids::{Caller, ConsumerId, ItemId, RequestId, View};
use crate::log_record::Note;
use crate::nodeman::Node;
use crate::time::Now;
use crate::tree::{Answer, Op, Outcome, Tree};

impl Engine {
    pub(super) fn handle_tree_op(&mut self, call: Call, view: View, op: &Op<'_>) {
        let Call { now, caller, request } = call;
        let Self { views, machines, consumers, effects, .. } = self;
        let first_event = consumers.delivery.next_event_number();
        let outcome = match self.lifecycle {
            Lifecycle::Running => views.apply(view, machines, effects, consumers, call, op),
            Lifecycle::Stopping | Lifecycle::Stopped | Lifecycle::Fenced => {
                Outcome::Ready(Err(Refusal::ShuttingDown))
            }
        };

        match (outcome, op) {
            (Outcome::Ready(result), _) => {
                if let Err(refusal) = result {
                    self.log_failure(view, op, refusal, caller);
                }
                self.run_effects(now, Some(request));
                self.reply_after_delivery(now, first_event, request, result.map(Reply::Tree));
            }
            (Outcome::Storing(item), Op::Store { attribute, data, .. }) => {
                let data = data[..data.len().min(Tree::STORE_MAX)].to_vec();
                self.pending
                    .stores
                    .insert(request, PendingStore { item, attribute: *attribute, data, caller });
                self.run_effects(now, Some(request));
            }
            (Outcome::Storing(item) | Outcome::Removing(item), _) => {
                self.pending.removals.insert(item, (request, caller));
                self.run_effects(now, Some(request));
            }
        }
    }

    /// Reads a configfs or sysfs attribute directly, bypassing `handle`. This is safe because such a read
    /// changes nothing and does not depend on the time. Call this only when no timer is due.
    ///
    /// Returns `None` on failure. To get and log the error, repeat the read as an
    /// [input](crate::Input::Tree).
    pub fn show(&mut self, view: View, item: ItemId, attribute: u8) -> Option<Vec<u8>> {
        if view == View::Debugfs || self.lifecycle != Lifecycle::Running {
            return None;
        }

        let Self { views, machines, consumers, effects, .. } = self;
        let call = Call::internal(Now::default());
        let op = Op::Show { item, attribute };
        let outcome = views.apply(view, machines, effects, consumers, call, &op);
        let Outcome::Ready(Ok(Answer::Text(text))) = outcome else { return None };
        Some(text)
    }

    /// Stops waiting on behalf of a request whose caller has been killed.
    pub(super) fn cancel_request(&mut self, now: Now, request: RequestId) {
        let removal = self.pending.cancel_removal(request);
        if let Some((item, caller)) = removal {
            self.interrupt_removal(Call { now, caller, request }, item);
        }

        self.pending.unblock_rmdir(request);
        self.for_each_method(now, |method, cx| method.cancel_store(cx, request));
    }

    /// Fails a deferred rmdir. The item remains.
    fn interrupt_removal(&mut self, call: Call, item: ItemId) {
        let tree = &mut self.views.config;
        tree.cancel_removal(item);

        if let (Some(dir), Some(name)) = (tree.items().parent(item), tree.items().name(item).cloned()) {
            let rmdir = Op::Rmdir { dir, name: name.as_bytes() };
            self.log_failure(View::Config, &rmdir, Refusal::Interrupted, call.caller);
        }
        self.reply(call.request, Err(Refusal::Interrupted));

        let (disk, cx) = self.disk(call.now);
        disk.cancel_removal(cx, item);
    }

    /// Completes the write to `local`, and starts o2net and quorum if the socket is bound.
    pub(super) fn handle_listen_result(&mut self, now: Now, request: RequestId, result: Result<(), Errno>) {
        let local = self.machines.nodes.handle_listen_result(request, result.is_ok());
        if let Some(&Node { num: Some(num), address: Some(address), port: Some(port), .. }) = local {
            self.effects.note(Note::Listening(address, port));
            self.machines.start_listening(now.mono, num, &mut self.effects);
        }

        self.effects.push(Effect::EndStore { request, result: result.map_err(Refusal::System) });
        self.run_effects(now, None);
    }

    /// Completes a pending write to an attribute, and any rmdir that was waiting for that write.
    pub(super) fn complete_store(&mut self, now: Now, request: RequestId, result: Result<(), Refusal>) {
        let Some(PendingStore { item, attribute, data, caller }) = self.pending.stores.remove(&request)
        else {
            self.log(Note::Stale(request));
            return;
        };
        let length = data.len();
        if let Err(refusal) = result {
            let store = Op::Store { item, attribute, data: &data };
            self.log_failure(View::Config, &store, refusal, caller);
        }

        let first_event = self.consumers.delivery.next_event_number();
        let removable = self.views.config.complete_store(item);
        let removal = match removable {
            Some(item) => self.finish_removal(now, item),
            None => None,
        };
        // If an rmdir has just finished, attribute the tree changes to that rmdir. This keeps the driver from
        // invalidating the kernel's caches, which would block on the locks that the rmdir holds. No
        // invalidation is needed, because the kernel already knows about these changes.
        self.run_effects_without_quorum(now, removal);

        let result = result.map(|()| Reply::Tree(Answer::Stored(length)));
        if self.consumers.delivery.has_each_region_callback() {
            // Starting a region causes events. Reply only after the consumers have received them, because the
            // writing process may rely on that in its next step.
            self.reply_after_delivery(now, self.consumers.delivery.first_undelivered(), request, result);
        } else {
            self.reply(request, result);
        }

        if let Some(removal) = removal {
            self.reply_after_delivery(now, first_event, removal, Ok(Reply::Tree(Answer::Done)));
        }
    }

    /// Resumes the removal of a region that waited for a heartbeat cycle, unless the removal was canceled in
    /// the meantime.
    pub(super) fn resume_removal(&mut self, now: Now, region: ItemId) {
        let first_event = self.consumers.delivery.next_event_number();
        let Some(request) = self.finish_removal(now, region) else { return };

        self.run_effects_without_quorum(now, Some(request));
        self.reply_after_delivery(now, first_event, request, Ok(Reply::Tree(Answer::Done)));
    }

    /// Removes an item whose rmdir was deferred. Returns that request, or `None` if no rmdir is waiting.
    fn finish_removal(&mut self, now: Now, item: ItemId) -> Option<RequestId> {
        let Self { views, machines, consumers, effects, pending, .. } = self;
        let (request, caller) = pending.removals.remove(&item)?;

        views.finish_removal(machines, effects, consumers, item, Call { now, caller, request });
        Some(request)
    }

    /// Replies to `request` once all events that it caused have been delivered. `first_event` is the
    /// number that the next event had just before the request was handled.
    #[inline]
    fn reply_after_delivery(
        &mut self,
        now: Now,
        first_event: u64,
        request: RequestId,
        result: Result<Reply, Refusal>,
    ) {
        if self.consumers.delivery.first_undelivered() == self.consumers.delivery.next_event_number()
            && self.pending.blocked_rmdirs.is_empty()
        {
            self.reply(request, result);
            return;
        }
        self.reply_or_defer(now, first_event, request, result);
    }

    /// The slow path of `reply_after_delivery`. It runs when events are queued or regions are stopping.
    #[inline(never)]
    fn reply_or_defer(
        &mut self,
        now: Now,
        first_event: u64,
        request: RequestId,
        result: Result<Reply, Refusal>,
    ) {
        let end_event = self.consumers.delivery.next_event_number();
        if end_event > first_event {
            // Start the delivery before deciding whether the call must wait. The delivery drops events that
            // have no consumer, and the call need not wait for those.
            self.deliver_events(now);
        }

        let is_delivered =
            end_event == first_event || self.consumers.delivery.first_undelivered() >= end_event;
        if !is_delivered || self.pending.blocked_rmdirs.contains(&request) {
            self.pending.replies.insert(request, (end_event, result));
        } else {
            self.reply(request, result);
        }
    }

    /// Logs a failed call with its error context. Read-only calls are not logged.
    fn log_failure(&mut self, view: View, op: &Op<'_>, refusal: Refusal, caller: Caller) {
        if op.is_lookup() {
            return;
        }

        let items = self.views.tree(view).items();
        let Some((call, path, value)) = op.describe(items) else { return };
        let detail = error_context(refusal, op, items, &self.machines, &self.consumers);
        self.log(Note::Refused { view, call, path, value, refusal, detail, caller });
    }

    pub(super) fn subscribe(&mut self, now: Now, subscribe: &Subscribe<'_>) {
        let Self { views, machines, consumers, effects, .. } = self;
        let subscribed = match self.lifecycle {
            Lifecycle::Running => consumers.subscribe(subscribe, &mut views.config, machines, effects, now),
            Lifecycle::Stopping | Lifecycle::Stopped | Lifecycle::Fenced => Err(Refusal::ShuttingDown),
        };

        if let Err(refusal) = subscribed {
            let region = subscribe.region.map(<[u8]>::to_vec);
            effects.note(Note::NotSubscribed { region, refusal });
        }
        self.run_effects(now, None);
        self.reply(subscribe.request, subscribed.map(Reply::Subscribed));
    }

    pub(super) fn unsubscribe(&mut self, now: Now, consumer: ConsumerId) {
        self.consumers.unsubscribe(consumer, &mut self.machines, &mut self.effects, now);
        self.run_effects(now, None);
    }

    fn reply(&mut self, request: RequestId, result: Result<Reply, Refusal>) {
        self.actions.push_back(Action::Reply { request, result });
    }
}
