//! Executes the actions that the engine emits.

use std::collections::VecDeque;

use uo2cb_core::heartbeat::NodeName;
use uo2cb_core::heartbeat::disk::DiskResult;
use uo2cb_core::{Action, Input, Refusal, Reply, RequestId, View};

use super::super::net;
use super::{CloseReason, InitialState, LockedState, Monitor, PendingRequest, UpIn};

impl LockedState {
    pub(super) fn register_request(&mut self, pending: PendingRequest) -> RequestId {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        self.pending.insert(request, pending);
        request
    }

    /// Executes all pending actions of the engine. If an action fails synchronously, the failure is passed to
    /// the engine before any other input.
    pub(super) fn run_actions(&mut self, monitor: &Monitor) {
        let mut failures = VecDeque::new();
        loop {
            // Update the copy of the local node's identity first, because a fence reads it. An action may
            // itself be a fence, or may send a reply that triggers a fence in another thread.
            if let Some(identity) = monitor.identity.get() {
                identity.update(self.engine.own());
            }
            while let Some(action) = self.engine.poll_action() {
                if let Some(failure) = self.run_action(action, monitor) {
                    failures.push_back(failure);
                }
            }
            let Some(input) = failures.pop_front() else { return };
            self.engine.handle(monitor.clock.now(), input);
        }
    }

    fn run_action(&mut self, action: Action, monitor: &Monitor) -> Option<Input<'static>> {
        monitor.track(|activity| activity.before_action(&action));
        match action {
            // The fence has already failed all requests that were pending.
            Action::Reply { request, .. }
                if monitor.fenced.get().is_some() && !self.pending.contains(request) => {}
            Action::Reply { request, result } => {
                monitor.callers.remove(request);
                self.complete_request(request, result);
            }
            Action::Deliver { consumer, event } => {
                if let Some(consumer) = self.consumers.get(&consumer) {
                    consumer.deliver(event);
                }
            }
            Action::Expelled { consumer } => {
                if let Some(consumer) = self.consumers.remove(&consumer) {
                    consumer.close(CloseReason::Evicted);
                }
            }
            Action::Changed { view, request, change } => {
                let through = request.and_then(|request| match self.pending.get(request) {
                    Some(PendingRequest::Call(through, _)) => *through,
                    _ => None,
                });
                let mounts = || self.views.iter().filter(|(mounted, _)| *mounted == view);
                // `own` is true if the change was made through the mount that is being notified. If the tree
                // has several mounts, the originating mount is unknown, so `own` is false.
                let own = through == Some(view) && mounts().count() == 1;
                mounts().for_each(|(_, mounted)| mounted.changed(&change, own));
            }
            Action::Listen { request, caller, address, port } => {
                let listen_request = net::ListenRequest { request, caller, address, port };
                if let Err(errno) = monitor.sockets.listen(listen_request) {
                    return Some(Input::Listening { request, result: Err(errno) });
                }
            }
            Action::StopListening => monitor.sockets.stop_listening(),
            Action::Net(request) => monitor.sockets.request(request),
            Action::Disk(disk, request) => {
                if let Err(refusal) = monitor.disks.request(disk, request) {
                    return Some(Input::Disk(disk, DiskResult::Opened(Err(refusal))));
                }
            }
            // The fence method is ignored here. The fence action reads it from `NodeIdentity`, because a
            // self-fence can also start outside the engine.
            Action::Fence { method: _, reason } => monitor.fence(&reason),
            Action::Note(note) => monitor.log.engine_record(&note, self.engine.own()),
            Action::Watched(topic, note) => {
                self.consumers.values().for_each(|consumer| consumer.on_engine_record(topic, &note));
            }
            Action::Stopped => self.stop(monitor),
        }
        None
    }

    pub(super) fn complete_request(&mut self, request: RequestId, result: Result<Reply, Refusal>) {
        match (self.pending.remove(request), result) {
            (Some(PendingRequest::Call(_, respond)), Ok(Reply::Tree(answer))) => respond(Ok(answer)),
            (Some(PendingRequest::Call(_, respond)), Err(refusal)) => respond(Err(refusal)),
            (Some(PendingRequest::Registration(_, registered)), Ok(Reply::Subscribed(up))) => {
                let items = self.engine.tree(View::Config).items();
                let named = up.into_iter().filter_map(|up| {
                    let region = match up.region {
                        Some(region) => Some(items.name(region)?.clone()),
                        None => None,
                    };
                    Some(UpIn { region, node: up.node, since: up.since })
                });
                let own = self.engine.own();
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
