//! The time limits of a run. A deadline for the stack ends in a violation. The limit of a phase is longer, and ends a
//! run that the lab or the check itself has stalled.

use std::time::{Duration, Instant};

use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::Runner;

/// A shortage of CPU time extends a deadline by up to this factor.
pub(super) const MAX_EXTENSION: u32 = 10;
const PHASE_MARGIN: Duration = Duration::from_secs(60);
/// A trial that is never idle, for example because the stack keeps retrying, may take this many idle limits.
const BUSY_HANG_FACTOR: u32 = 4;

pub(super) struct Phase {
    /// What the run waits for.
    name: String,
    started: Instant,
    limit: Duration,
    /// When a node or a symlink last changed, or a request was completed.
    last_progress: Instant,
}

impl Phase {
    pub(super) fn new(name: &str, limit: Duration) -> Self {
        Self { name: name.into(), started: Instant::now(), limit, last_progress: Instant::now() }
    }

    pub(super) fn restart_idle_time(&mut self) {
        self.last_progress = Instant::now();
    }
}

impl Runner<'_> {
    /// `expected` is the longest time that the phase takes on an idle host.
    pub(super) fn start_phase(&mut self, name: &str, expected: Duration) {
        self.phase = Phase::new(name, expected.saturating_mul(MAX_EXTENSION).saturating_add(PHASE_MARGIN));
        self.check.progress.start_phase(&self.run.dir, name);
    }

    /// Fails if the run must end without a result.
    pub(super) fn check_phase(&self) -> Result<(), CommandError> {
        self.cancel.check()?;
        self.check.progress.tick();

        let Phase { name, started, limit, .. } = &self.phase;
        if started.elapsed() <= *limit {
            return Ok(());
        }
        let why = format!("waited {} s for {name}; the host may be overloaded", limit.as_secs());
        Err(CommandError::new(format!("{why}; see {}", escape_path(&self.run.dir))))
    }

    /// Call this before `snapshot` shows the change.
    pub(super) fn record_progress(&mut self) {
        if self.is_awaiting_stack && self.can_make_progress() {
            self.outcome.longest_idle_time =
                self.outcome.longest_idle_time.max(self.phase.last_progress.elapsed());
        }
        self.phase.restart_idle_time();
    }

    fn can_make_progress(&self) -> bool {
        let is_dead = |node: u8| self.outcome.killed_permanently && node == self.run.final_kill;
        self.aimed.next_release().is_none()
            && self.nodes.keys().all(|node| self.snapshot.running.contains_key(node) || is_dead(*node))
    }

    /// Whether the short deadline of a trial has expired.
    pub(super) fn has_exceeded_idle_limit(&self) -> bool {
        let Some(limit) = self.run.idle_limit.filter(|_| self.is_awaiting_stack) else { return false };
        let is_idle = self.can_make_progress() && self.phase.last_progress.elapsed() >= limit;
        is_idle
            || self.phase.started.elapsed()
                >= limit * BUSY_HANG_FACTOR + self.check.boot_time() + self.extra_time
    }
}
