//! Connects the supervisor to the lab's fast clock, which skips ahead while all participants are idle.

use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uo2cb_fast_clock::{FastClock, Participant, Waiter};
use uo2cb_process::spawn;
use uo2cb_protocol::LabNodeState;
use uo2cb_sys::error::CommandError;

use super::node::Node;

/// The supervisor's handle on the fast clock. No time is skipped before the first
/// [`set_idle`](Self::set_idle).
pub(super) struct LabClock(Arc<Participant>);

impl LabClock {
    /// Creates the clock in `file`. `wake` is called on another thread when the supervisor's deadline has passed.
    pub(super) fn create(file: &Path, wake: impl FnMut() + Send + 'static) -> Result<Self, CommandError> {
        let participant = FastClock::open(file).and_then(|clock| Participant::join(&clock));
        let participant = Arc::new(participant.map_err(|error| CommandError::at(file, error))?);
        let timer = Arc::clone(&participant);
        spawn("timer", move || timer.run_timer(wake))?;
        Ok(Self(participant))
    }

    pub(super) fn clock(&self) -> &FastClock {
        self.0.clock()
    }

    /// Keeps the clock from skipping while the supervisor handles an event.
    pub(super) fn set_busy(&self) {
        self.0.set_busy();
    }

    /// Publishes which nodes the clock must wait for, and when the next scheduled fault is due.
    pub(super) fn set_idle(&self, nodes: &[Node], due: Option<Instant>) {
        for node in nodes {
            self.clock().supervise(node.num, node.pid(), node.state == LabNodeState::Paused);
        }
        if nodes.iter().any(|node| node.state == LabNodeState::Paused) {
            self.clock().ignore_stopped_waiters();
        }
        self.0.publish(false, due.map(|due| self.clock().deadline(due)));
    }

    /// Lets the clock skip ahead while `client` waits for a delayed kill of `node`. A background thread skips
    /// at most `time`. The thread stops early if the client disconnects or the node's process exits.
    pub(super) fn skip_for(&self, client: &UnixStream, node: u8, time: Duration) {
        let mut waiter = Waiter::new(Some(self.clock()));
        let clock = self.clock().clone();
        // Errors in this function are harmless. Without the thread, the delay just passes in real time.
        let Ok(client) = client.try_clone() else { return };
        let is_over = move || {
            let mut hangup = [PollFd::new(&client, PollFlags::empty())];
            !clock.is_supervised(node) || poll(&mut hangup, Some(&Timespec::default())) != Ok(0)
        };
        let _ = spawn("skip", move || {
            waiter.wait_until(time, is_over);
        });
    }
}
