//! A property test: a command that removes or restores files changes none of the user's.
//!
//! Each round creates a random project and files with names like uo2cb's own. A generated shell script then links,
//! mounts or moves the project into the places that the command cleans up, and runs the command.
//! `UO2CB_TEST_SEEDS=N` performs the rounds for N seeds.

mod fixture;

use std::fs;
use std::io::Write;
use std::process::Stdio;

use self::fixture::{Fixture, Mode};
use crate::common::labs::Labs;
use crate::common::{KillOnDrop, TestEnv, User, expect_exit, kill, ok, stdout_lines, wait_for_exit};

const CLUSTER: &str = "--heartbeat-mode user --nodes n1=192.0.2.1 --local n1";
/// Keeps the traps away from the host's /etc if a run fails to provide its own.
const IS_PRIVATE: &str =
    "grep -qx O2CB_BOOTCLUSTER=c /etc/default/o2cb; grep -q 192.0.2.1 /etc/ocfs2/cluster.conf";

const WITH_MOUNTS: &[Mode] = &[Mode::Sandbox, Mode::Fallback];

/// Defines two tests that call `fn NAME(modes: &[Mode])`. The second also runs in a container.
macro_rules! for_each_mode {
    ($name:ident) => {
        mod $name {
            #[needs(Fuse, Namespaces)]
            #[test]
            fn with_mounts() {
                super::$name(super::WITH_MOUNTS);
            }

            #[test]
            fn without_mounts() {
                super::$name(&[super::Mode::FallbackWithoutMounts]);
            }
        }
    };
}

