//! Tests of `uo2cb lab check` when it cannot finish, because the stack crashes, the check receives a signal,
//! or its output cannot be written.

use std::fs::{self, File};
use std::process::Stdio;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};
use uo2cb::protocol::CheckResult;
use uo2cb_test_support::poll::{until, until_some};

use super::fixture::{labs_with_shell_stack, without_progress};
use crate::common::{KillOnDrop, assert_contains_all, expect_exit, require_root};

/// A stack for two nodes that passes a run without faults. It detects the death of its peer through a file lock.
const STACK: &str = include_str!("two_node_stack.sh");

#[needs(Fuse, Namespaces)]
#[test]
fn a_crash_loop_is_reported_long_before_the_deadline() {
    let labs = labs_with_shell_stack("echo cannot read x.conf; exit 7");

    let args = "lab check --nodes 2 --timeout 60m --output=-out --json --junit=-x -- ./stack.sh";
    let (output, errors) = labs.expect_exit(args, 3);

    let errors = without_progress(&errors);
    assert_eq!(errors.lines().count(), 1, "{errors}");

    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    for report in [errors, checked.error.unwrap(), labs.read("-x")] {
        assert_contains_all(
            &report,
            &[" times, last with status 7; ", "; stack output: cannot read x.conf; see ./-out/1"],
        );
    }
    assert!(labs.path("-out/1/timeline.html").exists());
}

const CRASH_ONCE: &str = "[ $UO2CB_NODE = n1 ] && mkdir crashed 2>/dev/null && echo no schema && exit 3";
const CRASH_WARNING: &str = "the stack on n1 exited with status 3 before it had joined";

