//! Extends a client's acknowledgement timeout while the client is starved of CPU.
//!
//! The monitor asks for an extension under its lock. The answer requires reading /proc, which can block, so
//! another thread computes it. Until the answer arrives, the timeout is extended in short steps.

use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError, bounded};
use uo2cb_sys::hang_detection::{AdaptiveTimeout, WaitTarget};

use crate::daemon::threads::{self, ThreadKind};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The client counts as hung if reading its files in /proc takes longer than this.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct StarvationCheck {
    /// `None` while a thread is using it.
    timeout: Option<AdaptiveTimeout>,
    pending: Option<PendingSample>,
}

struct PendingSample {
    started: Instant,
    result: Receiver<(AdaptiveTimeout, Option<Duration>)>,
}

impl StarvationCheck {
    pub(super) fn new(pid: u32, consumer_timeout: Duration) -> Self {
        Self {
            timeout: Some(AdaptiveTimeout::new(WaitTarget::Process(pid), consumer_timeout)),
            pending: None,
        }
    }

    /// Returns how much longer to wait for the client, or `None` if it is hung. Never blocks.
    pub(super) fn extension(&mut self) -> Option<Duration> {
        let Some(pending) = &self.pending else {
            self.pending = Some(start_sample(self.timeout.take()?));
            return Some(MIN_POLL_INTERVAL);
        };

        match pending.result.try_recv() {
            Ok((timeout, extension)) => {
                self.timeout = Some(timeout);
                self.pending = None;
                extension
            }
            Err(TryRecvError::Empty) if pending.started.elapsed() < SAMPLE_TIMEOUT => {
                Some(pending.started.elapsed().clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL))
            }
            Err(_) => None,
        }
    }
}

fn start_sample(mut timeout: AdaptiveTimeout) -> PendingSample {
    let (sender, result) = bounded(1);
    let sample = move || {
        let extension = timeout.more();
        let _ = sender.send((timeout, extension));
    };
    // If the thread cannot start, the sender is dropped, and the client counts as hung.
    threads::after_unlock(|| drop(threads::spawn("sample-client", ThreadKind::Ordinary, sample)));
    PendingSample { started: Instant::now(), result }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A check whose thread started `age` ago and has not answered yet.
    fn blocked_for(age: Duration) -> (StarvationCheck, impl Sized) {
        let (sender, result) = bounded(1);
        let pending = Some(PendingSample { started: Instant::now() - age, result });
        (StarvationCheck { timeout: None, pending }, sender)
    }

    #[test]
    fn blocked_sample_extends_the_timeout_up_to_a_limit() {
        let (mut check, _sender) = blocked_for(Duration::from_secs(1));
        assert_eq!(check.extension(), Some(MAX_POLL_INTERVAL));

        let (mut check, _sender) = blocked_for(SAMPLE_TIMEOUT);
        assert_eq!(check.extension(), None);
    }
}
