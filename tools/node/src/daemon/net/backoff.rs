//! Reproduces TCP's retransmission backoff on a fast clock.
//!
//! After a partition has healed, a connection stays silent until TCP next retransmits, and that silence can
//! fence a node. The kernel's timers run in real time, so they hardly back off while a fast clock skips the
//! partition. A node on a fast clock therefore keeps data that would be lost out of its socket. It writes the
//! data at the first time at which Linux would retransmit it over a working link.
//!
//! The timeout doubles after each retransmission, unless the sender's ARP entry for the peer has failed. That entry
//! is probed between two retransmissions. A link that works only briefly can thus keep the entry alive, and
//! lengthen the silence.

use std::time::Duration;

use uo2cb_fast_clock::{FastClock, Flow, since_boot};

/// A typical retransmission timeout of an o2net connection on a LAN. Linux adds the round-trip time, which
/// includes delayed acknowledgements, to a minimum of 200 ms.
const INITIAL_TIMEOUT: Duration = Duration::from_millis(216);
/// Linux's `TCP_RTO_MAX`.
const MAX_TIMEOUT: Duration = Duration::from_secs(120);
/// How long a confirmed ARP entry typically stays reachable. Linux chooses 15 to 45 s at random.
const ARP_REACHABLE_TIME: Duration = Duration::from_secs(30);
/// Linux's `delay_first_probe_time`.
const ARP_PROBE_DELAY: Duration = Duration::from_secs(5);
/// Linux's `retrans_time_ms` and `ucast_solicit`.
const ARP_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const ARP_PROBES: u8 = 3;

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
    arp: ArpEntry,
}

/// The sender's ARP entry for the peer.
#[derive(Clone, Copy, Debug)]
enum ArpEntry {
    /// Reachable until this time, and stale afterwards. Linux keeps using a stale entry.
    Valid {
        until: Duration,
    },
    Probing {
        next: Duration,
        remaining: u8,
    },
    Failed,
}

impl ArpEntry {
    fn confirmed(at: Duration) -> Self {
        Self::Valid { until: at + ARP_REACHABLE_TIME }
    }

    /// Schedules the probes if a packet is sent through an entry that is stale or about to expire.
    fn record_use(&mut self, at: Duration) {
        if let Self::Valid { until } = *self {
            if at + ARP_PROBE_DELAY >= until {
                *self = Self::Probing { next: at.max(until) + ARP_PROBE_DELAY, remaining: ARP_PROBES };
            }
        }
    }

    /// Sends the probes that are due by `time`. If the peer's frames arrive, its own ARP requests renew the entry
    /// even if it does not receive the probes.
    fn probe(&mut self, time: Duration, link: Link) {
        while let Self::Probing { next, remaining } = *self {
            if next > time {
                return;
            }
            *self = match remaining {
                _ if link.from_peer => Self::confirmed(next),
                1 => Self::Failed,
                _ => Self::Probing { next: next + ARP_PROBE_INTERVAL, remaining: remaining - 1 },
            };
        }
    }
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
            arp: ArpEntry::confirmed(link.now),
        })
    }

    /// When to call [`retransmit`](Self::retransmit), for the next retransmission or ARP probe.
    pub(super) fn deadline(&self) -> Duration {
        match self.arp {
            ArpEntry::Probing { next, .. } => next.min(self.next_retransmission),
            _ => self.next_retransmission,
        }
    }

    /// Whether new data reaches the peer without waiting for a retransmission. TCP sends new data until its
    /// tail loss probe and its first retransmission timeout have both expired.
    pub(super) fn passes_new_data(&self, link: Link) -> bool {
        self.delivered && link.to_peer && link.now < self.first_loss + 2 * INITIAL_TIMEOUT
    }

    /// Performs the ARP probes and retransmissions that are due.
    pub(super) fn retransmit(&mut self, link: Link) -> Retransmission {
        self.arp.probe(link.now.min(self.next_retransmission), link);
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
        self.arp.probe(self.next_retransmission, link);
        self.arp.record_use(self.next_retransmission);
        // A failed ARP resolution undoes the doubling (RFC 6069).
        let arp_fails = matches!(self.arp, ArpEntry::Failed) && !link.from_peer;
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
            let time = backoff.next_retransmission.as_millis() as u64;
            while backoff.deadline() < backoff.next_retransmission {
                let probe = link(backoff.deadline().as_millis() as u64, false, from_peer);
                assert_eq!(backoff.retransmit(probe), Retransmission::NoEffect);
            }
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

    /// The second in which a connection resumes, if its link works during `up` and from 80 s on.
    fn resumption(up: std::ops::Range<u64>) -> u64 {
        let mut backoff = Backoff::start(link(0, false, false)).unwrap();
        loop {
            let ms = backoff.deadline().as_millis() as u64;
            let works = up.contains(&(ms / 1000)) || ms >= 80_000;
            if backoff.retransmit(link(ms, works, works)) == Retransmission::Acknowledged {
                return ms / 1000;
            }
        }
    }

    #[test]
    fn an_answered_arp_probe_keeps_the_timeout_doubling() {
        assert_eq!(resumption(35..45), 110);
        assert_eq!(resumption(40..50), 82, "the entry has already failed");
        assert_eq!(resumption(25..35), 27);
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