#[needs(Fuse, Namespaces)]
#[test]
fn the_run_that_measures_the_detection_time_keeps_its_warnings() {
    let labs = labs_with_shell_stack(&format!("{CRASH_ONCE}\n{STACK}"));

    let output = labs.run("lab check --nodes 2 --runs 1 --faults kill --no-minimize -- ./stack.sh");

    let output = String::from_utf8(output.stdout).unwrap();
    assert_contains_all(&output, &[&format!("warning: the run before the seeds: {CRASH_WARNING}")]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn an_interrupted_run_keeps_its_warning() {
    let labs = labs_with_shell_stack(&format!("{CRASH_ONCE}\necho hung; exec sleep 1000"));
    let mut check = labs.command("lab check --nodes 2 --timeout 60m -- ./stack.sh");
    let mut check = KillOnDrop(check.stderr(File::create(labs.path("errors")).unwrap()).spawn().unwrap());
    until("the stack has restarted", || labs.read_or_empty("check/1/n1.out").contains("hung"));

    kill_process(Pid::from_child(&check.0), Signal::TERM).unwrap();

    assert_eq!(check.0.wait().unwrap().code(), Some(3));
    assert_contains_all(&labs.read("errors"), &[&format!("check/1: {CRASH_WARNING}"), "no schema"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_running_check_shows_its_results_and_protects_its_directory() {
    // The second run never finishes.
    let stack =
        format!("case $UO2CB_LAB$1 in */1-2/lab | *hang) echo hung; exec sleep 1000 ;; esac\n{STACK}");
    let labs = labs_with_shell_stack(&stack);
    let options =
        "--nodes 2 --seed 1 --only-faults none --runs 2 --jobs 1 --timeout 60m --junit check/tests.xml";
    let start = |command: &str| {
        let mut check = labs.command(&format!("lab check {options} -- {command}"));
        check.stdout(File::create(labs.path("out")).unwrap()).stderr(Stdio::null());
        KillOnDrop(check.spawn().unwrap())
    };
    let read = |name| labs.read_or_empty(name);

    let mut check = start("./stack.sh");
    until("the first run is reported and the second has started", || {
        assert_eq!(check.0.try_wait().unwrap(), None, "{}", read("check/tests.xml"));
        read("out").starts_with("PASS  seed 1 (0 faults, ")
            && read("check/tests.xml").contains("tests=\"2\" failures=\"0\" errors=\"1\"")
            && read("check/1-2/n1.out") == "hung\n"
    });

    for second in [format!("check {options} -- ./stack.sh"), "check-pacemaker cib.xml".into()] {
        labs.fails(&format!("lab {second}"), "INCONCLUSIVE: check: in use by another check");
    }
    assert_contains_all(&read("check/tests.xml"), &["name=\"seed 1\"", "terminated before it finished"]);
    assert_eq!(read("check/1-2/n1.out"), "hung\n");

    kill_process(Pid::from_child(&check.0), Signal::TERM).unwrap();
    assert_eq!(check.0.wait().unwrap().code(), Some(3));
    assert_contains_all(&read("out"), &["\nstopped early: no violations in 1 run ("]);
    assert_contains_all(
        &read("check/tests.xml"),
        &["tests=\"2\" failures=\"0\" errors=\"1\"", "interrupted by a signal"],
    );

    for name in ["check/1-2/notes", "check/1-mine/n1.out"].map(|name| labs.path(name)) {
        fs::create_dir_all(name.parent().unwrap()).unwrap();
        fs::write(name, "mine").unwrap();
    }

    let killed = start("./stack.sh hang");
    until("the next check has started the stack", || {
        ["check/1/n1.out", "check/1/n2.out"].map(read) == ["hung\n"; 2]
    });
    drop(killed);
    until("the lab has stopped", || !labs.path("check/1/lab/keeper").exists());
    let late = File::create(labs.path("check/1/lab/n1.data/late")).unwrap();
    late.set_modified(std::time::SystemTime::now() + std::time::Duration::from_secs(60)).unwrap();

    labs.fails(&format!("lab check {options} -- ./nothing"), "./nothing: No such file or directory");
    assert!(!labs.path("check/1").exists(), "the files of the killed check are removed");
    assert_eq!(labs.path("check/1-2").read_dir().unwrap().count(), 1);
    assert_eq!(read("check/1-2/notes"), "mine");
    assert_eq!(read("check/1-mine/n1.out"), "mine");
}

#[needs(Fuse, Namespaces)]
#[test]
fn usage_errors_are_reported_before_any_run() {
    let labs = labs_with_shell_stack("touch started");
    fs::create_dir_all(labs.path("check/20")).unwrap();
    labs.write("check/20/n1.out", "mine");

    for (arguments, status, message) in [
        ("./stack.sh", 2, "put `--` before the command: uo2cb lab check -- ./stack.sh\n"),
        ("--runs 2 sh -e ./stack.sh --port 1", 2, ": uo2cb lab check -- sh -e ./stack.sh --port 1\n"),
        ("5 -- ./stack.sh", 2, "unexpected argument 5; "),
        ("--runz 2 -- ./stack.sh", 2, "'--runs'"),
        ("--junit check -- ./stack.sh", 3, "check: Is a directory\n"),
        ("-- ./stack.sh", 3, "check/20/n1.out: not created by a check"),
    ] {
        labs.expect_error(&format!("lab check {arguments}"), status, message);
    }

    assert!(!labs.path("started").exists());
    assert_eq!(labs.read("check/20/n1.out"), "mine");
}

/// On each node, the first two starts of the stack fail, which the check must tolerate. The third start
/// succeeds. Every start after a reboot fails with status 9.
#[test]
#[ignore = "host tier: takes 20 s"]
fn a_stack_that_crashes_only_after_a_reboot_fails_with_its_exit_status() {
    let stack = format!(
        r#"echo >>"$UO2CB_DATA/starts"
starts=$(wc -l <"$UO2CB_DATA/starts")
[ "$starts" -gt 2 ] || exit 1
[ "$starts" = 3 ] || {{ echo cannot parse the state file; exit 9; }}
{STACK}"#
    );
    let labs = labs_with_shell_stack(&stack);

    let args =
        "lab check --json --nodes 2 --seed 1 --faults kill --only-faults 1 --detection-time 1s -- ./stack.sh";
    let checked: CheckResult = serde_json::from_str(&labs.expect_exit(args, 1).0).unwrap();

    assert_eq!(checked.broken[0].rule, "rest", "{checked:?}");
    let mut causes = checked.broken[0].why.iter().flatten();
    let suffix = " times, last with status 9; stack output: cannot parse the state file";
    let exits = causes.find_map(|cause| cause.strip_suffix(suffix)?.rsplit(' ').next()?.parse::<u32>().ok());

    // The check must stop well before its deadline of 60 s. By then, the stack would have exited about 120
    // times, because it is restarted at most every 0.5 s.
    assert!(exits.is_some_and(|exits| exits < 70), "{checked:?}");
}

#[test]
#[ignore = "host tier: takes 15 s"]
fn minimization_stops_when_the_stack_no_longer_starts() {
    // The first run fails when a node reboots, because its peer does not link it again.
    let stack = format!("case $UO2CB_LAB in */1/lab) ;; *) echo cannot read x.conf; exit 7 ;; esac\n{STACK}");
    let labs = labs_with_shell_stack(&stack);

    let args =
        "lab check --nodes 2 --seed 1 --faults kill --detection-time 1s --jobs 1 --timeout 60m -- ./stack.sh";
    let (output, errors) = labs.expect_exit(args, 1);

    assert_contains_all(&output, &["FAIL  premature join [premature-join]: "]);
    assert_contains_all(
        &errors,
        &["minimization stopped: the stack no longer starts: ", "status 7; ", "cannot read x.conf"],
    );
    assert_eq!(labs.path("check").read_dir().unwrap().count(), 1, "the minimizer's runs are removed");
}

#[test]
#[ignore = "host tier: needs root for a tmpfs"]
fn a_run_whose_logs_or_report_cannot_be_written_does_not_pass() {
    // The disk fills up just before the end of the run, and the stack does not notice.
    let fill = r#"[ ! -e "$OLDPWD/fill" ] || cat /dev/zero >"$UO2CB_DATA/zeros"; uo2cb lab kill"#;
    let stack = STACK.replace("uo2cb lab kill", fill);
    let labs = labs_with_shell_stack(&stack);
    require_root();

    fs::create_dir(labs.path("check")).unwrap();
    let check = format!("{} lab check --nodes 2 --seed 1 --only-faults none", labs.quoted_program());

    for (script, message) in [
        (format!("{check} --junit /dev/full -- ./stack.sh"), "/dev/full: No space left"),
        (
            format!("{check} --json --junit tests.xml -- ./stack.sh >/dev/full"),
            "standard output: No space left",
        ),
        (format!("mount -t tmpfs -o size=8m none check; touch fill; {check} -- ./stack.sh"), "No space left"),
    ] {
        let (output, errors) =
            expect_exit(labs.external("unshare").args(["--mount", "sh", "-ec", &script]), 3);
        assert!(errors.contains(message), "{script}: {errors}");
        assert!(!output.contains("PASS  no violations"), "{script}");
    }

    assert_contains_all(&labs.read("tests.xml"), &["errors=\"1\""]);
}

/// A lock on the output file stalls the thread that copies the output, as a busy host can.
#[needs(Fuse, Namespaces)]
#[test]
fn output_that_is_still_in_the_pipe_is_kept() {
    let stack = r#"[ $UO2CB_NODE = n1 ] || exec sleep 1000
until [ -e locked ]; do sleep 0.1; done
echo stalled
until grep -q stalled "$UO2CB_LAB/n1.log"; do sleep 0.1; done
echo 'fatal: why'
touch printed
exec sleep 1000"#;
    let labs = labs_with_shell_stack(stack);

    let mut check = labs.command("lab check --nodes 2 --seed 1 --timeout 60m -- ./stack.sh");
    let mut check = KillOnDrop(check.stderr(Stdio::null()).spawn().unwrap());
    let output = until_some("the output file exists", || File::open(labs.path("check/1/n1.out")).ok());
    flock(&output, FlockOperation::LockExclusive).unwrap();
    labs.write("locked", "");
    until("the stack has printed its error", || labs.path("printed").exists());

    kill_process(Pid::from_child(&check.0), Signal::TERM).unwrap();
    // Give a check that does not wait for the output time to exit.
    std::thread::sleep(std::time::Duration::from_secs(5));
    flock(&output, FlockOperation::Unlock).unwrap();

    assert_eq!(check.0.wait().unwrap().code(), Some(3));
    assert_eq!(labs.read("check/1/n1.out"), "stalled\nfatal: why\n");
    assert_contains_all(&labs.read("check/1/merged.log"), &["| fatal: why\n"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_error_before_a_repeated_run_is_reported() {
    let stack = format!("if mkdir first 2>/dev/null; then exec uo2cb lab down --keep; fi\n{STACK}");
    let labs = labs_with_shell_stack(&stack);

    let (_, errors) =
        labs.expect_exit("lab check --nodes 2 --seed 1 --only-faults none --timeout 60m -- ./stack.sh", 0);

    assert_contains_all(&errors, &["warning: the run in check/1 was repeated after an error: "]);
}
