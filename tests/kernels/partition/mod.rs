//! Runs the network partition and hung-disk scenarios on clusters of real kernels, uo2cb daemons, or a mix of
//! both.
//!
//! The scenarios are defined in `crate::harness::partition`, with their steps and the behavior observed on
//! kernels. They run in parallel, each with its own switch, disk image and nodes. `UO2CB_SCENARIOS` selects
//! scenarios by name, or `all` of them. It also selects the cluster, with one letter per node (`k` for a
//! kernel, `o` for a daemon):
//!
//! ```text
//! UO2CB_SCENARIOS='3a kkkk ooko' cargo test --test kernels -- --ignored --nocapture partition::
//! ```
//!
//! A scenario runs once for each listed cluster of the right size. If no cluster is listed, all nodes are
//! kernels, or daemons if the scenario supports only those. The value `lines` prints all log lines. Needs
//! root and tun devices.
//!
//! The test `on_the_fast_clock` runs the scenarios on daemons, with the same expectations.
//!
//! In the results, expect these differences between uo2cb and the kernel (see docs/reference/kernel-differences.md):
//!
//! - Kernel timers fire up to 2 s late, so uo2cb reaches quorum decisions earlier.
//! - If two uo2cb nodes are in the minority, one of them can self-fence up to 14 s later than a kernel would. The first
//!   node to fence closes its connections, so the other node postpones its decision.
//! - If the lowest-numbered node leaves while all disks hang, the other nodes survive only if the leaving node is a
//!   uo2cb node.

mod runner;

use std::path::Path;
use std::time::Instant;

use uo2cb_tests::guest::Error;
use uo2cb_tests::parallel;

use crate::harness::nodes::{self, Kind};
use crate::harness::partition::checker::{Verdict, check};
use crate::harness::partition::spec::Scenario;
use crate::harness::partition::{History, scenarios};

/// The (scenario, cluster) pairs that run if `UO2CB_SCENARIOS` is empty. A cluster has one letter per node:
/// `k` for a kernel, `o` for a daemon.
const DEFAULT_CASES: &[(&str, &str)] =
    &[("5", "oo"), ("4a", "ko"), ("4b", "ok"), ("2b", "ooo"), ("3a", "oooo"), ("1f", "oo"), ("u", "ooo")];
/// A scenario that `on_the_fast_clock` skips unless it is selected by name. In this scenario, the number of
/// connection attempts depends on the TCP backoff of the host's kernel. Even on the real clock, there can be
/// more attempts than were recorded on guests.
const HOST_DEPENDENT: &str = "7-reset";
/// The limit for the total CPU cost of concurrent scenarios. Two CPUs can run twelve guests.
const MAX_COST: usize = 12 * GUEST_COST;
/// The CPU cost of a guest. A daemon has a cost of 1.
const GUEST_COST: usize = 4;

struct Case {
    scenario: &'static Scenario,
    kinds: Vec<Kind>,
}

#[test]
#[ignore = "host tier: needs root, for network namespaces and tun devices"]
fn only_daemons() {
    parallel::run_group("partition", nodes::can_run(), |uo2cb| run_chosen(uo2cb, false));
}

