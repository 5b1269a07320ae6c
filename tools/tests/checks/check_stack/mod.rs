//! Tests of `uo2cb lab check` on cluster stacks. A correct stack passes, and stacks with a bug are detected.

mod aborted_checks;
mod actions;
mod buggy_stacks;
mod detection_rate;
mod fencing;
mod groups;
mod patch;
mod renumbered;
mod replay;
mod timelines;

use std::fs;
use std::io::Read;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::json_keys::{Keys, collect_keys, documented_keys};
use crate::common::labs::{Labs, can_unshare};
use crate::common::{AS_NOBODY, PYTHON, User, assert_contains_all, expect_exit, has_file, is_root};
use rustix::process::{Pid, Signal, kill_process};
use uo2cb::protocol::journal::FaultLine;
use uo2cb::protocol::{CheckResult, CheckViolation};
use uo2cb_protocol::violation_names::stack_violation;
use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until;

use patch::apply_patches;

/// The number of labs that a test with many cases runs in parallel. .config/nextest.toml has the same number.
const PARALLEL_LABS: usize = 4;
const EXAMPLE_STACK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/stack.py");
const SCHEDULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/checks/check_stack/schedules");

/// A patch that makes the example stack declare a silent node dead without fencing it.
pub(crate) const NO_FENCING: &str = include_str!("patches/no-fencing.patch");

/// A patch for both examples that keeps a busy host from causing a fence.
const NO_FALSE_TIMEOUTS: &str = include_str!("patches/no-false-timeouts.patch");

/// Removes the lines that a check prints only if it takes long.
fn without_progress(errors: &str) -> String {
    errors.split_inclusive('\n').filter(|line| !line.starts_with("progress: ")).collect()
}

fn in_parallel<T: Sync>(jobs: usize, items: &[T], work: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                    work(item);
                }
            });
        }
    });
}

/// Applies `patches` to the example stack and saves the result as `stack.py`. Returns `None` if the test cannot
/// run on this host.
fn labs_with_example(user: User, patches: &[&str]) -> Option<Labs> {
    let labs = Labs::of(user)?;
    if !has_file(PYTHON, "a stack in Python") || !can_unshare(user) {
        return None;
    }

    let example = fs::read_to_string(EXAMPLE_STACK).unwrap();
    create_executable::script(&labs.path("stack.py"), &apply_patches(&example, patches));
    Some(labs)
}

pub(crate) fn patched_example(patch: &str) -> String {
    apply_patches(&fs::read_to_string(EXAMPLE_STACK).unwrap(), &[patch])
}

fn labs_with_shell_stack(script: &str) -> Option<Labs> {
    let labs = Labs::with_namespaces(User::Current)?;
    create_executable::script(&labs.path("stack.sh"), &format!("#!/bin/sh\n{script}\n"));
    Some(labs)
}

fn assert_example_passes(user: User, options: &str) {
    let Some(labs) = labs_with_example(user, &[]) else { return };

    let output = labs.ok(&format!("lab check --runs 2 --jobs 2 --timeout 120s {options} -- ./stack.py"));

    let (untested, lines): (Vec<_>, Vec<_>) =
        output.lines().partition(|line| line.starts_with("not tested: "));
    assert!(untested.iter().any(|line| line.contains("Identify nodes by name")), "{output}");
    assert!(!output.contains("Monitor your own agent"), "{output}");
    assert!(output.contains("; 20 runs try them all"), "{output}");

    // On a busy host, a starved node may be fenced, which adds a warning before these lines.
    let [.., activity, detection_time, verdict] = lines[..] else { panic!("{output}") };
    assert!(verdict.starts_with("PASS  no violations in 2 runs ("), "{output}");
    assert!(activity.starts_with("stack activity: "), "{output}");
    assert!(!activity.contains(": 0 symlinks"), "{output}");
    assert!(detection_time.starts_with("failure detection time: "), "{output}");
    assert!(detection_time.ends_with(" faults lasted longer)"), "{output}");
    assert!(!labs.path("check").exists(), "the output directory is removed");
}

