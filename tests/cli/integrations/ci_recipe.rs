//! Runs the recipe of the CI page several times in parallel, and ends each job in another way.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::common::labs::require_namespaces;
use crate::common::{AS_NOBODY, KillOnDrop, TestEnv, User, expect_exit, require_fuse_for_nobody, until};

fn recipe() -> &'static str {
    let page = include_str!("../../../docs/start/ci.md");
    let (_, section) = page.split_once("## Cleaning up").unwrap();
    section.split("```").nth(1).unwrap().trim_start_matches("sh\n")
}

/// The number of processes in a PID namespace, without zombies.
fn count_processes(namespace: &str) -> usize {
    let processes = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
    let members = processes
        .filter(|dir| fs::read_link(dir.join("ns/pid")).is_ok_and(|link| link.as_os_str() == namespace));
    members.filter(|dir| fs::read_link(dir.join("exe")).is_ok()).count()
}

/// Starts the job as nobody. The directory `NAME.host` is its /run and its TMPDIR, and is writable, so that it receives
/// any file that the recipe does not confine.
fn start_job(env: &TestEnv, name: &str) -> KillOnDrop {
    let host_dir = env.path(format!("{name}.host"));
    fs::create_dir(&host_dir).unwrap();
    fs::set_permissions(&host_dir, fs::Permissions::from_mode(0o777)).unwrap();
    // mount(8) would create this directory, which a real host has.
    fs::create_dir(host_dir.join("mount")).unwrap();

    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", r#"mount --bind "$TMPDIR" /run; exec "$@""#, "sh"]);
    command.args(AS_NOBODY).args(["sh", "job", name]).current_dir(&env.dir);
    command.env_clear().env("PATH", env.search_path()).env("TMPDIR", host_dir);
    KillOnDrop(command.stdin(Stdio::piped()).spawn().unwrap())
}

#[test]
#[ignore = "host tier: needs iproute2"]
fn a_bash_script_continues_in_bash() {
    require_namespaces(User::Current);
    let env = TestEnv::new();
    env.write("job", [recipe(), r#"words=("$@"); echo "${words[1]} in $PWD""#].concat());

    let (output, _) = expect_exit(env.external("bash").args(["job", "one", "two"]), 0);

    assert_eq!(output, "two in /run/job\n");
}

#[test]
#[ignore = "host tier: needs iproute2"]
fn a_job_leaves_nothing_behind_even_if_it_is_killed() {
    require_fuse_for_nobody();
    require_namespaces(User::Nobody);
    let env = TestEnv::owned_by_nobody();
    env.write("job", [recipe(), include_str!("ci_recipe_job.sh")].concat());
    let count_files = || fs::read_dir(env.dir.path()).unwrap().count();
    let files_before = count_files();

    let endings = [("exit", None), ("term", Some(Signal::TERM)), ("kill", Some(Signal::KILL))];
    let mut jobs = endings.map(|(name, _)| start_job(&env, name));
    for ((name, _), job) in endings.iter().zip(&mut jobs) {
        until("the job has failed its nodes", || {
            assert_eq!(job.0.try_wait().unwrap(), None);
            env.read_or_empty(name).ends_with('\n')
        });
    }

    for ((name, signal), mut job) in endings.into_iter().zip(jobs) {
        // The open namespace keeps another test from getting its number.
        let namespace = env.read(name).trim().to_owned();
        let init = (0..2).fold(job.0.id(), |pid, _| uo2cb_sys::procfs::children(pid).unwrap()[0]);
        let _open_namespace = fs::File::open(format!("/proc/{init}/ns/pid")).unwrap();
        assert!(count_processes(&namespace) >= 2, "{name}");

        match signal {
            Some(signal) => kill_process(Pid::from_child(&job.0), signal).unwrap(),
            None => assert!(job.0.wait().unwrap().success()),
        }

        until("the job's processes are gone", || count_processes(&namespace) == 0);
        for dir in [format!("{name}.host/mount"), format!("{name}.host")] {
            fs::remove_dir(env.path(&dir)).expect("the job leaves no file on the host");
        }
    }
    assert_eq!(count_files(), files_before + endings.len());
}
