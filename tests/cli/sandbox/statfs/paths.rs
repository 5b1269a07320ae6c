//! Path resolution: statfs(2) is emulated for all paths that resolve into a tree, and for no others.

use std::fs;
use std::os::unix::fs::symlink;

use super::{CONFIGFS, Fixture};

#[needs(Fuse)]
#[test]
fn every_path_into_the_tree_is_emulated() {
    let fixture = Fixture::without_python();
    let dir = fs::canonicalize(fixture.env.dir.path()).unwrap();
    let dir = dir.to_str().unwrap();
    symlink("config", fixture.env.path("relative")).unwrap();
    symlink(format!("{dir}/config/cluster"), fixture.env.path("absolute")).unwrap();
    symlink("/proc/self/cwd/relative", fixture.env.path("magic")).unwrap();
    fixture.env.link("n1");

    let stat = |path: &str| format!("stat -f -c %t {path}");
    for line in [
        stat("config"),
        stat("config/"),
        stat("./config/."),
        stat(&format!("{dir}/config")),
        stat(&format!("/..//{dir}/./config/../config")),
        stat("config/cluster/c/node/n1/num"),
        stat("config/cluster/c/heartbeat/R/n1"),
        stat("config/cluster/../cluster/c"),
        stat("relative"),
        stat("relative/cluster"),
        stat("absolute/c"),
        stat("absolute/.."),
        stat("magic"),
        "cd config; stat -f -c %t .".into(),
        "cd config; stat -f -c %t cluster".into(),
        "cd config/cluster; stat -f -c %t ..".into(),
        "cd config/cluster/c/node; stat -f -c %t ../../..".into(),
        "cd config/cluster; stat -f -c %t ../../config".into(),
        stat("/dev/fd/5 5<config"),
        stat("/proc/self/fd/5/../cluster 5<config/cluster"),
        stat("/proc/thread-self/cwd/config"),
        "cd config; stat -f -c %t /proc/self/cwd".into(),
        format!("sleep 600 & {}; kill $!", stat("/proc/$!/cwd/config")),
    ] {
        assert_eq!(fixture.sh(&line), CONFIGFS, "{line}");
    }
}

#[needs(Fuse)]
#[test]
fn other_paths_are_not_affected() {
    let fixture = Fixture::without_python();
    symlink("loop", fixture.env.path("loop")).unwrap();

    for line in [
        "stat -f /",
        "stat -f .",
        "stat -f config/..",
        "cd config; stat -f ..",
        "cd config/cluster; stat -f ../..",
        "cd config/cluster; stat -f ../../ask",
        "stat -f config/cluster/c/../../..",
        "stat -f config/../missing",
        "stat -f config/../ask/",
        "stat -f config/../ask/x",
        "stat -f loop",
        "stat -f missing",
        "stat -f ''",
        "stat -f /proc/self/status",
        "stat -f /proc/self/fd/77",
        "stat -f /dev/fd/5 5</proc/self/status",
    ] {
        assert_unchanged(&fixture, line);
    }
}

/// Covers fstatfs(2), and the statfs(2) calls that stat(1) cannot make.
#[test]
#[ignore = "host tier: needs python3"]
fn direct_calls_find_only_the_tree() {
    let fixture = Fixture::new();
    for line in [
        "./ask path config",
        "./ask path /proc/self/cwd/config",
        "./ask descriptor config",
        "./ask descriptor config/cluster/c/node/n1/num",
        "./ask elsewhere config/cluster",
    ] {
        assert_eq!(fixture.sh(line), CONFIGFS, "{line}");
    }

    symlink("loop", fixture.env.path("loop")).unwrap();
    for line in [
        "./ask path / /proc /dev loop missing ask/x",
        "./ask descriptor / /proc ask missing",
        "./ask pointers /proc",
    ] {
        assert_unchanged(&fixture, line);
    }
}

/// Checks that `line` prints the same with and without the filter.
#[track_caller]
fn assert_unchanged(fixture: &Fixture, line: &str) {
    let without = fixture.sh_unfiltered(line);
    assert!(!without.is_empty(), "{line}");
    assert_eq!(without_free_space(&fixture.sh(line)), without_free_space(&without), "{line}");
}

/// Removes the lines about free space, which changes between calls.
fn without_free_space(output: &str) -> String {
    output.lines().filter(|line| !line.contains("Free: ")).collect()
}