#[test]
#[ignore = "host tier: slow"]
fn replay_script_ends_with_the_permanent_kill() {
    // This stack links its peer and then itself, and never removes a symlink.
    let stack = r#"c=/sys/kernel/config/cluster/c
for n in $UO2CB_NODES; do [ $n = $UO2CB_NODE ] || ln -s $c/node/$n $c/heartbeat/R/$n; done
touch "$UO2CB_DATA/ready"
until [ -e "$UO2CB_LAB/n1.data/ready" ] && [ -e "$UO2CB_LAB/n2.data/ready" ]; do sleep 0.1; done
ln -s $c/node/$UO2CB_NODE $c/heartbeat/R/$UO2CB_NODE
sleep 999"#;
    let Some(labs) = labs_with_shell_stack(stack) else { return };

    labs.expect_exit(
        "lab check --nodes 2 --seed 1 --only-faults none --timeout 5s --no-minimize -- ./stack.sh",
        1,
    );

    let killed = ["n1", "n2"]
        .map(|node| labs.read("check/1/lab/lab.log").contains(&format!("{node} is down: killed")));
    let (replay, _) = expect_exit(&mut labs.external("check/1/faults.sh"), 1);
    let replayed = ["n1", "n2"].map(|node| replay.contains(&format!("the removal of dead node {node}")));
    assert!(killed.contains(&true), "{killed:?}, {replay}");
    assert_eq!(replayed, killed, "{killed:?}, {replay}");
    assert!(labs.path("by-hand.html").exists());
    assert!(labs.path("by-hand").symlink_metadata().is_err());
}

#[test]
#[ignore = "host tier: needs python3"]
fn faults_on_a_node_that_is_off_are_not_counted() {
    let Some(labs) = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]) else { return };
    // A killed node is not off until its process has exited, which can take seconds on a busy host.
    let steps = "0s kill n2 for 20s
        10s kill n2 for 1s
        10s stop n2 for 1s
        10s pause n2 for 1s
        10s kill-stack n2
        10s partition n2 for 1s";

    let report = replay::replay(&labs, steps, "--json --timeout 120s --keep -- ./stack.py", 3);

    let result: CheckResult = serde_json::from_str(report.lines().next().unwrap()).unwrap();
    assert_eq!(result.faults, 1, "{report}");
    assert_contains_all(&report, &["the step `10s kill n2 for 1s` never took full effect"]);

    let journal = labs.read("check/replay/lab/faults.log");
    let lines = journal.lines().map(|line| serde_json::from_str::<FaultLine>(line).unwrap());
    let numbers: Vec<_> = lines.filter_map(|line| line.fault_number).collect();
    assert_eq!(numbers, [1, 1], "only the first kill starts and heals: {journal}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_passes_a_partition_into_groups() {
    let Some(labs) = labs_with_example(User::Current, &[]) else { return };
    labs.ok("lab check --nodes 5 --seed 1 --faults partition-groups --detection-time 2s --timeout 120s --keep -- ./stack.py");
    assert_contains_all(&labs.read("check/1/merged.log"), &["fault: partition n", " <-> others\n"]);
}

#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_passes() {
    assert_example_passes(User::Current, "");
}

/// Most clusters have two nodes, neither of which has a majority alone.
#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_passes_on_two_nodes() {
    assert_example_passes(User::Current, "--nodes 2");
}

#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_passes_without_root() {
    assert_example_passes(User::Nobody, "");
}

#[test]
#[ignore = "host tier: needs python3"]
fn node_boots_only_after_its_shutdown_completes() {
    let patch = include_str!("patches/slow-shutdown.patch");
    let Some(labs) = labs_with_example(User::Current, &[patch]) else { return };
    labs.ok("lab check --seed 1 --faults stop --max-concurrent-faults 1 --no-minimize -- ./stack.py");
}

/// The deadline for a stack that must violate `rule`. It is short only if it must expire.
fn timeout_secs(rule: &str) -> u32 {
    if ["alive", "unknown", "former life", "ended", "busy-leave"].contains(&rule) { 120 } else { 5 }
}

/// Replays a file of schedules/, and asserts that `stack` first violates `rule`, or passes if that is `None`.
fn assert_replay(
    labs: &Labs,
    stack: &str,
    schedule: &str,
    timeout_secs: u32,
    rule: Option<&str>,
) -> CheckResult {
    fs::copy(format!("{SCHEDULES}/{schedule}.txt"), labs.path(schedule)).unwrap();
    let options = format!("--json --junit tests.xml --replay {schedule} --timeout {timeout_secs}s");
    let (output, _) = labs.expect_exit(&format!("lab check {options} -- ./{stack}"), rule.is_some().into());

    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    assert_eq!(
        checked.broken.first().map(|broken| &*broken.rule),
        rule,
        "{stack} on {schedule}: {checked:?}"
    );
    checked
}

