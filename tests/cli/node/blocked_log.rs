//! A node whose log has no reader still stops, and reports how many lines it has dropped.

use std::{fs, io};

use crate::common::small_pipe::{CALLS, small_pipe};
use crate::common::{Daemon, TestEnv};

#[needs(Fuse)]
#[test]
fn mount_stops_despite_a_blocked_log_and_counts_the_dropped_lines() {
    let env = TestEnv::mountable();
    let (reader, writer) = small_pipe();
    let mut daemon = Daemon::spawn(env, "--trace", |command| _ = command.stderr(writer));
    daemon.wait_until_ready();

    for call in 0..CALLS {
        fs::metadata(daemon.env.at(&format!("missing-{call}"))).unwrap_err();
    }
    daemon.env.ok("umount config");
    assert!(daemon.wait_for_exit().success());

    let log = io::read_to_string(reader).unwrap();
    let count =
        |line: &str| line.split_once(" messages were dropped")?.0.rsplit(' ').next()?.parse::<usize>().ok();
    let dropped: usize = log.lines().filter_map(count).sum();
    // The `+ 1` is the log message `stopping`, which is also dropped.
    assert_eq!(log.matches("lookup missing-").count() + dropped, CALLS + 1, "{log}");
    assert!(log.ends_with(" stopped\n"), "{log}");
}
