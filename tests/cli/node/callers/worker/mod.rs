//! A stress worker that randomly creates and removes its own objects in a mounted tree, and checks the result
//! of each call. A few objects are shared with the other workers.
//!
//! The worker reports its progress on standard output. The test thus knows the state after each call, and
//! which object a killed worker was about to change.
//!
//! - At startup, the worker prints `= NAME` for each of its existing objects. A lone `=` ends this list.
//! - Before a call that may change an object, it prints `> NAME`.
//! - After the call, it prints `+ NAME` (created), `- NAME` (removed) or `.` (unchanged).
//!
//! The last line tells why the worker stopped:
//!
//! - `wrong TEXT`: a call had an unexpected result.
//! - `gone`: the server has exited.
//! - `end TIME`: standard input was closed. TIME is the duration of the slowest call in microseconds.

mod calls;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::io::Errno;
use uo2cb_test_support::rng::Rng;

/// The region that all workers share. Each worker creates and removes the symlink to [`SHARED_NODE`] in it.
pub(crate) const SHARED: &str = "cluster/c/heartbeat/shared";
/// The node to which the shared symlink in the region `SHARED` points.
pub(crate) const SHARED_NODE: &str = "cluster/c/node/s1";

/// Why a worker exits early.
enum Stop {
    /// The server has exited.
    Gone,
    /// A call returned an unexpected result.
    Wrong(String),
}

type Step<T = ()> = Result<T, Stop>;

/// The state of one worker.
struct Worker {
    root: PathBuf,
    number: u32,
    rng: Rng,
    /// The paths of the worker's existing objects. If a node's number is set, the set also holds the node's
    /// path with `#` appended.
    objects: BTreeSet<String>,
    slowest: Duration,
}

/// Builds the command for a worker. It starts the test executable again, to run only [`run_worker`].
pub(crate) fn command(root: &Path, number: usize, seed: u64) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--ignored", "--quiet", "--nocapture", "--exact", "node::callers::worker::run_worker"]);
    command.env("STRESS_ROOT", root);
    command.env("STRESS_NUMBER", number.to_string()).env("STRESS_SEED", seed.to_string());
    command
}

/// Whether the test harness prints this line before the worker starts.
pub(crate) fn is_harness_header(line: &str) -> bool {
    matches!(line, "" | "running 1 test")
}

#[test]
#[ignore = "subprocess: run by the stress tests"]
fn run_worker() {
    let variable = |name: &str| std::env::var(name).expect(name);
    let root = PathBuf::from(variable("STRESS_ROOT"));
    let number = variable("STRESS_NUMBER").parse().unwrap();
    let seed = variable("STRESS_SEED").parse().unwrap();

    let mut worker =
        Worker { root, number, rng: Rng::new(seed), objects: BTreeSet::new(), slowest: Duration::ZERO };
    match worker.run() {
        Ok(()) => report(&format!("end {}", worker.slowest.as_micros())),
        Err(Stop::Gone) => report("gone"),
        Err(Stop::Wrong(text)) => {
            report(&format!("wrong {text}; there: {:?}", worker.objects));
            std::process::exit(1);
        }
    }

    // Exit before the test harness prints its summary.
    std::process::exit(0);
}

/// Prints a line with a single write, so that a killed worker never leaves a partial line.
fn report(line: &str) {
    if io::stdout().lock().write_all(format!("{line}\n").as_bytes()).is_err() {
        // The test has stopped reading this worker's output.
        std::process::exit(1);
    }
}

impl Worker {
    fn run(&mut self) -> Step {
        self.objects = self.scan()?;
        for name in &self.objects {
            report(&format!("= {name}"));
        }
        report("=");

        let stop_requested = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&stop_requested);
        std::thread::spawn(move || {
            // The test closes standard input to stop the worker.
            io::stdin().lines().for_each(drop);
            end.store(true, Ordering::Relaxed);
        });

        while !stop_requested.load(Ordering::Relaxed) {
            self.step()?;
        }
        Ok(())
    }

    /// Makes a call and keeps track of the slowest one. Stops the worker if the server has exited.
    fn timed<T>(&mut self, call: impl FnOnce() -> io::Result<T>) -> Step<Result<T, Errno>> {
        let start = Instant::now();
        let result = call();
        self.slowest = self.slowest.max(start.elapsed());
        match result.map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO)) {
            Err(Errno::NOTCONN | Errno::CONNABORTED) => Err(Stop::Gone),
            // Nothing is mounted any more.
            Err(Errno::NOENT) if !self.root.join("cluster").exists() => Err(Stop::Gone),
            other => Ok(other),
        }
    }
}

/// Whether removing `removed` also removes the object `name`. Removing an object removes the object
/// itself. Removing a node also removes its number, which is tracked as the object `NODE#`.
pub(crate) fn is_removed_with(name: &str, removed: &str) -> bool {
    matches!(name.strip_prefix(removed), Some("" | "#"))
}
