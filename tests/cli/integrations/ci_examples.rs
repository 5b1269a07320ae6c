//! Runs the CI examples unchanged, in two environments. One is an ordinary user with fusermount3. The other
//! is a simulated container, with no setuid helpers and a read-only root file system.

use std::error::Error;
use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::labs::require_namespaces;
use crate::common::{
    AS_NOBODY, PYTHON, TestEnv, User, assert_contains_all, expect_exit, mounts_below, program, require_file,
    require_fuse, require_fuse_for_nobody, stdout_of, succeeds, until,
};
use uo2cb::lab::{ErrorKind, Lab};
use uo2cb::protocol::{LabNodeState, SERVICE};
use uo2cb_test_support::create_executable::{copy, script};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/ci");
const STACK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/stack.py");

// Each Rust example is itself a `#[test]` function, but must run only if its preconditions are met. The examples
// are therefore declared inside functions, where the test harness does not register them.

#[needs(Fuse)]
#[test]
fn single_node_rust_example_passes() -> Result<(), Box<dyn Error>> {
    require_fuse();
    run_single_node_example()
}

fn run_single_node_example() -> Result<(), Box<dyn Error>> {
    #[allow(unnameable_test_items, unreachable_pub)]
    #[path = "../../../tools/examples/ci/stack.rs"]
    mod example;
    example::a_node_comes_and_goes()
}

/// This example needs `uo2cb` in `PATH` and stack.py in the current directory.
#[test]
#[ignore = "subprocess: run by jobs_pass_as_an_ordinary_user and jobs_pass_in_a_container"]
fn lab_rust_example_passes() -> Result<(), Box<dyn Error>> {
    #[allow(unnameable_test_items, unreachable_pub)]
    #[path = "../../../tools/examples/ci/lab.rs"]
    mod example;
    example::a_node_dies_and_returns()
}

fn plugin_as_one_file() -> String {
    expect_exit(Command::new(program()).args(["examples", "ci/conftest.py"]), 0).0
}

pub(crate) fn copy_examples(env: &TestEnv) -> PathBuf {
    let job_dir = env.path("ci");
    fs::create_dir(&job_dir).unwrap();
    for example in fs::read_dir(EXAMPLES).unwrap() {
        let path = example.unwrap().path();
        if path.is_file() {
            fs::copy(&path, job_dir.join(path.file_name().unwrap())).unwrap();
        }
    }
    fs::write(job_dir.join("conftest.py"), plugin_as_one_file()).unwrap();

    // Raise the stack's timeout, because on a busy host it would mistake a slow node for a dead one.
    let stack = fs::read_to_string(STACK).unwrap();
    let tolerant = stack.replace("TIMEOUT = 1.5", "TIMEOUT = 10");
    assert_ne!(stack, tolerant);
    fs::remove_file(job_dir.join("stack.py")).unwrap();
    script(&job_dir.join("stack.py"), &tolerant);
    job_dir
}

/// Runs a CI job as the user `nobody`. `wrapper` is a command prefix that sets up the environment.
fn run_job(wrapper: &[&str], job: &[&str]) {
    let env = TestEnv::owned_by_nobody();
    let job_dir = &copy_examples(&env);

    // The path of a CI job's directory can be too long for a Unix socket address.
    let deep = job_dir.join("d".repeat(100));
    fs::create_dir(&deep).unwrap();
    for dir in [job_dir, &deep] {
        chown(dir, Some(65534), Some(65534)).unwrap();
    }
    if job[0] == "./tests" {
        // The Rust examples are compiled into this test executable.
        copy(&std::env::current_exe().unwrap(), &job_dir.join("tests"));
    }

    let mut command = Command::new(AS_NOBODY[0]);
    command.args(&AS_NOBODY[1..]).args(wrapper).args(job);
    // The job's loopback subnet is derived from a reserved port. No other job on this host can reserve the
    // same port, so the subnet is unique.
    let [high, low] = uo2cb_test_support::port::reserve().to_be_bytes();
    let net = format!("127.{high}.{low}");
    let path = env.search_path();
    let environment = [("PATH", path.as_str()), ("JOB_NET", &net), ("TMPDIR", deep.to_str().unwrap())];

    let (out, err) = expect_exit(command.current_dir(job_dir).env_clear().envs(environment), 0);
    let printed = out + &err;
    assert!(printed.contains("passed") || printed.contains("\nOK\n"), "{job:?}: {printed}");
    assert!(!printed.contains(" 0 passed"), "{job:?}: {printed}");
    assert!(!printed.contains("skipped"), "{job:?}: {printed}");
    assert_eq!(mounts_below(job_dir), Vec::<PathBuf>::new());
}