#[test]
#[ignore = "host tier: needs root, for network namespaces and tun devices"]
fn on_the_fast_clock() {
    parallel::run_group("partition", nodes::can_run(), |uo2cb| {
        let selectors = parallel::selectors();
        let print_lines = selectors.iter().any(|selector| selector == "lines");
        let is_selected = |scenario: &&Scenario| selectors.iter().any(|selector| selector == scenario.name);
        let is_all = !scenarios::all().any(|scenario| is_selected(&scenario));

        let mut all_passed = true;
        for scenario in scenarios::all() {
            if is_all && scenario.name != HOST_DEPENDENT || is_selected(&scenario) {
                let case = Case { scenario, kinds: vec![Kind::Daemon; scenario.nodes.into()] };
                all_passed &=
                    report(&case, runner::run_scenario(scenario, &case.kinds, true, uo2cb), print_lines);
            }
        }
        Ok(all_passed)
    });
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn with_kernels() {
    parallel::run_group("partition", nodes::can_run(), |uo2cb| run_chosen(uo2cb, true));
}

/// Runs the selected cases, and returns whether all passed. If `with_kernel` is true, only cases that include
/// a kernel node run. If it is false, only the other cases run.
fn run_chosen(uo2cb: &Path, with_kernel: bool) -> Result<bool, Error> {
    let begin = Instant::now();
    let mut selectors = parallel::selectors();
    let print_lines = selectors.iter().any(|selector| selector == "lines");
    selectors.retain(|selector| selector != "lines");
    let mut cases = select_cases(selectors)?;
    cases.retain(|case| case.kinds.contains(&Kind::Kernel) == with_kernel);

    let mut failed = 0;
    let mut rest = cases.as_slice();
    while !rest.is_empty() {
        let (now, later) = rest.split_at(batch_size(rest));
        let jobs = now.iter().map(|case| || runner::run_scenario(case.scenario, &case.kinds, false, uo2cb));
        for (case, result) in now.iter().zip(parallel::all(jobs)) {
            failed += usize::from(!report(case, result, print_lines));
        }
        rest = later;
    }

    println!("partition: {failed} of {} failed, {:.0} s", cases.len(), begin.elapsed().as_secs_f64());
    Ok(failed == 0)
}

/// Returns how many of the first cases can run at the same time, which is at least one.
fn batch_size(cases: &[Case]) -> usize {
    let mut cost = 0;
    let fits = cases.iter().take_while(|case| {
        let costs = case.kinds.iter().map(|kind| if *kind == Kind::Kernel { GUEST_COST } else { 1 });
        cost += costs.sum::<usize>();
        cost <= MAX_COST
    });
    fits.count().max(1)
}

fn kinds(letters: &str) -> Option<Vec<Kind>> {
    letters.chars().map(Kind::from_letter).collect()
}

fn select_cases(selectors: Vec<String>) -> Result<Vec<Case>, Error> {
    let find = |name: &str| {
        scenarios::all().find(|scenario| scenario.name == name).ok_or_else(|| format!("no scenario {name}"))
    };
    let (letters, names): (Vec<_>, Vec<_>) =
        selectors.into_iter().partition(|selector| kinds(selector).is_some());

    let mut cases = Vec::new();
    if names.is_empty() && letters.is_empty() {
        for (name, letters) in DEFAULT_CASES {
            cases.push(Case { scenario: find(name)?, kinds: kinds(letters).unwrap_or_default() });
        }
    }

    let mut chosen = Vec::new();
    for name in &names {
        if name == "all" { chosen.extend(scenarios::all()) } else { chosen.push(find(name)?) }
    }

    for scenario in chosen {
        let only = if scenario.is_daemon_only() { Kind::Daemon } else { Kind::Kernel };
        let mut clusters: Vec<_> = letters.iter().filter_map(|selector| kinds(selector)).collect();
        if clusters.is_empty() {
            clusters.push(vec![only; usize::from(scenario.nodes)]);
        }
        clusters.retain(|kinds| {
            kinds.len() == usize::from(scenario.nodes)
                && (!scenario.is_daemon_only() || !kinds.contains(&Kind::Kernel))
        });
        cases.extend(clusters.into_iter().map(|kinds| Case { scenario, kinds }));
    }

    if cases.is_empty() {
        return Err("no selected scenario can run on the given clusters".into());
    }
    Ok(cases)
}

/// Prints the observed behavior next to that recorded on kernels. Returns whether all checks passed.
fn report(case: &Case, result: Result<History, Error>, print_lines: bool) -> bool {
    let letters: String = case.kinds.iter().map(|kind| kind.letter()).collect();
    let Scenario { name, description, .. } = case.scenario;
    println!("\npartition: {name} {letters}: {description}");

    let history = match result {
        Ok(history) => history,
        Err(error) => {
            println!("failed: {name} {letters}: {error}");
            return false;
        }
    };

    let verdicts = check(case.scenario, &history);
    for Verdict { what, kernel, observed, passed } in &verdicts {
        let verdict = if *passed { "" } else { "  <-- FAIL" };
        println!("  {what:<100.100} | {kernel:<44} | {observed}{verdict}");
    }

    let all_passed = verdicts.iter().all(|verdict| verdict.passed);
    if print_lines || !all_passed {
        for (at, node, line) in history.lines.iter().filter(|(at, ..)| *at > -30.0) {
            println!("  {at:>8.2}  {node}  {line}");
        }
    }

    match verdicts.iter().find(|verdict| !verdict.passed) {
        None => println!("partition: {name} {letters}: good"),
        Some(Verdict { what, kernel, observed, .. }) => {
            println!("failed: {name} {letters}: {what}: {observed} instead of {kernel}");
        }
    }
    all_passed
}
