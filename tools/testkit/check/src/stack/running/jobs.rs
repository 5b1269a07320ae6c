//! Limits the number of labs that run at the same time, whether for seeds or for the minimizer.

use crossbeam_channel::{Receiver, Sender, bounded};

use crate::config::CommonConfig;

/// The default number of parallel runs per CPU. It is high because a run spends most of its time waiting.
const LABS_PER_CPU: usize = 10;
/// Bounds the memory of the channel. No host can run this many labs.
const MAX_JOBS: usize = 1 << 16;

/// A semaphore. The channel holds one message for each running job.
pub(crate) struct Jobs(Sender<()>, Receiver<()>);

impl Jobs {
    pub(crate) fn new(common: &CommonConfig, vm: bool) -> Self {
        let limit = if vm { common.jobs.unwrap_or(1) } else { common.jobs_or_per_cpu(LABS_PER_CPU) };
        let (sender, receiver) = bounded(limit.clamp(1, MAX_JOBS));
        Self(sender, receiver)
    }

    pub(crate) fn limit(&self) -> usize {
        self.0.capacity().unwrap_or(1)
    }

    /// Waits for a free job, which is taken until the result is dropped.
    pub(crate) fn take(&self) -> Job<'_> {
        // This cannot fail, because `self` has the receiver.
        let _ = self.0.send(());
        Job(&self.1)
    }
}

pub(crate) struct Job<'a>(&'a Receiver<()>);

impl Drop for Job<'_> {
    fn drop(&mut self) {
        let _ = self.0.recv();
    }
}
