//! Checks the recordings in `tests/data/conformance/recorded` against real kernels, and renews them.
//!
//! The comparison of uo2cb mounts with the recordings is in `tests/system/conformance.rs`.
//!
//! `UO2CB_SCENARIOS` selects the operation lists to run: `o2cb`, `nvmet`, `sysfs`, `regions` or
//! `regions/NAME`.

use uo2cb_tests::conformance::{self, RENEW_COMMAND, Recording, Session};
use uo2cb_tests::guest::{self, DEFAULT_SERIES, Error, NEWEST};
use uo2cb_tests::op_list::OpList;
use uo2cb_tests::oracle::{self, Tree};
use uo2cb_tests::parallel;
use uo2cb_tests::starvation_monitor::{Monitor, repeat_if_starved};

#[test]
#[ignore = "vm tier: needs QEMU"]
fn kernel_6_1_matches_its_recording() {
    with_kernel(DEFAULT_SERIES, || check(DEFAULT_SERIES));
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn the_newest_kernel_matches_its_recording() {
    with_kernel(NEWEST, || check(NEWEST));
}

#[test]
#[ignore = "manual: renews tests/data/conformance/recorded/6.1.txt"]
fn record_kernel_6_1() {
    with_kernel(DEFAULT_SERIES, || record(DEFAULT_SERIES));
}

#[test]
#[ignore = "manual: renews tests/data/conformance/recorded/newest.txt"]
fn record_the_newest_kernel() {
    with_kernel(NEWEST, || record(NEWEST));
}

/// Compares uo2cb mounts with a kernel series that has no recording. Needs root and loop devices.
#[test]
#[ignore = "manual: needs a kernel series in UO2CB_GUEST_KERNEL"]
fn mounts_match_another_kernel() {
    let series = std::env::var("UO2CB_GUEST_KERNEL").expect("UO2CB_GUEST_KERNEL, such as 6.12");
    with_kernel(&series, || {
        let sessions = conformance::select(conformance::full_sessions(&series)?)?;
        let live = run_on_kernel(&series, &sessions, &Recording::new(guest::release(&series)?))?;
        conformance::compare_mounts(&sessions, &live, false)
    });
}

fn with_kernel(series: &str, test: impl FnOnce() -> Result<bool, Error>) {
    if let Err(why) = guest::can_boot().and_then(|()| guest::release(series)) {
        panic!("kernel {series}: {why}");
    }
    let passed = test().unwrap_or_else(|error| panic!("{error}"));
    assert!(passed, "see the lines above that begin with `failed: `");
}

fn recorded_sessions(series: &str) -> Result<Vec<Session>, Error> {
    let mut sessions = conformance::full_sessions(series)?;
    let mut rootless = conformance::rootless_sessions()?;
    // An operation list that needs no privileges appears in both `sessions` and `rootless`. Record it only
    // once.
    for session in &mut rootless {
        session.lists.retain(|list| lists(&sessions).all(|full| full.name != list.name));
    }
    sessions.extend(rootless.into_iter().filter(|session| !session.lists.is_empty()));
    Ok(sessions)
}

fn lists(sessions: &[Session]) -> impl Iterator<Item = &OpList> {
    sessions.iter().flat_map(|session| &session.lists)
}

fn check(series: &str) -> Result<bool, Error> {
    let recording = Recording::load(series)?;
    let sessions = recorded_sessions(series)?;
    for list in lists(&sessions) {
        recording.results(list)?;
    }
    if let Some(name) = recording.names().find(|name| lists(&sessions).all(|list| list.name != *name)) {
        return Err(format!("the recorded list {name} no longer exists; run `{RENEW_COMMAND}`").into());
    }

    let sessions = conformance::select(sessions)?;
    let live = run_on_kernel(series, &sessions, &recording)?;
    let table = conformance::table(live.release())?;
    let mut changes = Vec::new();
    for list in lists(&sessions) {
        changes.extend(table.changes(list, recording.results(list)?, live.results(list)?));
    }

    for change in &changes {
        println!("failed: {change}");
    }
    println!("recorded: kernel {}; booted: kernel {}", recording.release(), live.release());
    if !changes.is_empty() {
        println!("failed: if the kernel has changed, renew the recording with `{RENEW_COMMAND}`");
    }
    Ok(changes.is_empty())
}

fn record(series: &str) -> Result<bool, Error> {
    let release = guest::release(series)?;
    let old = Recording::load(series).unwrap_or_else(|_| Recording::new(release));
    let sessions = recorded_sessions(series)?;
    let live = run_on_kernel(series, &conformance::select(sessions.clone())?, &old)?;

    let table = conformance::table(release)?;
    let mut new = Recording::new(release);
    for list in lists(&sessions) {
        let results = match (old.results(list), live.results(list)) {
            (Ok(old), Ok(live)) => {
                let changes = table.changes(list, old, live);
                for change in &changes {
                    println!("{change}");
                }
                // If nothing significant has changed, keep the old results. Values that vary between runs
                // then stay out of the recording's diff.
                if changes.is_empty() { old } else { live }
            }
            (Err(_), live) => live?,
            // The list was not selected.
            (Ok(old), Err(_)) => old,
        };

        // Find timeouts by comparing the results with themselves. `changes` always reports a timeout.
        if let Some(timeout) = table.changes(list, results, results).first() {
            return Err(format!("a timeout cannot be recorded: {timeout}").into());
        }
        new.insert(list, results.to_vec());
    }

    new.save(series)?;
    Ok(true)
}

/// Runs each session in its own guest and returns the results. A timing-dependent session is repeated if its
/// results differ from `expected` and QEMU was starved of CPU.
fn run_on_kernel(series: &str, sessions: &[Session], expected: &Recording) -> Result<Recording, Error> {
    let mut live = Recording::new(guest::release(series)?);
    let table = conformance::table(live.release())?;
    let run = |session: &Session| {
        let attempt = |monitor: &Monitor| oracle::run_lists(series, session.tree, &session.lists, monitor);
        let changes = |results: &Vec<Vec<String>>| {
            let of_list = |(list, live): (&OpList, &Vec<String>)| {
                table.changes(list, expected.results(list).unwrap_or(live), live)
            };
            session.lists.iter().zip(results).flat_map(of_list).collect()
        };
        match session.tree {
            Tree::Regions => repeat_if_starved(&session.name, attempt, changes),
            Tree::O2cb | Tree::Nvmet | Tree::Sysfs => attempt(&Monitor::default()),
        }
    };

    let jobs = sessions.iter().map(|session| (session.name.clone(), || run(session)));
    let all = parallel::at_most(guest::MAX_GUESTS, jobs);
    for (session, results) in sessions.iter().zip(all) {
        for (list, results) in session.lists.iter().zip(results?) {
            live.insert(list, results);
        }
    }
    Ok(live)
}
