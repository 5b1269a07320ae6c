//! A lab command that did not do its job must not exit with 0.

use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::os::unix::net::UnixDatagram;

use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::common::labs::Labs;
use crate::common::{TestEnv, User, assert_contains_all, fails, has_terminated, ok, text, until};

#[needs(Fuse, Namespaces)]
#[test]
fn a_failed_request_is_reported() {
    let labs = Labs::of(User::Current);
    labs.ok("lab --panic-at observer up --mode user");
    let states = || [1, 2, 3].map(|node| labs.node(node).0);

    // Every argument is checked before anything happens.
    for request in ["kill 1,9", "stop 1,9", "pause 1,9", "run 1,9 -- touch ran", "run 9 -- true"] {
        labs.fails(&format!("lab {request}"), "unknown node n9; the lab has nodes n1 to n3");
    }
    assert!(!labs.path("ran").exists());
    assert!(!labs.path("lab/n9.data").exists());
    for (page, why) in
        [(".", "Is a directory"), ("new/", "No such file"), ("lab/lab.log/page", "lab.log/page: ")]
    {
        labs.fails(&format!("lab down --timeline {page}"), why);
    }
    assert_eq!(states(), ["up", "up", "up"]);

    let uuid = "0123456789ABCDEF0123456789ABCDEF";
    let missing = format!("n1: region {uuid} does not exist (regions: R)");
    labs.fails(&format!("lab wait down n2 {uuid} --on 1 --timeout 0"), &missing);

    let script = "\"$0\" lab run 1,2 --no-sandbox -- sh -c '[ $UO2CB_NODE = n2 ] || echo x' >/dev/full";
    fails(&mut labs.shell(script), 125, "No space");

    // `umount --all` must report the two things that it cannot stop here: the lab, and a socket that it
    // cannot connect to.
    DirBuilder::new().recursive(true).mode(0o700).create(labs.run_dir()).unwrap();
    let _socket = UnixDatagram::bind(labs.run_dir().join("7.sock")).unwrap();
    let output = labs.run("umount --all");
    assert_eq!(output.status.code(), Some(1));
    let errors = text(&output.stderr);
    assert_contains_all(&errors, &["7.sock: cannot reach the daemon", "stop it with `uo2cb lab down`"]);

    // The request to kill n2 fails, but n3 must still be killed.
    labs.expect_error("lab --panic-at request-n2 kill 2,3", 1, "uo2cb: lab kill: n2, n3: a thread panicked");
    assert_eq!(states(), ["up", "up", "killed"]);

    // The symlink below makes the supervisor's observer panic (`--panic-at observer`). The supervisor must
    // then exit. Otherwise it would miss violations and report that there were none.
    let supervisor = labs.supervisor_pid();
    let cluster = labs.path("lab/n1/cluster/c");
    // The node may exit before it replies.
    let _ = symlink(cluster.join("node/n1"), cluster.join("heartbeat/R/n1"));
    until("the supervisor has exited", || has_terminated(supervisor));
    assert!(!labs.run("lab status").status.success());
}

#[needs(Fuse, Namespaces)]
#[test]
fn incomplete_logs_are_reported() {
    let labs = Labs::of(User::Current);
    // With SIGXFSZ ignored, a file size limit makes writes fail as a full disk does.
    ok(&mut labs.shell("trap '' XFSZ; exec \"$0\" lab up --mode user --nodes 2"));
    assert_eq!(labs.status("lab").log_error, None);

    let limit = Rlimit { current: Some(0), maximum: Some(0) };
    prlimit(Pid::from_raw(labs.supervisor_pid()), Resource::Fsize, limit).unwrap();
    labs.ok("lab kill 2");

    let why = "logs are incomplete: cannot write lab.log";
    assert_contains_all(&labs.ok("lab status"), &[&format!("{why}: File too large")]);
    labs.fails("lab down --timeline page", &format!("the lab is down, but its {why}"));
    assert!(labs.path("page").exists());
    assert!(!labs.path("lab").exists());
}

#[needs(Fuse, Namespaces)]
#[test]
fn an_incomplete_node_log_is_reported() {
    let labs = Labs::of(User::Current);
    let start_with_full_log = || {
        labs.ok("lab up --mode user --nodes 2");
        let node = labs.status("lab").nodes[1].lab.pid.unwrap();
        let limit = Rlimit { current: Some(0), maximum: Some(0) };
        prlimit(Pid::from_raw(node as i32), Resource::Fsize, limit).unwrap();
    };
    let why = "logs are incomplete: cannot write n2.log: File too large";

    // The error must outlast the node.
    start_with_full_log();
    labs.ok("lab stop 2");
    assert_contains_all(&labs.ok("lab status"), &[why]);
    labs.fails("lab down --timeline page", why);

    // The node loses only the lines about its shutdown.
    start_with_full_log();
    labs.fails("lab down --keep", why);
}

#[test]
fn output_to_a_full_disk_is_a_failure() {
    let env = TestEnv::new();
    for args in ["--help", "--version", "help lab", "help labs", "examples stack.py", "completions bash"] {
        let mut command = env.shell(&format!("exec \"$0\" {args} >/dev/full"));
        fails(&mut command, 1, "cannot write to standard output: No space left on device");
    }
}