#[test]
#[ignore = "host tier: needs python3"]
fn buggy_stacks_are_detected() {
    // The stacks that wait for a deadline take longest, so they start first.
    let mut stacks = buggy_stacks::all();
    stacks.sort_by_key(|buggy| timeout_secs(&buggy.rule));

    in_parallel(PARALLEL_LABS, &stacks, |buggy| {
        let Some(labs) = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS, &buggy.patch]) else { return };
        let stack = buggy.name.replace(' ', "-");
        fs::rename(labs.path("stack.py"), labs.path(&stack)).unwrap();

        let checked =
            assert_replay(&labs, &stack, &buggy.schedule, timeout_secs(&buggy.rule), Some(&buggy.rule));

        let broken = &checked.broken[0];
        let page = labs.read(&format!("{}/timeline.html", broken.folder));
        assert!(page.contains(&broken.text), "{stack}: the timeline lacks the violation");
        assert!(page.contains(&format!("{} at ", stack_violation(&broken.rule))), "{stack}: no marker");

        let mut printed = Keys::new();
        collect_keys(&mut printed, "", &serde_json::to_value(&checked).unwrap());
        assert!(printed.is_subset(&documented_keys("lab check --json")), "{printed:?}");
        assert_contains_all(&labs.read("tests.xml"), &["failures=\"1\""]);
    });
}

/// Each schedule has the shortest deadline that a buggy stack gets on it.
#[test]
#[ignore = "host tier: needs python3"]
fn correct_stack_passes_the_schedules_of_the_buggy_stacks() {
    let mut cases: Vec<_> =
        buggy_stacks::all().into_iter().map(|buggy| (buggy.schedule, timeout_secs(&buggy.rule))).collect();
    cases.sort_unstable();
    cases.dedup_by_key(|(schedule, _)| schedule.clone());

    in_parallel(PARALLEL_LABS, &cases, |(schedule, timeout)| {
        let Some(labs) = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]) else { return };
        assert_replay(&labs, "stack.py", schedule, *timeout, None);
    });
}

/// `apply_patches` panics if a patch no longer matches. This test is in the default tier, so an incompatible
/// edit of the example is noticed early.
#[test]
fn all_bug_patches_apply_to_the_example() {
    let stack = patched_example(NO_FALSE_TIMEOUTS);
    let bugs = buggy_stacks::all();
    assert_eq!(bugs.len(), 25);

    for buggy in bugs {
        assert_ne!(apply_patches(&stack, &[&buggy.patch]), stack, "{}", buggy.name);
    }
}

/// The stack creates a symlink for every node. It keeps all of them, even when a node crashes at the end of
/// the run.
#[test]
fn detects_a_shell_stack_that_never_removes_a_link() {
    let stack = r#"cd /sys/kernel/config/cluster/c
link() { ln -s "$PWD/node/$1" "heartbeat/$UO2CB_REGION/$1"; }
for node in $UO2CB_NODES; do [ "$node" = "$UO2CB_NODE" ] || link "$node"; done
touch "$OLDPWD/$UO2CB_NODE.ready"
for node in $UO2CB_NODES; do until [ -e "$OLDPWD/$node.ready" ]; do sleep 0.1; done; done
link "$UO2CB_NODE"
exec sleep 1000"#;
    let Some(labs) = labs_with_shell_stack(stack) else { return };

    let (output, _) =
        labs.expect_exit("lab check --json --seed 1 --only-faults none --timeout 15s -- ./stack.sh", 1);

    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    assert_eq!(checked.broken[0].rule, "dead", "{checked:?}");
    assert_contains_all(&labs.read("check/1/timeline.html"), &[&checked.broken[0].text]);
}

/// The stack waits for a timeout instead of fencing. Only a fault that outlasts the timeout exposes this bug,
/// so the check must generate such faults.
#[test]
#[ignore = "host tier: needs python3"]
fn some_faults_outlast_the_failure_detection_time() {
    let patch = include_str!("patches/timeout-instead-of-fence.patch");
    let Some(labs) = labs_with_example(User::Current, &[patch]) else { return };

    let options = "--json --runs 6 --jobs 4 --no-minimize --faults partition,pause";
    let output = labs.run(&format!("lab check {options} -- ./stack.py"));

    let checked: CheckResult = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(checked.broken.first().map(|broken| &*broken.rule), Some("alive"), "{checked:?}");
    assert!(checked.notice_ms > Some(4_000), "{checked:?}");
    assert!(checked.longer > 0, "{checked:?}");
    assert!(checked.longer < checked.faults, "{checked:?}");
}

