//! Measures the cost of system calls on the daemon's mount. The baseline is a null FUSE file system with the
//! same cache settings.
//!
//! The daemon runs as it does for users: a package's build, in its own process, with logging enabled. The null
//! file system also has its own process. Both servers are pinned to the same CPU as the calling process,
//! because a benchmark across two CPUs mostly measures the scheduler.
//!
//! The servers alternate in short rounds, so that background load affects both equally. Interruptions only
//! add time, so the fastest rounds are the undisturbed ones. The very fastest round could be an outlier, so
//! the result of a trial is the lower quartile of its rounds.
//!
//! The mount options decide which requests the kernel sends, so the benchmark fails if they differ between the two.
//!
//! Request counts are exact, so the benchmark fails if the daemon receives more requests than the baseline.
//! Times are noisy, so a slow operation is only flagged in the output.

mod calls;
mod null_fs;
mod servers;

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Instant;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use uo2cb_tests::guest::Error;

use self::calls::{MountPaths, Operation};
use self::servers::{Server, Usage};

/// The highest acceptable ratio of the daemon's time to the null file system's.
const MAX_RATIO: f64 = 1.05;
/// For each operation, every mount runs `TRIALS` trials of `ROUNDS` rounds of `CALLS` calls.
const TRIALS: usize = 9;
const ROUNDS: usize = 40;
const CALLS: u32 = 50;
/// If this environment variable is set, the process serves the null file system.
const ROLE_VAR: &str = "REQUESTS_ROLE";
/// Tolerated extra requests per operation, because the kernel may send FORGET requests at any time.
const REQUEST_TOLERANCE: f64 = 0.5;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let result = match (std::env::var_os(ROLE_VAR), arguments.next()) {
        (Some(_), Some(dir)) => null_fs::serve(Path::new(&dir)).map(|()| true).map_err(Into::into),
        (_, first) => measure(first.into_iter().chain(arguments)),
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("requests: {error}");
            ExitCode::FAILURE
        }
    }
}

fn measure(arguments: impl Iterator<Item = OsString>) -> Result<bool, Error> {
    let operations = select_operations(arguments);
    if operations.is_empty() {
        println!("requests: no operation matches the filters");
        return Ok(true);
    }

    let cpu = pin_to_last_cpu()?;
    let dir = tempfile::tempdir()?;
    let mut null_fs = Command::new(std::env::current_exe()?);
    null_fs.env(ROLE_VAR, "null-fs");
    let servers = [Server::uo2cb(&dir.path().join("log"))?, Server::null_fs(null_fs)?];

    let options = servers[0].mount_options()?;
    let null_options = servers[1].mount_options()?;
    if options != null_options {
        return Err(format!("uo2cb is mounted with {options}, but the null FS with {null_options}").into());
    }

    print_header(cpu);

    let mut passed = true;
    for operation in operations {
        let measurement = Measurement::measure(operation, &servers)?;
        passed &= measurement.print(operation);
    }

    println!("\nratio: slow means above {MAX_RATIO}; requests: FUSE requests per operation");
    println!("{}", if passed { "no more requests than the null FS" } else { "too many requests" });
    Ok(passed)
}

fn print_header(cpu: usize) {
    println!("all on CPU {cpu}; {TRIALS} trials of {ROUNDS} rounds of {CALLS} calls, lower quartiles");
    println!("reading the clock takes {:.0} ns here", clock_read_nanos());
    println!(
        "{:14} | {:^17} | {:^20} | {:^17} | {:^17}",
        "", "microseconds", "ratio", "server CPU time", "requests"
    );
    let columns = format!("{:>8} {:>8}", "uo2cb", "null FS");
    println!("{:14} | {columns} | {:>6} {:>13} | {columns} | {columns}", "", "median", "range");
}

/// Treats the arguments as name filters. `requests`, the name of this benchmark, matches every operation.
/// Arguments that begin with `--` are ignored, because they are meant for test harnesses.
fn select_operations(arguments: impl Iterator<Item = OsString>) -> Vec<Operation> {
    let filters: Vec<_> = arguments.map(|filter| filter.to_string_lossy().into_owned()).collect();
    let filters: Vec<_> = filters.iter().filter(|filter| !filter.starts_with("--")).collect();
    let is_selected = |operation: &Operation| {
        filters.iter().any(|filter| *filter == "requests" || operation.name().contains(&**filter))
    };
    Operation::ALL.into_iter().filter(|operation| filters.is_empty() || is_selected(operation)).collect()
}

