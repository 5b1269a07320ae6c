//! Tests how a real kernel or a daemon responds to well-behaved and misbehaving o2net peers. The node under
//! test is called the subject. The scenarios check its log, its responses and the connections that it closes.
//!
//! The test acts as the peers. It writes their heartbeats to the shared disk, and connects from or listens on
//! their addresses. The expected behavior is the kernel's. `UO2CB_SCENARIOS` selects the scenarios whose
//! names contain one of its values. Needs root and tun devices.

mod peer_heartbeats;
mod scenarios;
mod scripted_peer;
mod testbed;
mod traffic_comparison;

use std::path::Path;
use std::time::Instant;

use scenarios::{IDLE_TIMEOUT_SCENARIOS, PEER, Scenario};
use testbed::Testbed;
use uo2cb_tests::guest::Error;
use uo2cb_tests::parallel;

use crate::harness::nodes::{self, Kind};

/// Scenarios mostly wait, so running them on several subjects in parallel saves time.
const MAX_SUBJECTS: usize = 4;
/// If more than this many scenarios are selected, they are spread over `MAX_SUBJECTS` subjects. Otherwise one
/// subject runs them all.
const SHARDING_THRESHOLD: usize = 20;

#[test]
#[ignore = "vm tier: needs QEMU"]
fn kernel() {
    parallel::run_group("o2net_interop", nodes::can_run(), |uo2cb| Ok(run_chosen(Kind::Kernel, uo2cb)));
}

#[test]
#[ignore = "host tier: needs root and iproute2, for network namespaces"]
fn daemon() {
    parallel::run_group("o2net_interop", nodes::can_run(), |uo2cb| Ok(run_chosen(Kind::Daemon, uo2cb)));
}

#[test]
#[ignore = "host tier: needs root, for network namespaces and tun devices"]
fn two_daemons_send_what_two_kernels_sent() {
    parallel::run_group("o2net_interop", nodes::can_run(), |uo2cb| {
        traffic_comparison::compare(uo2cb).map(|()| true)
    });
}

/// Returns whether all scenarios passed.
fn run_chosen(kind: Kind, uo2cb: &Path) -> bool {
    let filters = parallel::selectors();
    let chosen = |name: &str| filters.is_empty() || filters.iter().any(|filter| name.contains(filter));
    let scenarios: Vec<_> = scenarios::all().into_iter().filter(|(name, _)| chosen(name)).collect();
    let share = if scenarios.len() > SHARDING_THRESHOLD { MAX_SUBJECTS } else { 1 };

    let mut groups = vec![Vec::new(); share + 1];
    for (index, scenario) in scenarios.into_iter().enumerate() {
        // The daemon with short timers is an additional subject.
        let is_separate = kind == Kind::Daemon && needs_short_timers(&scenario);
        groups[if is_separate { share } else { index % share }].push(scenario);
    }
    groups.retain(|group| !group.is_empty());

    let jobs = groups.into_iter().enumerate().map(|(part, group)| {
        (format!("{} {part}", kind.letter()), move || run_on_subject(kind, uo2cb, &group))
    });
    parallel::run_scenarios("o2net_interop", &[], jobs)
}

fn needs_short_timers((name, _): &Scenario) -> bool {
    IDLE_TIMEOUT_SCENARIOS.contains(name)
}

fn run_on_subject(kind: Kind, uo2cb: &Path, scenarios: &[Scenario]) -> Result<(), Error> {
    let letter = kind.letter();
    let mut env = Testbed::new(kind, uo2cb)?;
    // A running timer keeps its old value, so a subject has one setting for all its scenarios. Kernels keep the short
    // timers, because an additional subject would cost a VM.
    if kind == Kind::Daemon && !scenarios.iter().any(needs_short_timers) {
        env.use_long_timers()?;
    }
    env.up(PEER)?;

    let mut failed = 0;
    for (name, scenario) in scenarios {
        env.mark();
        let begin = Instant::now();
        match scenario(&mut env).and_then(|()| reset(&mut env)) {
            Ok(()) => {
                println!("o2net_interop: {letter}: {name}: good, {:.1} s", begin.elapsed().as_secs_f64())
            }
            Err(error) => {
                failed += 1;
                println!("failed: {letter}: {name}: {error}");
                for line in env.lines() {
                    println!("    {}", line.text);
                }
                reset(&mut env).map_err(|error| format!("cannot reset the subject: {error}"))?;
            }
        }
    }
    if failed > 0 { Err(format!("{failed} of {}", scenarios.len()).into()) } else { Ok(()) }
}

/// Brings the subject back to the state in which every scenario begins.
fn reset(env: &mut Testbed) -> Result<(), Error> {
    if let Some(end) = env.subject.try_wait()? {
        return Err(format!("the subject has exited: {end:?}").into());
    }
    for node in 1..=4 {
        env.leave(node)?;
    }
    env.wait_for_no_sockets()?;
    env.wait_for_liveness(PEER, true)
}