/// Status 125 usually means that a wrapper, such as `uo2cb lab run`, docker or timeout(1), has failed. If the
/// stack itself exits with 125, the check must still blame the stack.
#[test]
#[ignore = "host tier: needs python3"]
fn stack_exit_with_status_125_is_a_violation() {
    let patch = include_str!("patches/exit-125.patch");
    let Some(labs) = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS, patch]) else { return };

    let output = labs.run("lab check --json --runs 1 -- ./stack.py");

    let checked: CheckResult = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(checked.broken.first().map(|broken| &*broken.rule), Some("ended"), "{checked:?}");

    // The node crash at the end of every run reproduces the violation without any other fault.
    let reproducer = checked.broken[0].enough.as_ref().unwrap();
    assert!(reproducer.faults.is_empty(), "{reproducer:?}");
    assert!(reproducer.breaks > 1, "{reproducer:?}");
}

/// The user may not want to wait until the failed run has been shrunk.
#[test]
#[ignore = "host tier: needs python3"]
fn verdict_is_written_before_shrinking() {
    // A timeout during a slow start would violate another rule.
    let patch = include_str!("patches/no-fencing-once-joined.patch");
    let Some(labs) = labs_with_example(User::Current, &[patch]) else { return };

    let mut check = labs.command(
        "lab check --json --runs 4 --detection-time 2s --faults partition --junit tests.xml -- ./stack.py",
    );
    let mut check = check.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();

    let read = |name: &str| labs.read_or_empty(name);
    let verdict =
        || (1..=4).map(|seed| read(&format!("check/{seed}/broken.json"))).find(|text| !text.is_empty());
    until("a violation is reported", || {
        verdict().is_some() && read("tests.xml").contains("<failure type=\"alive\"")
    });
    let broken: CheckViolation = serde_json::from_str(&verdict().unwrap()).unwrap();
    assert_eq!(broken.rule, "alive");

    until("runs are replayed", || {
        let runs = fs::read_dir(labs.path("check")).unwrap().flatten();
        runs.into_iter().any(|run| run.file_name().to_string_lossy().contains('-'))
    });

    // The verdict is also printed if the check is terminated by a signal.
    kill_process(Pid::from_child(&check), Signal::TERM).unwrap();
    let mut output = String::new();
    check.stdout.take().unwrap().read_to_string(&mut output).unwrap();
    assert_eq!(check.wait().unwrap().code(), Some(1), "{output}");
    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    assert!(!checked.broken.is_empty(), "{output}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn keep_option_retains_run_directories() {
    let Some(labs) = labs_with_example(User::Current, &[NO_FALSE_TIMEOUTS]) else { return };

    replay::replay(&labs, "0s recover", "--timeout 120s --keep -- ./stack.py", 0);

    assert_contains_all(&labs.read("check/replay/timeline.html"), &["killed"]);
    assert!(labs.path("check/replay/n1.out").exists());
}

/// A minority that fences the majority is safe but reduces availability, so it causes only a warning.
#[test]
#[ignore = "host tier: needs python3"]
fn warns_if_a_minority_fences_the_majority() {
    let patch = include_str!("patches/no-quorum.patch");
    let Some(labs) = labs_with_example(User::Current, &[patch]) else { return };

    let report = replay::replay(&labs, "0s partition-in n3 for 10s", "--json -- ./stack.py", 0);

    let checked: CheckResult = serde_json::from_str(report.lines().next().unwrap()).unwrap();
    assert!(checked.hints.iter().any(|hint| hint.text.contains(" fenced healthy node n")), "{checked:?}");
}

#[test]
fn stack_that_does_not_start_is_inconclusive() {
    let Some(labs) = labs_with_shell_stack("echo no such cluster") else { return };
    for (command, why) in [
        ("./stack.sh", "n3 is not a member of region R); stack output: no such cluster; see check/1"),
        ("./nothing", "run: ./nothing: No such file or directory"),
    ] {
        let (_, printed) = labs.expect_exit(&format!("lab check --seed 1 --timeout 60m -- {command}"), 3);
        assert!(printed.trim_end().ends_with(why), "{printed}");
        assert!(without_progress(&printed).starts_with("uo2cb: INCONCLUSIVE: "), "{printed}");
    }
}

/// An inconclusive check must replace the files of an earlier check, which would otherwise look like its own
/// result.
#[test]
fn inconclusive_check_replaces_stale_results() {
    let Some(labs) = labs_with_shell_stack("touch started") else { return };
    labs.write("file", "");

    for (command, why) in [
        ("-- ./nothing", "run: ./nothing: No such file or directory"),
        ("-- no-such-command", "run: no-such-command: No such file or directory"),
        ("-- ./file", "run: ./file: Permission denied; make it executable with: chmod +x ./file"),
        ("--output file/check -- ./stack.sh", "file/check: Not a directory"),
        ("--faults clock -- ./stack.sh", "--faults clock requires --vm"),
    ] {
        labs.write("tests.xml", "<testsuite tests=\"1\" failures=\"0\"/>");
        fs::create_dir_all(labs.path("check/1")).unwrap();
        labs.write("check/1/timeline.html", "<title>uo2cb: lab check, seed 1");

        let status = if command.starts_with("--faults") { 2 } else { 3 };
        let (_, printed) =
            labs.expect_exit(&format!("lab check --seed 1 --junit tests.xml {command}"), status);

        assert!(printed.trim_end().ends_with(why), "{printed}");
        assert_eq!(printed.lines().count(), 1, "{printed}");
        assert!(!labs.path("check/1/lab").exists(), "no lab must be started");
        let tests = labs.read("tests.xml");
        assert!(tests.contains("errors=\"1\""), "{tests}");
        assert!(tests.contains(why), "{tests}");
        let still_exists = labs.path("check/1/timeline.html").exists();
        assert_eq!(still_exists, command.starts_with("--output"), "{command}");
    }

    labs.fails("lab check --junit none/tests.xml -- ./stack.sh", "none/tests.xml: No such file or directory");
    assert!(!labs.path("started").exists(), "the error is reported before the runs");
}

#[test]
fn help_does_not_offer_a_lab_directory() {
    let Some(labs) = Labs::with_namespaces(User::Current) else { return };
    let help = labs.ok("lab check --help");
    assert!(!help.contains("--dir "), "each run has its own directory: {help}");
}

/// The stack fails only on n1, and the other nodes just wait for it. The message must quote n1's error.
#[test]
fn error_of_a_crashed_stack_is_quoted() {
    let stack = "[ $UO2CB_NODE = n1 ] || { echo waits; exec sleep 1000; }\necho it cannot read x.conf\necho ends\nexit 1";
    let Some(labs) = labs_with_shell_stack(stack) else { return };
    let why = "; stack output: it cannot read x.conf; see check/1";
    labs.expect_error("lab check --seed 1 --junit tests.xml -- ./stack.sh", 3, why);
    assert_contains_all(&labs.read("tests.xml"), &["it cannot read x.conf"]);
}

/// The check runs in a chroot, where user namespaces cannot be created. The nodes still start, because they
/// share the host's network. Without the fallback, the stack's commands do not. The error must blame the namespaces.
#[test]
#[ignore = "host tier: needs python3"]
fn missing_namespaces_are_not_blamed_on_the_stack() {
    let what = "lab check without namespaces";
    let Some(labs) = labs_with_example(User::Nobody, &[]) else { return };
    if !is_root(what) {
        return;
    }

    fs::create_dir(labs.path("root")).unwrap();
    let dir = labs.env.dir.path().display().to_string();
    let nobody = AS_NOBODY.join(" ");
    let script = format!(
        "mount --make-rprivate /; mount --rbind / root; mount -t tmpfs none root/dev/net; exec chroot root {nobody} \
         sh -c 'cd {dir}; export UO2CB_FALLBACK=never; \
         exec ./uo2cb lab check --seed 1 --faults kill --timeout 600s --junit tests.xml -- ./stack.py'"
    );

    let started_at = Instant::now();
    let (_, printed) = expect_exit(labs.external("unshare").args(["--mount", "sh", "-ec", &script]), 3);

    assert!(printed.contains("cannot create namespaces"), "{printed}");
    assert!(!printed.contains("cluster did not form"), "{printed}");
    // If the check had started the stack, it would have waited for the whole `--timeout` time.
    let elapsed = started_at.elapsed();
    assert!(elapsed < Duration::from_secs(500), "the stack must not be started: {elapsed:?}");
}
