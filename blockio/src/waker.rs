//! Cross-thread wakeups through an eventfd.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::time::Instant;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::io::{Errno, read, write};

/// Lets any thread wake one waiting thread without blocking. The waiting thread polls the descriptor for
/// readability. A wakeup between two waits interrupts the next wait, and several wakeups may be coalesced.
#[derive(Clone, Debug)]
pub struct Waker(Arc<OwnedFd>);

impl Waker {
    /// Creates a waker. All its clones wake the same thread.
    ///
    /// # Errors
    /// Fails if the process is out of file descriptors (EMFILE, ENFILE) or memory.
    pub fn new() -> Result<Self, Errno> {
        eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK).map(|events| Self(Arc::new(events)))
    }

    /// Wakes the thread.
    pub fn wake(&self) {
        // The write fails only if the counter is full, in which case the eventfd is already readable.
        let _ = write(&self.0, &1u64.to_ne_bytes());
    }

    /// Consumes pending wakeups and returns whether there were any. The woken thread must call this after
    /// each wait and before it checks for work. All changes that other threads made before their wakeup are
    /// then visible.
    pub fn answer(&self) -> bool {
        read(&self.0, &mut [0; 8]).is_ok()
    }

    /// Waits for a wakeup or for `deadline`, and consumes the wakeup. May return early.
    pub(crate) fn wait(&self, deadline: Option<Instant>) -> Result<bool, Errno> {
        let remaining = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        let timeout = remaining.and_then(|remaining| Timespec::try_from(remaining).ok());

        match poll(&mut [PollFd::new(&self.0, PollFlags::IN)], timeout.as_ref()) {
            Ok(0) | Err(Errno::INTR) => Ok(false),
            Ok(_) => Ok(self.answer()),
            Err(error) => Err(error),
        }
    }
}

impl AsFd for Waker {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
