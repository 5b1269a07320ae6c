//! What all trials consist of.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::Fault;

use super::trial_timing::Timing;

/// The time in which the check installs a fault on the nodes.
pub(crate) const ARMING_TIME: Duration = Duration::from_millis(200);
/// A node that is down for this long returns before its peers notice, unless its stack is slow to start.
pub(crate) const QUICK_REBOOT: Duration = Duration::from_millis(100);

/// The steps of a trial, beginning with its subject. A step without a timing has fixed times.
pub(crate) type Trial = Vec<(ScheduledFault, Option<Timing>)>;

pub(crate) fn step(fault: Fault, at: Duration, duration: Duration) -> ScheduledFault {
    ScheduledFault { number: 0, fault, at, duration }
}
