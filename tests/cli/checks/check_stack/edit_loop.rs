//! The loop of editing a stack and checking it again.

use std::fs;
use std::process::Stdio;

use uo2cb::protocol::CheckResult;
use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until;

use super::fixture::{NO_FALSE_TIMEOUTS, NO_FENCING, labs_with_example, patched_example};
use super::replay::replay;
use crate::common::labs::Labs;
use crate::common::{KillOnDrop, User, assert_contains_all};

/// A short check that fails for a stack without fencing.
const CHECK: &str =
    "lab check --nodes 2 --runs 2 --faults pause --max-concurrent-faults 1 --detection-time 8s --output out";

fn saved_reproducers(labs: &Labs) -> usize {
    fs::read_dir(labs.path("out/reproducers")).map_or(0, Iterator::count)
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_known_failure_is_replayed_until_it_passes() {
    let labs = labs_with_example(User::Current, &[NO_FENCING]);
    let check = |options: &str, status| labs.expect_exit(&format!("{CHECK} {options} -- ./stack.py"), status);

    let (report, _) = check("--no-minimize --fail-fast --junit r.xml", 1);
    assert_contains_all(&report, &["/schedule.txt --output out -- ./stack.py"]);
    assert_contains_all(
        &labs.read("r.xml"),
        &["fault: n", "guideline: ", "replay: uo2cb lab check --replay"],
    );
    assert_eq!(saved_reproducers(&labs), 1);

    let checked: CheckResult = serde_json::from_str(&check("--fail-fast --json", 1).0).unwrap();
    assert_eq!(checked.runs, 1, "{checked:?}");
    assert!(checked.broken[0].folder.starts_with("out/reproducer-"), "{checked:?}");
    assert_eq!(saved_reproducers(&labs), 1);

    let notes = format!("{}/lab/n1.data/notes", checked.broken[0].folder);
    labs.write(&notes, "mine");
    assert_contains_all(&check("", 3).1, &["n1.data/notes: not created by a check"]);
    fs::remove_file(labs.path(notes)).unwrap();

    create_executable::script(&labs.path("stack.py"), &patched_example(&[]));
    assert_contains_all(&check("", 0).0, &["has passed 2 runs, and is dropped", "no violations in 2 runs"]);
    assert_eq!(saved_reproducers(&labs), 0);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_saved_reproducer_is_minimized_by_the_next_full_check() {
    let labs = labs_with_example(User::Current, &[NO_FENCING]);
    let check = "lab check --nodes 2 --runs 1 --faults pause --detection-time 4s";
    labs.expect_exit(&format!("{check} --no-minimize -- ./stack.py"), 1);

    let (report, _) = labs.expect_exit(&format!("{check} -- ./stack.py"), 1);

    assert_contains_all(&report, &["log: less check/reproducer-", "/minimal/merged.log"]);
    let saved = fs::read_dir(labs.path("check/reproducers")).unwrap().next().unwrap().unwrap();
    assert_contains_all(&fs::read_to_string(saved.path()).unwrap(), &["# minimized\n"]);
    assert_eq!(fs::read_dir(labs.path("check/reproducers")).unwrap().count(), 1);
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_missed_deadline_without_steps_quotes_the_stack_and_is_not_minimized() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
    let misspelled =
        labs.read("stack.py").replace(r#"["uo2cb", "lab", "kill", node]"#, r#"["sh", "-c", "fence_typo"]"#);
    create_executable::script(&labs.path("stack.py"), &misspelled);

    let (report, _) = labs.expect_exit("lab check --timeout 40s -- ./stack.py", 1);

    assert_contains_all(&report, &["[dead-not-removed]", "last output of the stack on n", "fence_typo"]);
    assert!(!report.contains("reproducer"), "{report}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn the_minimizer_shares_the_jobs() {
    let labs = labs_with_example(User::Current, &[NO_FENCING]);
    let mut check =
        labs.command("lab check --jobs 2 --runs 4 --faults pause --detection-time 2s -- ./stack.py");
    let mut check = KillOnDrop(check.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let running = || {
        let runs = fs::read_dir(labs.path("check")).into_iter().flatten().flatten();
        let names = runs.filter(|run| run.path().join("lab/keeper").exists()).map(|run| run.file_name());
        names.map(|name| name.into_string().unwrap()).collect::<Vec<_>>()
    };

    // A rerun's directory has a hyphen. The listing is not atomic, so only a repeated excess counts.
    until("the minimizer has both jobs", || {
        let names = running();
        assert!(names.len() <= 2 || running() != names, "{names:?}");
        assert_eq!(check.0.try_wait().unwrap(), None);
        names.iter().filter(|name| name.contains('-')).count() == 2
    });
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_stack_that_starts_slowly_can_act_after_its_restart() {
    let labs = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]);
    let relink = "#!/bin/sh
        if [ -e /run/started ]; then sleep 2; rm /sys/kernel/config/cluster/c/heartbeat/R/n1; fi
        touch /run/started
        exec ./stack.py";
    create_executable::script(&labs.path("stack.sh"), relink);

    let report = replay(&labs, "0s kill-stack n3", "--timeout 10s -- ./stack.sh", 1);
    assert_contains_all(&report, &["[live-eviction]: n3 removed n1", "fault: "]);
}
