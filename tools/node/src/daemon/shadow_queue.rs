//! The queue from the monitor to the thread that serves the [shadow](super::shadow).

use crossbeam_channel::Sender;
use uo2cb_core::tree::{Answer, Change};
use uo2cb_core::{Refusal, View};
use uo2cb_shadow_socket::{AttributeId, TreeKind};
use uo2cb_sys::event_fd::EventFd;

/// A request that the engine has yet to answer.
pub(super) struct PendingCall {
    pub(super) id: u64,
    pub(super) tree: TreeKind,
    pub(super) kind: Kind,
}

pub(super) enum Kind {
    Stat,
    /// Holds the access mode.
    Open(AttributeId, i32),
    Write(AttributeId),
    Change,
}

pub(super) enum Event {
    Changed(View, Change),
    /// The engine has answered a request from the connection with this number.
    Answered(u64, PendingCall, Result<Answer, Refusal>),
    /// The sender is dropped when all earlier events have been handled.
    Barrier(Sender<()>),
    Stop,
}

/// The queue to the shadow's thread. Sending never blocks.
#[derive(Clone, Debug)]
pub(crate) struct ShadowQueue {
    pub(super) events: Sender<Event>,
    pub(super) wakeup: EventFd,
}

thread_local! {
    /// The shadow's thread empties the queue before it sleeps, so it need not wake itself.
    pub(super) static IS_SHADOW_THREAD: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

impl ShadowQueue {
    pub(super) fn send(&self, event: Event) {
        // The send fails only after the thread has stopped.
        if self.events.send(event).is_ok() && !IS_SHADOW_THREAD.get() {
            self.wakeup.wake();
        }
    }

    pub(crate) fn changed(&self, view: View, change: &Change) {
        self.send(Event::Changed(view, change.clone()));
    }

    /// Drops `sender` once the shadow has all changes so far.
    pub(crate) fn barrier(&self, sender: Sender<()>) {
        self.send(Event::Barrier(sender));
    }

    /// Makes the thread send the remaining replies and exit.
    pub(crate) fn stop(&self) {
        self.send(Event::Stop);
    }
}
