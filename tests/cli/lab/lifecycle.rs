//! How a lab starts and stops, and what it does with its directory.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::process::Stdio;
use std::thread;

use rustix::fs::{FlockOperation, flock};
use uo2cb::protocol::LabNodeState;
use uo2cb_test_support::port::reserve;

use crate::common::labs::{Labs, O2CB_TIMEOUTS};
use crate::common::terminal::Terminal;
use crate::common::{User, assert_contains_all, has_terminated, kill, text, until};

#[needs(Fuse, Namespaces)]
#[test]
fn labs_run_in_parallel() {
    let labs = Labs::of(User::Current);
    let start = |dir: &str| {
        let mut command = labs.command(&format!("lab --dir {dir} up --mode user"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };

    // Two of the labs have the same directory.
    let all = ["a", "b", "b", "c"].map(start).map(|child| child.wait_with_output().unwrap());
    let failed: Vec<_> = all.iter().filter(|output| !output.status.success()).collect();
    assert_eq!(failed.len(), 1, "{failed:?}");
    let why = text(&failed[0].stderr);
    assert_eq!(why.lines().count(), 1, "{why}");
    assert!(why.contains("a lab is already running"), "{why}");

    let address = |dir: &str| labs.status(dir).nodes[0].lab.address.clone();
    assert_ne!(address("a"), address("b"));
    assert_ne!(address("b"), address("c"));
    assert_ne!(address("c"), address("a"));

    labs.ok("lab --dir a down");
    assert_eq!(labs.status("b").nodes[2].lab.state, LabNodeState::Up);

    labs.ok("lab --dir b down --keep");
    assert!(labs.path("b/n1.log").exists());

    labs.write("b/R.disk", "");
    let why = "b/R.disk: `lab up` would delete this file as a leftover of the previous lab";
    labs.fails("lab --dir b up --disk b/R.disk", why);
    labs.fails("lab --dir c down --timeline c/n9.log", "c/n9.log: this file would be removed with the lab");

    labs.ok("lab --dir b up --mode user --nodes 1");
    assert!(!labs.path("b/n2.log").exists(), "`lab up` removes the old logs");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_lab_dies_with_its_parent() {
    let labs = Labs::of(User::Current);
    for start in ["UP --die-with-parent", "out=$(UP --die-with-parent 2>&1; :)", "UP --owner $$"] {
        let start = start.replace("UP", "\"$1\" lab up --mode user");
        labs.write("job", format!("{start} && \"$1\" lab run 1 -- true && kill -9 $$"));
        let mut job =
            labs.shell("exec sh job \"$0\"").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        assert_eq!(job.wait().unwrap().code(), None, "{start}");

        until("the lab has exited", || labs.processes("lab").is_empty());
        assert!(labs.mounts().is_empty(), "{:?}", labs.mounts());
        let reason = format!("its owner, sh (pid {}), has exited", job.id());
        labs.fails("lab status", &reason);
        assert_contains_all(&labs.read("lab/lab.log"), &[&reason]);
        labs.ok("lab down");
    }
}

/// Without its directory, a lab can no longer be reached.
#[needs(Fuse, Namespaces)]
#[test]
fn lab_stops_when_its_directory_is_removed() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 2");
    let supervisor = labs.supervisor_pid();

    // rm fails because it cannot remove the mounted trees.
    assert!(!labs.external("rm").args(["-rf", "lab"]).output().unwrap().status.success());

    until("the lab has exited", || has_terminated(supervisor));
    assert!(labs.mounts().is_empty(), "{:?}", labs.mounts());

    labs.ok("lab up --mode user --nodes 1");
    labs.fails("lab disk-fault 1 eio", "this lab has no disks");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_lab_heartbeats_on_the_users_disk() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("format shared");
    labs.ok(&format!("lab up --nodes 1 --disk shared {O2CB_TIMEOUTS}"));
    assert_contains_all(&labs.ok("dump shared --once"), &["\n1     written"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_directory_is_private_only_while_the_lab_runs() {
    let labs = Labs::of(User::Current);
    // An interrupted `lab up` may leave `lab.json.new` behind. That file does not count as a lab.
    fs::create_dir_all(labs.path("begun")).unwrap();
    labs.write("begun/lab.json.new", "{");
    let mode = |dir: &str| fs::metadata(labs.path(dir)).unwrap().permissions().mode() & 0o7777;
    let before = mode("begun");

    labs.ok("lab --dir begun up --mode user --nodes 1");
    assert_eq!(mode("begun") & 0o777, 0o700, "other users cannot enter the trees or lock the directory");
    labs.ok("lab --dir begun down --keep");
    assert_eq!(mode("begun"), before, "the directory's mode is restored");

    fs::set_permissions(labs.path("begun"), Permissions::from_mode(0o2750)).unwrap();
    labs.ok("lab --dir begun up --mode user --nodes 1");
    assert_eq!(mode("begun"), 0o700, "the mode of a running lab's directory");

    // The directory's original mode is restored even after the supervisor is killed.
    kill(labs.status("begun").pid as i32, libc::SIGKILL);
    until("the nodes have exited", || labs.processes("begun").is_empty());
    labs.ok("lab --dir begun up --mode user --nodes 1");
    labs.ok("lab --dir begun down");
    assert_eq!(mode("begun"), 0o2750, "the directory's mode is {:o} instead of 2750", mode("begun"));
}

/// The test imitates a killed supervisor whose last thread has not exited yet.
#[needs(Fuse, Namespaces)]
#[test]
fn a_connection_that_closes_without_an_answer_is_no_lab() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 1");
    labs.ok("lab down --keep");
    labs.write("lab/lab.json", r#"{"made": true, "version": 1}"#);
    let lock = File::open(labs.path("lab")).unwrap();
    flock(&lock, FlockOperation::LockExclusive).unwrap();
    let listener = UnixListener::bind(labs.path("lab/keeper")).unwrap();
    let exit = thread::spawn(move || drop((listener.accept(), listener, lock)));

    labs.ok("lab up --mode user --nodes 1");

    exit.join().unwrap();
    labs.fails("lab up --mode user --nodes 1", "a lab is already running");
}

#[needs(Fuse, Namespaces, "/usr/bin/script")]
#[test]
fn slow_commands_show_progress_on_a_terminal() {
    let labs = Labs::requiring("/usr/bin/script");
    labs.ok("format shared");
    let program = labs.quoted_program();
    let node = format!("mount config --nodes n=127.0.0.1:{} --local n --region R=shared", reserve());
    let commands = [("lab up --nodes 1", "starting 1 node ... "), (&node, "waiting until R is steady ... ")];

    let terminals = commands.map(|(args, what)| (Terminal::new(&labs, &format!("{program} {args}")), what));
    for (terminal, what) in terminals {
        until("the elapsed time is printed", || terminal.output().contains(what));
        let end = ["\r\x1b[K1 node is up", "\r\x1b[Kmounted on "];
        until("the command has finished", || end.iter().any(|end| terminal.output().contains(end)));
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn global_heartbeat_is_written_to_cluster_conf() {
    let labs = Labs::of(User::Current);
    labs.ok(&format!("lab --dir global up --nodes 1 --fast-clock {O2CB_TIMEOUTS},mode=global"));
    assert_contains_all(&labs.read("global/cluster.conf"), &["heartbeat_mode = global"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_parents_of_the_directory_are_created_and_remain() {
    let labs = Labs::of(User::Current);

    labs.ok("lab up --nodes 1 --mode user --die-with-parent --dir out/labs/one");
    labs.ok("lab down --dir out/labs/one");

    assert_eq!(fs::read_dir(labs.path("out/labs")).unwrap().count(), 0);
}

fn a_mount_point_without_a_visible_tree_is_read_only(user: User) {
    let labs = Labs::with_namespaces(user);
    let mode = |path| fs::metadata(labs.path(path)).unwrap().permissions().mode() & 0o777;

    // Only root sees the trees of a lab with network namespaces.
    if !user.is_root() {
        labs.ok("lab up --nodes 1 --mode user --net namespaces");
        assert_eq!([mode("lab/n1"), mode("lab/n1.sys"), mode("lab/n1.debug")], [0o555; 3]);
        labs.ok("lab down");
    }

    // fusermount3 needs a writable directory.
    labs.ok("lab up --nodes 1 --mode user");
    labs.ok("lab kill 1");
    assert_eq!(mode("lab/n1"), if user.is_root() { 0o555 } else { 0o755 });

    labs.ok("lab start 1");
    labs.ok("status --mount lab/n1");
}
crate::common::for_each_user!(a_mount_point_without_a_visible_tree_is_read_only, needs(Fuse, Namespaces));
