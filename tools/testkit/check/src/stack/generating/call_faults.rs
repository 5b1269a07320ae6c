//! The faults at [actions](crate::stack::actions) that overlap the random faults of a run.
//!
//! With `slow-call`, one kind of call waits a quarter of the detection time throughout the run, which widens races.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::{Fault, FaultKind, LinkSet, TreeCall, make};
use uo2cb_sys::random::Random;

use self::CallPoint::{After, Before};
use super::fault_numbers::{FIRST_CRASH, FIRST_DELAY};
use super::generator::entry_for_seed;
use crate::stack::actions::Action::{self, Mkdir, Rmdir, SymlinkOwn, SymlinkPeer, UnlinkOwn, UnlinkPeer};
use crate::stack::schedule::PERMANENT;

/// The point at which a fault holds the caller.
#[derive(Clone, Copy, PartialEq)]
enum CallPoint {
    Before(Action),
    After(Action),
}

/// The order determines the fault numbers.
const CALL_POINTS: [CallPoint; 10] = [
    Before(UnlinkOwn),
    Before(SymlinkPeer),
    Before(SymlinkOwn),
    Before(UnlinkPeer),
    After(SymlinkOwn),
    After(SymlinkPeer),
    After(UnlinkOwn),
    After(UnlinkPeer),
    Before(Mkdir),
    Before(Rmdir),
];
/// This many points at the start of [`CALL_POINTS`] hide most races.
pub(crate) const RACY_POINTS: usize = 4;
/// This many points at the start of [`CALL_POINTS`] create or remove a symlink.
const SYMLINK_POINTS: u64 = 8;
/// The [`RACY_POINTS`] come twice. A run has a delay at only one point, because delays on both sides of a race would
/// cancel out.
const DELAYED_POINT_BY_SEED: [CallPoint; 14] = [
    Before(Mkdir),
    Before(UnlinkOwn),
    Before(SymlinkPeer),
    Before(SymlinkOwn),
    Before(UnlinkPeer),
    After(SymlinkOwn),
    After(SymlinkPeer),
    After(UnlinkOwn),
    After(UnlinkPeer),
    Before(UnlinkOwn),
    Before(SymlinkPeer),
    Before(SymlinkOwn),
    Before(UnlinkPeer),
    Before(Rmdir),
];
const MAX_DELAY_MS: u64 = 2_000;
/// Each of the [`crashes`] starts in its own window of time, which is given in percent of the schedule's length.
const CRASH_WINDOW_START_PERCENTS: [u32; 2] = [0, 40];
const CRASH_WINDOW_PERCENT: u64 = 30;

impl CallPoint {
    fn to_call(self) -> TreeCall {
        let (Before(action) | After(action)) = self;
        action.to_call(matches!(self, After(_)))
    }

    fn to_delay(self, detection_time: Duration) -> ScheduledFault {
        let earlier_points = CALL_POINTS.iter().take_while(|point| **point != self).count();
        let ms = Some((detection_time.as_millis() as u64 / 4).min(MAX_DELAY_MS));
        ScheduledFault {
            number: FIRST_DELAY + earlier_points,
            fault: make!(Fault { kind: FaultKind::SlowCall, call: Some(self.to_call()), ms }),
            at: Duration::ZERO,
            duration: PERMANENT,
        }
    }
}

/// Returns a `slow-call` fault for each point. They last for the whole run.
pub(crate) fn all_delays(detection_time: Duration) -> Vec<ScheduledFault> {
    CALL_POINTS.iter().map(|point| point.to_delay(detection_time)).collect()
}

/// Returns the `slow-call` fault that makes the nodes slow to link a peer.
pub(crate) fn peer_link_delay(detection_time: Duration) -> ScheduledFault {
    Before(SymlinkPeer).to_delay(detection_time)
}

/// Returns the `slow-call` fault of a seed.
pub(crate) fn delay(seed: u64, detection_time: Duration) -> ScheduledFault {
    entry_for_seed(&DELAYED_POINT_BY_SEED, seed).to_delay(detection_time)
}

/// Returns two `crash-at-call` faults. Each hits the first matching call after its start. Only `--only-faults`
/// selects them, because the table of actions has replaced them.
pub(crate) fn crashes(random: &mut Random, nodes: u8, length: Duration) -> Vec<ScheduledFault> {
    let mut crashes = Vec::new();
    for (index, earliest_percent) in CRASH_WINDOW_START_PERCENTS.into_iter().enumerate() {
        let cables = make!(LinkSet { node: Some(1 + random.below(nodes.into()) as u8) });
        let call = Some(CALL_POINTS[random.below(SYMLINK_POINTS) as usize].to_call());
        let percent = earliest_percent + random.below(CRASH_WINDOW_PERCENT) as u32;

        crashes.push(ScheduledFault {
            number: FIRST_CRASH + index,
            fault: make!(Fault { kind: FaultKind::CrashAtCall, cables, call }),
            at: length * percent / 100,
            duration: PERMANENT,
        });
    }
    crashes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_seeds_delay_every_step() {
        let numbers: std::collections::BTreeSet<_> =
            (1..=20).map(|seed| delay(seed, Duration::ZERO).number).collect();
        assert_eq!(numbers.len(), CALL_POINTS.len());
    }
}
