//! Runs the recipe of the CI page several times in parallel, and ends each job in another way.

use std::fs;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::common::labs::can_unshare;
use crate::common::{AS_NOBODY, KillOnDrop, TestEnv, User, nobody_can_mount, until};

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

#[test]
#[ignore = "host tier: needs iproute2"]
fn a_job_leaves_nothing_behind_even_if_it_is_killed() {
    if !nobody_can_mount("the CI recipe") || !can_unshare(User::Nobody) {
        return;
    }
    let env = TestEnv::owned_by_nobody();
    env.write("job", [recipe(), include_str!("ci_recipe_job.sh")].concat());
    let path = env.search_path();
    let count_files = || fs::read_dir(env.dir.path()).unwrap().count();
    let files_before = count_files();

    let endings = [("exit", None), ("term", Some(Signal::TERM)), ("kill", Some(Signal::KILL))];
    let mut jobs = endings.map(|(name, _)| {
        let mut command = Command::new(AS_NOBODY[0]);
        command
            .args(&AS_NOBODY[1..])
            .args(["sh", "job", name])
            .current_dir(&env.dir)
            .env_clear()
            .env("PATH", &path);
        KillOnDrop(command.stdin(Stdio::piped()).spawn().unwrap())
    });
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
    }
    assert_eq!(count_files(), files_before + endings.len());
    assert!(!fs::exists("/run/job").unwrap());
}
