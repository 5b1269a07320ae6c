//! Measures CPU starvation. A test may repeat a failed step only if starvation was measured.

use std::collections::HashMap;
use std::fs;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::periodic_job::PeriodicJob;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The time between two samples. A thread's run queue delay is summed over two intervals. Together, the two
/// intervals last one heartbeat period.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A thread counts as starved if its run queue delay over two sample intervals reaches this value.
const STARVED_DELAY: Duration = Duration::from_secs(1);
const MAX_ATTEMPTS: usize = 3;

/// Samples the run queue delay of all threads of some processes, from `/proc/PID/task/TID/schedstat`.
#[derive(Debug)]
pub struct Monitor {
    samples: Arc<Mutex<Samples>>,
    _sampler: PeriodicJob,
}

#[derive(Debug, Default)]
struct Samples {
    pids: Vec<u32>,
    /// The total delay of each thread at the last two samples, older one first.
    totals: HashMap<PathBuf, [Duration; 2]>,
    /// The longest time that any single thread has waited for a CPU within about two seconds.
    worst: Duration,
}

impl Samples {
    fn sample(&mut self) {
        // Processes and threads that have exited are no longer listed.
        let tasks = self.pids.iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/task")).ok());
        let threads: Vec<_> = tasks.flatten().flatten().map(|entry| entry.path()).collect();
        for thread in threads {
            let text = fs::read_to_string(thread.join("schedstat")).unwrap_or_default();
            if let Some(nanoseconds) = text.split(' ').nth(1).and_then(|field| field.parse().ok()) {
                self.add(thread, Duration::from_nanos(nanoseconds));
            }
        }
    }

    fn add(&mut self, thread: PathBuf, total: Duration) {
        let totals = self.totals.entry(thread).or_insert([total; 2]);
        self.worst = self.worst.max(total.saturating_sub(totals[0]));
        *totals = [totals[1], total];
    }
}

impl Default for Monitor {
    fn default() -> Self {
        let samples = Arc::<Mutex<Samples>>::default();
        let shared = Arc::clone(&samples);
        Self { samples, _sampler: PeriodicJob::every(SAMPLE_INTERVAL, move || shared.lock().sample()) }
    }
}

impl Monitor {
    /// Adds a process. Delays before this call do not count.
    pub fn watch(&self, pid: u32) {
        self.samples.lock().pids.push(pid);
    }
}

/// Runs `step`, and repeats it if CPU starvation may have made it fail. `problems` lists the failures in a
/// result. The step is repeated if that list is not empty and a watched process was starved. Each repetition
/// is reported on standard error.
///
/// Returns the last result, which may still have problems. A step that returns an error is not repeated.
pub fn repeat_if_starved<T>(
    name: &str,
    mut step: impl FnMut(&Monitor) -> Result<T, Error>,
    problems: impl Fn(&T) -> Vec<String>,
) -> Result<T, Error> {
    let mut attempts = 0;
    loop {
        let monitor = Monitor::default();
        let result = step(&monitor)?;
        attempts += 1;

        let problems = problems(&result);
        let delay = monitor.samples.lock().worst;
        if problems.is_empty() {
            return Ok(result);
        }

        let measured = format!("a thread waited up to {delay:.1?} for a CPU within two seconds");
        if delay < STARVED_DELAY || attempts == MAX_ATTEMPTS {
            println!("{name}: not repeated after attempt {attempts}; {measured}");
            return Ok(result);
        }

        let line = format!("REPEATED {name}: {measured}, and the result was: {}\n", problems.join("; "));
        // Write to standard error directly, so that the line is visible even if the test passes. The test
        // harness captures only the print macros.
        std::io::stderr().write_all(line.as_bytes())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_are_summed_per_thread_over_two_intervals() {
        let mut samples = Samples::default();
        for milliseconds in [5000, 5300, 5700, 5800, 5900] {
            samples.add("a".into(), Duration::from_millis(milliseconds));
            samples.add("b".into(), Duration::from_millis(milliseconds / 2));
        }
        assert_eq!(samples.worst, Duration::from_millis(700));
    }

    #[test]
    fn a_failure_without_starvation_is_not_repeated() {
        let mut attempts = 0;
        let step = |_: &Monitor| {
            attempts += 1;
            Ok(())
        };
        repeat_if_starved("step", step, |()| vec!["wrong".into()]).unwrap();
        assert_eq!(attempts, 1);
    }
}
