//! Checks that files written by earlier releases can still be read.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::{fs, thread};

use serde_json::Value;
use uo2cb_test_support::poll::until;

use crate::common::labs::Labs;
use crate::common::{TestEnv, User, expect_error, expect_exit, kill_and_wait, require_fuse};
use crate::interface::compat::{recorded, start_region};

/// The recorded releases, oldest first.
const RELEASES: [&str; 18] = [
    "0.1.0+541cf0a",
    "0.1.0+5d85687",
    "0.2.0", // 6a0bab8
    "0.3.0", // 9f5bc3a
    "0.4.0", // 40476f5
    "0.5.0", // b2185e8
    "0.6.0", // 6bc3b2f
    "0.7.0", // 71314a9
    "0.8.0", // 7afdd6c
    "0.9.0", // 74e7f2b
    "0.9.1", // e9ecbf8
    "0.9.2", // 24b0fdf
    "0.9.3", // e245bd5
    "0.9.4", // 2ced9f1
    "1.0.0", // b023d58
    "2.0.0", // 962766b
    "2.1.0", // 66264ea
    "2.2.0", // 5b56c01
];
const SECTOR: usize = 512;
/// Since this release, newlines pad a fence record to `RECORD_BYTES`. The recordings omit them.
const FIRST_WITH_PADDING: &str = "0.5.0";
const RECORD_BYTES: usize = 4096;
/// Since this release, every node has a record, and the stack check saves its reproducers.
const FIRST_WITH_NODE_RECORDS: &str = "2.0.0";

fn releases_since(first: &str) -> impl Iterator<Item = &'static str> {
    RELEASES.into_iter().skip_while(move |release| *release != first)
}

pub(super) fn without_padding(record: &str) -> String {
    format!("{}\n", record.trim_end_matches('\n'))
}

fn with_padding(release: &str, record: String) -> String {
    let is_padded = releases_since(FIRST_WITH_PADDING).any(|other| other == release);
    let padding = if is_padded { RECORD_BYTES - record.len() } else { 0 };
    record + &"\n".repeat(padding)
}

/// Converts a disk image to text. Each nonzero sector gets a line with its number and its bytes in
/// hexadecimal.
pub(crate) fn rows(disk: &[u8]) -> String {
    let sectors = disk.chunks(SECTOR).enumerate().filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0));
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    sectors.map(|(number, bytes)| format!("{number} {}\n", hex(bytes).trim_end_matches('0'))).collect()
}

/// Creates a disk image from the text that [`rows`] returns.
fn restore_disk(path: &Path, rows: &str) {
    let disk = fs::OpenOptions::new().create_new(true).write(true).open(path).unwrap();
    disk.set_len(256 * SECTOR as u64).unwrap();

    for row in rows.lines() {
        let (number, hex) = row.split_once(' ').unwrap();
        let digits: Vec<_> = hex.chars().map(|digit| digit.to_digit(16).unwrap() as u8).collect();
        let bytes: Vec<_> = digits.chunks(2).map(|pair| pair[0] * 16 + pair.get(1).unwrap_or(&0)).collect();
        disk.write_all_at(&bytes, number.parse::<u64>().unwrap() * SECTOR as u64).unwrap();
    }
}

/// Makes a node self-fence because of disk write errors, and returns its fence record.
pub(crate) fn fence() -> String {
    let env = TestEnv::new();
    let node =
        env.command("mount config --foreground --disk-fault eio=write@15s..").stderr(Stdio::null()).spawn();
    let mut node = node.unwrap();
    until("it is mounted", || env.at("cluster").exists());
    env.create_cluster();

    // `dead_threshold` can be changed only while no region exists.
    fs::remove_dir(env.at("cluster/c/heartbeat/R")).unwrap();
    fs::write(env.at("cluster/c/heartbeat/dead_threshold"), "4").unwrap();
    fs::create_dir(env.at("cluster/c/heartbeat/R")).unwrap();

    env.ok("format shared");
    start_region(&env);

    assert_eq!(node.wait().unwrap().code(), Some(86));
    fs::read_to_string(record_in(&env.path("run")).unwrap()).unwrap()
}

/// Mounts a node and kills it. Returns the path and the content of its record.
fn kill_node(env: &TestEnv) -> (PathBuf, Value) {
    env.ok("mount config");
    kill_and_wait(env.pid(), libc::SIGKILL);
    let file = record_in(&env.path("run")).unwrap();
    let record = fs::read_to_string(&file).unwrap();
    (file, serde_json::from_str(record.lines().next().unwrap()).unwrap())
}

pub(super) fn killed_node() -> String {
    let env = TestEnv::mountable();
    let (_, record) = kill_node(&env);
    env.ok("umount --all");
    format!("{record}\n")
}

