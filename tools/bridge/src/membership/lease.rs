//! The lease that limits how long this node stays up without hearing from the cluster engine. The node renews
//! it by sending echo messages to itself. A limit is needed because the other nodes eventually declare a
//! silent node dead.

use std::time::Duration;

use uo2cb_core::Instant;

use super::{FencePolicy, Message};

const ECHOES_PER_LEASE: u32 = 8;

impl FencePolicy {
    /// The shortest safe time for [`FencePolicy::Wait`]. `ring` is how long the cluster engine takes to form a new
    /// ring. The result is `ring` plus the interval between two lease renewals.
    ///
    /// When a node dies, no other node can renew its lease until the new ring has formed. With a shorter
    /// time, all those leases would expire.
    pub fn least_wait(ring: Duration) -> Duration {
        ring * ECHOES_PER_LEASE / (ECHOES_PER_LEASE - 1)
    }
}

/// The period during which this node may assume that it is still in the group. The node renews the lease by
/// sending an echo message to itself. If the echo returns, this node was still in the group when it sent the
/// echo, so the lease restarts from the send time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease {
    length: Duration,
    renewed_at: Instant,
    echo: Echo,
}

/// The last echo.
#[derive(Clone, Copy, Debug)]
struct Echo {
    number: u64,
    sent: Instant,
    returned: bool,
}

impl Lease {
    pub(super) fn new(length: Duration, now: Instant) -> Self {
        Self { length, renewed_at: now, echo: Echo { number: 0, sent: now, returned: true } }
    }

    pub(super) fn send(&mut self, now: Instant) -> Option<Message> {
        let due = self.next_echo()?;
        if now < due {
            return None;
        }

        self.echo = Echo { number: self.echo.number + 1, sent: now, returned: false };
        Some(Message::Echo(self.echo.number))
    }

    /// Records that an echo returned. The echo renews the lease only if `renews` is true, which means that no
    /// other node can have evicted this node.
    pub(super) fn returned(&mut self, number: u64, renews: bool) {
        if number == self.echo.number {
            self.echo.returned = true;
            if renews {
                self.renewed_at = self.echo.sent;
            }
        }
    }

    /// The time at which to send the next echo, or `None` while one is in flight. An echo is due a fixed
    /// interval after the last renewal. So if an echo fails to renew the lease, the next one is due
    /// immediately.
    pub(super) fn next_echo(&self) -> Option<Instant> {
        self.echo.returned.then(|| self.renewed_at.after(self.length / ECHOES_PER_LEASE))
    }

    /// The last moment at which this node was certainly in the group.
    pub(super) fn renewed_at(&self) -> Instant {
        self.renewed_at
    }

    pub(super) fn expiry(&self) -> Instant {
        self.renewed_at.after(self.length)
    }
}
