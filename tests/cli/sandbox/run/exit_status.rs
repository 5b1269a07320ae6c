//! The exit status of `uo2cb run`, and commands that cannot be started.

use std::os::unix::process::ExitStatusExt;

use uo2cb::protocol::Dump;
use uo2cb_test_support::create_executable;

use super::fixture::require_sandbox;
use crate::common::labs::require_namespaces;
use crate::common::{User, expect_exit, for_each_user};

fn exit_status_is_propagated(user: User) {
    require_sandbox(user);

    for (arguments, status, message) in [
        // Background processes of the command do not delay the exit.
        (&["--", "sh", "-c", "sleep 1000 & exit 3"][..], 3, ""),
        (&["--", "no-such-command"], 127, "no-such-command: "),
        (&["--", "no such\ncommand"], 127, "no such\\ncommand: "),
        (&["--", "/etc/passwd"], 126, "/etc/passwd: "),
        (&["--net", "4000000", "--", "true"], 125, "cannot open the network namespace"),
        (&["--device", "none", "--", "true"], 125, "none: "),
        (&["--log", "/none/log", "--", "true"], 125, "/none/log: "),
        (&["--disk-fault", "nonsense", "--", "true"], 2, "nonsense"),
        (&["--hostname", "a!b", "--", "true"], 2, "expected 1 to 64 letters, digits, "),
        (&["--cluster-conf", "none", "--", "true"], 125, "none: "),
        (&["--log", "-", "--", "true"], 2, "--trace"),
        (
            &["--mainline", "--heartbeat-mode", "user", "--", "true"],
            2,
            "--mainline cannot be used with heartbeat mode user",
        ),
        (
            &["--nodes", "n1=127.0.0.1", "--local", "n1", "--cluster", "my-cluster", "--", "true"],
            2,
            "ocfs2-tools would reject this cluster: ",
        ),
        (&["--", "uo2cb", "run", "--", "true"], 125, "a seccomp listener is already installed"),
        (&["--", "sh", "-c", "uo2cb umount /sys/kernel/config; sleep 1000"], 125, "it was stopped"),
    ] {
        user.expect_error(arguments, status, message);
    }

    let output = user.run(&["--", "sh", "-c", "kill -USR1 $$"]);
    assert_eq!(output.status.signal(), Some(libc::SIGUSR1), "{user:?}");
}
for_each_user!(exit_status_is_propagated, needs(Fuse, Namespaces));

/// If a script's interpreter is missing, execve(2) fails with `ENOENT`. That error wrongly suggests that the
/// script is missing.
fn a_missing_interpreter_is_named(user: User) {
    require_sandbox(user);

    let (env, _) = user.command(&[]);
    for (content, why) in [
        ("#!/bin/sh\r\necho hello\r\n", "the script has Windows line endings"),
        ("#!/usr/bin/env sh\r\necho hello\r\n", "the script has Windows line endings"),
        ("#!/opt/python9/bin/python9\n", "bad interpreter /opt/python9/bin/python9: No such file"),
    ] {
        let program = env.path("program");
        create_executable::script(&program, content);
        user.expect_error(&["--", program.to_str().unwrap()], 127, why);
    }
}
for_each_user!(a_missing_interpreter_is_named, needs(Fuse, Namespaces));

/// The node is already up when `uo2cb run` finds that the command does not exist. The node must leave its
/// region cleanly, so that its peers see no failure.
#[needs(Fuse, Namespaces)]
#[test]
fn node_leaves_cleanly_if_its_command_does_not_exist() {
    let user = User::Current;
    require_sandbox(user);

    let (env, mut command) = user.command(&[
        "--nodes",
        "n1=127.0.0.1",
        "--local",
        "n1",
        "--region",
        "R=shared",
        "--fast-clock",
        "--",
        "typo",
    ]);
    env.ok("format shared");

    expect_exit(&mut command, 127);
    let dump: Dump = env.json("dump --once --json shared");
    assert_eq!(dump.slots[0].state, "left", "{dump:?}");
}

/// `Sandbox::run` forks, which is unsafe while another thread may hold a lock.
#[needs(Namespaces)]
#[test]
fn library_refuses_to_start_a_sandbox_beside_other_threads() {
    use uo2cb_sandbox::{BootIdentity, Log, Net, Sandbox, TreeSource};

    require_namespaces(User::Current);

    let sandbox = Sandbox {
        trees: TreeSource::Start { daemon: Box::default(), cluster_conf: None, modules_unloaded: false },
        hostname: None,
        net: Net::Entered,
        boot: BootIdentity::of(std::process::id(), None),
        devices: Vec::new(),
        nodes: Vec::new(),
        local_address: None,
        shared_paths: Vec::new(),
        replaced_files: Vec::new(),
        log: Log::new(None, false),
        persistent_etc: None,
        data_dir: None,
        is_trial: false,
        environment: Vec::new(),
    };

    let thread = std::thread::spawn(|| sandbox.run(&["false".into()]));
    let error = thread.join().unwrap().unwrap_err();
    assert!(error.message.contains("this process has several threads"), "{}", error.message);
}
