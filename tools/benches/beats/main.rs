//! Measures the CPU cost of a complete node that heartbeats on many disks, and how late its heartbeats are.
//!
//! `cargo bench -p uo2cb --bench beats` takes about fifteen minutes. Pass `cost` or `lateness` after `--` to
//! run only one half. The cost benchmark uses files in the temporary directory. The lateness benchmark uses
//! files in memory, so that it measures scheduling delay and not disk latency. `BEATS_DIR` overrides both
//! locations.
//!
//! Each variant runs in its own process. The cost variants run one after another. The two lateness variants
//! run in parallel, so that both are under the same stress-ng load. The performance targets are printed with
//! the results, but a missed target does not fail the benchmark.
//!
//! If `BEATS_DIR` is on ext4, the kernel adds to the lateness. Every asynchronous direct write to ext4
//! completes in a normal-priority kernel worker, which competes with the load. (In Linux 6.18 this is
//! `iomap_dio_complete_work`; the `workqueue_queue_work` tracepoint shows it once per heartbeat.) Under
//! stress-ng, the 99th percentile of lateness was 191 ms for nodes with real-time priority. It was 4.4 ms for
//! a loop of pread(2) and pwrite(2) that ran at the same time with the same priority.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, missing_docs)]

mod baselines;
mod node;
mod write_times;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use self::baselines::Phases;
use self::write_times::WriteTimes;

const PERIOD: Duration = Duration::from_secs(2);
/// Heartbeats per disk in one trial of the cost benchmark. The median of `TRIALS` trials is printed, because
/// single trials vary by 50 % on a shared host.
const BEATS: usize = 10;
const TRIALS: usize = 3;
const LATENESS_DURATION: Duration = Duration::from_secs(80);
const LATENESS_NODES: usize = 8;
const TMPFS_DIR: &str = "/dev/shm";
/// These variables tell a child process which variant to run, and in which directory.
const ROLE_VAR: &str = "BEATS_ROLE";
const DIR_VAR: &str = "BEATS_FOLDER";

fn main() {
    if let Ok(role) = std::env::var(ROLE_VAR) {
        return run_role(&role, Path::new(&std::env::var(DIR_VAR).unwrap()));
    }

    let filters: Vec<String> = std::env::args().skip(1).filter(|filter| !filter.starts_with("--")).collect();
    let wanted =
        |name: &str| filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str()));
    if wanted("cost") {
        costs();
    }
    if wanted("lateness") {
        lateness();
    }
}

/// Runs in a child process. `role` has the form `KIND DISKS SLOTS`.
fn run_role(role: &str, dir: &Path) {
    let fields: Vec<&str> = role.split(' ').collect();
    let [kind, disks, slots] = fields[..] else { panic!("invalid role: {role}") };
    let disks = disks.parse().unwrap();
    let slots = slots.parse().unwrap();

    match kind {
        "nodes" => node::run_many(dir, disks),
        "node" => node::measure_one(&baselines::create_disks(dir, disks), slots),
        "threads" | "threads-at-once" => {
            let phases = if kind == "threads" { Phases::Staggered } else { Phases::Simultaneous };
            let paths = baselines::create_disks(dir, disks);
            report(baselines::thread_per_disk(&paths, phases, PERIOD, BEATS, slots), "");
        }
        _ => {
            let mut bare = baselines::BareLoop::new(&baselines::create_disks(dir, disks));
            bare.beat(slots);

            let before = baselines::cpu_time();
            let started = std::time::Instant::now();
            for round in 0..BEATS {
                baselines::sleep_until(started, PERIOD, round);
                bare.beat(slots);
            }
            report(baselines::cpu_time() - before, "");
        }
    }
}

/// Prints a child's result for the parent: the CPU time for [`BEATS`] heartbeats, and an optional remark.
fn report(spent: Duration, remark: &str) {
    println!("{} {remark}", spent.as_secs_f64());
}

