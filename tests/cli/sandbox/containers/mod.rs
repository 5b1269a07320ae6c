//! Runs uo2cb in real containers: runc with the capabilities and seccomp profiles of Docker and Podman, and
//! bubblewrap.
#![cfg(target_arch = "x86_64")]

mod remedies;
mod runc;
mod table;

use self::runc::{Container, Engine};
use crate::common::ok;

/// Root uses the fallback only with this option, which the Containerfile includes.
const ALLOW_FALLBACK: &str = "--env UO2CB_FALLBACK=allow";

#[test]
#[ignore = "host tier: needs root and runc"]
fn the_fallbacks_run_directory_is_not_limited_like_dev_shm() {
    let container = Container::start(Engine::Docker, ALLOW_FALLBACK);
    let script = r#"check='echo \#!/bin/sh >/run/hook; chmod +x /run/hook; /run/hook; fallocate -l 70M /run/large'
        uo2cb run -- sh -ec "$check"
        uo2cb lab up --nodes 1 --mode user >&2
        uo2cb lab run 1 -- sh -ec "$check"
        uo2cb lab run 1 --shared-namespaces -- sh -ec "$check"
        uo2cb lab run 1 --shared-namespaces -- /run/hook
        uo2cb lab down >&2
        find /run /dev/shm /tmp /var/tmp -name hook -o -name 'uo2cb-fallback-*'"#;
    assert_eq!(ok(&mut container.shell(script)), "");
}

/// Zombies count against a container's PID limit. The lab is still up at the end, because its supervisor is an
/// orphan by design.
#[test]
#[ignore = "host tier: needs root and runc"]
fn commands_leave_no_zombies_under_a_pid_1_that_does_not_reap() {
    let mut zombies = Vec::new();
    for options in [ALLOW_FALLBACK, &remedies::documented_options()] {
        let container = Container::start(Engine::Docker, options);
        ok(&mut container.shell("uo2cb lab up --nodes 2 --mode user"));

        let mut previous_count = 0;
        for command in ["run", "lab run 1", "lab run all", "lab run 1 --log", "lab run 1 --shared-namespaces"]
        {
            let script = format!("for _ in 1 2 3; do uo2cb {command} -- true; done; ps -e -o ppid=,stat=");
            let processes = ok(&mut container.shell(&script));
            // Count the zombies whose parent is PID 1.
            let count = processes.lines().filter(|line| line.trim_start().starts_with("1 Z")).count();
            if count > previous_count {
                zombies.push(format!("{} after `{command}` with {options}", count - previous_count));
            }
            previous_count = count;
        }
    }
    assert!(zombies.is_empty(), "{zombies:#?}");
}
