//! Commands on a node control its membership, share its state, and die with it.

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::process::{Command, Stdio};

use uo2cb_test_support::poll::until_some;

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, for_each_user, kill, ok, processes, text, until};

/// Acts as the agent of a cluster stack.
fn links_control_membership(user: User) {
    let labs = Labs::of(user);
    labs.ok("lab up --mode user");
    for node in 1..=3 {
        labs.sh(node, "for n in 1 2 3; do ln -s $PWD/node/n$n heartbeat/R/n$n; done");
    }
    labs.ok("lab wait connected n1 --on 2");

    let mut running = labs.command("lab run 3 -- sh -ec");
    let mut running = running.arg("echo here; sleep 600").stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(running.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    labs.ok("lab kill 3");
    assert!(!running.wait().unwrap().success(), "the command dies with its node");

    for node in 1..=2 {
        labs.sh(node, "rm heartbeat/R/n3");
    }
    labs.ok("lab wait down n3 --timeout 0");
    assert_eq!(labs.sh(1, "ls heartbeat/R"), "n1\nn2\n");
    assert_eq!(labs.sh(1, "hostname"), "n1\n");
    let status = labs.ok("lab status");
    assert!(!status.contains("FAIL"), "a dead node need not be linked: {status}");

    labs.sh(1, "rm heartbeat/R/n2");
    let status = labs.ok("lab status");
    let violation = "\nFAIL  live node evicted [live-eviction]: n1 removed n2 from region R while n2 was still a live member (at 20";
    assert!(status.contains(violation), "{status}");

    labs.expect_exit("lab run 1 -- false", 1);
    labs.expect_exit("lab run 1 --no-sandbox -- /none", 127);
    let plain = labs.ok("lab run 2 --no-sandbox -- env");
    assert!(plain.contains(&format!("UO2CB_MOUNT={}", labs.path("lab/n2").display())), "{plain}");
    labs.ok("lab down");
}
for_each_user!(links_control_membership, needs(Fuse, Namespaces));

/// Finds the process that kills `command` of `lab run --no-sandbox` when its node exits.
fn find_watcher(command: u32) -> i32 {
    let is_watcher =
        |pid: &i32| processes::cmdline(*pid).trim_end().ends_with(&format!("watch-node {command}"));
    until_some("the process that watches the command", || processes::all().find(is_watcher))
}

/// Whether a `cat` runs in the test's directory.
fn is_cat_running(labs: &Labs) -> bool {
    let is_cat = |pid| processes::cmdline(pid).trim_end().trim_start_matches("/bin/") == "cat";
    let is_here = |pid| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == labs.dir.path());
    processes::all().any(|pid| is_cat(pid) && is_here(pid))
}

/// A command must die with its node even if the process that watches the node for it cannot act.
#[needs(Fuse, Namespaces)]
#[test]
fn commands_are_killed_with_their_node() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 2");

    for args in ["lab run 1 -- cat", "lab run 1 --no-sandbox -- /bin/cat"] {
        let mut command = labs.command(args);
        let mut running = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut input = running.stdin.take().unwrap();
        let mut output = BufReader::new(running.stdout.take().unwrap());
        writeln!(input, "here").unwrap();
        output.read_line(&mut String::new()).unwrap();

        // With a sandbox, `lab run` itself watches the node.
        let pid = running.id().try_into().unwrap();
        if args.contains("--no-sandbox") {
            kill(find_watcher(running.id()), libc::SIGKILL);
        } else {
            kill(pid, libc::SIGSTOP);
        }
        labs.ok("lab kill 1");
        until("the command is dead", || !is_cat_running(&labs));

        kill(pid, libc::SIGCONT);
        assert!(!running.wait().unwrap().success(), "{args}");
        labs.ok("lab start 1");
    }

    // `lab start` reports an error if the node is killed while it starts.
    labs.ok("lab kill 1");
    let starting = labs.command("lab start 1").stderr(Stdio::piped()).spawn().unwrap();
    until("n1 is starting", || labs.node(1).0 == "starting" || labs.node(1).0 == "up");
    let killed = labs.run("lab kill 1");
    let output = starting.wait_with_output().unwrap();

    assert!(killed.status.success(), "{killed:?}");
    if !output.status.success() {
        assert_contains_all(&text(&output.stderr), &["n1 was killed"]);
    }
}

/// n1 must have the files of the host's /etc/default, except those that this user may not read.
fn assert_etc_default_is_a_copy(labs: &Labs) {
    let names =
        |out: String| out.lines().filter(|name| *name != "o2cb").map(str::to_owned).collect::<Vec<_>>();
    let mut outside = names(ok(Command::new("ls").arg("/etc/default")));
    outside.retain(|name| {
        !fs::File::open(format!("/etc/default/{name}"))
            .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    });

    assert_eq!(names(labs.ok("lab run 1 -- ls /etc/default")), outside);
}

#[needs(Fuse, Namespaces)]
#[test]
fn commands_on_a_node_share_its_state() {
    let labs = Labs::of(User::Current);
    // An ordinary user's node has an IPC namespace only if the lab runs in a user namespace, as it does with
    // `--net`.
    let net = if User::Current.is_root() { "" } else { "--net namespaces" };
    labs.ok(&format!("lab up --mode user --nodes 1 {net} --set idle_timeout_ms=7000"));

    let semaphores = || labs.ok("lab run 1 -- ipcs -s").lines().filter(|line| line.starts_with("0x")).count();
    labs.ok("lab run 1 -- ipcmk -S 1");
    assert_eq!(semaphores(), 1);

    assert_etc_default_is_a_copy(&labs);
    assert_contains_all(&labs.ok("lab run 1 -- cat /etc/default/o2cb"), &["O2CB_IDLE_TIMEOUT_MS=7000\n"]);

    let remount =
        "umount /sys/kernel/config; mount -t configfs none /sys/kernel/config; ls /sys/kernel/config";
    assert_eq!(labs.sh(1, &format!("cd /; {remount}")), "cluster\n");

    labs.ok("lab stop 1");
    labs.ok("lab start 1");
    assert_eq!(semaphores(), 0, "a reboot removes the semaphores");

    let mut stops = [0; 2].map(|_| labs.command("lab stop 1").spawn().unwrap());
    assert!(stops.iter_mut().any(|stop| stop.wait().unwrap().success()), "both concurrent stops failed");
    assert_eq!(labs.node(1).0, "stopped");
}