const PYTEST: [&str; 3] = [PYTHON, "-m", "pytest"];

pub(crate) fn require_pytest() {
    assert!(succeeds(&[&PYTEST[..], &["--version"]].concat()), "this test needs python3-pytest");
}

fn run_all_jobs(wrapper: &[&str]) {
    run_job(wrapper, &["./job.sh"]);
    require_file(PYTHON);
    run_job(wrapper, &[PYTHON, "test_stack.py"]);
    run_job(
        wrapper,
        &["./tests", "--ignored", "--exact", "integrations::ci_examples::lab_rust_example_passes"],
    );
    require_pytest();

    run_job(wrapper, &[&PYTEST[..], &["test_lab.py", "test_fencing.py", "test_tool.py"]].concat());
}

/// Makes n1 declare n2 down although n2 is alive.
const EVICT_LIVE_NODE: &str = "run 1 -- rm /sys/kernel/config/cluster/c/heartbeat/R/n2";
/// A script that makes the local node declare all nodes up.
const LINK_ALL: &str = "cd /sys/kernel/config/cluster/c; for n in $UO2CB_NODES; do ln -s $PWD/node/$n heartbeat/$UO2CB_REGION/$n; done";

#[needs(Fuse, Namespaces)]
#[test]
fn lab_can_be_controlled_from_rust() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    let dir = env.path("lab");
    let lab = Lab::builder().program(program()).dir(&dir).up("--nodes 2 --mode user").unwrap();
    for node in [1, 2] {
        assert!(lab.command(node, "sh").args(["-ec", LINK_ALL]).status().unwrap().success());
    }

    lab.call("wait agreed R").unwrap();
    lab.check_rules().unwrap();

    lab.call(EVICT_LIVE_NODE).unwrap();
    let error = lab.check_rules().unwrap_err().to_string();
    let violation = "FAIL  live node evicted [live-eviction]: \
                     n1 removed n2 from region R while n2 was still a live member (at 20";
    assert!(error.starts_with(violation), "{error}");

    let error = lab.call("wait agreed R --timeout 0").unwrap_err().to_string();
    assert_eq!(
        error,
        "lab wait agreed R --timeout 0: n1 sees n1 as up in region R; the running nodes are: n1 n2"
    );

    // A stack can fence by running `uo2cb`, wherever the binary is installed.
    assert!(lab.command(1, "uo2cb").args(["lab", "kill", "n2"]).status().unwrap().success());
    lab.call("wait agreed R --on 1").unwrap();
    assert_eq!(lab.status().unwrap().nodes[1].state, LabNodeState::Killed);

    drop(lab);
    assert!(!dir.join("keeper").exists(), "the lab has stopped");
    assert!(dir.join("n1.log").exists(), "the lab's logs are kept");

    let lab = Lab::builder().program(program()).up("--nodes 1 --mode user").unwrap();
    let temporary = lab.dir().parent().unwrap().to_owned();
    assert!(temporary.exists());
    drop(lab);
    assert!(!temporary.exists());

    let missing = Lab::builder().program("/nowhere/uo2cb").up("").unwrap_err();
    assert_eq!(missing.to_string(), "/nowhere/uo2cb: No such file or directory");
}

