//! Runs the main commands with the limits of unprivileged CI jobs, where uo2cb has to choose the fallback by itself.

use std::fs;
use std::os::unix::fs::chown;
use std::process::Command;

use uo2cb::protocol::CheckResult;
use uo2cb_test_support::create_executable;
use uo2cb_test_support::port::reserve;
use uo2cb_test_support::restriction::Restriction;

use super::fixture::NOTICE;
use crate::checks::check_stack::{NO_FENCING, patched_example};
use crate::common::{
    PYTHON, TestEnv, assert_contains_all, expect_error, expect_exit, ok, require_file,
    require_fuse_for_nobody,
};
use crate::integrations::ci_examples::{copy_examples, require_pytest};

const NOBODY: u32 = 65534;

struct Job {
    env: TestEnv,
    restriction: Restriction,
}

impl Job {
    fn new(restriction: Restriction) -> Self {
        require_fuse_for_nobody();
        require_file(PYTHON);
        require_file("/usr/sbin/o2cb");
        Self { env: TestEnv::owned_by_nobody(), restriction }
    }

    /// A shell that stops at the first error. Only root has to ask for the fallback.
    fn shell(&self, script: &str) -> Command {
        let mut shell = self.env.external("sh");
        shell.args(["-ec", script]).env("PATH", self.env.search_path()).env("PYTHONDONTWRITEBYTECODE", "1");
        if self.restriction == Restriction::ContainerRoot {
            shell.env("UO2CB_FALLBACK", "allow");
        }
        self.restriction.apply(&mut shell, (NOBODY, NOBODY));
        shell
    }
}

/// Defines a test for each restriction.
macro_rules! for_each_restriction {
    ($name:ident) => {
        mod $name {
            for_each_restriction!(@test $name, in_a_container, Container);
            for_each_restriction!(@test $name, as_root_in_a_container, ContainerRoot);
            for_each_restriction!(@test $name, without_user_namespaces, NoUserNamespaces);
        }
    };
    (@test $name:ident, $test:ident, $restriction:ident) => {
        #[test]
        #[ignore = "host tier: needs root, ocfs2-tools and pytest"]
        fn $test() {
            super::$name(&super::Job::new(super::Restriction::$restriction));
        }
    };
}

fn the_demos_run(job: &Job) {
    for (demo, labs) in [("uo2cb demo", 2), ("uo2cb demo --disk", 1)] {
        let out = ok(job.shell(demo).env_remove("UO2CB_FALLBACK"));
        assert_eq!(out.matches(NOTICE).count(), labs, "{out}");
        assert!(out.contains("Demo complete"), "missing `Demo complete`: {out}");
    }
}
for_each_restriction!(the_demos_run);

fn ocfs2_tools_register_a_cluster_and_heartbeat(job: &Job) {
    let port = reserve();
    let script = format!(
        "truncate -s 64M disk; uo2cb run --fast-clock --hostname n1 --device disk=sdx -- sh -ec '
            o2cb add-cluster c; o2cb add-node --ip 127.0.0.1 --port {port} c n1; o2cb register-cluster c
            mkfs.ocfs2 -q -F -N 2 -J size=4M /dev/sdx >&2
            ocfs2_hb_ctl -S -d /dev/sdx test; uo2cb wait up n1 >&2; ocfs2_hb_ctl -I -d /dev/sdx
            ocfs2_hb_ctl -K -d /dev/sdx test; o2cb unregister-cluster c; test ! -e /sys/kernel/config/cluster/c'"
    );

    let (out, err) = expect_exit(&mut job.shell(&script), 0);
    assert!(out.ends_with(": 1 refs\n"), "does not end with `: 1 refs`: {out}{err}");
    assert!(err.contains(NOTICE), "{out}{err}");
}
for_each_restriction!(ocfs2_tools_register_a_cluster_and_heartbeat);

fn the_pytest_examples_pass(job: &Job) {
    require_pytest();
    // The fallback shares the host's network, and test_tool.py listens on a fixed address. Run one job at a time.
    let lock = fs::File::open(std::env::current_exe().unwrap()).unwrap();
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive).unwrap();

    chown(copy_examples(&job.env), Some(NOBODY), Some(NOBODY)).unwrap();
    // test_fencing.py has a node fence itself in a lab with the fast clock.
    let pytest = format!("cd ci; {PYTHON} -m pytest --basetemp=tmp test_lab.py test_fencing.py test_tool.py");
    let (out, _) = expect_exit(&mut job.shell(&pytest), 1);
    assert_contains_all(&out, &["= 7 passed, 1 error in ", "--modules-unloaded is not supported"]);
}
for_each_restriction!(the_pytest_examples_pass);

