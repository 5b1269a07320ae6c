//! A pre-started worker thread that performs one step of a self-fence. The fence waits only briefly for the
//! step. The thread has real-time priority, so that even a busy host schedules it in time.

use std::io;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, TrySendError, bounded};

/// A function that starts a named thread with the highest scheduling priority.
pub(crate) type SpawnFn = fn(&str, Box<dyn FnOnce() + Send>) -> io::Result<()>;

/// Handle of a worker thread, which exits when the handle is dropped.
#[derive(Debug)]
pub(crate) struct Worker {
    messages: Sender<String>,
    done: Receiver<()>,
}

impl Worker {
    /// Starts the thread, which calls `work` for each submitted message. `work` returns whether it succeeded.
    pub(crate) fn start(
        name: &str,
        spawn: SpawnFn,
        mut work: impl FnMut(String) -> bool + Send + 'static,
    ) -> io::Result<Self> {
        let (messages, incoming) = bounded::<String>(1);
        let (done_sender, done) = bounded(1);
        let body = move || {
            for text in incoming {
                if work(text) {
                    let _ = done_sender.try_send(());
                }
            }
        };
        spawn(name, Box::new(body))?;
        Ok(Self { messages, done })
    }

    /// Never blocks. Returns the message if an earlier message is still queued.
    pub(crate) fn submit(&self, text: String) -> Result<(), String> {
        self.messages.try_send(text).map_err(TrySendError::into_inner)
    }

    /// Waits up to `timeout` for `work` to succeed, and returns whether it did.
    pub(crate) fn wait(&self, timeout: Duration) -> bool {
        self.done.recv_timeout(timeout).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use uo2cb_test_support::poll::TIMEOUT;

    use super::*;
    use crate::daemon::threads::spawn_urgent;

    #[test]
    fn wait_reports_only_success() {
        let worker = Worker::start("test", spawn_urgent, |text| text == "good").unwrap();
        let submit = |text: &str| while worker.submit(text.to_owned()).is_err() {};
        submit("bad");
        submit("good");
        assert!(worker.wait(TIMEOUT));
        submit("bad");
        assert!(!worker.wait(Duration::from_millis(50)));
    }

    #[test]
    fn submit_returns_the_message_when_the_queue_is_full() {
        let (go, wait) = bounded::<()>(0);
        let worker = Worker::start("test", spawn_urgent, move |_| wait.recv().is_ok()).unwrap();
        // The thread works on one message, and the queue holds one more. `submit` rejects the third at the
        // latest.
        let mut submitted = 0;
        let rejected = loop {
            match worker.submit(submitted.to_string()) {
                Ok(()) => submitted += 1,
                Err(rejected) => break rejected,
            }
        };
        assert_eq!(rejected, submitted.to_string());
        go.send(()).unwrap();
        assert!(worker.wait(TIMEOUT));
    }
}
