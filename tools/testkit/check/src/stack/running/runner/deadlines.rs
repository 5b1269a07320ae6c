//! The time limits of a run. A deadline for the stack ends in a violation. The limit of a phase is longer, and ends a
//! run that the lab or the check itself has stalled.

use std::time::{Duration, Instant};

use uo2cb_lab::rpc::Goal;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::Runner;
use crate::stack::running::progress::Deadline;

/// A shortage of CPU time extends a deadline by up to this factor.
const MAX_EXTENSION: u32 = 10;
const PHASE_MARGIN: Duration = Duration::from_secs(60);
/// A rerun that is never idle, for example because the stack keeps retrying, may take this many idle limits.
const BUSY_HANG_FACTOR: u32 = 4;

pub(super) struct Deadlines {
    phase: Phase,
    /// Whether the faults have healed, and the run waits for the stack to recover or to answer.
    is_awaiting_stack: bool,
    /// How long the faults at actions may still disturb the cluster after a deadline has begun.
    extra_time: Duration,
}

impl Deadlines {
    pub(super) fn new() -> Self {
        let phase = Phase::new("", Duration::MAX, Instant::now());
        Self { phase, is_awaiting_stack: false, extra_time: Duration::ZERO }
    }

    /// Extends each deadline by `extra_time` until the cluster has recovered.
    pub(super) fn start_faults(&mut self, extra_time: Duration) {
        self.extra_time = extra_time;
        self.is_awaiting_stack = false;
    }

    pub(super) fn start_recovery(&mut self) {
        self.is_awaiting_stack = true;
    }

    pub(super) fn end_recovery(&mut self) {
        self.extra_time = Duration::ZERO;
    }

    pub(super) fn extra_time(&self) -> Duration {
        self.extra_time
    }

    pub(super) fn restart_idle_time(&mut self) {
        self.phase.restart_idle_time(Instant::now());
    }
}

struct Phase {
    /// What the run waits for.
    name: String,
    started: Instant,
    limit: Duration,
    /// When a node or a symlink last changed, or a request was completed.
    last_progress: Instant,
}

impl Phase {
    /// Starts a phase. Its time limit derives from `expected`, the longest time that it takes on an idle host.
    fn new(name: &str, expected: Duration, now: Instant) -> Self {
        let limit = expected.saturating_mul(MAX_EXTENSION).saturating_add(PHASE_MARGIN);
        Self { name: name.into(), started: now, limit, last_progress: now }
    }

    fn restart_idle_time(&mut self, now: Instant) {
        self.last_progress = now;
    }

    fn is_overdue(&self, now: Instant) -> bool {
        now - self.started > self.limit
    }

    /// Whether a rerun has been idle or busy for too long. `outage` is the time that reboots and holds may take.
    fn is_stuck(
        &self,
        idle_limit: Duration,
        outage: Duration,
        can_make_progress: bool,
        now: Instant,
    ) -> bool {
        let is_idle = can_make_progress && now - self.last_progress >= idle_limit;
        is_idle || now - self.started >= idle_limit * BUSY_HANG_FACTOR + outage
    }
}

/// Whether `timeout` has expired. `stalled` is the part of `elapsed` that was spent waiting for a CPU.
pub(super) fn has_expired(timeout: Duration, elapsed: Duration, stalled: Duration) -> bool {
    elapsed.saturating_sub(stalled).max(elapsed / MAX_EXTENSION) >= timeout
}