/// The examples allow the fallback by themselves.
fn the_script_examples_pass(job: &Job) {
    chown(copy_examples(&job.env), Some(NOBODY), Some(NOBODY)).unwrap();
    let port = reserve();
    let [high, low] = port.to_be_bytes();
    let page = include_str!("../../../../docs/start/ci.md").replace("7777", &port.to_string());
    let outside_fenced_blocks = page.split("```").step_by(2).flat_map(str::lines);
    let block: Vec<_> = outside_fenced_blocks.filter_map(|line| line.strip_prefix("    ")).collect();

    for (script, expected) in [
        (format!("JOB_NET=127.{high}.{low} ci/job.sh"), "passed\n"),
        (format!("{PYTHON} ci/test_stack.py 2>&1"), "\nOK\n"),
        (block.join("\n"), r#""name":"n2""#),
    ] {
        assert_contains_all(&ok(job.shell(&script).env_remove("UO2CB_FALLBACK")), &[expected]);
    }
}
for_each_restriction!(the_script_examples_pass);

#[test]
#[ignore = "host tier: needs root, ocfs2-tools and python3"]
fn the_gitlab_job_catches_a_stack_that_ignores_a_failed_fence() {
    let job = Job::new(Restriction::ContainerRoot);
    let stack = patched_example(&[]).replace(".returncode == 0", ".returncode is not None");
    create_executable::script(&job.env.path("buggy.py"), &stack);

    let (_, rest) =
        include_str!("../../../../tools/examples/ci/gitlab.yml").split_once("- uo2cb lab check ").unwrap();
    let (options, _) = rest.split_once(" -- ").unwrap();
    // Of the job's 20 runs, keep only one failure of the fence device.
    let check =
        format!("uo2cb lab check {options} --seed 15 --only-faults 69,70 --detection-time 4s --timeout 120s");
    let (report, _) = expect_exit(&mut job.shell(&format!("{check} -- ./buggy.py")), 1);
    assert_contains_all(&report, &["[live-eviction]", "\nnot tested: network faults"]);

    let required = format!("{check} --faults partition -- ./buggy.py");
    expect_error(&mut job.shell(&required), 3, "cannot inject network faults");
}

fn the_check_catches_a_stack_that_never_fences(job: &Job) {
    create_executable::script(&job.env.path("stack.py"), &patched_example(&[]));
    create_executable::script(&job.env.path("buggy.py"), &patched_example(&[NO_FENCING]));

    let refusal =
        expect_error(&mut job.shell("uo2cb lab check -- ./stack.py"), 3, "cannot inject network faults");
    let advice = &refusal[refusal.rfind("--faults ").unwrap()..].trim_end();
    let check = "uo2cb lab check --detection-time 2s --timeout 120s --no-minimize";
    let out = ok(&mut job.shell(&format!("{check} --runs 1 --seed 1 {advice} -- ./stack.py")));
    assert_contains_all(&out, &["\nnot tested: network faults", "\nPASS "]);

    let failing = format!("{check} --json --runs 3 --jobs 1 --seed 1 --faults pause -- ./buggy.py");
    let (json, _) = expect_exit(&mut job.shell(&failing), 1);
    let result: CheckResult = serde_json::from_str(&json).unwrap();
    assert_eq!(result.broken[0].rule, "alive", "{result:?}");
    assert!(result.untested.is_some(), "{result:?}");

    let replay = job.env.path(&result.broken[0].folder).join("faults.sh");
    let (replayed, _) = expect_exit(&mut job.shell(replay.to_str().unwrap()), 1);
    assert_contains_all(&replayed, &["[live-eviction]", "\nnot tested: network faults"]);
}
for_each_restriction!(the_check_catches_a_stack_that_never_fences);

fn each_refusal_names_the_missing_facility(job: &Job) {
    let missing = match job.restriction {
        Restriction::Container | Restriction::ContainerRoot => "/dev/fuse does not exist",
        Restriction::NoUserNamespaces => "cannot create namespaces",
    };
    let refusal = expect_error(&mut job.shell("uo2cb lab up --net namespaces"), 1, missing);
    assert_contains_all(&refusal, &["--vm"]);
    expect_error(&mut job.shell("UO2CB_FALLBACK=never uo2cb run -- true"), 125, "cannot create namespaces");
    assert!(!job.env.path("lab").exists());

    if job.restriction != Restriction::NoUserNamespaces {
        for option in ["", "--foreground"] {
            expect_error(
                &mut job.shell(&format!("mkdir -p o2cb; uo2cb mount o2cb {option}")),
                1,
                "use `uo2cb run`",
            );
        }
    }

    if job.restriction == Restriction::ContainerRoot {
        for (command, status) in [("uo2cb run -- true", 125), ("uo2cb lab up", 1)] {
            let refusal = expect_error(job.shell(command).env_remove("UO2CB_FALLBACK"), status, missing);
            assert_contains_all(&refusal, &["UO2CB_FALLBACK=allow"]);
        }
        let other_user = "uo2cb run -- setpriv --reuid=65534 cat /sys/fs/o2cb/interface_revision";
        expect_error(&mut job.shell(other_user), 125, "changes its user");
    }
}
for_each_restriction!(each_refusal_names_the_missing_facility);

#[test]
#[ignore = "host tier: needs root"]
fn the_mounts_of_a_killed_command_are_removed_by_the_next() {
    let job = Job::new(Restriction::NoUserNamespaces);
    // The tracer is paused first, so that it cannot clean up after the daemon. Its parent would clean up too.
    let script = r#"export TMPDIR=$PWD; mkfifo pids
        uo2cb run -- sh -c 'echo $PPID $(basename $UO2CB_RUNTIME_DIR/*.sock .sock) >pids; exec sleep 1000' &
        read -r tracer daemon <pids; kill -STOP $tracer; kill -KILL $! $daemon $tracer || :; wait $! || :
        grep -c " $PWD/" /proc/self/mounts
        uo2cb run -- true; find . -name 'uo2cb-fallback-*'"#;

    assert_eq!(ok(&mut job.shell(script)), "3\n");
    assert!(!job.env.has_mounts());
}