#[needs(Fuse, Namespaces)]
#[test]
fn rust_controls_the_stack_the_service_and_faults() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);
    let builder = Lab::builder().program(program()).dir(env.path("lab"));
    let lab = builder.service("echo serving; exec sleep infinity").up("--nodes 2 -- false").unwrap();
    let wait_for_log = |text: &str, count: usize| {
        until(text, || lab.call("logs").unwrap().matches(text).count() >= count);
    };

    wait_for_log("| serving", 1);
    lab.kill(SERVICE).unwrap();
    lab.start(SERVICE).unwrap();
    wait_for_log("| serving", 2);
    assert_eq!(stdout_of(lab.command(SERVICE, "uname").arg("-n")), "service\n");

    wait_for_log("n1   | uo2cb: the stack has exited", 2);
    let timeout = lab.call("wait agreed R --timeout 10ms").unwrap_err();
    assert_eq!(timeout.kind(), ErrorKind::Timeout);
    assert_contains_all(&timeout.to_string(), &["the stack on n1 exited with status 1"]);

    lab.fault("pause n2 for 600s").unwrap();
    assert_eq!(lab.status().unwrap().nodes[1].state, LabNodeState::Paused);
}

#[needs(Fuse, Namespaces)]
#[test]
fn lab_errors_have_a_kind() {
    let missing = Lab::builder().program("/nowhere/uo2cb").up("").unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::Io);
    let cause = missing.source().unwrap().downcast_ref::<std::io::Error>().unwrap();
    assert_eq!(cause.kind(), std::io::ErrorKind::NotFound);

    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    let lab = Lab::builder().program(program()).dir(env.path("lab")).up("--nodes 2 --mode user").unwrap();
    for (command, kind) in [
        ("wait agreed R --timeout 0", ErrorKind::Timeout),
        ("wait up n1 --timeout 10ms", ErrorKind::Timeout),
        ("wait fenced n2 --timeout 10ms", ErrorKind::Timeout),
        ("wait up n9", ErrorKind::CommandFailed),
        ("wait --no-such-option", ErrorKind::CommandFailed),
        // The timeout of a command on a node is not a timeout of the lab.
        ("run 1 -- uo2cb wait up n2 --timeout 0", ErrorKind::CommandFailed),
    ] {
        let error = lab.call(command).unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        assert!(!error.to_string().contains("uo2cb_error"), "{error}");
    }

    for node in [1, 2] {
        assert!(lab.command(node, "sh").args(["-ec", LINK_ALL]).status().unwrap().success());
    }
    lab.wait_agreed("R").unwrap();
    lab.call(EVICT_LIVE_NODE).unwrap();
    assert_eq!(lab.check_rules().unwrap_err().kind(), ErrorKind::Violation);
}

/// The `lab` fixture must fail the pytest test, even though the test function itself passes.
#[test]
#[ignore = "host tier: needs pytest"]
fn violation_fails_a_pytest_test() {
    let env = TestEnv::mountable();
    require_pytest();

    let dir = copy_examples(&env);
    let test = format!(
        "import pytest, subprocess\n\n@pytest.mark.lab('--nodes 2 --mode user')\ndef test_wrong(lab):\n    \
         for node in 1, 2:\n        subprocess.run(lab.command(node, 'sh', '-ec', '{LINK_ALL}'), check=True)\n    \
         lab.call('{EVICT_LIVE_NODE}')\n"
    );
    fs::write(dir.join("test_wrong.py"), test).unwrap();

    let mut pytest = env.external(PYTHON);
    pytest.args(&PYTEST[1..]).arg("test_wrong.py").current_dir(&dir).env("PATH", env.search_path());
    let stdout = stdout_of(pytest.env("TMPDIR", &dir));

    assert!(
        stdout.contains("\nFAIL  live node evicted [live-eviction]: n1 removed n2 from region R"),
        "{stdout}"
    );
    assert!(stdout.contains("= 1 failed in "), "{stdout}");
}

/// Runs generated pytest suites directly and under `uo2cb run`, and compares their order and outcomes.
fn compare_fixture_graphs(env: &TestEnv, first_seed: u32, count: u32, options: &str) {
    let mut compare = env.external(PYTHON);
    compare.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/integrations/fixture_graphs.py"));
    compare
        .args(format!("{first_seed} {count} --nodes n1=127.0.0.1 --local n1 {options}").split_whitespace());
    expect_exit(compare.env("PATH", env.search_path()), 0);
}

