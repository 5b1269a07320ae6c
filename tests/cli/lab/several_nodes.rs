//! `lab run` on several nodes must treat signals and a closed pipe as it does on one node.

use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Stdio};

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, kill, processes, text, until, wait_for_exit};

fn two_nodes() -> Labs {
    processes::restore_signals_in_children();
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 2");
    labs
}

/// Starts a shell script on both nodes, and waits until it has called `ready` on each.
fn start(labs: &Labs, options: &str, script: &str) -> Child {
    let script = format!("ready() {{ echo >>ready; }}; {script}");
    labs.write("ready", "");
    let mut command = labs.command(&format!("lab run all {options} -- sh -c"));
    let child = command.arg(script).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    until("both commands are ready", || labs.read("ready").len() == 2);
    child
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_closed_pipe_ends_the_commands() {
    let labs = two_nodes();
    for options in ["", "--shared-namespaces", "--no-sandbox"] {
        let mut run = start(&labs, options, "ready; exec yes");
        drop(run.stdout.take());
        assert_eq!(wait_for_exit(&mut run).code(), Some(128 + libc::SIGPIPE), "{options}");
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_commands_can_handle_a_signal() {
    let labs = two_nodes();
    let script = "trap 'sleep 0.1; echo cleaned up; exit 7' TERM INT HUP; ready; while :; do sleep 0.1; done";

    for (options, signal) in
        [("", libc::SIGTERM), ("--shared-namespaces", libc::SIGINT), ("--no-sandbox", libc::SIGHUP)]
    {
        let mut run = start(&labs, options, script);
        kill(run.id() as i32, signal);

        assert_eq!(wait_for_exit(&mut run).code(), Some(7), "{options}");
        let output = text(&run.wait_with_output().unwrap().stdout);
        assert_contains_all(&output, &["n1: cleaned up\n", "n2: cleaned up\n"]);
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_signal_ends_the_run_although_a_background_process_holds_the_output() {
    let labs = two_nodes();
    let mut run = start(&labs, "--shared-namespaces", "sleep 1000 & ready; wait");
    kill(run.id() as i32, libc::SIGTERM);
    assert_eq!(wait_for_exit(&mut run).signal(), Some(libc::SIGTERM));
}
