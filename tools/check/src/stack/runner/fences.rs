//! Decides whether the stack had a reason to fence a node.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use uo2cb_lab::rpc::Fence;
use uo2cb_protocol::{Fault, FaultKind, StackRule};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::fast_clock::unix_now;

use super::Runner;
use crate::stack::config::REGION;
use crate::stack::outcome::RunOutcome;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// The host is starved if this many threads per CPU were runnable, on average.
const STARVING_THREADS_PER_CPU: usize = 4;
/// The host is also starved if the check, which wakes up several times a second, did not run for this long.
const STARVING_PAUSE: Duration = Duration::from_millis(800);

struct Sample {
    at: Instant,
    /// The time since the previous sample.
    pause: Duration,
    runnable_threads: usize,
}

/// Watches the start of a run, until a fault or a node's exit gives the stack a reason to fence.
#[derive(Default)]
pub(super) struct FenceWatch {
    is_over: bool,
    samples: Vec<Sample>,
}

impl FenceWatch {
    pub(super) fn end(&mut self) {
        self.is_over = true;
    }

    fn sample(&mut self) {
        let pause = self.samples.last().map(|sample| sample.at.elapsed());
        if pause.is_some_and(|pause| pause < SAMPLE_INTERVAL) {
            return;
        }

        // The fourth field is RUNNABLE/TOTAL.
        let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
        let runnable = load.split([' ', '/']).nth(3).and_then(|count| count.parse().ok());
        let pause = pause.unwrap_or_default();
        self.samples.push(Sample {
            at: Instant::now(),
            pause,
            runnable_threads: runnable.unwrap_or(usize::from(u16::MAX)),
        });
    }

    fn was_starved_within(&self, period: Duration) -> bool {
        let recent: Vec<_> = self.samples.iter().filter(|sample| sample.at.elapsed() <= period).collect();
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let runnable: usize = recent.iter().map(|sample| sample.runnable_threads).sum();
        runnable >= recent.len() * cpus * STARVING_THREADS_PER_CPU
            || recent.iter().any(|sample| sample.pause >= STARVING_PAUSE)
    }
}

impl Runner<'_> {
    /// Reports the first fence after the cluster has formed, if neither a fault nor the host can explain it.
    pub(super) fn check_first_fence(&mut self) -> Result<(), CommandError> {
        if self.fence_watch.is_over || self.outcome.killed_permanently {
            return Ok(());
        }
        self.fence_watch.sample();

        let Some(Fence { by, node, time }) = self.snapshot.fences.first().cloned() else { return Ok(()) };
        self.fence_watch.end();
        let period = self.check.detection_time() * 2 + unix_now(None).saturating_sub(time.unix());
        if !self.outcome.started
            || time.unix() < self.outcome.schedule_start
            || self.fence_watch.was_starved_within(period)
        {
            return Ok(());
        }

        let has_begun = |number| self.snapshot.injected.iter().any(|fault| fault.number == number);
        let steps = self.run.faults.iter().filter(|step| has_begun(step.number));
        let faults: Vec<_> =
            steps.map(|step| &step.fault.kind).filter(|kind| **kind != FaultKind::Mount).collect();
        if !faults.is_empty() {
            self.outcome.has_suspicious_fence = faults.iter().all(|kind| **kind == FaultKind::SlowCall);
            return Ok(());
        }

        let target = if by == node { "itself".into() } else { format!("n{node}") };
        let text = format!("n{by} fenced {target}, although no fault had been injected");
        self.report_violation(StackRule::NeedlessFence, by, REGION, text)
    }
}

/// Returns the fences that targeted a healthy node, each with its time since the start of the run. A node is
/// healthy if no fault or other fence affected it within `grace_period` before the fence.
pub(super) fn unprovoked_fences(
    outcome: &RunOutcome,
    fences: &[Fence],
    grace_period: Duration,
) -> Vec<(Duration, Fence)> {
    let offset_of = |fence: &Fence| fence.time.unix().saturating_sub(outcome.start_time);
    let is_unprovoked = |fence: &&Fence| {
        let time = offset_of(fence);
        let is_cause = |fault: &Fault| fault.kind != FaultKind::Mount && fault.concerns(fence.node);
        let faults = outcome.faults.iter().filter(|(_, planned)| is_cause(&planned.fault));
        let earlier_fences =
            fences.iter().filter(|other| other.node == fence.node && other.time < fence.time);
        let faults = faults.map(|(begin, planned)| (*begin, *begin + planned.duration));
        let mut causes = faults.chain(earlier_fences.map(|other| (offset_of(other), offset_of(other))));
        !causes.any(|(begin, end)| begin <= time && end + grace_period > time)
    };
    fences.iter().filter(is_unprovoked).map(|fence| (offset_of(fence), fence.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_run_queue_or_a_pause_is_starvation() {
        let cpus = thread::available_parallelism().unwrap().get();
        let is_starved = |samples: &[(usize, u64)]| {
            let sample = |&(per_cpu, pause_ms): &(usize, u64)| Sample {
                at: Instant::now(),
                pause: Duration::from_millis(pause_ms),
                runnable_threads: per_cpu * cpus,
            };
            FenceWatch { is_over: false, samples: samples.iter().map(sample).collect() }
                .was_starved_within(Duration::MAX)
        };

        assert!(!is_starved(&[(1, 300), (8, 300), (1, 300)]));
        assert!(is_starved(&[(8, 300), (8, 300), (1, 300)]));
        assert!(is_starved(&[(1, 300), (1, 900)]));
        assert!(is_starved(&[]));
    }
}