#[test]
#[ignore = "host tier: needs pytest"]
fn fixture_graphs_match_a_direct_run() {
    let env = TestEnv::mountable();
    require_pytest();
    require_namespaces(User::Current);

    compare_fixture_graphs(&env, 0, 25, "");
}

#[test]
#[ignore = "host tier: needs pytest"]
fn fixture_graphs_match_a_direct_run_with_a_disk_region() {
    let env = TestEnv::mountable();
    require_pytest();
    require_namespaces(User::Current);

    env.ok("format disk");
    compare_fixture_graphs(&env, 25, 5, "--fast-clock --region R=disk");
}

/// Doctests and test items from plugins have no fixtures, and must still work.
#[test]
#[ignore = "host tier: needs pytest"]
fn conftest_ignores_pytest_items_without_fixtures() {
    require_pytest();
    let dir = tempfile::tempdir().unwrap();
    let plugin = include_str!("plugin_without_fixtures.py");
    for (name, text) in [("plugin.py", plugin), ("x.own", ""), ("doc.py", "\"\"\"\n>>> 1 + 1\n2\n\"\"\"\n")] {
        fs::write(dir.path().join(name), text).unwrap();
    }
    fs::write(dir.path().join("conftest.py"), plugin_as_one_file()).unwrap();

    let mut pytest = Command::new(PYTHON);
    pytest.args(&PYTEST[1..]).args(["-p", "plugin", "--doctest-modules"]).current_dir(dir.path());
    let stdout = stdout_of(pytest.env("PYTHONDONTWRITEBYTECODE", "1"));

    assert!(stdout.contains("= 2 passed in "), "{stdout}");
}

/// The directory has only the two pytest files from `uo2cb examples`, as the documentation describes, and no
/// stack.
#[test]
#[ignore = "host tier: needs pytest"]
fn missing_stack_fails_its_test_immediately() {
    let env = TestEnv::mountable();
    require_pytest();

    for name in ["conftest.py", "test_lab.py"] {
        env.write(name, env.ok(&format!("examples ci/{name}")));
    }
    let stdout = stdout_of(env.external(PYTHON).args(&PYTEST[1..]).env("PATH", env.search_path()));
    assert_contains_all(&stdout, &["stack.py: No such file or directory", "= 1 error in "]);
}

/// The commands with which the GitHub job, the GitLab job or their page tests a project.
fn test_commands(job: &str) -> Vec<&str> {
    let commands = job.lines().map(|line| line.trim_start_matches([' ', '-']).trim_start_matches("run: "));
    let is_test = |command: &&str| {
        ["pytest -", "uo2cb fail-each ", "uo2cb lab check "].iter().any(|start| command.starts_with(start))
    };
    commands.filter(is_test).collect()
}

const GITHUB_JOB: &str = include_str!("../../../tools/examples/ci/workflow.yml");

#[test]
fn the_ci_jobs_and_their_page_have_the_same_commands() {
    let commands = test_commands(GITHUB_JOB);

    assert_eq!(commands.len(), 3, "{commands:?}");
    assert_eq!(test_commands(include_str!("../../../tools/examples/ci/gitlab.yml")), commands);
    assert_eq!(test_commands(include_str!("../../../docs/start/ci.md")), commands);
}

#[test]
fn the_action_that_the_workflow_names_exists() {
    let (_, rest) = GITHUB_JOB.split_once("uses: ./.uo2cb/").unwrap();
    let action = rest.lines().next().unwrap();

    assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(action).join("action.yml").exists());
}

/// The project has a tool, its tests and a stack, but not uo2cb's sources. conftest.py replaces the wheel's plugin.
#[test]
#[ignore = "host tier: needs pytest"]
fn commands_of_the_ci_jobs_test_the_users_project() {
    let env = TestEnv::mountable();
    require_pytest();
    require_namespaces(User::Current);

    for name in ["conftest.py", "tool.py", "test_tool.py"] {
        env.write(name, env.ok(&format!("examples ci/{name}")));
    }
    script(&env.path("my-tool"), &format!("#!/bin/sh\nexec {PYTHON} tool.py up c n1=127.0.0.1\n"));
    script(&env.path("my-stack"), &env.ok("examples stack.py"));

    for command in test_commands(GITHUB_JOB) {
        let command = command.replace("lab check ", "lab check --seed 1 --only-faults none ");
        let mut shell = env.external("sh");
        shell.args(["-c", &command]).current_dir(&env.dir);
        expect_exit(shell.env("PATH", env.search_path()).env("TMPDIR", env.path("")), 0);
    }

    for report in ["pytest.xml", "fail-each.xml", "stack.xml"] {
        assert_contains_all(&env.read(report), &["<testcase ", "failures=\"0\"", "errors=\"0\""]);
    }
}

