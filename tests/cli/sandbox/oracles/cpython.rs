//! Runs CPython's tests of the operating system's interfaces on the host and under uo2cb.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::Command;
use std::thread;

use super::differences::Differences;
use super::fixture::{Mode, for_each_mode};
use crate::common::{PYTHON, TestEnv, expect_exit};

/// test_syslog is omitted because it writes to the host's log, and test_ioctl because it needs a terminal.
const MODULES: &str = "test_fcntl test_fileio test_glob test_grp test_mmap test_openpty test_os test_pathlib \
    test_posix test_pwd test_resource test_shutil test_stat test_tempfile";

/// These modules assume that a process runs within a certain time, which a busy host does not guarantee.
const TIMED_MODULES: &str =
    "test_signal test_subprocess test_eintr test_wait4 test_select test_epoll test_pty";
const MAX_REPETITIONS: usize = 3;

/// The first test races with itself. The second is a base class, whose name does not tell its module.
const OMITTED_TESTS: &str = "--ignore test_stress_modifying_handlers --ignore ForkWait";

/// `passed`, `failed` or `skipped`, for each test.
type Outcomes = BTreeMap<String, String>;

for_each_mode!(compare, ignore = "host tier: needs root and CPython's test suite");

fn compare(mode: Mode) {
    let env = mode.create_env();
    env.write("cpython.py", include_str!("cpython.py"));
    mode.give_to_user(&env, "cpython.py");
    mode.create_dir(&env, "host");
    mode.create_dir(&env, "sandbox");
    let mut differences = Differences::new("cpython", mode);
    let on_host = |arguments: &str| run(&env, reference(mode, &env), arguments);
    let under_uo2cb = |arguments: &str| run(&env, mode.under_uo2cb(&env, "sandbox"), arguments);

    // The suite mostly sleeps, so both runs share the time.
    let all = format!("-j2 {OMITTED_TESTS} {TIMED_MODULES} {MODULES}");
    let (mut expected, mut found) = thread::scope(|scope| {
        let host = scope.spawn(|| on_host(&all));
        let found = under_uo2cb(&all);
        (host.join().unwrap(), found)
    });
    for module in MODULES.split(' ').chain(TIMED_MODULES.split(' ')) {
        let has_passed =
            expected.iter().any(|(test, outcome)| module_of(test) == module && outcome == "passed");
        assert!(has_passed, "no test of {module} passes on the host");
    }

    let timed = expected.keys().filter(|test| is_timed(test) && !differences.is_listed(test));
    for test in timed.cloned().collect::<Vec<_>>() {
        repeat_while(&test, &mut expected, on_host, |outcome| outcome == "failed");
        if expected[&test] == "passed" {
            repeat_while(&test, &mut found, under_uo2cb, |outcome| outcome != "passed");
        }
    }

    for (test, on_host) in &expected {
        match (on_host.as_str(), outcome_of(&found, test)) {
            ("passed" | "failed", "passed") => differences.record_equal(),
            ("skipped", "skipped" | "passed") => {}
            ("failed", _) if !differences.is_listed(test) => differences.skip(test, "it fails on the host"),
            (_, outcome) => differences.record_difference(test, format!("{outcome}; host: {on_host}")),
        }
    }
    differences.assert_as_listed();
}

fn reference(mode: Mode, env: &TestEnv) -> Command {
    let mut command = mode.on_host(env, "host");
    // The suite selects tests by the user ID, and an ordinary user is root in the sandbox.
    if mode == Mode::Nobody {
        command.args(["unshare", "--map-root-user"]);
    }
    command
}

fn run(env: &TestEnv, mut launcher: Command, arguments: &str) -> Outcomes {
    launcher.arg(PYTHON).arg(env.path("cpython.py")).arg("--verbose3").args(arguments.split(' '));
    let (results, log) = expect_exit(&mut launcher, 0);
    // The test harness shows the tracebacks if the comparison fails.
    println!("{launcher:?}:\n{log}");

    let results = results.lines().map(|line| line.rsplit_once(' ').unwrap());
    results.map(|(test, outcome)| (test.to_owned(), outcome.to_owned())).collect()
}

/// Runs `test` again by itself, as long as its outcome may be due to CPU starvation.
fn repeat_while(
    test: &str,
    outcomes: &mut Outcomes,
    run: impl Fn(&str) -> Outcomes,
    is_suspect: impl Fn(&str) -> bool,
) {
    for _ in 0..MAX_REPETITIONS {
        let outcome = outcome_of(outcomes, test);
        // A test is missing if its whole module has crashed.
        if outcome == "missing" || !is_suspect(outcome) {
            return;
        }

        let name = thread::current().name().unwrap_or("a test").to_owned();
        let line = format!("REPEATED {name}: {test} depends on timing, and the result was: {outcome}\n");
        io::stderr().write_all(line.as_bytes()).unwrap();
        outcomes.extend(run(&format!("--match {test} {}", module_of(test))));
    }
}

fn outcome_of<'a>(outcomes: &'a Outcomes, test: &str) -> &'a str {
    outcomes.get(test).map_or("missing", String::as_str)
}

/// A test's name is `test.MODULE.CLASS.METHOD`.
fn module_of(test: &str) -> &str {
    test.split('.').nth(1).unwrap_or_default()
}

fn is_timed(test: &str) -> bool {
    TIMED_MODULES.split(' ').any(|module| module == module_of(test))
}
