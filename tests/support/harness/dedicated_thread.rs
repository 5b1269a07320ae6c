//! A long-lived thread that runs jobs which depend on per-thread kernel state.

use std::sync::mpsc::{Sender, channel};
use std::thread::JoinHandle;

use crate::guest::Error;

type Job = Box<dyn FnOnce() + Send>;

/// A thread that runs jobs one at a time. It has two uses:
///
/// - It keeps a child process alive. The child gets its parent-death signal when the spawning thread exits.
/// - It runs jobs in a network namespace. Entering a namespace affects only the calling thread.
#[derive(Debug)]
pub struct DedicatedThread {
    jobs: Option<Sender<Job>>,
    thread: Option<JoinHandle<()>>,
}

impl DedicatedThread {
    /// Starts the thread. It exits when this value is dropped.
    pub fn new() -> Result<Self, Error> {
        let (jobs, queue) = channel::<Job>();
        let run_jobs = move || {
            for job in queue {
                job();
            }
        };
        let thread = std::thread::Builder::new().name("worker".into()).spawn(run_jobs)?;
        Ok(Self { jobs: Some(jobs), thread: Some(thread) })
    }

    /// Runs a job in the thread and waits for its result.
    pub fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let (sender, result) = channel();
        let job = Box::new(move || {
            // Fails only if the caller has panicked and no longer waits.
            let _ = sender.send(job());
        });
        let sent = self.jobs.as_ref().is_some_and(|jobs| jobs.send(job).is_ok());
        let done = if sent { result.recv().ok() } else { None };
        done.ok_or_else(|| "a worker has panicked".into())
    }
}

impl Drop for DedicatedThread {
    fn drop(&mut self) {
        drop(self.jobs.take());
        // If the thread has panicked, the reason has been printed already.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
