//! A reference model of the write timeout negotiation for hung disks, written from the specification alone.
//!
//! The write timeout restarts when a good write completes, and when the timeout is extended. A node reports a
//! hung write halfway between that moment and the deadline. The node never reports earlier, and never after a
//! failed heartbeat.
//!
//! The master is the lowest live node. It approves an extension only if every node that it sees as live has
//! requested one. Only the requests since the master's last good write or approval count. An approval
//! restarts the write timeout of each node that receives it.

use uo2cb_core::Note;
use uo2cb_core::heartbeat::disk::DiskNote;

use super::event_loop::Simulation;
use super::fencing_invariants::write_timeout;

impl Simulation {
    /// Checks a region's log record if it belongs to a negotiation.
    pub(super) fn check_negotiation(&mut self, n: usize, note: &Note) {
        let Note::Disk { region, note, .. } = note else { return };
        let now = self.now;
        let delayed = self.may_be_delayed(n);
        let node = &mut self.nodes[n];
        let own = node.own;
        let timeout = write_timeout(node.dead_threshold);

        let number = region.to_string().strip_prefix('R').and_then(|number| number.parse::<usize>().ok());
        let region = number.and_then(|number| node.regions.get_mut(number));
        let Some(active) = region.and_then(|region| region.active.as_mut()) else { return };

        match note {
            DiskNote::ExtensionRequested { said: other, .. } => {
                active.requesters.insert(*other);
            }
            DiskNote::Hung { node: other, master, .. } => {
                let due = active.deadline.map(|_| active.hung_at);
                // A paused or slow node may report a hung write after its write timeout has expired. Accept
                // this only with global heartbeat, because only then can a node survive an expired write
                // timeout.
                let failed = due.is_none() && delayed && self.config.global;
                let lowest = node.live.0.keys().next().copied();
                let ok = *other == uo2cb_core::NodeNum::new(own.into()).unwrap_or(*other)
                    && !active.failing
                    && (failed
                        || due.is_some_and(|due| now == due || (now > due && (delayed || active.polling))))
                    && master.map_or(Some(own), |master| Some(master.get())) == lowest;

                active.polling = master.is_none();
                if master.is_none() {
                    active.requesters.insert(own);
                }
                assert!(
                    ok,
                    "a write hangs for half of the write timeout: node {n}: {note:?}, due at {due:?}"
                );
            }
            DiskNote::AllHung => {
                let asked = core::mem::take(&mut active.requesters);
                let all = node.live.equals(&asked);
                let live = &node.live;
                assert!(all, "an extension needs all live nodes: node {n}: {asked:?} of {live:?}");
                active.extend(timeout, now);
                self.count("extensions");
            }
            DiskNote::ExtensionGranted if active.steady => active.extend(timeout, now),
            _ => {}
        }
    }
}
