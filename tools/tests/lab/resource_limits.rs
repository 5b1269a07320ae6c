//! A node or lab that reports a successful start must work, however low its descriptor limit is.

use uo2cb_test_support::port::reserve;

use crate::common::labs::Labs;
use crate::common::{User, text};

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
        assert!(!labs.run(query).status.success(), "{files} descriptors: nothing is left");
    }
}

#[test]
fn mount_succeeds_only_with_enough_descriptors() {
    let Some(labs) = Labs::of(User::Current) else { return };
    let port = reserve();
    let cluster = format!("--heartbeat-mode user --nodes n1=127.0.0.1:{port} --local n1 --region R");
    assert_start_result_is_accurate(&labs, &format!("mount config {cluster}"), "status", "umount config");
}

#[test]
#[ignore = "host tier: takes a minute"]
fn lab_up_succeeds_only_with_enough_descriptors() {
    let Some(labs) = Labs::of(User::Current) else { return };
    assert_start_result_is_accurate(&labs, "lab up --mode user --nodes 6", "lab status", "lab down");
}
