//! Tests the promises of docs/reference/commands-on-a-node.md. Each test runs all [`cases`] through one [`Launcher`], and
//! compares each result with a direct run.

mod cases;
mod differences;
mod launcher;
mod terminal;
mod wrappers;

use std::collections::BTreeSet;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use rustix::process::Pid;
use uo2cb_test_support::restriction::Restriction;

use self::launcher::Launcher;
use crate::common::labs::{Labs, can_unshare};
use crate::common::{TestEnv, User, has_file, kernel, nobody_can_mount, ok, until};

/// Fails unless exactly the cases differ that `differences.txt` lists for these kinds of launcher.
fn compare(launcher: &Launcher<'_>, kinds: &[&str]) {
    if !has_file(cases::PERL, "the contract of commands") {
        return;
    }
    let env = TestEnv::new();
    let direct = Launcher::direct(&env);

    let mut differing = BTreeSet::new();
    for (name, case) in cases::ALL {
        let expected = case(&direct);
        let found = case(launcher);
        if expected == found {
            println!("same     {name}: {expected:?}");
        } else {
            println!("DIFFERS  {name}: directly {expected:?}, but on a node {found:?}");
            differing.insert(name);
        }
    }
    assert_eq!(differing, differences::cases(kinds));
}

const RELAY: &[&str] = &["relay"];
const SEVERAL_NODES: &[&str] = &["relay", "several-nodes"];

fn lab() -> Option<Labs> {
    let labs = Labs::with_namespaces(User::Current)?;
    labs.ok("lab up --mode user --nodes 2");
    Some(labs)
}

fn compare_lab_run(arguments: &str, kinds: &[&str]) {
    let Some(labs) = lab() else { return };
    compare(&Launcher::new(&labs, &format!("lab run {arguments}")), kinds);
}

#[test]
fn run() {
    let Some(env) = TestEnv::mountable() else { return };
    if !can_unshare(User::Current) {
        return;
    }

    compare(&Launcher::new(&env, "run"), RELAY);
}

#[test]
fn lab_run() {
    compare_lab_run("1", RELAY);
}

#[test]
fn lab_run_with_log() {
    compare_lab_run("1 --log", RELAY);
}

#[test]
fn lab_run_with_shared_namespaces() {
    compare_lab_run("1 --shared-namespaces", RELAY);
}

#[test]
fn lab_run_without_sandbox() {
    compare_lab_run("1 --no-sandbox", &[]);
}

#[test]
fn lab_run_on_several_nodes() {
    compare_lab_run("all", SEVERAL_NODES);
}

#[test]
fn rust_lab() {
    if Labs::with_namespaces(User::Current).is_none() {
        return;
    }
    let env = TestEnv::new();
    let builder = uo2cb::lab::Lab::builder().program(env.program()).dir(env.path("lab"));
    let lab = builder.up("--mode user --nodes 1").unwrap();

    let command = lab.command(1, "env");
    compare(&Launcher::like(&env, &command), RELAY);
}

#[test]
fn run_in_the_shadow_fallback() {
    compare(&Launcher::new(&TestEnv::new(), "run").with_variable("UO2CB_FALLBACK", "force"), RELAY);
}

#[test]
fn lab_run_in_the_shadow_fallback() {
    let labs = Labs { env: TestEnv::new() };
    let mut up = labs.command("lab up --mode user --nodes 2");
    ok(up.env("UO2CB_FALLBACK", "force"));

    compare(&Launcher::new(&labs, "lab run 1 --shared-namespaces"), RELAY);
    compare(&Launcher::new(&labs, "lab run all"), SEVERAL_NODES);
}

#[test]
#[ignore = "host tier: needs root, to imitate a host without user namespaces"]
fn run_in_the_mounted_fallback() {
    if nobody_can_mount("the mounted fallback") {
        let env = TestEnv::owned_by_nobody();
        compare(&Launcher::restricted(&env, "run", Restriction::NoUserNamespaces), RELAY);
    }
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn lab_run_in_a_guest() {
    let Some(kernel) = kernel() else { return };
    let labs = Labs { env: TestEnv::new() };
    ok(labs.command("lab up --vm --mode user --nodes 2 --kernel-image").arg(kernel));

    compare(&Launcher::new(&labs, "lab run 1"), &["relay", "guest"]);
    compare(&Launcher::new(&labs, "lab run all"), &["relay", "guest", "several-nodes"]);
}

/// The supervisor, `lab run` and its helpers must not leave the killed processes to PID 1.
#[test]
fn a_killed_node_leaves_no_orphans() {
    let Some(labs) = lab() else { return };
    let kill_own_node = "uo2cb lab kill 1; exec sleep 1000";
    assert_eq!(cases::orphans_of(&Launcher::new(&labs, "lab run 1"), kill_own_node), "signal 9, 0 orphans");

    let traced = Labs { env: TestEnv::new() };
    ok(traced.command("lab up --mode user --nodes 1").env("UO2CB_FALLBACK", "force"));
    let launcher = Launcher::new(&traced, "lab run 1 --shared-namespaces");
    assert_eq!(cases::orphans_of(&launcher, kill_own_node), "signal 9, 0 orphans");
}

/// The first command is an ancestor of the sandbox that the node's commands share.
#[test]
fn the_shared_sandbox_has_few_processes_and_survives_sigterm() {
    let Some(labs) = lab() else { return };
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
#[test]
fn a_handled_signal_does_not_cut_the_output() {
    let Some(labs) = lab() else { return };
    let script = r#"mkfifo fifo; { until [ -e done ]; do sleep 0.1; done; sleep 4; grep -c x; } <fifo &
        "$@" sh -c 'finish() { yes x | head -n 50000; touch done; exit 0; }
            trap finish USR1; touch ready; while sleep 0.1; do :; done' >fifo &
        until [ -e ready ]; do sleep 0.1; done; kill -USR1 $!; wait"#;

    let mut command = Launcher::new(&labs, "lab run 1 --log").command(&["sh", "-c", script, "sh"], &[]);
    assert_eq!(ok(&mut command), "50000\n");
}

#[test]
fn a_reset_socket_is_an_empty_input() {
    let Some(labs) = lab() else { return };
    let (mut input, peer) = UnixStream::pair().unwrap();
    input.write_all(b"unread").unwrap();
    drop(peer);

    assert_eq!(ok(labs.command("lab run all -- cat").stdin(OwnedFd::from(input))), "");
}
