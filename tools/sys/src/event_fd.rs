//! Wakes a thread that waits in poll(2).

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;

use rustix::event::{EventfdFlags, eventfd};
use rustix::io::{Errno, read, write};

/// An eventfd that is readable from a call of [`wake`](Self::wake) until the next call of
/// [`clear`](Self::clear). All clones share one descriptor, and no method blocks.
#[derive(Clone, Debug)]
pub struct EventFd(Arc<OwnedFd>);

impl EventFd {
    /// Creates an eventfd that is not readable yet.
    pub fn new() -> Result<Self, Errno> {
        let fd = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Self(Arc::new(fd)))
    }

    /// Makes the descriptor readable.
    pub fn wake(&self) {
        // The write fails only if the counter is full, in which case the descriptor is already readable.
        let _ = write(&self.0, &1u64.to_ne_bytes());
    }

    /// Consumes all pending wakeups. The woken thread must call this before it checks for work.
    pub fn clear(&self) {
        // The read fails only if no wakeup is pending.
        let _ = read(&self.0, &mut [0; 8]);
    }
}

impl AsFd for EventFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use super::*;

    #[test]
    fn wakeups_are_pending_until_cleared() {
        let event = EventFd::new().unwrap();
        let is_readable =
            || poll(&mut [PollFd::new(&event, PollFlags::IN)], Some(&Timespec::default())).unwrap() == 1;
        event.clear();
        assert!(!is_readable());

        let other = event.clone();
        other.wake();
        other.wake();
        assert!(is_readable());

        event.clear();
        assert!(!is_readable());
    }
}