fn new_temp_dir(default: &Path) -> tempfile::TempDir {
    let dir = std::env::var_os("BEATS_DIR").map_or(default.into(), std::path::PathBuf::from);
    tempfile::tempdir_in(dir).unwrap()
}

/// Starts this program as a child in `role`, prefixed with the command `wrapper`.
fn start(role: &str, dir: &Path, wrapper: &[&str]) -> Child {
    let mut command = Command::new("env");
    command.args(wrapper).arg(std::env::current_exe().unwrap()).env(ROLE_VAR, role).env(DIR_VAR, dir);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

fn line(child: &mut Child) -> String {
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    line
}

/// A row of the cost table.
struct Row {
    name: &'static str,
    /// The `KIND` for [`run_role`].
    kind: &'static str,
    disks: usize,
    slots: usize,
}

/// The first three rows are the baselines, with which every row is compared.
const ROWS: [Row; 6] = [
    Row { name: "bare io_uring loop", kind: "bare", disks: 200, slots: 255 },
    Row { name: "thread per disk", kind: "threads", disks: 200, slots: 255 },
    Row { name: "  all at once", kind: "threads-at-once", disks: 200, slots: 255 },
    Row { name: "uo2cb, a whole node", kind: "node", disks: 200, slots: 255 },
    Row { name: "uo2cb, a whole node", kind: "node", disks: 200, slots: 32 },
    Row { name: "uo2cb, a whole node", kind: "node", disks: 1000, slots: 255 },
];

/// The result that a child has passed to [`report`].
struct Trial {
    cpu_secs: f64,
    remark: String,
}

fn costs() {
    let mut trials: [Vec<Trial>; ROWS.len()] = Default::default();
    for _ in 0..TRIALS {
        for (row, trials) in ROWS.iter().zip(&mut trials) {
            trials.push(run_trial(row));
        }
    }

    for trials in &mut trials {
        trials.sort_by(|one, other| one.cpu_secs.total_cmp(&other.cpu_secs));
    }
    print_costs(&trials);
}

fn run_trial(row: &Row) -> Trial {
    let Row { kind, disks, slots, .. } = row;
    let dir = new_temp_dir(&std::env::temp_dir());
    let mut child = start(&format!("{kind} {disks} {slots}"), dir.path(), &[]);
    let line = line(&mut child);
    assert!(child.wait().unwrap().success());

    let (spent, remark) = line.trim().split_once(' ').unwrap_or((line.trim(), ""));
    Trial { cpu_secs: spent.parse().unwrap(), remark: remark.to_owned() }
}

/// `trials` has the trials of each row, sorted by CPU time.
fn print_costs(trials: &[Vec<Trial>]) {
    println!(
        "{BEATS} beats of every disk, one each {PERIOD:?}: CPU time, and what of one core that is; the median of"
    );
    println!("{TRIALS} trials, with the remarks of that trial, and the minimum and the maximum\n");
    println!(
        "{:<20} {:>5} {:>5} {:>12} {:>16} {:>6} {:>6} {:>6} {:>9}  mean period",
        "", "disks", "slots", "s/1000 beats", "", "x bare", "x per", "x all", "% of core"
    );

    let secs_per_1000_beats =
        |row: usize, trial: usize| trials[row][trial].cpu_secs * 1000.0 / (BEATS * ROWS[row].disks) as f64;
    for (row, Row { name, disks, slots, .. }) in ROWS.iter().enumerate() {
        let median = secs_per_1000_beats(row, TRIALS / 2);
        let Trial { cpu_secs, remark } = &trials[row][TRIALS / 2];
        let range =
            format!("{:.4} to {:.4}", secs_per_1000_beats(row, 0), secs_per_1000_beats(row, TRIALS - 1));
        let [bare, threads, at_once] = [0, 1, 2].map(|other| median / secs_per_1000_beats(other, TRIALS / 2));
        let share = 100.0 * cpu_secs / (BEATS as f64 * PERIOD.as_secs_f64());
        println!(
            "{name:<20} {disks:>5} {slots:>5} {median:>12.4} {range:>16} {bare:>6.2} {threads:>6.2} {at_once:>6.2} \
             {share:>9.2}  {remark}"
        );
    }

    println!(
        "\nwanted of a node: 200 disks: at most 1.1 x bare, 0.25 x thread per disk; 32 slots at most 0.7 x 255; 1000 \
         disks: at most 2 % of a core; mean period: off by at most 0.1 %"
    );
}

/// Measures heartbeat lateness under load, for concurrent nodes with and without real-time priority.
fn lateness() {
    println!(
        "\nbeats of {LATENESS_NODES} nodes of each kind: how much later than {PERIOD:?} after the one before, in ms\n"
    );
    let has_stress_ng =
        Command::new("stress-ng").arg("--version").output().is_ok_and(|output| output.status.success());
    if !has_stress_ng {
        println!("not measured under load: no stress-ng (package stress-ng)");
    }

    println!(
        "{:<10} {:<22} {:>6} {:>9} {:>9} {:>9} {:>9} {:>12}",
        "load", "", "beats", "p50", "p90", "p99", "max", "mean period"
    );
    measure_lateness(false);
    if has_stress_ng {
        measure_lateness(true);
    }
}

/// Prints one row of the lateness table for each kind of node. With `load`, stress-ng runs meanwhile.
fn measure_lateness(load: bool) {
    let without_realtime: &[&str] = &["setpriv", "--bounding-set=-sys_nice"];
    let dirs = [new_temp_dir(Path::new(TMPFS_DIR)), new_temp_dir(Path::new(TMPFS_DIR))];
    let role = format!("nodes {LATENESS_NODES} 2");
    let mut nodes = [start(&role, dirs[0].path(), &[]), start(&role, dirs[1].path(), without_realtime)];
    let kinds: Vec<String> = nodes.iter_mut().map(|child| line(child).trim().to_owned()).collect();

    let stress = load.then(start_stress_ng);
    let paths: Vec<_> = dirs
        .iter()
        .flat_map(|dir| (0..LATENESS_NODES).map(|number| dir.path().join(number.to_string())))
        .collect();
    let mut watch = WriteTimes::new(&paths);
    write_times::raise_priority();
    watch.run(LATENESS_DURATION);
    if let Some(mut stress) = stress {
        let _ = stress.kill();
        let _ = stress.wait();
    }

    for (number, (child, kind)) in nodes.iter_mut().zip(kinds).enumerate() {
        let files = number * LATENESS_NODES..(number + 1) * LATENESS_NODES;
        let late = watch.lateness(files.clone());
        let percentile_ms = |share: f64| late[((late.len() - 1) as f64 * share) as usize] * 1e3;
        println!(
            "{:<10} {kind:<22} {:>6} {:>9.3} {:>9.3} {:>9.3} {:>9.3} {:>+10.4} %",
            if load { "stress-ng" } else { "none" },
            late.len(),
            percentile_ms(0.5),
            percentile_ms(0.9),
            percentile_ms(0.99),
            percentile_ms(1.0),
            100.0 * watch.mean_error(files)
        );

        drop(child.stdin.take());
        assert!(child.wait().unwrap().success());
    }
}

fn start_stress_ng() -> Child {
    let cpus = std::thread::available_parallelism().map_or(2, usize::from);
    let mut command = Command::new("stress-ng");
    command.args(["--cpu", &(2 * cpus).to_string(), "--switch", "2"]);
    command.args(["--vm", "1", "--vm-bytes", "64M"]);
    command.args(["--quiet", "--timeout", &(LATENESS_DURATION.as_secs() + 20).to_string()]);
    command.stdout(Stdio::null()).spawn().unwrap()
}