/// Checks a stack that never links its peers. The command and the options are part of a reproducer's name.
fn check_broken_stack(labs: &Labs) {
    let stack = "c=/sys/kernel/config/cluster/c; ln -s $c/node/$UO2CB_NODE $c/heartbeat/R/; exec sleep 600";
    let options = "--nodes 2 --detection-time 1s --timeout 60m --no-minimize --jobs 1 --runs 1 --fail-fast";
    expect_exit(labs.command(&format!("lab check {options} -- sh -c")).arg(stack), 1);
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

pub(super) fn save_reproducers(dir: &Path) {
    let labs = Labs::with_namespaces(User::Current);
    check_broken_stack(&labs);
    copy_files(&labs.path("check/reproducers"), dir);
}

fn record_in(dir: &Path) -> Option<PathBuf> {
    let mut files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    files.find(|path| path.extension().is_some_and(|extension| extension == "fence"))
}

/// Each release created its recorded disk with `uo2cb format`. A node then wrote heartbeats to the disk.
#[needs(Fuse)]
#[test]
fn disks_are_read_and_used() {
    require_fuse();

    let check = |release: &str| {
        let env = TestEnv::new();
        restore_disk(&env.path("shared"), &fs::read_to_string(recorded(release, "disk.txt")).unwrap());

        let dump: Value = serde_json::from_str(&env.ok("dump shared --once --json")).unwrap();
        assert_eq!(dump["start_block"], 1, "{release}: {dump}");
        assert_eq!(dump["blocks"], 255, "{release}: {dump}");
        let slots = dump["slots"].as_array().unwrap();
        assert!(slots.iter().any(|slot| slot["node"] == 1), "{release}: {dump}");

        env.ok("mount config");
        env.create_cluster();
        start_region(&env);
        assert_eq!(env.json::<Value>("status --json")["regions"][0]["up"][0]["name"], "n1", "{release}");
    };

    // Each region takes eight seconds to become steady, so wait for all of them at the same time.
    thread::scope(|scope| {
        for release in RELEASES {
            scope.spawn(move || check(release));
        }
    });
}

/// The image is from `uo2cb format --block-bytes 4096`. It has no heartbeat that could show the size.
#[test]
fn a_recorded_slot_size_is_read() {
    let env = TestEnv::new();
    restore_disk(&env.path("shared"), &fs::read_to_string(recorded("0.9.1", "disk-4096.txt")).unwrap());
    fs::File::options().write(true).open(env.path("shared")).unwrap().set_len(256 * 4096).unwrap();

    let dump: Value = env.json("dump shared --once --json");

    assert_eq!(dump["block_bytes"], 4096);
    assert_eq!(dump["start_block"], 1);
    assert_eq!(dump["blocks"], 255);
}

/// The first release is left out, because its logs contain no events.
#[test]
fn json_logs_make_a_timeline() {
    for release in &RELEASES[1..] {
        let env = TestEnv::new();
        fs::copy(recorded(release, "log.json"), env.path("log")).unwrap();
        env.ok("timeline log -o page.html");
        let page = fs::read_to_string(env.path("page.html")).unwrap();
        for node in ["n1", "n2"] {
            assert!(page.contains(node), "{release}: the timeline lacks {node}");
        }
    }
}

#[needs(Fuse)]
#[test]
fn old_fence_records_are_reported() {
    require_fuse();

    for release in &RELEASES[1..] {
        let env = TestEnv::new();
        let record = fs::read_to_string(recorded(release, "fence.json")).unwrap();
        let mut record: Value = serde_json::from_str(record.lines().next().unwrap()).unwrap();
        record["place"] = fs::canonicalize(env.path("config")).unwrap().to_str().unwrap().into();

        // The name of the fence record file depends on the mount point. To learn the name, start a node and
        // see which file it creates.
        env.ok("mount config");
        let file = record_in(&env.path("run")).unwrap();
        env.ok("umount config");

        fs::write(file, with_padding(release, format!("{record}\n"))).unwrap();
        env.ok("mount config");

        let last = &env.json::<Value>("status --json")["last_fence"];
        for key in ["why", "time", "pid"] {
            assert_eq!(last[key], record[key], "{release}: {key}");
        }
    }
}

#[needs(Fuse)]
#[test]
fn the_mounts_in_an_old_node_record_are_removed() {
    for release in releases_since(FIRST_WITH_NODE_RECORDS) {
        let env = TestEnv::mountable();
        let (file, own) = kill_node(&env);
        let mut record: Value =
            serde_json::from_slice(&fs::read(recorded(release, "node.json")).unwrap()).unwrap();
        for key in ["/place", "/socket", "/mounts/0/device", "/mounts/0/point"] {
            *record.pointer_mut(key).unwrap() = own.pointer(key).unwrap().clone();
        }
        fs::write(file, with_padding(release, format!("{record}\n"))).unwrap();

        env.ok("umount --all");

        assert!(!env.has_mounts(), "{release}");
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn old_reproducers_are_replayed() {
    for release in releases_since(FIRST_WITH_NODE_RECORDS) {
        let labs = Labs::with_namespaces(User::Current);
        copy_files(&recorded(release, "reproducers"), &labs.path("check/reproducers"));

        check_broken_stack(&labs);

        assert!(labs.path("check/reproducer-1/merged.log").exists(), "{release}");
    }
}

/// The systemd units pass these lines to the commands. Each error shows that its option was understood.
#[test]
fn options_in_old_configuration_files_are_understood() {
    let env = TestEnv::new();
    for (line, error) in [
        ("mount config --fence machine --fast", "a fence that reboots the host"),
        ("mount config --patience 0s", "for '--consumer-timeout"),
        ("mount config --like none", "for '--kernel-version"),
        ("mount config --fault none-such", "for '--disk-fault"),
        ("mount config --strict=1", "for '--block-devices-only"),
        ("bridge corosync --fence sometimes", "for '--fence-policy"),
    ] {
        expect_error(&mut env.command(line), 2, error);
    }
}