/// The cost of one operation. Index 0 is the daemon, and index 1 is the null file system.
struct Measurement {
    /// The time per call in each trial, in microseconds.
    times: [Vec<f64>; 2],
    /// For each server, the CPU time per call in microseconds and the number of FUSE requests per call.
    usage: [(f64, f64); 2],
}

impl Measurement {
    fn measure(operation: Operation, servers: &[Server; 2]) -> Result<Self, Error> {
        let paths = servers.each_ref().map(|server| MountPaths::new(server.root()));
        let run = |mount: usize| {
            let elapsed = paths[mount].run(operation, CALLS);
            elapsed.map_err(|errno| format!("{} failed: {errno}", operation.name()))
        };
        run(0)?;
        run(1)?;

        let mut times = [const { Vec::new() }; 2];
        let mut usage = [Usage::default(); 2];
        for _ in 0..TRIALS {
            let mut rounds = [const { Vec::new() }; 2];
            for round in 0..ROUNDS {
                // Alternate the order of the servers, because the second one benefits from warm caches.
                for mount in (0..servers.len()).map(|mount| (mount + round) % servers.len()) {
                    let before = servers[mount].usage()?;
                    rounds[mount].push(run(mount)?);
                    let after = servers[mount].usage()?;
                    usage[mount].nanos += after.nanos - before.nanos;
                    usage[mount].reads += after.reads - before.reads;
                }
            }
            for (times, rounds) in times.iter_mut().zip(rounds) {
                times.push(quantile(rounds, 4));
            }
        }

        let count = (TRIALS * ROUNDS) as f64 * f64::from(CALLS);
        let usage = usage.map(|usage| (usage.nanos as f64 / 1000.0 / count, usage.reads as f64 / count));
        Ok(Self { times, usage })
    }

    /// Prints a table row. Returns false if the operation needed too many requests.
    fn print(self, operation: Operation) -> bool {
        let mut ratios: Vec<_> =
            self.times[0].iter().zip(&self.times[1]).map(|(ours, theirs)| ours / theirs).collect();
        ratios.sort_by(f64::total_cmp);
        let ratio = ratios[ratios.len() / 2];
        let least = ratios[0];
        let most = ratios[ratios.len() - 1];
        let [ours, theirs] = self.times.map(|times| quantile(times, 2));
        let [(cpu, requests), (their_cpu, their_requests)] = self.usage;

        let passed = requests <= their_requests + REQUEST_TOLERANCE;
        let slow = if ratio > MAX_RATIO { "  slow" } else { "" };
        let many = if passed { "" } else { "  TOO MANY REQUESTS" };
        println!(
            "{:14} | {ours:8.2} {theirs:8.2} | {ratio:6.3} {:>13} | {cpu:8.2} {their_cpu:8.2} | \
             {requests:8.2} {their_requests:8.2}{slow}{many}",
            operation.name(),
            format!("{least:.3}-{most:.3}"),
        );
        passed
    }
}

/// Measures how long it takes to read the clock. In some VMs this takes microseconds, which slows down every
/// request that needs the time.
fn clock_read_nanos() -> f64 {
    const READS: u32 = 1000;
    let start = Instant::now();
    for _ in 0..READS {
        std::hint::black_box(Instant::now());
    }
    start.elapsed().as_nanos() as f64 / f64::from(READS)
}

/// Returns the `1 / divisor` quantile: the median for 2, the lower quartile for 4.
fn quantile(mut times: Vec<f64>, divisor: usize) -> f64 {
    times.sort_by(f64::total_cmp);
    times.get(times.len() / divisor).copied().unwrap_or(f64::NAN)
}

/// Pins this thread, and the threads and processes that it starts, to the last allowed CPU. The first CPU is
/// avoided because it often handles interrupts.
fn pin_to_last_cpu() -> Result<usize, Error> {
    let all = sched_getaffinity(None)?;
    let last = (0..CpuSet::MAX_CPU).rev().find(|cpu| all.is_set(*cpu)).ok_or("no CPU is available")?;
    let mut set = CpuSet::new();
    set.set(last);
    sched_setaffinity(None, &set)?;
    Ok(last)
}
