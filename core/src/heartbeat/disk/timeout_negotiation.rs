//! Write timeout negotiation (`o2hb_nego_timeout`). If the writes of *all* nodes hang, the storage is at
//! fault and no node should be fenced.
//!
//! After half of the write timeout, a node whose write hangs asks the master for more time. The master is the
//! live node with the lowest number. If the master's own write also hangs, it waits until every live node has
//! asked, and then restarts the write timeout on all of them.

use core::time::Duration;

use crc32fast::Hasher;

use crate::entry_name::Name;
use crate::ids::{NodeNum, NodeSet};
use crate::messages::disk_log::DiskNote;
use crate::time::Instant;

/// The request for more time. The payload is the sender's node number (`O2HB_NEGO_TIMEOUT_MSG`).
pub(super) const NEGO_TIMEOUT_MSG: u16 = 1;
/// The master's approval. The payload is the master's node number (`O2HB_NEGO_APPROVE_MSG`).
pub(super) const NEGO_APPROVE_MSG: u16 = 2;
/// Added to a region's number to form the CRC seed of its message key (`O2NM_MAX_REGIONS`).
const KEY_SEED_OFFSET: u32 = 32;
/// A write counts as hung only if the last successful heartbeat began at least this long ago (1.5 periods).
///
/// Normally a write counts as hung after half of the write timeout. At the lowest dead threshold, that is
/// just one period, so a healthy write would look hung. The kernel lacks this minimum, so at that threshold
/// it extends its timeout on every heartbeat.
const MIN_HANG_TIME: Duration = Duration::from_millis(3000);
/// How often the master checks whether all live nodes have asked for more time.
const MASTER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The o2net message key of a region: `crc32_le` over its name, with a seed derived from its number.
pub(super) fn key(num: u32, name: &Name) -> u32 {
    // zlib's crc32 inverts both its initial and its final value. The two `!` undo the inversions.
    let mut hasher = Hasher::new_with_initial(!num.wrapping_add(KEY_SEED_OFFSET));
    hasher.update(name.as_bytes());
    !hasher.finalize()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NegotiationStep {
    Wait,
    /// Ask this master node for more time.
    Ask(NodeNum),
    /// Restart the write timeout on every live node.
    Approve,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Negotiation {
    /// The time at which the negotiation starts, or at which the master checks again.
    next: Option<Instant>,
    /// The nodes that have asked for more time since the write timeout was last restarted.
    requesters: NodeSet,
    /// Whether this node has asked the master and is waiting for the reply.
    awaits_reply: bool,
}

impl Negotiation {
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.next
    }

    /// Resets the negotiation because the write timeout was restarted. The new timeout runs from `start` to
    /// `deadline`.
    ///
    /// Returns the time at which to start negotiating, which is halfway between `now` and `deadline`.
    /// Measuring from `start` instead would make a slow write count as hung right after it has completed.
    pub(super) fn restart(&mut self, now: Instant, start: Instant, deadline: Instant) -> Instant {
        let negotiate_at = now.after(deadline.since(now) / 2).max(start.after(MIN_HANG_TIME));
        self.next = Some(negotiate_at);
        self.requesters = NodeSet::EMPTY;
        negotiate_at
    }

    /// Returns true if the next step is due, and then disarms its timer.
    pub(super) fn take_due(&mut self, now: Instant) -> bool {
        self.next.take_if(|next| *next <= now).is_some()
    }

    /// Returns the record to log, if any, and the step to take because the local node's write hangs.
    pub(super) fn on_hung_write(
        &mut self,
        now: Instant,
        local: NodeNum,
        live: &NodeSet,
        timeout: Duration,
    ) -> (Option<DiskNote>, NegotiationStep) {
        let Some(master) = live.iter().next() else { return (None, NegotiationStep::Wait) };
        let hung = |master| DiskNote::Hung { node: local, half: (timeout / 2).max(MIN_HANG_TIME), master };

        if master != local {
            let step = if self.awaits_reply { NegotiationStep::Wait } else { NegotiationStep::Ask(master) };
            self.awaits_reply = true;
            return (Some(hung(Some(master))), step);
        }

        let is_first_check = self.requesters.insert(local);
        let note = is_first_check.then(|| hung(None));
        if self.requesters == *live {
            return (note, NegotiationStep::Approve);
        }

        self.next = Some(now.after(MASTER_POLL_INTERVAL));
        (note, NegotiationStep::Wait)
    }

    pub(super) fn record_request(&mut self, node: NodeNum) {
        self.requesters.insert(node);
    }

    /// Records that the request to the master was answered or failed.
    pub(super) fn handle_reply(&mut self) {
        self.awaits_reply = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{at_secs, name, node};

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn key_matches_the_kernel() {
        // The expected key was captured from a real kernel, for a region named R1 in local mode.
        assert_eq!(key(0, &name("R1")), 0x4cd7_1b4e);
        assert_ne!(key(1, &name("R1")), 0x4cd7_1b4e);
    }

    #[test]
    fn the_master_is_asked_again_only_after_its_answer() {
        let mut negotiation = Negotiation::default();
        let live = [2, 3].into_iter().map(node).collect();
        let step =
            |negotiation: &mut Negotiation| negotiation.on_hung_write(at_secs(30), node(3), &live, TIMEOUT);
        let hung = DiskNote::Hung { node: node(3), half: TIMEOUT / 2, master: Some(node(2)) };
        assert_eq!(step(&mut negotiation), (Some(hung.clone()), NegotiationStep::Ask(node(2))));
        assert_eq!(step(&mut negotiation), (Some(hung.clone()), NegotiationStep::Wait));
        negotiation.handle_reply();
        assert_eq!(step(&mut negotiation), (Some(hung), NegotiationStep::Ask(node(2))));
    }

    #[test]
    fn master_approves_when_every_live_node_has_asked() {
        let mut negotiation = Negotiation::default();
        let live = [2, 3, 5].into_iter().map(node).collect();
        let step = |negotiation: &mut Negotiation, secs| {
            negotiation.on_hung_write(at_secs(secs), node(2), &live, TIMEOUT)
        };
        negotiation.record_request(node(5));
        let hung = DiskNote::Hung { node: node(2), half: TIMEOUT / 2, master: None };
        assert_eq!(step(&mut negotiation, 30), (Some(hung.clone()), NegotiationStep::Wait));
        assert_eq!(negotiation.next_timeout(), Some(at_secs(31)));
        assert_eq!(step(&mut negotiation, 31), (None, NegotiationStep::Wait));
        negotiation.record_request(node(3));
        assert_eq!(step(&mut negotiation, 32), (None, NegotiationStep::Approve));
        // After the write timeout is restarted, every node has to ask again.
        negotiation.restart(at_secs(32), at_secs(32), at_secs(92));
        assert_eq!(step(&mut negotiation, 62), (Some(hung), NegotiationStep::Wait));
        assert_eq!(
            negotiation.on_hung_write(at_secs(62), node(2), &NodeSet::EMPTY, TIMEOUT),
            (None, NegotiationStep::Wait)
        );
    }
}
