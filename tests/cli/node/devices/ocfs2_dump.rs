//! Compares `uo2cb dump` with ocfs2-tools on the heartbeat area of OCFS2 volumes.

use std::process::Command;
use std::thread;

use serde_json::Value;
use uo2cb_test_support::poll::{until, until_some};

use crate::common::{ok, program};
use crate::node::devices::device_node::DeviceNode;
use crate::node::devices::loop_device::{Device, Layout};

/// The columns of `debugfs.ocfs2 -R hb`.
#[derive(Debug, PartialEq)]
struct Row {
    slot: u64,
    node: u64,
    seq: u64,
    generation: u64,
    cksum: u64,
    dead_ms: u64,
}

fn debugfs(device: &Device, request: &str) -> String {
    let mut debugfs = Command::new("debugfs.ocfs2");
    ok(debugfs.args(["-n", "-R", request]).arg(device.path()).env("PAGER", "cat"))
}

fn mkfs(device: &Device, options: &[&str]) {
    let mut mkfs = Command::new("mkfs.ocfs2");
    // Do not prompt, and skip the check of the cluster's state, because no cluster is online.
    ok(mkfs.args(["-q", "-x", "-F", "-J", "size=4M"]).args(options).arg(device.path()));
}

fn dump(device: &Device, options: &[&str]) -> String {
    ok(Command::new(program()).arg("dump").arg(device.path()).args(options))
}

fn json(device: &Device, options: &[&str]) -> Value {
    serde_json::from_str(&dump(device, &[options, &["--json"]].concat())).unwrap()
}

fn layout_of(dump: &Value) -> Layout {
    let number = |name: &str| dump[name].as_u64().unwrap();
    Layout {
        start_block: number("start_block"),
        block_bytes: number("block_bytes").try_into().unwrap(),
        blocks: number("blocks").try_into().unwrap(),
    }
}

/// Returns the slots as read by `uo2cb dump` and by `debugfs.ocfs2`, in that order. Retries until no
/// heartbeat occurs between the two reads.
fn rows(device: &Device) -> (Vec<Row>, Vec<Row>) {
    let dump_rows = || json(device, &["--once"])["slots"].as_array().unwrap().iter().map(dump_row).collect();
    until_some("a moment without a beat", || {
        let before: Vec<_> = dump_rows();
        let theirs = debugfs(device, "hb");
        let after = dump_rows();
        (before == after).then(|| (before, theirs.lines().filter_map(debugfs_row).collect()))
    })
}

fn dump_row(slot: &Value) -> Row {
    assert_eq!(slot["good"], true, "{slot}");
    let number = |name: &str| slot[name].as_u64().unwrap();
    let hex =
        |name: &str| u64::from_str_radix(slot[name].as_str().unwrap().trim_start_matches("0x"), 16).unwrap();
    Row {
        slot: number("slot"),
        node: number("node"),
        seq: number("seq"),
        generation: hex("generation"),
        cksum: hex("cksum"),
        dead_ms: number("dead_ms"),
    }
}

/// Parses a line such as `   0:    0 000000006b02c265 7f67a88fc80e844d 7fa4872f   6000`.
fn debugfs_row(line: &str) -> Option<Row> {
    let (slot, rest) = line.split_once(':')?;
    let slot = slot.trim().parse().ok()?;
    let mut fields = rest.split_whitespace();
    let node = fields.next()?.parse().ok()?;
    let mut hex = || u64::from_str_radix(fields.next()?, 16).ok();
    let seq = hex()?;
    let generation = hex()?;
    let cksum = hex()?;
    let dead_ms = fields.next()?.parse().ok()?;
    Some(Row { slot, node, seq, generation, cksum, dead_ms })
}

