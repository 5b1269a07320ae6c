//! Reproduces TCP's retransmission backoff on a fast clock.
//!
//! After a partition has healed, a connection stays silent until TCP next retransmits, and that silence can
//! fence a node. The kernel's timers run in real time, so they hardly back off while a fast clock skips the
//! partition. A node on a fast clock therefore keeps data that would be lost out of its socket. It writes the
//! data at the first time at which Linux would retransmit it over a working link.

use std::time::Duration;

use uo2cb_sys::fast_clock::{FastClock, Flow, since_boot};

/// A typical retransmission timeout of an o2net connection on a LAN. Linux adds the round-trip time, which
/// includes delayed acknowledgements, to a minimum of 200 ms.
const INITIAL_TIMEOUT: Duration = Duration::from_millis(216);
/// Linux's `TCP_RTO_MAX`.
const MAX_TIMEOUT: Duration = Duration::from_secs(120);
/// How long an ARP entry typically lasts without confirmation: 15 to 45 s, and then 8 s of probing.
const ARP_ENTRY_LIFETIME: Duration = Duration::from_secs(38);

/// The time on the fast clock, and the directions in which the network carries a connection's frames.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    now: Duration,
    to_peer: bool,
    from_peer: bool,
}

impl Link {
    pub(super) fn of(clock: &FastClock, flow: &Flow) -> Self {
        let local = flow.local.ip().octets()[3];
        let peer = flow.peer.ip().octets()[3];
        Self {
            now: since_boot(Some(clock)),
            to_peer: !clock.is_partitioned(local, peer),
            from_peer: !clock.is_partitioned(peer, local),
        }
    }

    fn works(self) -> bool {
        self.to_peer && self.from_peer
    }
}

/// The state of a sender whose data is not being acknowledged. Times are since boot, on the fast clock.
#[derive(Debug)]
pub(super) struct Backoff {
    first_loss: Duration,
    next_retransmission: Duration,
    /// The interval that ends at `next_retransmission`.
    timeout: Duration,
    /// Whether the oldest unacknowledged data has reached the peer, so that only its acknowledgement is lost.
    delivered: bool,
}

impl Backoff {
    /// Starts the backoff for data that is sent now. Returns `None` if the data will be acknowledged.
    pub(super) fn start(link: Link) -> Option<Self> {
        if link.works() {
            return None;
        }
        Some(Self {
            first_loss: link.now,
            next_retransmission: link.now + INITIAL_TIMEOUT,
            timeout: INITIAL_TIMEOUT,
            delivered: link.to_peer,
        })
    }

    pub(super) fn next_retransmission(&self) -> Duration {
        self.next_retransmission
    }

    /// Whether new data reaches the peer without waiting for a retransmission. TCP sends new data until its
    /// tail loss probe and its first retransmission timeout have both expired.
    pub(super) fn passes_new_data(&self, link: Link) -> bool {
        self.delivered && link.to_peer && link.now < self.first_loss + 2 * INITIAL_TIMEOUT
    }

    /// Performs the next retransmission, if it is due.
    pub(super) fn retransmit(&mut self, link: Link) -> Retransmission {
        if link.now < self.next_retransmission {
            return Retransmission::NoEffect;
        }
        if link.works() {
            return Retransmission::Acknowledged;
        }

        // More than one retransmission is due if the node was paused.
        while self.next_retransmission <= link.now {
            self.schedule_next(link);
        }
        if link.to_peer && !self.delivered {
            self.delivered = true;
            return Retransmission::Delivered;
        }
        Retransmission::NoEffect
    }

    fn schedule_next(&mut self, link: Link) {
        let elapsed = self.next_retransmission - self.first_loss;
        let was_tail_loss_probe = elapsed == INITIAL_TIMEOUT;
        // A failed ARP resolution undoes the doubling (RFC 6069). If the peer's frames still arrive, its own
        // ARP requests renew the entry.
        let arp_fails = elapsed > ARP_ENTRY_LIFETIME && !link.from_peer;
        if !was_tail_loss_probe && !arp_fails {
            self.timeout = MAX_TIMEOUT.min(2 * self.timeout);
        }
        self.next_retransmission += self.timeout;
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Retransmission {
    /// The retransmission is not due, is lost, or repeats data that the peer already has.
    NoEffect,
    /// The data reaches the peer, but the acknowledgement is lost.
    Delivered,
    /// The backoff is over.
    Acknowledged,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(ms: u64, to_peer: bool, from_peer: bool) -> Link {
        Link { now: Duration::from_millis(ms), to_peer, from_peer }
    }

    /// The times of the retransmissions, in whole seconds, while nothing reaches the peer.
    fn retransmissions(from_peer: bool) -> Vec<u64> {
        let mut backoff = Backoff::start(link(0, false, from_peer)).unwrap();
        let mut times = Vec::new();
        for _ in 0..12 {
            let time = backoff.next_retransmission().as_millis() as u64;
            assert_eq!(backoff.retransmit(link(time - 1, true, true)), Retransmission::NoEffect);
            assert_eq!(backoff.retransmit(link(time, false, from_peer)), Retransmission::NoEffect);
            times.push(time / 1000);
        }
        assert_eq!(backoff.retransmit(link(1_000_000, true, true)), Retransmission::Acknowledged);
        times
    }

    #[test]
    fn the_timeout_doubles_until_arp_fails() {
        assert_eq!(retransmissions(false), [0, 0, 0, 1, 3, 6, 13, 27, 55, 82, 110, 138]);
        assert_eq!(retransmissions(true), [0, 0, 0, 1, 3, 6, 13, 27, 55, 110, 221, 341]);
    }

    #[test]
    fn without_acknowledgements_only_the_first_data_arrives() {
        assert!(Backoff::start(link(0, true, true)).is_none());

        let open = Backoff::start(link(0, true, false)).unwrap();
        assert!(open.passes_new_data(link(100, true, false)));
        assert!(!open.passes_new_data(link(1000, true, false)));

        let mut cut = Backoff::start(link(0, false, false)).unwrap();
        assert!(!cut.passes_new_data(link(100, true, true)));
        assert_eq!(cut.retransmit(link(1728, true, false)), Retransmission::Delivered);
        assert_eq!(cut.retransmit(link(3456, true, false)), Retransmission::NoEffect);
    }
}
