//! A caller that repeats a call cannot fill the log, and does not displace membership events.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;

use crate::common::TestEnv;

const CALLS: usize = 300;

/// Returns the JSON log of a node on which `calls` has run.
fn log_of(calls: impl FnOnce(&TestEnv)) -> String {
    let env = TestEnv::mountable();
    env.ok("mount config --heartbeat-mode user --log log --log-format json");
    env.create_cluster();
    calls(&env);
    env.ok("umount config");
    env.read("log")
}

/// How many messages the lines with `part` stand for. A summary line stands for all that were suppressed.
fn total_messages(log: &str, part: &str) -> usize {
    let mut total = 0;
    for line in log.lines().filter(|line| line.contains(part)) {
        let summary = line.split_once("suppressed ").and_then(|(_, rest)| rest.split(' ').next());
        total += summary.map_or(1, |count| count.parse::<usize>().unwrap());
    }
    total
}

#[needs(Fuse)]
#[test]
fn retries_of_ln_are_explained_once() {
    let log = log_of(|env| {
        env.link("n2");
        for attempt in 0..CALLS {
            let temporary = env.at(&format!("cluster/c/heartbeat/R/Cu{attempt:06}"));
            let error = symlink(env.at("cluster/c/node/n2"), temporary).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::PermissionDenied);
        }
    });

    // The line is written again only if this test was stalled between two attempts.
    let explained = log.lines().filter(|line| line.contains("`ln -sf` cannot replace")).count();
    assert!((1..5).contains(&explained), "{log}");
    assert!(log.lines().count() < 20, "{log}");
}

#[needs(Fuse)]
#[test]
fn varying_calls_are_limited_and_no_event_is_lost() {
    let log = log_of(|env| {
        for call in 0..CALLS {
            fs::create_dir(env.at(&format!("refused-{call}"))).unwrap_err();
            fs::write(env.at("cluster/c/fence_method"), ["panic\n", "reset\n"][call % 2]).unwrap();
            env.link("n2");
            env.unlink("n2");
        }
        fs::write(env.at("cluster/c/idle_timeout_ms"), "another-cause").unwrap_err();
        assert!(env.ok("status").contains(&format!("refused-{}", CALLS - 1)));
    });

    let count = |part: &str| log.lines().filter(|line| line.contains(part)).count();
    assert_eq!(count(r#""about":"node""#), 2 * CALLS, "{log}");
    assert!(log.contains("another-cause"), "{log}");
    for part in ["mkdir refused-", "Changing fence method"] {
        assert!(count(part) < CALLS / 3, "too many lines with {part}: {log}");
        assert_eq!(total_messages(&log, part), CALLS, "{part}: {log}");
    }
}

#[needs(Fuse)]
#[test]
fn a_trace_has_every_rejected_call() {
    let env = TestEnv::mountable();
    env.ok("mount config --heartbeat-mode user --log log --trace");
    env.create_cluster();
    env.link("n2");

    for attempt in 0..CALLS {
        fs::create_dir(env.at(&format!("cluster/extra{attempt}"))).unwrap_err();
    }
    for attempt in 0..CALLS {
        let temporary = env.at(&format!("cluster/c/heartbeat/R/Cu{attempt:06}"));
        symlink(env.at("cluster/c/node/n2"), temporary).unwrap_err();
    }
    env.ok("umount config");

    let log = env.read("log");
    for call in ["mkdir cluster/extra", "symlink cluster/c/heartbeat/R/Cu"] {
        assert_eq!(log.lines().filter(|line| line.contains(call)).count(), CALLS, "{call}");
    }
}

#[needs(Fuse)]
#[test]
fn text_log_limits_the_events_of_each_node() {
    let env = TestEnv::mountable();
    env.ok("mount config --heartbeat-mode user --log log");
    env.create_cluster();

    for _ in 0..CALLS {
        env.link("n2");
        env.unlink("n2");
    }
    env.link("n1");
    env.ok("umount config");

    let log = env.read("log");
    let lines: Vec<_> = log.lines().filter(|line| line.contains("o2hb: node n2 (2) ")).collect();
    assert!(lines.len() < CALLS / 3, "too many lines about n2: {log}");
    assert_eq!(total_messages(&log, "o2hb: node n2 (2) "), 2 * CALLS, "{log}");
    assert_eq!(log.matches("INFO  o2hb: node n1 (1) up in region R").count(), 1, "{log}");
    assert!(!log.contains("DEBUG"), "{log}");
}

#[needs(Fuse)]
#[test]
fn text_log_has_an_event_once_unless_the_mask_denies_it() {
    let env = TestEnv::mountable();
    fs::create_dir_all(env.path("sys")).unwrap();
    env.ok("mount config --sysfs sys --heartbeat-mode user --log log");
    env.create_cluster();

    for mask in ["allow", "deny", "off"] {
        fs::write(env.path("sys/fs/o2cb/logmask/HEARTBEAT"), mask).unwrap();
        env.link("n2");
        env.unlink("n2");
    }
    env.ok("umount config");

    let log = env.read("log");
    let events = log.lines().filter(|line| line.contains("o2hb: node n2 (2) down"));
    let levels: Vec<_> = events.filter_map(|line| line.split(' ').nth(1)).collect();
    assert_eq!(levels, ["DEBUG", "INFO"], "{log}");
}