/// Runs two daemons on one volume. They must heartbeat in the slots that ocfs2's own tools would use.
#[test]
#[ignore = "host tier: needs root, loop devices and ocfs2-tools"]
fn dump_and_debugfs_show_the_same_slots() {
    super::require_loop_devices();
    super::require_ocfs2_tools();
    let device = Device::new(64 << 20, 512);
    mkfs(&device, &["-M", "local", "-b", "4096", "-C", "4096", "-N", "2"]);
    let layout = layout_of(&json(&device, &[]));

    let daemons = [DeviceNode::new(0, 7), DeviceNode::new(3, 7)];
    thread::scope(|scope| {
        for daemon in &daemons {
            scope.spawn(|| assert_eq!(daemon.start(layout, &device.open()), Ok(())));
        }
    });
    for daemon in &daemons {
        daemon.until_up(&[0, 3]);
    }

    let (ours, theirs) = rows(&device);
    assert_eq!(ours, theirs);
    let slots: Vec<_> = ours.iter().map(|row| (row.slot, row.node, row.dead_ms)).collect();
    assert_eq!(slots, [(0, 0, 14_000), (3, 3, 14_000)]);
    assert!(ours.iter().all(|row| row.generation != 0), "{ours:?}");

    // Retry, because on a busy host a node may not heartbeat between the two samples that `uo2cb dump` takes.
    until("both nodes are reported as alive", || {
        let text = dump(&device, &[]);
        let alive = |Row { slot, generation, .. }: &Row| {
            let start = format!("{slot}     alive");
            let rest = format!("{generation:#018x}  14 s");
            text.lines().any(|line| line.starts_with(&start) && line.contains(&rest))
        };
        ours.iter().all(alive)
    });

    drop(daemons);
    let (ours, theirs) = rows(&device);
    assert_eq!(ours, theirs);
    assert_eq!(ours.len(), 2, "{ours:?}");
    assert!(ours.iter().all(|row| row.generation == 0), "both have left: {ours:?}");

    // The file system must be undamaged.
    ok(Command::new("fsck.ocfs2").args(["-n", "-f"]).arg(device.path()));
}

/// Creates a volume, and compares the output of `uo2cb dump` with that of debugfs.ocfs2.
fn check_volume(sector: u32, megabytes: u64, options: &[&str]) {
    let device = Device::new(megabytes << 20, sector);
    mkfs(&device, options);
    let found = json(&device, &[]);
    let layout = layout_of(&found);
    let volume = &found["ocfs2"];

    let stat = debugfs(&device, "stat //heartbeat");
    let mut last = stat.lines().rev().find(|line| !line.trim().is_empty()).unwrap().split_whitespace();
    let block: u64 = last.nth(3).unwrap().parse().unwrap();
    let block_size = volume["block_size"].as_u64().unwrap();
    let offset = layout.start_block * u64::from(layout.block_bytes);
    assert_eq!(offset, block * block_size, "{options:?}: {stat}");
    assert_eq!(layout.block_bytes, sector, "{options:?}");
    assert_eq!(layout.blocks, 255, "{options:?}");

    let stats = debugfs(&device, "stats");
    let bits = |size: &Value| size.as_u64().unwrap().ilog2();
    let sizes = format!(
        "Block Size Bits: {}   Cluster Size Bits: {}",
        bits(&volume["block_size"]),
        bits(&volume["cluster_size"])
    );
    assert!(stats.contains(&sizes), "{options:?}: {stats}");
    assert!(stats.contains(&format!("UUID: {}", volume["uuid"].as_str().unwrap())), "{options:?}");

    let line = format!(
        "block_bytes {}, start_block {}, blocks {}\nno slot has been written\n",
        layout.block_bytes, layout.start_block, layout.blocks
    );
    let text = dump(&device, &[]);
    assert!(text.ends_with(&line), "{options:?}: {text}");
}

/// Checks that `uo2cb dump` finds the heartbeat area at the same location as ocfs2-tools.
#[test]
#[ignore = "host tier: needs root, loop devices and ocfs2-tools"]
fn dump_finds_the_heartbeat_area_of_every_kind_of_volume() {
    super::require_loop_devices();
    super::require_ocfs2_tools();

    for block in ["512", "1024", "2048", "4096"] {
        check_volume(512, 64, &["-M", "local", "-b", block, "-C", "4096", "-N", "2"]);
        check_volume(512, 64, &["-M", "local", "-b", block, "-C", "32768", "-N", "4"]);
    }
    check_volume(512, 400, &["-M", "local", "-b", "4096", "-C", "1048576", "-N", "2", "-J", "size=64M"]);
    check_volume(4096, 64, &["-M", "local", "-b", "4096", "-C", "4096", "-N", "2"]);
    check_volume(512, 300, &["-M", "local", "-N", "60", "-b", "1024"]);
    for level in ["max-compat", "max-features"] {
        check_volume(512, 64, &["-M", "local", "-N", "4", "--fs-feature-level", level]);
    }

    // Cluster volumes for classic o2cb, for global heartbeat, and for another stack.
    check_volume(512, 64, &["-N", "4"]);
    check_volume(512, 64, &["-N", "4", "--cluster-stack=o2cb", "--cluster-name=web", "--global-heartbeat"]);
    check_volume(512, 64, &["-N", "4", "--cluster-stack=pcmk", "--cluster-name=web"]);
}
