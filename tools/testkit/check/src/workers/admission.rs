//! Admission control for labs: delays the start of a lab until the CPUs have spare capacity.
//!
//! An overloaded host slows down every stack, which would cause false violations for a heavy stack such as
//! Pacemaker.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{fs, thread};

use parking_lot::Mutex;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// A lab mostly waits, so this many get enough CPU time even on a busy host.
const BUSY_LABS_PER_CPU: usize = 4;

pub(crate) struct AdmissionControl {
    /// The number of labs that may run regardless of the load. Without this minimum, other programs could
    /// keep all labs from starting.
    min_labs: usize,
    running: AtomicUsize,
    /// Ensures that labs are admitted one at a time, so that each load sample includes the previously
    /// admitted lab.
    admission_lock: Mutex<()>,
}

impl AdmissionControl {
    /// If other programs already keep the CPUs busy, waiting for idle time would only serialize the labs.
    pub(crate) fn for_stack_check() -> Self {
        if has_spare_cpu() { Self::new() } else { Self::for_short_runs() }
    }

    pub(crate) fn new() -> Self {
        Self::with_minimum(1)
    }

    pub(crate) fn for_short_runs() -> Self {
        Self::with_minimum(BUSY_LABS_PER_CPU)
    }

    fn with_minimum(labs_per_cpu: usize) -> Self {
        let min_labs = labs_per_cpu * thread::available_parallelism().map_or(1, usize::from);
        Self { min_labs, running: AtomicUsize::new(0), admission_lock: Mutex::new(()) }
    }

    /// Waits until another lab may start, and then calls `lab`.
    pub(crate) fn run<T>(&self, lab: impl FnOnce() -> T) -> T {
        let guard = self.admission_lock.lock();
        while self.running.load(Ordering::SeqCst) >= self.min_labs && !has_spare_cpu() {}
        self.running.fetch_add(1, Ordering::SeqCst);
        drop(guard);

        let result = lab();
        self.running.fetch_sub(1, Ordering::SeqCst);
        result
    }
}

/// Whether the CPUs are idle for at least 20 % of a sample interval. Returns true if /proc/stat cannot be
/// read.
fn has_spare_cpu() -> bool {
    let before = cpu_times();
    thread::sleep(SAMPLE_INTERVAL);
    let Some(((idle_before, total_before), (idle, total))) = before.zip(cpu_times()) else { return true };
    idle.saturating_sub(idle_before) * 5 >= total.saturating_sub(total_before)
}

/// Returns the idle time (including iowait) and the total time of all CPUs, in clock ticks.
fn cpu_times() -> Option<(u64, u64)> {
    let text = fs::read_to_string("/proc/stat").ok()?;
    let times = text.lines().next()?.split_whitespace().skip(1);
    // Skip the `guest` and `guest_nice` fields, which are already included in `user` and `nice`.
    let times: Vec<u64> = times.take(8).map(str::parse).collect::<Result<_, _>>().ok()?;
    Some((times.get(3)? + times.get(4)?, times.iter().sum()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimum_number_of_labs_is_admitted_regardless_of_load() {
        let admission = AdmissionControl { min_labs: 2, ..AdmissionControl::new() };
        let running = || admission.running.load(Ordering::SeqCst);

        let running_in_second_lab = admission.run(|| admission.run(running));

        assert_eq!(running_in_second_lab, 2);
        assert_eq!(running(), 0, "labs that still count as running");
    }

    #[test]
    fn idle_time_is_a_part_of_the_total_cpu_time() {
        let (idle, total) = cpu_times().unwrap();

        assert_ne!(idle, 0);
        assert!(idle <= total, "{idle} of {total} ticks were idle");
    }
}
