//! Programs that call statfs in unusual ways.

use std::os::unix::fs::symlink;
use std::process::Stdio;
use std::time::Duration;

use super::stopped_daemon::Stopped;
use super::{CONFIGFS, Fixture};
use crate::common::text;

/// The errors must be the same as for a real kernel file system.
#[test]
#[ignore = "host tier: needs python3"]
fn bad_pointers_are_refused() {
    let fixture = Fixture::new();
    let output = fixture.sh("./ask pointers config; ./ask pointers /sys");
    let lines: Vec<&str> = output.lines().collect();
    let (ours, kernels) = lines.split_at(lines.len() / 2);
    assert_eq!(ours.len(), 24, "{output}");
    assert_eq!((ours[0], ours[7]), ("EFAULT", "62656570"), "{output}");
    assert_eq!(ours.join(" ").replace("62656570", "62656572"), kernels.join(" "));
}

#[test]
#[ignore = "host tier: needs python3"]
fn only_the_statfs_struct_is_written() {
    let fixture = Fixture::new();
    let output = fixture.sh("./ask whole config");
    let fields: Vec<u64> =
        output.split(' ').map(|field| u64::from_str_radix(field.trim(), 16).unwrap()).collect();

    // The probe prints the return value, and then the struct between two canary words on each side.
    let canary = 0x5555_5555_5555_5555;
    assert_eq!(fields[0], 0, "return value: {output}");
    assert_eq!(fields[1..3], [canary; 2], "before the struct: {output}");
    assert_eq!(fields[18..], [canary; 2], "after the struct: {output}");

    assert_eq!(fields[3], 0x6265_6570, "f_type: {output}");
    assert_eq!(fields[4], rustix::param::page_size() as u64, "f_bsize: {output}");
    assert_eq!(fields[5..10], [0; 5], "block and inode counts: {output}");
    assert_eq!(fields[11], 255, "f_namelen: {output}");
}

#[test]
#[ignore = "host tier: needs python3"]
fn eight_threads_call_concurrently() {
    let fixture = Fixture::new();
    let output = fixture.sh("./ask threads config 500 62656570; ./ask threads /proc 500 9fa0");
    assert_eq!(output, "right\nright\n");
}

#[test]
#[ignore = "host tier: needs python3"]
fn path_limits_match_the_kernel() {
    let fixture = Fixture::new();
    symlink("config", fixture.env.path("link1")).unwrap();
    for link in 2..=41 {
        symlink(format!("link{}", link - 1), fixture.env.path(format!("link{link}"))).unwrap();
    }
    let path = |length: usize| format!("{}config", "/".repeat(length - 7).replacen('/', "./", 1));
    let name = |length: usize| format!("config/{}", "x".repeat(length));

    for (path, expected) in [
        ("link1", CONFIGFS),
        ("link40", CONFIGFS),
        ("link41", "ELOOP\n"),
        (&path(4095), CONFIGFS),
        (&path(4096), "ENAMETOOLONG\n"),
        (&name(255), CONFIGFS),
        (&name(256), "ENAMETOOLONG\n"),
    ] {
        assert_eq!(fixture.sh(&format!("./ask path {path}")), expected, "{} bytes: {path}", path.len());
    }
}

/// An interrupted call is restarted, because the program's signal handler uses `SA_RESTART`.
#[test]
#[ignore = "host tier: needs python3"]
fn interrupted_calls_are_restarted() {
    let fixture = Fixture::new();
    let output = fixture.sh("./ask signals config 3000");
    let (caught, failed) = output.trim().split_once(' ').unwrap();
    assert!(caught.parse::<u32>().unwrap() > 10, "{output}");
    assert_eq!(failed, "0");
}

/// The thread that emulates statfs(2) must exit when the calling process is killed.
#[test]
#[ignore = "host tier: needs python3"]
fn supervisor_exits_when_its_caller_is_killed() {
    let fixture = Fixture::new();
    for round in 0..50 {
        let line = "exec ./ask threads config 1000000 62656570";
        let (mut child, supervisor) = fixture.start(&mut fixture.env.shell(line));
        std::thread::sleep(Duration::from_millis(round * 2));
        child.kill().unwrap();
        child.wait().unwrap();
        supervisor.join().unwrap();
    }
}

/// Eight processes call statfs(2) on the tree of a stopped daemon, and may block. A call on the tree of a
/// running daemon must still return.
#[test]
#[ignore = "host tier: needs python3"]
fn hung_file_system_blocks_only_its_callers() {
    let fixture = Fixture::new();
    let other = Fixture::new();
    let stopped = Stopped::new(&other);
    let path = other.env.mount.join("cluster/new/x");
    let path = path.to_str().unwrap();

    let line =
        format!("for i in 1 2 3 4 5 6 7 8; do ./ask path {path} >/dev/null 2>&1 & done; ./ask path config");
    let (child, supervisor) = fixture.start(fixture.env.shell(&line).stdout(Stdio::piped()));
    assert_eq!(text(&child.wait_with_output().unwrap().stdout), "62656570\n");

    drop(stopped);
    supervisor.join().unwrap();
}

/// Prints the cost of a call. Run it with `cargo test --release -p uo2cb --test cli -- --ignored --nocapture
/// statfs::callers::costs`.
#[test]
#[ignore = "manual: a measurement"]
fn costs() {
    let fixture = Fixture::new();
    println!("us each:          statfs fstatfs");
    for (what, path) in
        [("our tree", "config"), ("elsewhere", "/proc"), ("a deep path", "config/cluster/c/node/n1")]
    {
        let line = format!("./ask costs {path} 20000");
        print!("{what}, filtered: {}{what}, plain:    {}", fixture.sh(&line), fixture.sh_unfiltered(&line));
    }
}
