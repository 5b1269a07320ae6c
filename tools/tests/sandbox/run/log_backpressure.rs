//! With a slow reader or a full disk, the log either delivers every line or reports how many it dropped.

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::thread;
use std::time::Duration;

use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};

use super::can_run;
use crate::common::{Daemon, TestEnv, User, assert_contains_all, text, until};

/// Enough log lines to fill a [`small_pipe`] several times.
const CALLS: usize = 200;

fn small_pipe() -> (File, OwnedFd) {
    let (reader, writer) = pipe_with(PipeFlags::CLOEXEC).unwrap();
    fcntl_setpipe_size(&writer, 4096).unwrap();
    (reader.into(), writer)
}

/// Checks that the trace is complete if its reader starts only `delay` after the command has exited.
fn trace_is_complete_after(delay: Duration) {
    if !can_run(User::Current) {
        return;
    }
    let script = format!(
        r#"mkdir "/sys/kernel/config/cluster/c$_" and rmdir "/sys/kernel/config/cluster/c$_" or die for 1 .. {CALLS};
           use Socket; socket(LOG, AF_UNIX, SOCK_DGRAM, 0) or die;
           send(LOG, "<30>syslog message $_", 0, pack_sockaddr_un("/dev/log")) or die for 1 .. 5;
           mkdir "done""#
    );
    let (env, mut command) = User::Current.command(&["--trace", "--", "perl", "-e", &script]);
    let (reader, writer) = small_pipe();
    let mut run = command.stderr(writer).spawn().unwrap();
    drop(command);
    until("the command has run", || env.path("done").exists() || run.try_wait().unwrap().is_some());
    thread::sleep(delay);
    let trace = io::read_to_string(reader).unwrap();
    assert!(run.wait().unwrap().success(), "{trace}");
    let counts = [" mkdir cluster/c", " syslog message "].map(|line| trace.matches(line).count());
    assert_eq!(counts, [CALLS, 5], "{trace}");
}

#[test]
fn run_delivers_the_whole_trace_to_a_slow_reader() {
    trace_is_complete_after(Duration::from_secs(3));
}

/// The sandbox normally kills a daemon that takes longer than 15 s to stop. It must not do so while the
/// daemon is waiting for the reader of its log.
#[test]
#[ignore = "host tier: needs 17 seconds"]
fn run_does_not_kill_a_daemon_that_waits_for_the_reader() {
    trace_is_complete_after(Duration::from_secs(17));
}

#[test]
fn mount_stops_despite_a_blocked_log_and_counts_the_dropped_lines() {
    let Some(env) = TestEnv::mountable() else { return };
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

#[test]
fn run_warns_if_the_disk_of_the_log_is_full() {
    if !can_run(User::Current) {
        return;
    }
    let script = r#"use Socket; socket(LOG, AF_UNIX, SOCK_DGRAM, 0) or die;
                    send(LOG, "message", 0, pack_sockaddr_un("/dev/log")) or die for 1 .. 3; exit 7"#;
    let output = User::Current.run(&["--log", "/dev/full", "--", "perl", "-e", script]);
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert_contains_all(
        &text(&output.stderr),
        &[
            " log messages were dropped because /dev/full is not writable: No space left on device",
            "uo2cb: 3 syslog messages were dropped because the log is not writable: No space left on device",
        ],
    );
}
