//! The rule `fence-loop`, and the warning about a loop that a fault or a starved host may explain.

use std::time::{Duration, Instant};

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::rpc::Fence;
use uo2cb_protocol::StackRule;
use uo2cb_sys::error::CommandError;

use super::Runner;
use crate::stack::config::REGION;
use crate::stack::reporting::fence_loop::{describe_loop, fence_loops};
use crate::stack::schedule::is_disturbance;

/// The end of a crash is the next boot, but the supervisor and the check notice it at slightly different times.
const BOOT_TOLERANCE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct LoopWatch {
    /// The number of the run's fences that have been judged.
    judged: usize,
    /// The last time at which a fault was in effect on any node, as Unix time.
    disturbed_until: Duration,
    /// The fences since then that a starved host does not explain either.
    unexplained: Vec<Fence>,
}

impl LoopWatch {
    pub(super) fn record_disturbance(&mut self, now: Duration) {
        self.disturbed_until = now;
        self.unexplained.clear();
    }
}

impl Runner<'_> {
    pub(super) fn check_fence_loops(&mut self) -> Result<(), CommandError> {
        let now = unix_now(None);
        let is_disturbed = self.is_holding()
            || self.outcome.is_service_absent()
            || self
                .active_steps()
                .iter()
                .any(|step| is_disturbance(&step.fault) && step.fault.call.is_none());
        // A stack that is designed to stop with a dead peer may do so by fencing its node.
        let may_stop = self.outcome.killed_permanently
            && self.check.config.ignored_rules.contains(&StackRule::Survivors);
        if is_disturbed || may_stop {
            self.loop_watch.record_disturbance(now);
        }
        if self.loop_watch.judged == self.snapshot.fences.len() {
            return Ok(());
        }

        // A fault without a duration is never active.
        let disturbances = self.outcome.steps.iter().filter(|(_, step)| is_disturbance(&step.fault));
        let last_start = disturbances.map(|(begin, _)| self.outcome.start_time + *begin).max();
        let calm_since = self.loop_watch.disturbed_until.max(last_start.unwrap_or_default());
        for fence in &self.snapshot.fences[self.loop_watch.judged..] {
            let windows = [now.saturating_sub(fence.booted.unix()), self.check.detection_time()];
            if !windows.iter().any(|window| self.fence_watch.was_slowed_within(*window, Instant::now())) {
                self.loop_watch.unexplained.push(fence.clone());
            }
        }
        self.loop_watch.judged = self.snapshot.fences.len();
        self.loop_watch.unexplained.retain(|fence| {
            fence.time.unix() > calm_since && fence.booted.unix() + BOOT_TOLERANCE >= calm_since
        });

        for node in 1..=self.check.config.nodes {
            let text = describe_loop(node, self.loop_watch.unexplained.iter(), self.outcome.start_time);
            if let Some(text) = text.filter(|_| self.outcome.violations.is_empty()) {
                self.report_violation(StackRule::FenceLoop, node, REGION, text)?;
            }
        }

        // The minimizer's reruns only repeat what has been reported.
        if self.run.keep && self.outcome.violations.is_empty() && self.outcome.fence_loop.is_none() {
            self.outcome.fence_loop = self.fence_loop().map(|text| (self.start_time.elapsed(), text));
            if let Some((_, text)) = &self.outcome.fence_loop {
                self.check.progress.warn_of_fence_loop(&self.run.dir, text);
            }
        }
        Ok(())
    }

    /// Describes a node that has been fenced repeatedly since its last fault.
    pub(super) fn fence_loop(&self) -> Option<String> {
        fence_loops(&self.outcome, unix_now(None).into()).into_iter().next()
    }
}
