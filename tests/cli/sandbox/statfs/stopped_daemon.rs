//! statfs while the node's daemon is stopped.

use uo2cb_test_support::poll::TIMEOUT;

use super::Fixture;
use crate::common::kill;

/// A daemon stopped with SIGSTOP. Dropping this value resumes it, even if the test fails.
pub(super) struct Stopped(i32);

impl Stopped {
    pub(super) fn new(fixture: &Fixture) -> Self {
        let stopped = Self(fixture.env.pid());
        kill(stopped.0, libc::SIGSTOP);
        stopped
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        kill(self.0, libc::SIGCONT);
    }
}

fn check_while_stopped(fixture: &Fixture, rows: &[(&str, &str)]) {
    let _stopped = Stopped::new(fixture);
    for &(line, expected) in rows {
        // A call that accessed the tree would block until `timeout` killed it, and the output would be incomplete.
        let output = fixture.sh(&format!("timeout -s KILL {} {line}", TIMEOUT.as_secs()));
        assert_eq!(output, expected, "{line}");
    }
}

#[needs(Fuse)]
#[test]
fn stopped_daemon_does_not_block_statfs() {
    let fixture = Fixture::without_python();
    let rows = [
        ("stat -f -c %t config", "62656570\n"),
        ("stat -f / config/new/../.. >/dev/null && echo done", "done\n"),
        ("stat -f -c %t sysfs debugfs debugfs/o2hb/x/y", "62656572\n64626720\n64626720\n"),
    ];
    check_while_stopped(&fixture, &rows);
}

#[test]
#[ignore = "host tier: needs python3 and GNU df"]
fn stopped_daemon_does_not_block_direct_calls() {
    let fixture = Fixture::new();
    let rows = [
        ("./ask path config config/cluster config/cluster/c/node/n1/num", "62656570\n62656570\n62656570\n"),
        ("./ask path config/new/x config/cluster/../../config", "62656570\n62656570\n"),
        ("./ask path /proc config/cluster/new/../../../ask/x", "9fa0\nENOTDIR\n"),
        // The df of uutils would block, because it calls stat(2) on each mount point.
        ("df / >/dev/null && echo done", "done\n"),
        ("./ask descriptor config", "62656570\n"),
    ];
    check_while_stopped(&fixture, &rows);
}
