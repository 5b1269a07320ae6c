//! Runs jobs and scenarios in parallel, because they spend most of their time waiting.

use std::path::Path;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::Instant;

use crate::guest::Error;

/// A boxed scenario, so that closures of different types can be passed to [`run_scenarios`] together.
pub type Scenario<'a> = Box<dyn FnOnce() -> Result<(), Error> + Send + 'a>;

/// Runs all jobs at the same time, and returns their results in the same order. A panic is an error.
pub fn all<T: Send, J: FnOnce() -> Result<T, Error> + Send>(
    jobs: impl IntoIterator<Item = J>,
) -> Vec<Result<T, Error>> {
    thread::scope(|scope| {
        let running: Vec<_> = jobs.into_iter().map(|job| scope.spawn(job)).collect();
        running.into_iter().map(|job| job.join().unwrap_or_else(|_| Err("panicked".into()))).collect()
    })
}

/// Like [`all`], but starts the jobs in order and runs at most `limit` at a time. Each job runs in a thread with its
/// name.
pub fn at_most<T: Send, J: FnOnce() -> Result<T, Error> + Send>(
    limit: usize,
    jobs: impl IntoIterator<Item = (String, J)>,
) -> Vec<Result<T, Error>> {
    let (sender, finished) = channel();

    thread::scope(|scope| {
        let mut started = Vec::new();
        for (name, job) in jobs {
            if started.len() >= limit {
                // Wait until a running job finishes. This cannot fail, because `sender` is alive.
                let _ = finished.recv();
            }

            let notifier = NotifyOnDrop(sender.clone());
            started.push(thread::Builder::new().name(name).spawn_scoped(scope, move || {
                let _notifier = notifier;
                job()
            }));
        }

        // A panicking thread has already printed its message.
        started.into_iter().map(|job| job?.join().unwrap_or_else(|_| Err("panicked".into()))).collect()
    })
}

/// Runs two jobs at the same time, the first one in this thread.
pub fn both<A, B: Send>(
    one: impl FnOnce() -> Result<A, Error>,
    other: impl FnOnce() -> Result<B, Error> + Send,
) -> Result<(A, B), Error> {
    thread::scope(|scope| {
        let other = scope.spawn(other);
        let one = one();
        Ok((one?, other.join().map_err(|_| Error::from("panicked"))??))
    })
}

/// Runs a group of scenarios by calling `run` with the path of the `uo2cb` binary. Panics unless `run`
/// returns true, which means that all scenarios passed. Also panics if `precondition` is an error.
pub fn run_group(
    name: &str,
    precondition: Result<(), Error>,
    run: impl FnOnce(&Path) -> Result<bool, Error>,
) {
    if let Err(why) = precondition {
        panic!("{name} cannot run: {why}");
    }
    let passed = crate::host_programs::uo2cb().and_then(|uo2cb| run(&uo2cb));
    let passed = passed.unwrap_or_else(|error| panic!("{name}: {error}"));
    assert!(passed, "{name}: see the lines above that begin with `failed: `");
}

/// The values in `UO2CB_SCENARIOS`, which select scenarios or set their parameters.
pub fn selectors() -> Vec<String> {
    std::env::var("UO2CB_SCENARIOS").unwrap_or_default().split_whitespace().map(str::to_owned).collect()
}

/// Runs scenarios in parallel and prints their results. Returns whether at least one ran and all passed.
///
/// A scenario runs only if its name contains all `filters`. Each scenario runs in a thread named after it.
/// Failures are printed with the prefix `failed: `.
pub fn run_scenarios<N: Into<String>, S: FnOnce() -> Result<(), Error> + Send>(
    group: &str,
    filters: &[String],
    scenarios: impl IntoIterator<Item = (N, S)>,
) -> bool {
    run_at_most(usize::MAX, group, filters, scenarios)
}

/// Like [`run_scenarios`], but starts the scenarios in order and runs at most `limit` at a time.
pub fn run_at_most<N: Into<String>, S: FnOnce() -> Result<(), Error> + Send>(
    limit: usize,
    group: &str,
    filters: &[String],
    scenarios: impl IntoIterator<Item = (N, S)>,
) -> bool {
    let begin = Instant::now();
    let mut chosen: Vec<(String, S)> = scenarios.into_iter().map(|(name, run)| (name.into(), run)).collect();
    chosen.retain(|(name, _)| filters.iter().all(|filter| name.contains(filter)));
    let names: Vec<_> = chosen.iter().map(|(name, _)| name.clone()).collect();

    let mut failed = 0;
    for (name, result) in names.iter().zip(at_most(limit, chosen)) {
        match result {
            Ok(()) => println!("{group}: {name}: good"),
            Err(error) => {
                failed += 1;
                println!("failed: {name}: {error}");
            }
        }
    }

    let all = names.len();
    println!("{group}: {failed} of {all} scenarios failed, {:.0} s", begin.elapsed().as_secs_f64());
    if all == 0 {
        println!("failed: {group}: UO2CB_SCENARIOS matches no scenario");
    }
    all > 0 && failed == 0
}

/// Reports that a job has finished, even if it has panicked.
struct NotifyOnDrop(Sender<()>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        // Cannot fail, because the receiver outlives the jobs.
        let _ = self.0.send(());
    }
}
