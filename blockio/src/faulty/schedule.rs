//! Decides which faults apply to each request. The caller supplies the time.

use std::time::Duration;

use super::script::{Fault, Rule, Script, When};
use crate::queue::Op;

/// The state of a script as it is applied to the requests of one device.
#[derive(Debug)]
pub(super) struct FaultSchedule(Vec<RuleState>);

#[derive(Debug)]
struct RuleState {
    rule: Rule,
    /// The number of requests so far that matched `rule.direction` (reads, writes or both).
    request_count: u64,
    /// Whether a `When::Once` rule has already fired.
    fired: bool,
}

/// The faults for one request. They apply in the order of the fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RequestFaults {
    pub(super) delay: Duration,
    pub(super) hang: bool,
    /// The fault to simulate instead of the real I/O, if any.
    pub(super) replacement: Option<Fault>,
}

impl FaultSchedule {
    pub(super) fn new(script: Script) -> Self {
        let fresh = |rule| RuleState { rule, request_count: 0, fired: false };
        Self(script.rules.into_iter().map(fresh).collect())
    }

    /// Returns the faults for the next request, which arrives `elapsed` after the start of the script. Delays
    /// from several rules add up. Faults other than a delay or a hang replace the real I/O. If several of
    /// those match, the first one in the script wins.
    pub(super) fn next(&mut self, op: Op, elapsed: Duration) -> RequestFaults {
        let mut faults = RequestFaults::default();
        for state in &mut self.0 {
            let applies = state.count_and_match(op, elapsed);
            if !applies {
                continue;
            }

            match state.rule.fault {
                Fault::Delay(time) => faults.delay = faults.delay.saturating_add(time),
                Fault::Hang => faults.hang = true,
                fault => faults.replacement = faults.replacement.or(Some(fault)),
            }
        }
        faults
    }
}

impl RuleState {
    /// Counts a request in the rule's direction, and returns whether the rule applies to the request.
    fn count_and_match(&mut self, op: Op, elapsed: Duration) -> bool {
        if self.rule.direction.is_some_and(|only| only != op) {
            return false;
        }

        self.request_count += 1;
        match self.rule.when {
            When::Always => true,
            When::Requests { first, last } => (first..=last).contains(&self.request_count),
            When::Once(time) => {
                if self.fired || elapsed < time {
                    return false;
                }
                self.fired = true;
                true
            }
            When::Times { from, to } => (from..=to).contains(&elapsed),
        }
    }
}
