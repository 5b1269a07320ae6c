//! Propagates panics from event callbacks to the embedding program.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, after, bounded, never, select};
use parking_lot::Mutex;
use uo2cb_core::ConsumerId;

/// The payloads of panics in event callbacks. Each panic is rethrown in the embedding program when the
/// program drops the subscription, waits for the node, or drops the node.
#[derive(Debug)]
pub(crate) struct Panics {
    payloads: Mutex<BTreeMap<ConsumerId, Payload>>,
    /// Wakes a thread that is blocked in `wait`.
    wake: (Sender<()>, Receiver<()>),
}

type Payload = Box<dyn Any + Send>;

impl Default for Panics {
    fn default() -> Self {
        Self { payloads: Mutex::default(), wake: bounded(1) }
    }
}

impl Panics {
    pub(crate) fn store(&self, consumer: ConsumerId, payload: Payload) {
        self.payloads.lock().insert(consumer, payload);
        // If the channel is full, a wakeup is already pending.
        let _ = self.wake.0.try_send(());
    }

    /// Rethrows the stored panic of `consumer`'s callback, or of any callback if `consumer` is `None`. Does
    /// nothing if the thread is already panicking, because a double panic would abort the process.
    pub(crate) fn resume(&self, consumer: Option<ConsumerId>) {
        if thread::panicking() {
            return;
        }
        let payload = match consumer {
            Some(consumer) => self.payloads.lock().remove(&consumer),
            None => self.payloads.lock().pop_first().map(|(_, payload)| payload),
        };
        if let Some(payload) = payload {
            resume_unwind(payload);
        }
    }

    /// Waits for a stop request and returns its reason, or `None` on timeout. If a callback panics during the
    /// wait, this function rethrows the panic.
    pub(crate) fn wait(&self, stop_requests: &Receiver<String>, timeout: Option<Duration>) -> Option<String> {
        let expired = timeout.map_or_else(never, after);
        loop {
            self.resume(None);
            select! {
                recv(stop_requests) -> why => return Some(why.unwrap_or_default()),
                recv(expired) -> _ => return None,
                recv(self.wake.1) -> _ => {}
            }
        }
    }
}
