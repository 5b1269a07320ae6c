//! Runs a periodic job in the background of a test.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// A thread that runs a job repeatedly until this value is dropped.
#[derive(Debug)]
pub struct PeriodicJob {
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl PeriodicJob {
    /// Runs `job` immediately, and then again after each `pause`.
    pub fn every(pause: Duration, mut job: impl FnMut() + Send + 'static) -> Self {
        let (stop, stopped) = channel::<()>();
        let thread = thread::spawn(move || {
            job();
            while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                job();
            }
        });
        Self { stop: Some(stop), thread: Some(thread) }
    }
}

impl Drop for PeriodicJob {
    fn drop(&mut self) {
        drop(self.stop.take());
        // If the thread panicked, it has already printed the message.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
