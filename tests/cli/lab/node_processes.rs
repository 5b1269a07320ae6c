//! Processes started by `lab run` are killed with their node.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::process::Stdio;

use uo2cb_test_support::create_executable;

use crate::common::labs::Labs;
use crate::common::random_kill::MarkedProcesses;
use crate::common::{
    User, assert_contains_all, has_terminated, kill, kill_and_wait, ok, text, until, wait_for_exit,
};

/// The watcher is the process that kills the command when the node stops. The supervisor starts it from its own
/// executable.
#[needs(Fuse, Namespaces)]
#[test]
fn command_does_not_start_without_its_watcher() {
    let labs = Labs::of(User::Current);
    let copy = labs.path("copy");
    create_executable::copy(&labs.program(), &copy);
    ok(labs.external(&copy).args("lab up --mode user --nodes 1".split(' ')));

    fs::set_permissions(&copy, Permissions::from_mode(0o600)).unwrap();
    labs.fails("lab run 1 --no-sandbox -- touch ran", "cannot tie the command to the lifetime of n1: ");
    assert!(!labs.path("ran").exists());
}

/// The supervisor cannot kill the commands if it is killed itself.
#[needs(Fuse, Namespaces)]
#[test]
fn a_sandboxed_command_does_not_outlive_the_supervisor() {
    for fallback in ["never", "force"] {
        let labs = Labs::with_namespaces(User::Current);
        let started = MarkedProcesses::new(&labs);
        ok(labs.command("lab up --mode user --nodes 1").env("UO2CB_FALLBACK", fallback));
        let mut daemon = labs.command("lab run 1 --shared-namespaces -- setsid --fork sleep 600");
        assert!(started.spawn(&mut daemon).wait().unwrap().success());
        let mut running =
            started.spawn(labs.command("lab run 1 -- sh -c").arg("sleep 600 & : >started; wait"));
        until("the command has started", || labs.path("started").exists());

        labs.ok("lab pause 1");
        kill(labs.supervisor_pid(), libc::SIGKILL);
        assert_eq!(wait_for_exit(&mut running).signal(), Some(libc::SIGKILL), "{fallback}");
        until("all processes have exited", || started.all().is_empty());
    }
}

/// Killing a node also kills the children of its commands, even if the node is paused. A killed node or
/// supervisor leaves only files behind, which `lab down` or the next `lab up` removes.
#[needs(Fuse, Namespaces)]
#[test]
fn no_process_outlives_its_node_or_supervisor() {
    let labs = Labs::of(User::Current);
    for (paused, kill_supervisor) in [(false, false), (true, false), (false, true), (true, true)] {
        labs.ok("lab up --mode user --nodes 2");
        assert_eq!(labs.processes("lab").len(), 3);
        assert_eq!(labs.mounts().len(), 6);

        let mut command = labs.command("lab run 1 --no-sandbox -- sh -c");
        let script = "sleep 600 & echo $! >started.new; mv started.new started; wait";
        let mut running = command.arg(script).spawn().unwrap();
        until("the command has started a child", || labs.path("started").exists());
        let started = labs.read("started").trim().parse().unwrap();
        fs::remove_file(labs.path("started")).unwrap();

        if paused {
            labs.ok("lab pause 1");
        }
        if kill_supervisor {
            kill(labs.supervisor_pid(), libc::SIGKILL);
            until("the nodes exit with the supervisor", || labs.processes("lab").is_empty());
        } else {
            kill(labs.status("lab").nodes[0].lab.pid.unwrap() as i32, libc::SIGKILL);
            until("n1 is reported as killed", || labs.node(1).0 == "killed");
        }

        assert!(!running.wait().unwrap().success());
        until("the command's child has exited", || has_terminated(started));
        // The trees of a dead node are unmounted.
        assert_eq!(labs.mounts().len(), if kill_supervisor { 0 } else { 3 });

        if kill_supervisor && paused {
            labs.ok("lab up --mode user --nodes 1");
        }
        labs.ok("lab down");
        assert!(!labs.path("lab").exists());
        assert!(labs.mounts().is_empty());
    }
}

/// The command must fail as if it had been killed with the node.
#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn starting_command_fails_if_its_node_is_killed() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 1");

    for _ in 0..10 {
        let start =
            || labs.command("lab run 1 --no-sandbox -- sleep 600").stderr(Stdio::piped()).spawn().unwrap();
        let mut starting: Vec<_> = (0..3).map(|_| start()).collect();
        let mut killing = labs.command("lab kill 1").spawn().unwrap();
        starting.extend((0..3).map(|_| start()));
        assert!(killing.wait().unwrap().success());

        for command in starting {
            let output = command.wait_with_output().unwrap();
            let why = text(&output.stderr);
            assert!(!output.status.success(), "{why}");
            assert!(!why.contains("No such process"), "{why}");
        }

        labs.ok("lab start 1");
    }
}

/// A dead node can leave a stale mount behind, because the supervisor's unmount can time out on an overloaded
/// host.
#[needs(Fuse, Namespaces)]
#[test]
fn a_node_starts_on_top_of_a_stale_mount() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 1");
    labs.ok("lab kill 1");
    labs.ok("mount lab/n1");
    kill_and_wait(labs.pid_at("lab/n1"), libc::SIGKILL);

    labs.ok("lab start 1");
    assert_eq!(labs.mounts().len(), 3);
}

#[needs(Fuse, Namespaces)]
#[test]
fn commands_accept_lists_of_nodes() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 3");
    let states = || [1, 2, 3].map(|num| labs.node(num).0);

    labs.ok("lab kill 1, 2");
    assert_eq!(states(), ["killed", "killed", "up"]);
    labs.ok("lab kill n1,n2");

    labs.ok("lab start 1,n2");
    labs.ok("lab stop n2 3");
    assert_eq!(states(), ["up", "stopped", "stopped"]);
    labs.ok("lab stop 2");
    labs.ok("lab start 2");

    ok(labs.command("lab wait steady R --on").arg("n1, 2"));
    labs.fails("lab wait steady R --on 1,3", "cannot query n3 (state: stopped)");

    // On the timeline, a killed node's last state must end at the time of the kill, although the node cannot
    // log that it was killed.
    labs.ok("lab down --timeline page");
    assert_contains_all(
        &labs.read("page"),
        &[
            "<td>lab</td><td>fault injected: n1 killed</td>",
            "; until: n1 killed",
            "<td>lab</td><td>n1 started</td>",
        ],
    );
}

/// A real power switch also completes a request after the requesting node has died.
#[needs(Fuse, Namespaces)]
#[test]
fn delayed_kill_outlives_the_requesting_node() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 3 --mode user");

    let mut fence = labs.command("lab run 1 -- uo2cb lab kill --after 2s 2").spawn().unwrap();
    until("the kill has been requested", || labs.read("lab/lab.log").contains("n2 killed by n1 in 2s"));
    labs.ok("lab kill 1");
    fence.wait().unwrap();
    until("n2 is killed although n1 has died", || labs.node(2).0 == "killed");

    labs.ok("lab kill 3 --after 100ms");
    assert_eq!(labs.node(3).0, "killed", "the command returns after the kill");
}
