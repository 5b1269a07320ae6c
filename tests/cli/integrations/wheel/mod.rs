//! Installs the wheel that `tests/run` has built, and runs the examples and the Python tests of this directory with it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::common::labs::require_namespaces;
use crate::common::{PYTHON, TestEnv, User, assert_contains_all, ok, require_file};
use crate::integrations::ci_examples::copy_examples;

const TOOLS: &str = env!("CARGO_MANIFEST_DIR");
const PLUGIN_TESTS: &str = "test_plugin.py test_options.py test_habits.py test_labs.py test_in_process.py";
const RELEASED_EXAMPLES: &str = "../tests/data/releases/last-release/examples";
/// The pip of Python 3.9 in Oracle Linux 8.
const OLDEST_PIP: &str = "pip==20.2.4";
/// A virtual environment, which each run of the test creates anew.
const VENV: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/wheel-venv");

/// Builds a command of the virtual environment, without activating it. `PATH` has neither cargo nor that `uo2cb`.
fn venv_command(env: &TestEnv, name: &str) -> Command {
    let mut command = env.external(Path::new(VENV).join("bin").join(name));
    command.env("PATH", "/usr/bin:/bin").env("TMPDIR", env.path(""));
    command
}

fn built_wheel() -> PathBuf {
    let dir = fs::read_dir(concat!(env!("CARGO_TARGET_TMPDIR"), "/wheel"));
    let files =
        dir.expect("run this test with `tests/run host -- wheel::`").map(|entry| entry.unwrap().path());
    let wheels: Vec<_> = files.filter(|path| path.extension().is_some_and(|end| end == "whl")).collect();
    assert_eq!(wheels.len(), 1, "{wheels:?}");
    // maturin gives this tag only to a program that needs no newer symbols of glibc.
    assert_contains_all(&wheels[0].to_string_lossy(), &["manylinux2014_"]);
    wheels[0].clone()
}

fn install_wheel(env: &TestEnv, wheel: &Path) {
    ok(env.external(PYTHON).args(["-m", "venv", "--clear", VENV]));
    ok(venv_command(env, "pip").args(["install", "pytest==8.4.2", "pytest-xdist==3.8.0", OLDEST_PIP]));
    ok(venv_command(env, "pip").args(["install", "--no-deps"]).arg(wheel));
}

/// Runs the first and the last step of the GitHub action, with a read-only /proc/sys and a Python that already has
/// pytest.
fn assert_action_installs_the_plugin(env: &TestEnv, wheel: &Path) {
    let print_steps = "import sys, pytest, yaml
steps = yaml.safe_load(open(sys.argv[1]))['runs']['steps']
print(steps[0]['run'], steps[-1]['run'])";
    let action = Path::new(TOOLS).join("../.github/actions/install/action.yml");
    let steps = ok(env.external(PYTHON).args(["-c", print_steps]).arg(action));

    env.create_dirs(&["runner", "runner/uo2cb", "runner/uo2cb/wheel"]);
    fs::copy(wheel, env.path("runner/uo2cb/wheel").join(wheel.file_name().unwrap())).unwrap();
    let script = format!(
        "sudo() {{ [ \"$1\" != sysctl ]; }}; {steps} PATH=$(cat \"$GITHUB_PATH\"):$PATH; pytest --fixtures"
    );

    let mut bash = env.external("bash");
    bash.args(["-ec", &script]).env("PATH", "/usr/bin:/bin").env("RUNNER_TEMP", env.path("runner"));
    bash.env("GITHUB_PATH", env.path("runner/path")).env("GITHUB_OUTPUT", env.path("runner/output"));
    assert_contains_all(&ok(&mut bash), &["\nstart_node"]);
}

/// This is a single test, because installing takes much of its time.
#[test]
#[ignore = "host tier: needs python3-venv and PyPI"]
fn installed_wheel_runs_the_examples_and_the_plugin_tests() {
    let env = TestEnv::mountable();
    require_file(PYTHON);
    require_namespaces(User::Current);

    let wheel = built_wheel();
    assert_action_installs_the_plugin(&env, &wheel);

    install_wheel(&env, &wheel);
    assert_eq!(ok(venv_command(&env, "uo2cb").arg("--version")), env.ok("--version"));

    let dir = copy_examples(&env);
    fs::remove_file(dir.join("conftest.py")).unwrap();
    for name in PLUGIN_TESTS.split(' ') {
        fs::copy(Path::new(TOOLS).join("../tests/cli/integrations/wheel").join(name), dir.join(name))
            .unwrap();
    }
    let pytest = |args: &str| ok(venv_command(&env, "pytest").args(args.split(' ')).current_dir(&dir));

    let examples = pytest("--numprocesses 2 -W error test_tool.py test_fencing.py");
    assert_contains_all(&examples, &["2 workers", "= 7 passed in "]);
    assert_contains_all(&pytest("test_lab.py"), &["= 1 passed in "]);
    assert_contains_all(&pytest(&format!("-p pytester -W error {PLUGIN_TESTS}")), &[" passed in "]);

    for name in ["tool.py", "test_tool.py", "test_fencing.py", "test_lab.py"] {
        fs::copy(Path::new(TOOLS).join(RELEASED_EXAMPLES).join(name), dir.join(name)).unwrap();
    }
    // The changelog's upgrade step for a lab with the disk heartbeat.
    let fencing = fs::read_to_string(dir.join("test_fencing.py")).unwrap();
    fs::write(
        dir.join("test_fencing.py"),
        fencing.replace("lab(\"--fast-clock", "lab(\"--mode disk --fast-clock"),
    )
    .unwrap();
    let released = pytest("--numprocesses 2 test_tool.py test_fencing.py test_lab.py");
    assert_contains_all(&released, &["= 8 passed in "]);
}
