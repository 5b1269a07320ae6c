//! A daemon reports a successful mount only if it has all the memory that it needs. Otherwise it prints an
//! error and cleans up.

use std::fs;
use std::thread;

use crate::common::{TestEnv, ok, require_fuse, send_request, text};
use crate::node::self_fencing::assert_unmounted;
use serde_json::json;
use uo2cb_test_support::port::reserve;

/// The lowest limit at which the binary can be loaded. Below it, no error message is possible.
fn lowest_limit_kib(env: &TestEnv) -> u32 {
    let is_too_low = |kib: &u32| {
        let output = env.shell(&format!("ulimit -v {kib}; exec \"$0\" --version")).output().unwrap();
        !output.status.success() && !text(&output.stderr).starts_with("uo2cb: ")
    };
    // From 4 MiB to 128 MiB.
    let limits: Vec<u32> = (4 << 10..128 << 10).step_by(16).collect();
    limits[limits.partition_point(is_too_low)]
}

/// Only a narrow range of limits gives a thread its stack and nothing else. The size of the binary decides where
/// that range lies, so the steps are small.
#[test]
#[ignore = "host tier: slow"]
fn a_command_with_little_memory_does_not_abort() {
    check_command_under_limits(16, 750);
}

#[test]
fn a_command_does_not_abort_at_a_few_memory_limits() {
    check_command_under_limits(400, 30);
}

fn check_command_under_limits(step_kib: usize, count: usize) {
    let env = TestEnv::new();
    for kib in (lowest_limit_kib(&env) + 64..).step_by(step_kib).take(count) {
        let output = env.shell(&format!("ulimit -v {kib}; exec \"$0\" mount missing")).output().unwrap();
        let printed = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{kib} KiB: {printed}");
        assert!(printed.starts_with("uo2cb: "), "{kib} KiB: {printed}");
    }
}

#[needs(Fuse)]
#[test]
fn mount_succeeds_only_with_enough_memory() {
    let env = TestEnv::mountable();
    let mut served = 0;
    let mut refused = 0;
    let limit = |megabytes: u32| format!("ulimit -v {}; exec \"$0\"", megabytes << 10);
    let least = lowest_limit_kib(&env).div_ceil(1024);

    // A daemon needs about 42 MB more memory than loading the binary. The tested limits must range from too
    // little for a daemon to enough.
    for megabytes in (least..).step_by(2).take(28) {
        let env = TestEnv::new();
        let output = env.shell(&format!("{} mount config", limit(megabytes))).output().unwrap();
        let printed = text(&output.stdout) + &text(&output.stderr);

        if output.status.success() {
            served += 1;
            fs::create_dir(env.at("cluster/c"))
                .unwrap_or_else(|error| panic!("{megabytes} MB: {error}; {printed}"));
            assert!(env.pid() > 0, "{megabytes} MB");
            env.ok("umount config");
        } else {
            refused += 1;
            assert!(printed.lines().last().unwrap().starts_with("uo2cb: "), "{megabytes} MB: {printed}");
            // A daemon that the kernel has killed may leave a stale mount, which the next daemon removes.
            if !printed.contains("killed by signal") {
                assert_unmounted(&env.mount, &format!("{megabytes} MB: {printed}"));
            }
        }
    }

    println!("{served} served, {refused} refused");
    assert!(served > 0, "no limit was high enough");
    assert!(refused > 0, "no limit was too low");
}

/// The daemon's locked memory in KiB. Excludes the mapped binary and libraries, whose size depends on the
/// build.
fn locked_kib(env: &TestEnv) -> u64 {
    let maps = fs::read_to_string(format!("/proc/{}/smaps", env.pid())).unwrap();
    let mut sum = 0;
    let mut is_file_mapping = false;
    for line in maps.lines() {
        let (name, value) = line.split_once(' ').unwrap();
        if !name.ends_with(':') {
            // The header line of a mapping has its addresses and, for a file, the path.
            is_file_mapping = value.contains('/');
        } else if name == "Locked:" && !is_file_mapping {
            sum += value.trim().trim_end_matches(" kB").parse::<u64>().unwrap();
        }
    }
    sum
}

/// Starts a node with a disk heartbeat, which makes the node lock its memory. `wrapper` is a command prefix.
fn start_heartbeating_node(wrapper: &str) -> TestEnv {
    let env = TestEnv::new();
    env.ok("format disk");
    let nodes = format!("n1=127.0.0.1:{}", reserve());
    let mut mount = env.external("env");
    mount.args(wrapper.split_whitespace()).arg(env.program());
    ok(mount.args(["mount", "config", "--nodes", &nodes, "--local", "n1", "--region", "R=disk"]));
    env
}

#[test]
#[ignore = "host tier: needs root, to lock memory"]
fn little_memory_is_locked() {
    const MAX_IDLE_KIB: u64 = 8 << 10;
    const MAX_CLIENTS_KIB: u64 = 6 << 10;

    require_fuse();
    let hard = rustix::process::getrlimit(rustix::process::Resource::Memlock).maximum.unwrap_or(1 << 30);
    let wrappers = [String::new(), "prlimit --memlock=4096:".into(), format!("prlimit --memlock={hard}:")];
    let [default_limit, low_limit, high_limit] =
        wrappers.map(|wrapper| thread::spawn(move || start_heartbeating_node(&wrapper)));
    let [default_limit, low_limit, high_limit] =
        [default_limit, low_limit, high_limit].map(|mounting| mounting.join().unwrap());

    let alone = locked_kib(&default_limit);
    let start_watcher = || {
        let mut client = default_limit.client();
        send_request(&mut client, json!({"request": "watch"}));
        client
    };
    let clients: Vec<_> = (0..60).map(|_| start_watcher()).collect();
    let with_clients = locked_kib(&default_limit);
    drop(clients);

    println!("locked: {alone} kB with one disk, {with_clients} kB with 60 clients more");
    assert_ne!(alone, 0, "this test needs mlock(2)");
    assert!(alone <= MAX_IDLE_KIB, "{alone} kB");
    assert!(with_clients <= alone + MAX_CLIENTS_KIB, "{with_clients} kB");

    // The value of `RLIMIT_MEMLOCK` must make no difference, because a node locks memory only if it is exempt
    // from the limit. Root is exempt, except in some containers.
    assert_eq!(locked_kib(&high_limit) > 0, locked_kib(&low_limit) > 0);
}