impl Runner<'_> {
    /// Starts a phase. Its time limit derives from `expected`, the longest time that it takes on an idle host.
    pub(super) fn start_phase(&mut self, name: &str, expected: Duration) {
        self.deadlines.phase = Phase::new(name, expected, Instant::now());
        self.check.progress.start_phase(
            &self.run.dir,
            name,
            expected,
            Deadline::Fixed(self.deadlines.phase.limit),
        );
    }

    /// Starts a phase that the stack must complete within `timeout`, unless the host is short of CPU time.
    pub(super) fn start_deadline(&mut self, name: &str, timeout: Duration) {
        self.deadlines.phase = Phase::new(name, timeout, Instant::now());
        let deadline = Deadline::Extensible { timeout, max: timeout.saturating_mul(MAX_EXTENSION) };
        self.check.progress.start_phase(&self.run.dir, name, Duration::ZERO, deadline);
    }

    /// Starts a phase that the caller ends after `timeout`, however busy the host is.
    pub(super) fn start_fixed_deadline(&mut self, name: &str, timeout: Duration) {
        self.deadlines.phase = Phase::new(name, timeout, Instant::now());
        self.check.progress.start_phase(&self.run.dir, name, Duration::ZERO, Deadline::Fixed(timeout));
    }

    pub(super) fn timeout_for(&self, goal: Goal) -> Duration {
        self.check.timeout_for(goal).saturating_add(self.deadlines.extra_time)
    }

    /// Fails if the run must end without a result.
    pub(super) fn check_phase(&self) -> Result<(), CommandError> {
        self.cancel.check()?;
        self.check.progress.tick();

        let Phase { name, limit, .. } = &self.deadlines.phase;
        if !self.deadlines.phase.is_overdue(Instant::now()) {
            return Ok(());
        }
        let cause = self.fence_loop().unwrap_or_else(|| "the host may be overloaded".into());
        let why = format!("waited {} s for {name}; {cause}", limit.as_secs());
        Err(CommandError::new(format!("{why}; see {}", escape_path(&self.run.dir))))
    }

    /// Call this before `snapshot` shows the change.
    pub(super) fn record_progress(&mut self) {
        if self.deadlines.is_awaiting_stack && self.can_make_progress() {
            self.outcome.longest_idle_time =
                self.outcome.longest_idle_time.max(self.deadlines.phase.last_progress.elapsed());
        }
        self.deadlines.restart_idle_time();
    }

    fn can_make_progress(&self) -> bool {
        let is_dead = |node: u8| self.outcome.killed_permanently && node == self.run.final_kill;
        !self.is_holding()
            && self.nodes.keys().all(|node| self.snapshot.running.contains_key(node) || is_dead(*node))
    }

    /// Whether the short deadline of a rerun has expired.
    pub(super) fn has_exceeded_idle_limit(&self) -> bool {
        let Some(limit) = self.run.idle_limit else { return false };
        if !self.deadlines.is_awaiting_stack {
            return false;
        }

        let outage = self.check.boot_time() + self.deadlines.extra_time;
        self.deadlines.phase.is_stuck(limit, outage, self.can_make_progress(), Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::test_history::ms;

    #[test]
    fn a_phase_outlasts_the_longest_extension_of_its_deadline() {
        let start = Instant::now();
        let phase = Phase::new("", ms(3_000), start);

        for (at, is_overdue) in [(0, false), (90_000, false), (90_001, true)] {
            assert_eq!(phase.is_overdue(start + ms(at)), is_overdue, "whether it is overdue at {at} ms");
        }
    }

    #[test]
    fn a_rerun_is_stuck_when_it_is_idle_or_busy_for_too_long() {
        let start = Instant::now();
        let mut phase = Phase::new("", Duration::MAX, start);
        phase.restart_idle_time(start + ms(1_000));

        for (can_make_progress, limit) in [(true, 4_000), (false, 17_000)] {
            let is_stuck = |at| phase.is_stuck(ms(3_000), ms(5_000), can_make_progress, start + ms(at));
            assert!(!is_stuck(limit - 1), "stuck before {limit} ms");
            assert!(is_stuck(limit), "not stuck at {limit} ms");
        }
    }

    #[test]
    fn cpu_stalls_extend_a_deadline_up_to_a_limit() {
        for (stalled, limit) in [(0, 2_000), (500, 2_500), (99_000, 20_000)] {
            let is_expired = |at| has_expired(ms(2_000), ms(at), ms(stalled));
            assert!(!is_expired(limit - 1), "expired before {limit} ms, with stalls of {stalled} ms");
            assert!(is_expired(limit), "not expired at {limit} ms, with stalls of {stalled} ms");
        }
    }
}