/// Calls `round` for each of `seeds` seeds in each mode.
fn for_each_fixture(modes: &[Mode], seeds: u64, round: impl Fn(&mut Fixture)) {
    let from_env = std::env::var("UO2CB_TEST_SEEDS").ok().map(|seeds| seeds.parse().unwrap());
    for &mode in modes {
        for seed in 0..from_env.unwrap_or(seeds) {
            round(&mut Fixture::new(mode, seed));
        }
    }
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn reset_and_the_end_of_a_run() {
    for_each_fixture(WITH_MOUNTS, 3, |fixture| {
        fixture.plant_dirs(&["tmp/uo2cb-fallback-$UID/backup", "tmp/uo2cb-fallback-$UID/notes"]);
        fixture.plant_files(&["run/2026.log", "run/2026.regions", "run/2026.clock"]);

        let mut script = String::new();
        for dir in ["/etc/ocfs2", "/etc/default", "/etc/ocfs2/new", "/etc/ocfs2/new/deeper", "/run/new"] {
            let trap = fixture.trap(dir, &["o2cb", "cluster.conf"]);
            // A refusal is allowed, but no other failure.
            let steps = format!("{IS_PRIVATE}\n{}\n\"$UO\" reset || test $? = 1\n{}", trap.set, trap.undo);
            script += &fixture.run_with_steps(&format!("run {CLUSTER}"), &steps);
        }
        fixture.verify(&script);
    });
}

for_each_mode!(fail_each);
fn fail_each(modes: &[Mode]) {
    for_each_fixture(modes, 1, |fixture| {
        fixture.plant_dirs(&["tmp/uo2cb-fail-each-reports", "tmp/uo2cb-fail-each-a1B2c3"]);

        // The user's directories are older than a minute.
        let trap = fixture.trap("$own/new", &["notes"]);
        let steps = format!(
            r#"own=$(find "$PWD/tmp" -maxdepth 1 -name 'uo2cb-fail-each-*' -mmin -1); test -d "$own"
            test -e "$own/new" || {{ {}; }}
            cat /sys/fs/o2cb/interface_revision"#,
            trap.set
        );
        let script = fixture.run_with_steps("fail-each --jobs 1", &steps);
        fixture.verify(&script);
    });
}

for_each_mode!(lab_up_and_down);
fn lab_up_and_down(modes: &[Mode]) {
    for_each_fixture(modes, 2, |fixture| {
        fixture.plant_dirs(&["tmp/lab-a1B2c3"]);
        let up = "\"$UO\" lab up --mode user --nodes 1 --die-with-parent";
        let mut script = format!("{up}\n\"$UO\" lab run 1 -- true\n\"$UO\" lab down --keep\n");
        fixture.verify(&script);

        fixture.plant_dirs(&["lab/n2.data", "lab/.etc-a1B2c3", "lab/.uo2cb-a1B2c3"]);
        fixture.plant_files(&["lab/n2.log", "lab/R.disk"]);
        script = format!("{up}\n");
        for dir in ["lab/n1.data/new", "lab/n1.etc", "lab/run/new"] {
            script += &format!("{}\n", fixture.link_or_mount(dir, &["hosts"]));
        }
        // Both commands remove the lab's files, and may refuse that.
        script +=
            &format!("\"$UO\" lab down || test $? = 1\n{up} || test $? = 1\n\"$UO\" lab down || test $? = 1");
        fixture.verify(&script);
    });
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn lab_check() {
    for_each_fixture(WITH_MOUNTS, 1, |fixture| {
        fixture.plant_dirs(&["check/3-2", "check/3-copy", "check/3/notes"]);
        fixture.plant_files(&["check/3-2/n1.out", "check/3-2/timeline.html", "check/3/n9.out"]);

        // The stack does not start, so the check ends early and keeps its files for the second one to remove.
        let check = "\"$UO\" lab check --seed 3 --runs 1 --nodes 2 --faults kill --detection-time 1s -- false \
                     || test $? = 3";
        let trap = fixture.link_or_mount("check/3/lab/n1.data/new", &["notes"]);
        fixture.verify(&format!("{check}\ntest -e check/3/n1.out\n{trap}\n{check}"));
    });
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_file_that_is_edited_while_a_check_runs_is_kept() {
    let labs = Labs::with_namespaces(User::Current);
    // This stack never links the other nodes.
    let stack = "c=/sys/kernel/config/cluster/c; ln -s $c/node/$UO2CB_NODE $c/heartbeat/R/; exec sleep 600";
    let check = |runs: u32| {
        let options = "--seed 3 --nodes 2 --detection-time 1s --timeout 60m --no-minimize --jobs 1";
        let mut command = labs.command(&format!("lab check {options} --runs {runs} -- sh -c"));
        command.arg(stack);
        command
    };

    let mut first = KillOnDrop(check(1000).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut lines = stdout_lines(&mut first.0);
    lines.find(|line| line.starts_with("FAIL")).unwrap();

    let mut schedule = fs::File::options().append(true).open(labs.path("check/3/schedule.txt")).unwrap();
    writeln!(schedule, "# mine").unwrap();

    kill(first.0.id() as i32, libc::SIGTERM);
    lines.for_each(drop);
    wait_for_exit(&mut first.0);

    check(1).output().unwrap();
    assert!(labs.read("check/3/schedule.txt").contains("# mine"));
}

#[needs(Fuse, Namespaces)]
#[test]
fn output_in_a_private_working_directory_causes_a_warning() {
    let labs = Labs::with_namespaces(User::Current);
    for (dir, is_private) in [("/dev/shm/app", false), ("/run/dev", true)] {
        let script = format!(
            "mount -t tmpfs none /dev/shm; mount -t tmpfs none /run; mkdir {dir}; cd {dir}; \"$0\" run -- true"
        );
        let mut command = labs.external("unshare");
        command
            .args(["--map-root-user", "--mount", "sh", "-ec", &script])
            .arg(labs.program_for_user_namespace());

        let (_, errors) = expect_exit(&mut command, 0);
        assert_eq!(errors.contains(&format!("{dir} do not reach the host")), is_private, "{dir}: {errors}");
    }
}

#[test]
fn the_fallback_resolves_the_paths_that_it_keeps_visible() {
    let env = TestEnv::new();
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let dir = memory.path().join("build/debug");
    fs::create_dir_all(&dir).unwrap();

    let mut command = env.command("run -- sh -ec");
    command.arg(r#"realpath -e "$PWD" "$UO2CB_RUNTIME_DIR""#);
    ok(command.current_dir(dir).env("UO2CB_FALLBACK", "force"));
}
