//! With a slow reader or a full disk, the log either delivers every line or reports how many it dropped.

use std::io;
use std::thread;
use std::time::Duration;

use super::fixture::require_sandbox;
use crate::common::small_pipe::{CALLS, small_pipe};
use crate::common::{User, assert_contains_all, text, until};

/// Checks that the trace is complete if its reader starts only `delay` after the command has exited.
fn trace_is_complete_after(delay: Duration) {
    require_sandbox(User::Current);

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
    assert_eq!(trace.matches(" mkdir cluster/c").count(), CALLS, "traced calls: {trace}");
    assert_eq!(trace.matches(" syslog message ").count(), 5, "syslog messages: {trace}");
}

#[needs(Fuse, Namespaces)]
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

#[needs(Fuse, Namespaces)]
#[test]
fn run_warns_if_the_disk_of_the_log_is_full() {
    require_sandbox(User::Current);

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
