//! The options `--log` and `--trace`.

use std::fs;

use super::fixture::{require_root_sandbox, require_sandbox};
use crate::common::{User, for_each_user, text};

/// The sandbox has its own /run, which must not hide the log file.
#[test]
#[ignore = "host tier: needs root, to write to /run"]
fn a_log_below_run_is_written_on_the_host() {
    require_root_sandbox();

    let log = format!("/run/uo2cb-{}.log", std::process::id());
    // /var/run is a link to /run.
    let named = format!("/var{log}");

    let output = User::Current.run(&["--log", &named, "--", "logger", "hello"]);
    assert!(output.status.success(), "{output:?}");

    let logged = fs::read_to_string(&log).unwrap();
    fs::remove_file(log).unwrap();
    assert!(logged.contains("hello"), "missing `hello`: {logged}");
    assert!(logged.ends_with("stopped\n"), "does not end with `stopped`: {logged}");
}

fn trace_logs_each_operation_of_a_tool(user: User) {
    require_sandbox(user);

    let tool = "cd /sys/kernel/config/cluster; mkdir c; cat heartbeat_mode c/node/none; ls c; rmdir c/node";
    let output = user.run(&["--trace", "--", "sh", "-c", tool]);

    let stdout = text(&output.stdout);
    let stderr = text(&output.stderr);
    assert_eq!(stdout.lines().next(), Some("disk"), "{user:?}: {stderr}");
    let mut calls = stderr.lines().filter(|line| line.contains(" from pid "));
    for (call, program) in [
        ("mkdir cluster/c,", " (mkdir) uid "),
        ("read cluster/heartbeat_mode: \"disk\\n\",", " (cat) uid "),
        ("lookup cluster/c/node/none: no such entry (ENOENT),", " (cat) uid "),
        ("list cluster/c: \"heartbeat node fence_method ", " (ls) uid "),
        ("rmdir cluster/c/node: ", " (EPERM), "),
    ] {
        let found = calls.any(|line| line.contains(call) && line.contains(program));
        assert!(found, "{user:?}: {call} is missing or out of order:\n{stderr}");
    }
}
for_each_user!(trace_logs_each_operation_of_a_tool, needs(Fuse, Namespaces));

#[test]
fn a_log_on_a_standard_stream_is_rejected_with_advice_for_run() {
    for log in ["-", "/dev/stdout", "/dev/stderr"] {
        User::Current.expect_error(&["--log", log, "--", "true"], 2, "replace --log with --trace");
    }
}