#[test]
#[ignore = "host tier: needs root and pytest"]
fn jobs_pass_as_an_ordinary_user() {
    require_fuse_for_nobody();

    run_all_jobs(&[]);
}

/// Only the job's directory is writable, and the user is root only inside a user namespace.
#[test]
#[ignore = "host tier: needs root and pytest"]
fn jobs_pass_in_a_container() {
    require_fuse_for_nobody();

    let container = ["setpriv", "--no-new-privs", "unshare", "--user", "--map-root-user", "--mount"];

    let script = "set -e; mount --bind . .; cd \"$PWD\"; mount -o remount,bind,ro /; if touch /var/tmp/x; then exit 9; fi; exec \"$@\"";
    run_all_jobs(&[&container[..], &["sh", "-c", script, "sh"]].concat());
}

#[test]
#[ignore = "host tier: needs pytest and gevent"]
fn a_failed_command_fails_with_gevent_and_with_an_ignored_sigchld() {
    require_pytest();
    require_fuse();
    require_file("/usr/lib/python3/dist-packages/gevent");
    for (selection, patch) in
        [("not gevent", ""), ("gevent", "import gevent.monkey\ngevent.monkey.patch_all()\n")]
    {
        let env = TestEnv::new();
        env.write("conftest.py", plugin_as_one_file() + patch);
        env.write("test_reapers.py", include_str!("plugin_with_reapers.py"));

        let mut pytest = env.external(PYTHON);
        pytest.args(&PYTEST[1..]).args(["test_reapers.py", "-k", selection]).env("PATH", env.search_path());
        let (output, _) = expect_exit(&mut pytest, 0);

        assert_contains_all(&output, &["2 passed, 2 deselected"]);
    }
}

#[test]
#[ignore = "host tier: needs pytest, gevent and eventlet"]
fn the_plugin_works_beside_mocks_gevent_and_eventlet() {
    require_pytest();
    require_fuse();
    require_file("/usr/lib/python3/dist-packages/eventlet");
    for patch in [
        "",
        // This is what `import grequests` does.
        "import gevent.monkey\ngevent.monkey.patch_all(thread=False, select=False)\n",
        "from gevent import monkey\nfor name in 'socket', 'select', 'thread', 'time': getattr(monkey, f'patch_{name}')()\n",
        "import eventlet\neventlet.monkey_patch()\n",
    ] {
        let env = TestEnv::new();
        env.write("conftest.py", plugin_as_one_file() + patch);
        env.write("test_patches.py", include_str!("plugin_with_patches.py"));

        let mut pytest = env.external(PYTHON);
        pytest.args(&PYTEST[1..]).args(["-W", "ignore", "test_patches.py"]).env("PATH", env.search_path());
        let (output, _) = expect_exit(&mut pytest, 0);

        assert_contains_all(&output, &["4 passed"]);
    }
}

#[test]
#[ignore = "host tier: needs pytest"]
fn mocks_do_not_reach_the_plugin_and_a_failed_hook_fails_one_test() {
    require_pytest();
    require_fuse();
    let env = TestEnv::new();
    env.write("conftest.py", plugin_as_one_file());
    env.write("test_mocks.py", include_str!("plugin_with_mocks.py"));

    let mut pytest = env.external(PYTHON);
    let (output, _) =
        expect_exit(pytest.args(&PYTEST[1..]).arg("test_mocks.py").env("PATH", env.search_path()), 1);

    assert_contains_all(
        &output,
        &["2 failed, 3 passed in", "cannot complete the report", "cannot read the log"],
    );
}
