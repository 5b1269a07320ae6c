//! Executes the actions that the engine emits.

use uo2cb_core::heartbeat::NodeName;
use uo2cb_core::tree::{Answer, Change};
use uo2cb_core::{Action, Input, Note, Refusal, Reply, RequestId, View};

use super::super::net;
use super::{CloseReason, CurrentCall, InitialState, LockedState, Monitor, PendingRequest, UpIn};

impl LockedState {
    pub(super) fn new_request_id(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request - 1)
    }

    /// Executes all pending actions of the engine. If an action answers the call in `current`, `current`
    /// becomes `None`. If an action fails synchronously, the failure is passed to the engine before any other
    /// input.
    pub(super) fn run_actions(&mut self, monitor: &Monitor, current: &mut Option<CurrentCall<'_>>) {
        let mut failures = Vec::new();
        loop {
            // Update the copy of the local node's identity first, because a fence reads it. An action may
            // itself be a fence, or may send a reply that triggers a fence in another thread.
            if let Some(identity) = &mut self.identity {
                identity.update(self.engine.local_node());
            }

            loop {
                // Handle replies and changes inline, because most calls cause nothing else. This avoids
                // moving the large `Action` value into `run_action`.
                let action = self.engine.poll_action();
                if let Some(action) = &action {
                    monitor.record_fast_clock_activity(|activity| activity.before_action(action));
                }
                match action {
                    None => break,
                    Some(Action::Reply { request, result }) => {
                        match current.take_if(|call| call.request == request) {
                            Some(call) => call.responder.respond(result.map(tree_answer)),
                            None => self.reply_to_pending(monitor, request, result),
                        }
                    }
                    Some(Action::Changed { view, request, change }) => {
                        let source_mount = match (request, &current) {
                            (Some(request), Some(call)) if call.request == request => call.source_mount,
                            _ => request.and_then(|request| self.mount_of(request)),
                        };
                        self.notify_mounts(view, source_mount, &change);
                    }
                    Some(action) => {
                        if let Some(failure) = self.run_action(action, monitor) {
                            failures.push(failure);
                        }
                    }
                }
            }

            if failures.is_empty() {
                return;
            }
            self.engine.handle(monitor.clock.now(), failures.remove(0));
        }
    }

    /// The view of the mount through which a pending call came.
    fn mount_of(&self, request: RequestId) -> Option<View> {
        match self.pending.get(&request)? {
            PendingRequest::Call(source_mount, _) => *source_mount,
            PendingRequest::Registration(..) => None,
        }
    }

    /// Notifies each mount of `view` that the tree has changed. If a call through a mount caused the change,
    /// `source_mount` is the view of that mount.
    fn notify_mounts(&self, view: View, source_mount: Option<View>, change: &Change) {
        let mounts = || self.views.iter().filter(|(mounted, _)| *mounted == view);
        // If the tree has several mounts, the originating mount is unknown.
        let via_mount = source_mount == Some(view) && mounts().count() == 1;
        for (_, mounted) in mounts() {
            mounted.changed(change, via_mount);
        }
        if let Some(shadow) = &self.shadow {
            shadow.changed(view, change);
        }
    }

    #[inline(never)]
    fn reply_to_pending(&mut self, monitor: &Monitor, request: RequestId, result: Result<Reply, Refusal>) {
        // A fence has already failed all requests that were pending.
        if monitor.fenced.get().is_none() || self.pending.contains_key(&request) {
            monitor.callers.remove(request);
            self.complete_request(request, result);
        }
    }

    /// Executes an action other than a reply or a change. If the action fails synchronously, returns the
    /// failure as an input for the engine.
    #[inline(never)]
    fn run_action(&mut self, action: Action, monitor: &Monitor) -> Option<Input<'static>> {
        match action {
            Action::Reply { .. } | Action::Changed { .. } => unreachable!("executed by run_actions"),
            Action::Deliver { consumer, event } => {
                if let Some(consumer) = self.consumers.get(&consumer) {
                    consumer.deliver(event);
                }
            }
            Action::Evicted { consumer } => {
                if let Some(consumer) = self.consumers.remove(&consumer) {
                    consumer.close(CloseReason::Evicted);
                }
            }
            Action::Listen { request, caller, address, port } => {
                let listen_request = net::ListenRequest { request, caller, address, port };
                if let Err(errno) = monitor.sockets.listen(listen_request) {
                    return Some(Input::Listening { request, result: Err(errno) });
                }
            }
            Action::StopListening => monitor.sockets.stop_listening(),
            Action::Net(request) => monitor.sockets.request(request),
            Action::Disk(disk, request) => monitor.disks.request(disk, request),
            // Ignore `method`. A self-fence can also start outside the engine, so the fence action always
            // reads the method from `NodeIdentity`.
            Action::Fence { method: _, reason } => monitor.fence(&reason),
            // A fence is logged regardless of `logmask`.
            Action::Note(note) if !matches!(note, Note::Fence(_)) && !self.engine.logmask_allows(&note) => {
                monitor.log.watched_record(note, self.engine.local_node());
            }
            Action::Note(ref note @ Note::Evicted(id, ref event)) => {
                let message =
                    self.consumers.get(&id).and_then(|consumer| consumer.eviction_message(id, event));
                let message = message.unwrap_or_else(|| note.to_string());
                monitor.log.reworded_record(note, &message, self.engine.local_node());
            }
            Action::Note(note) if monitor.traces => {
                monitor.log.traced_engine_record(&note, self.engine.local_node())
            }
            Action::Note(note) => monitor.log.engine_record(&note, self.engine.local_node()),
            Action::Watched(topic, note) => {
                for consumer in self.consumers.values() {
                    consumer.on_engine_record(topic, &note);
                }
            }
            Action::Stopped => match &self.resetting {
                Some(stopped) => {
                    let _ = stopped.try_send(());
                }
                None => self.stop(monitor),
            },
        }
        None
    }

    pub(super) fn complete_request(&mut self, request: RequestId, result: Result<Reply, Refusal>) {
        match (self.pending.remove(&request), result) {
            (Some(PendingRequest::Call(_, respond)), result) => respond(result.map(tree_answer)),
            (Some(PendingRequest::Registration(_, registered)), Ok(Reply::Subscribed(up))) => {
                let items = self.engine.tree(View::Config).items();
                let named = up.into_iter().filter_map(|up| {
                    let region = match up.region {
                        Some(region) => Some(items.name(region)?.clone()),
                        None => None,
                    };
                    Some(UpIn { region, node: up.node, since: up.since })
                });
                let own = self.engine.local_node();
                let local = own.node.zip(own.num).map(|(name, num)| NodeName { name: name.clone(), num });
                registered(Ok(InitialState { up: named.collect(), cluster: own.cluster.cloned(), local }));
            }
            (Some(PendingRequest::Registration(consumer, registered)), Err(refusal)) => {
                self.consumers.remove(&consumer);
                registered(Err(refusal));
            }
            // The engine replies to each request exactly once, and with the matching type of reply.
            (awaiting, result) => {
                unreachable!("request {request:?}, awaited: {}, answered with {result:?}", awaiting.is_some())
            }
        }
    }
}

fn tree_answer(reply: Reply) -> Answer {
    match reply {
        Reply::Tree(answer) => answer,
        Reply::Subscribed(_) => unreachable!("a call on a tree was answered like a registration"),
    }
}
