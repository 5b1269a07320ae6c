//! Promises of `lab run` that have no counterpart in a direct run.

use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use rustix::process::Pid;

use super::cases;
use super::fixture::lab;
use super::launcher::Launcher;
use crate::common::labs::Labs;
use crate::common::{TestEnv, ok, until};

/// The supervisor, `lab run` and its helpers must not leave the killed processes to PID 1.
#[needs(Fuse, Namespaces)]
#[test]
fn a_killed_node_leaves_no_orphans() {
    let labs = lab();
    let kill_own_node = "uo2cb lab kill 1; exec sleep 1000";
    assert_eq!(cases::orphans_of(&Launcher::new(&labs, "lab run 1"), kill_own_node), "signal 9, 0 orphans");

    let traced = Labs { env: TestEnv::new() };
    ok(traced.command("lab up --mode user --nodes 1").env("UO2CB_FALLBACK", "force"));
    let launcher = Launcher::new(&traced, "lab run 1 --shared-namespaces");
    assert_eq!(cases::orphans_of(&launcher, kill_own_node), "signal 9, 0 orphans");
}

/// The first command is an ancestor of the sandbox that the node's commands share.
#[needs(Fuse, Namespaces)]
#[test]
fn the_shared_sandbox_has_few_processes_and_survives_sigterm() {
    let labs = lab();
    let launcher = Launcher::new(&labs, "lab run 1 --shared-namespaces --log");
    let count_and_select = |root| {
        let all = cases::whole_tree(root);
        let program = std::fs::read_link(format!("/proc/{root}/exe")).unwrap();
        let is_uo2cb =
            |pid: &&Pid| std::fs::read_link(format!("/proc/{pid}/exe")).is_ok_and(|exe| exe == program);
        until("at most 7 processes support the command", || all.iter().filter(is_uo2cb).count() <= 7);
        all
    };

    assert_eq!(cases::terminate(&launcher, count_and_select), "status 7");
}

/// The reader starts only after the time for which `lab run` waits for background processes.
#[needs(Fuse, Namespaces)]
#[test]
fn a_handled_signal_does_not_cut_the_output() {
    let labs = lab();
    let script = r#"mkfifo fifo; { until [ -e done ]; do sleep 0.1; done; sleep 4; grep -c x; } <fifo &
        "$@" sh -c 'finish() { yes x | head -n 50000; touch done; exit 0; }
            trap finish USR1; touch ready; while sleep 0.1; do :; done' >fifo &
        until [ -e ready ]; do sleep 0.1; done; kill -USR1 $!; wait"#;

    let mut command = Launcher::new(&labs, "lab run 1 --log").command(&["sh", "-c", script, "sh"], &[]);
    assert_eq!(ok(&mut command), "50000\n");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_reset_socket_is_an_empty_input() {
    let labs = lab();
    let (mut input, peer) = UnixStream::pair().unwrap();
    input.write_all(b"unread").unwrap();
    drop(peer);

    assert_eq!(ok(labs.command("lab run all -- cat").stdin(OwnedFd::from(input))), "");
}
