//! A node or lab that reports a successful start must work, however low its descriptor limit is. A start that
//! fails for lack of descriptors or memory must not blame the host's setup.

use uo2cb_test_support::port::reserve;
use uo2cb_test_support::restriction::deny_calls;

use crate::common::labs::Labs;
use crate::common::{User, expect_error, for_each_user, require_file, text};

#[track_caller]
fn assert_host_is_not_blamed(stderr: &str) {
    for advice in ["modprobe", "container", "as root", "package", "fallback", "`uo2cb run`"] {
        assert!(!stderr.contains(advice), "{stderr}");
    }
}

/// Runs `start` with an increasing descriptor limit until it succeeds. `query` must fail after each failed
/// start, and succeed after the successful one.
fn assert_start_result_is_accurate(labs: &Labs, start: &str, query: &str, stop: &str) {
    // With fewer than 8 descriptors, the binary cannot run at all.
    for files in 8.. {
        let started = labs.shell(&format!("ulimit -n {files}; exec \"$0\" {start}")).output().unwrap();
        let stderr = text(&started.stderr);
        if started.status.success() {
            assert_eq!(stderr, "", "{files} descriptors");
            labs.ok(query);
            labs.ok(stop);
            return;
        }

        assert!(stderr.starts_with("uo2cb: "), "{files} descriptors: {stderr}");
        assert_eq!(stderr.lines().count(), 1, "{files} descriptors: {stderr}");
        assert_host_is_not_blamed(&stderr);
        assert!(!labs.run(query).status.success(), "{files} descriptors: nothing is left");
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn mount_succeeds_only_with_enough_descriptors() {
    let labs = Labs::of(User::Current);
    let port = reserve();
    let cluster = format!("--heartbeat-mode user --nodes n1=127.0.0.1:{port} --local n1 --region R");
    assert_start_result_is_accurate(&labs, &format!("mount config {cluster}"), "status", "umount config");
}

#[test]
#[ignore = "host tier: takes a minute"]
fn lab_up_succeeds_only_with_enough_descriptors() {
    let labs = Labs::of(User::Current);
    assert_start_result_is_accurate(&labs, "lab up --mode user --nodes 6", "lab status", "lab down");
}

fn run_without_descriptors_does_not_blame_the_host(user: User) {
    let labs = Labs::with_namespaces(user);

    for files in 4..12 {
        let mut run = labs.external("env");
        run.args(user.prefix()).args(["prlimit", &format!("--nofile={files}")]);
        let output = run.arg(labs.program()).args(["run", "--", "true"]).output().unwrap();

        assert!(!output.status.success(), "{files} descriptors");
        assert_host_is_not_blamed(&text(&output.stderr));
    }
}
for_each_user!(run_without_descriptors_does_not_blame_the_host, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn run_without_memory_for_namespaces_does_not_blame_the_host() {
    let labs = Labs::with_namespaces(User::Current);
    let mut run = labs.command("run -- true");
    deny_calls(&mut run, [libc::SYS_unshare], libc::ENOMEM);

    assert_host_is_not_blamed(&expect_error(&mut run, 125, "Cannot allocate memory"));
}

#[test]
#[ignore = "host tier: needs strace"]
fn a_shortage_is_not_reported_as_missing_fuse() {
    let labs = Labs::with_namespaces(User::Current);
    require_file("/usr/bin/strace");

    for (errno, reason) in [
        ("EMFILE", "Too many open files"),
        ("ENFILE", "Too many open files in system"),
        ("ENOMEM", "Cannot allocate memory"),
    ] {
        for (command, status) in [("mount config", 1), ("run -- true", 125), ("lab up", 1)] {
            let strace = format!("strace -f -o /dev/null -P /dev/fuse -e inject=openat:error={errno}");
            let mut shell = labs.shell(&format!("exec {strace} \"$0\" {command}"));

            let stderr = expect_error(&mut shell, status, &format!("cannot open /dev/fuse: {reason}"));
            assert_host_is_not_blamed(&stderr);
        }
    }
}
