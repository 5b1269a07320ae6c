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
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::io::Errno;

use crate::rng::Rng;

/// The region that all workers share. Each worker creates and removes the symlink to [`SHARED_NODE`] in it.
pub const SHARED: &str = "cluster/c/heartbeat/shared";
/// The node to which the shared symlink in the region `SHARED` points.
pub const SHARED_NODE: &str = "cluster/c/node/s1";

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

/// The entry point of the `stress` program.
pub fn main(mut args: impl Iterator<Item = String>) -> ExitCode {
    let mut arg = || args.next().unwrap_or_default();
    let (root, number, seed) = (PathBuf::from(arg()), arg().parse(), arg().parse());
    let (Ok(number), Ok(seed)) = (number, seed) else {
        eprintln!("usage: stress ROOT NUMBER SEED");
        return ExitCode::from(2);
    };
    let (rng, objects, slowest) = (Rng::new(seed), BTreeSet::new(), Duration::ZERO);
    let mut worker = Worker { root, number, rng, objects, slowest };
    match worker.run() {
        Ok(()) => report(&format!("end {}", worker.slowest.as_micros())),
        Err(Stop::Gone) => report("gone"),
        Err(Stop::Wrong(text)) => {
            report(&format!("wrong {text}; there: {:?}", worker.objects));
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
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
        self.objects.iter().for_each(|name| report(&format!("= {name}")));
        report("=");
        let stop_requested = Arc::new(AtomicBool::new(false));
        let end = Arc::clone(&stop_requested);
        std::thread::spawn(move || {
            io::stdin().lines().for_each(drop);
            end.store(true, Ordering::Relaxed);
        });
        while !stop_requested.load(Ordering::Relaxed) {
            self.step()?;
        }
        Ok(())
    }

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

/// Whether removing the object `above` also removes the object `name`. Removing an object removes the object
/// itself. Removing a node also removes its number, which is tracked as the object `NODE#`.
pub fn is_below(name: &str, above: &str) -> bool {
    matches!(name.strip_prefix(above), Some("" | "#"))
}
