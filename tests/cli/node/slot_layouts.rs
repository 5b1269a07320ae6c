//! A table of disks, slot sizes and options. In each row, a command either changes no byte outside the node's slot,
//! or changes nothing and gives the values and a remedy. In a second table, two nodes on one disk see each other, or
//! the second is refused.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::fs::FlockOperation;
use uo2cb::protocol::Dump;
use uo2cb_core::heartbeat::disk::Block;
use uo2cb_test_support::port::reserve;

use self::Disk::*;
use self::Expected::*;
use crate::common::{TestEnv, assert_contains_all, kill, kill_and_wait, require_fuse, text};

const MIB: u64 = 1 << 20;
const NODE: u64 = 7;
/// The metadata of a volume from mkfs.ocfs2. Its heartbeat area has 1 MiB.
const VOLUME_ROWS: &str = include_str!("../../../tools/node/src/device/ocfs2/volume-4096.txt");
const HEARTBEAT_AREA: u64 = 273 * 4096;
/// The table shortens the volume to this size.
const VOLUME_BYTES: u64 = 4 * MIB;

#[derive(Clone, Copy, Debug)]
enum Disk {
    /// Created by `uo2cb format` with these options.
    Formatted(&'static str),
    /// The same, enlarged to 4 MiB.
    Enlarged(&'static str),
    /// 4 MiB without a recorded size. A peer has used the region with this slot size and start block.
    Used(u64, u64),
    /// The same, with two regions of 4096-byte slots that start at the blocks 1 and 256.
    UsedTwice,
    /// 4 MiB without a recorded size, with 10 slots of 4096 bytes, and a region of 512-byte slots at this block.
    TwoSizes(u64),
    /// The only heartbeat has a wrong checksum.
    Torn,
    /// A new image in which this slot has only so many bytes of its first heartbeat.
    TornFirst(u8, usize),
    /// Each sector but the first starts with a text that is shorter than a heartbeat.
    ShortRecords,
    /// The disk, with a wrong byte at this offset.
    Damaged(&'static Disk, u64),
    /// 10 MiB with a recorded size of 4096 bytes, and text from 2 MiB on.
    SlotsAndText,
    /// An OCFS2 volume, followed by 2 MiB. A peer may have used it with this slot size.
    Volume(Option<u64>),
    /// A volume whose heartbeat area cannot be found.
    DamagedVolume,
    /// A volume at 1 MiB, in a partition of this kind.
    Partition(&'static str),
    /// This many bytes of text.
    Text(usize),
}

#[derive(Clone, Copy, Debug)]
enum Expected {
    /// The values of `block_bytes`, `start_block` and `blocks`.
    Layout(u64, u64, u32),
    /// Parts of the error message.
    Refusal(&'static [&'static str]),
}

const OVERWRITES: &str = "would overwrite data of an ocfs2 volume";
const USE_512: Expected = Refusal(&[OVERWRITES, "--block-bytes 512 --start-block 2184 --slots 255"]);
const USE_4096: Expected = Refusal(&[OVERWRITES, "--block-bytes 4096 --start-block 273 --slots 255"]);
const IN_PARTITION: Expected = Refusal(&[OVERWRITES, "--start-block 4232"]);
const OTHER_DATA: Expected = Refusal(&["contains other data", "--start-block"]);
/// An offset in a file of 4096-byte slots.
const IN_SLOT_199: u64 = 200 * 4096 + 100;

/// The second column has options of `region start`. `NAME=VALUE` is an attribute that the region already has. A row
/// without options is also tested with `mount --region`.
const TABLE: &[(Disk, &str, Expected)] = &[
    (Formatted(""), "", Layout(512, 1, 255)),
    (Formatted(""), "--block-bytes 4096", Layout(4096, 1, 31)),
    (Formatted(""), "--start-block 256", Refusal(&["need 131584 bytes", "has 131072", "enlarge"])),
    (Formatted("--slots 3"), "", Refusal(&["its number is 7", "0 to 2", "format --slots"])),
    (Formatted("--slots 3"), "--slots 9", Refusal(&["need 5120 bytes", "has 2048", "enlarge"])),
    (Formatted("--block-bytes 1024"), "", Layout(1024, 1, 255)),
    (Formatted("--block-bytes 2048 --slots 8"), "", Layout(2048, 1, 8)),
    (Formatted("--block-bytes 4096"), "", Layout(4096, 1, 255)),
    (Formatted("--block-bytes 4096"), "--slots 9", Layout(4096, 1, 9)),
    (Formatted("--block-bytes 4096"), "--start-block 1", Layout(4096, 1, 255)),
    (Formatted("--block-bytes 4096"), "start_block=1", Layout(4096, 1, 255)),
    (Formatted("--block-bytes 4096"), "--block-bytes 512", Layout(512, 1, 255)),
    (Formatted("--block-bytes 4096"), "--start-block 256", Refusal(&["block_bytes 4096", "enlarge"])),
    (Enlarged(""), "", Layout(512, 1, 255)),
    (Enlarged(""), "--start-block 256", Layout(512, 256, 255)),
    (Enlarged("--block-bytes 4096"), "--start-block 256", Layout(4096, 256, 255)),
    (Enlarged("--block-bytes 1024"), "--start-block 256", Layout(1024, 256, 255)),
    (Enlarged("--block-bytes 1024"), "--start-block 512", Layout(1024, 512, 255)),
    (Used(512, 1), "", Layout(512, 1, 255)),
    (Used(4096, 1), "", Layout(4096, 1, 255)),
    (Used(4096, 1), "--slots 8", Layout(4096, 1, 8)),
    (Used(4096, 1), "--start-block 1", Layout(4096, 1, 255)),
    (Used(4096, 1), "--start-block 256", Layout(4096, 256, 255)),
    (Used(4096, 1), "--start-block 2048", Layout(512, 2048, 255)),
    (Used(4096, 1), "--block-bytes 512", Refusal(&["contains other data", "use --block-bytes 4096"])),
    (Used(2048, 600), "--start-block 600", Layout(2048, 600, 255)),
    (
        UsedTwice,
        "--start-block 2048",
        Refusal(&["overlap a region with another slot size", "--block-bytes 512"]),
    ),
    (UsedTwice, "--start-block 4096", Layout(512, 4096, 255)),
    (TwoSizes(256), "--slots 10", Layout(4096, 1, 10)),
    (TwoSizes(256), "blocks=10", Layout(4096, 1, 10)),
    (TwoSizes(100), "--slots 10", Layout(4096, 1, 10)),
    (TwoSizes(256), "--slots 10 --start-block 1", Layout(4096, 1, 10)),
    (TwoSizes(256), "--slots 10 --start-block 600", Layout(512, 600, 10)),
    (Torn, "", Layout(512, 1, 255)),
    (TornFirst(9, 9), "", Layout(512, 1, 255)),
    (TornFirst(0, 16), "", Layout(512, 1, 255)),
    (TornFirst(9, 8), "--slots 255", OTHER_DATA),
    (TornFirst(0, 9), "--slots 255", OTHER_DATA),
    (Damaged(&TornFirst(9, 9), 10 * 512 + 10), "--slots 255", OTHER_DATA),
    (ShortRecords, "--slots 255", OTHER_DATA),
    (ShortRecords, "start_block=1", OTHER_DATA),
    (ShortRecords, "--start-block 1", Layout(512, 1, 255)),
    (Damaged(&Used(4096, 1), IN_SLOT_199), "--slots 255", OTHER_DATA),
    (Damaged(&Volume(None), HEARTBEAT_AREA + 100), "--slots 255", OTHER_DATA),
    (Damaged(&Volume(Some(512)), HEARTBEAT_AREA + 100), "", Layout(512, 2184, 255)),
    (SlotsAndText, "--start-block 2048", Refusal(&["contains other data", "--block-bytes 4096"])),
    (SlotsAndText, "--start-block 2048 --block-bytes 512", Layout(512, 2048, 255)),
    (SlotsAndText, "--start-block 600", Refusal(&["at block 600 contains other data", "--block-bytes 4096"])),
    (SlotsAndText, "--start-block 600 --block-bytes 4096", Layout(4096, 600, 255)),
    (Volume(None), "", Layout(512, 2184, 255)),
    (Volume(None), "--block-bytes 4096", Layout(4096, 273, 255)),
    (Volume(None), "--start-block 2184", Layout(512, 2184, 255)),
    (Volume(None), "--start-block 1", USE_512),
    (Volume(None), "--start-block 273", USE_512),
    (Volume(None), "--start-block 2183", USE_512),
    (Volume(None), "--start-block 4200", Layout(512, 4200, 32)),
    (Volume(None), "--start-block 4200 --slots 33", USE_512),
    (Volume(None), "--start-block 8191", USE_512),
    (Volume(None), "--start-block 8192", Layout(512, 8192, 255)),
    (Volume(None), "start_block=1", Refusal(&["starts at block 2184", "remove the region"])),
    (Volume(Some(512)), "--start-block 600 --block-bytes 4096", USE_4096),
    (Volume(Some(4096)), "", Layout(4096, 273, 255)),
    (Volume(Some(4096)), "--start-block 273", Layout(4096, 273, 255)),
    (Volume(Some(4096)), "start_block=273", Layout(4096, 273, 255)),
    (Volume(Some(4096)), "--start-block 273 block_bytes=512", USE_512),
    (Volume(Some(4096)), "--start-block 256", USE_4096),
    (Volume(Some(4096)), "--start-block 1024", Layout(4096, 1024, 255)),
    (Volume(Some(4096)), "--start-block 8192", Layout(512, 8192, 255)),
    (DamagedVolume, "", Refusal(&["corrupt ocfs2 volume (system directory, block 6)"])),
    (DamagedVolume, "--start-block 256", Refusal(&[OVERWRITES, "use another disk"])),
    (DamagedVolume, "start_block=6000", Refusal(&[OVERWRITES, "use another disk"])),
    (DamagedVolume, "--start-block 8192", Layout(512, 8192, 255)),
    (Partition("primary"), "", Refusal(&["specify one of its partitions"])),
    (Partition("primary"), "--start-block 256", Layout(512, 256, 255)),
    (Partition("primary"), "--start-block 4232", Layout(512, 4232, 255)),
    (Partition("primary"), "--start-block 2184", IN_PARTITION),
    (Partition("logical"), "--start-block 2184", IN_PARTITION),
    (Partition("GPT"), "--start-block 2184", IN_PARTITION),
    (Text(0), "", Refusal(&["`uo2cb format`"])),
    (Text(1 << 20), "", Refusal(&["`uo2cb format`"])),
    (Text(1 << 20), "start_block=1", Refusal(&["at block 1 contains other data", "--start-block"])),
    (Text(1 << 20), "--start-block 256", Layout(512, 256, 255)),
];

/// A disk, the number and the options of the first node, the options of the second node, and whether it joins.
const PAIRS: &[(Disk, u8, &str, &str, bool)] = &[
    (Enlarged(""), 1, "--block-bytes 4096", "", true),
    (Volume(None), 1, "--block-bytes 4096", "", true),
    (Torn, 1, "", "", true),
    (TwoSizes(256), 1, "--block-bytes 4096 --slots 10", "--slots 10", true),
    (TwoSizes(256), 1, "--block-bytes 4096 --slots 10", "", false),
    (TwoSizes(100), 1, "--block-bytes 4096 --slots 10", "", false),
    (DAMAGED_FILE, 1, LARGE_SLOTS, "", false),
    (DAMAGED_FILE, 1, LARGE_SLOTS, LARGE_SLOTS, true),
    // Slot 40 is beyond the end of 255 slots of 512 bytes.
    (DAMAGED_FILE, 40, LARGE_SLOTS, "", false),
    (DAMAGED_FILE, 40, LARGE_SLOTS, "--start-block 1", false),
];
const DAMAGED_FILE: Disk = Damaged(&Enlarged(""), IN_SLOT_199);
const LARGE_SLOTS: &str = "--block-bytes 4096 --start-block 1";

fn open(path: &Path) -> File {
    File::options().write(true).create(true).truncate(false).open(path).unwrap()
}

/// Writes the last heartbeat of node 9, which has left the region that starts at the byte `start`.
fn write_peer_slot(file: &File, start: u64, size: u64) {
    let mut slot = vec![0; size as usize];
    Block { seq: 1, node: 9, generation: 0, dead_ms: 62_000 }.encode(&mut slot);
    file.write_all_at(&slot, start + 9 * size).unwrap();
}

fn write_volume(path: &Path, origin: u64) -> File {
    let file = open(path);
    file.set_len(origin + VOLUME_BYTES + 2 * MIB).unwrap();
    for row in VOLUME_ROWS.lines() {
        let (offset, hex) = row.split_once(' ').unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes: Vec<u8> = (0..hex.len()).step_by(2).map(byte).collect();
        file.write_all_at(&bytes, origin + u64::from_str_radix(offset, 16).unwrap()).unwrap();
    }

    let clusters = (VOLUME_BYTES / 4096) as u32;
    file.write_all_at(&clusters.to_le_bytes(), origin + 0x2014).unwrap();
    file
}

/// Describes one partition that starts at sector 2048.
fn write_partition_table(file: &File, kind: &str) {
    let put = |offset, number: u32| file.write_all_at(&number.to_le_bytes(), offset).unwrap();
    let mbr = |sector: u64, partition_type, first_sector| {
        for (offset, number) in
            [(450, partition_type), (454, first_sector), (458, 12_000), (508, 0xaa55 << 16)]
        {
            put(sector * 512 + offset, number);
        }
    };

    match kind {
        "primary" => mbr(0, 0x83, 2048),
        "logical" => {
            mbr(0, 0x05, 1000);
            mbr(1000, 0x05, 1000);
            mbr(2000, 0x83, 48);
        }
        _ => {
            mbr(0, 0xee, 1);
            file.write_all_at(b"EFI PART", 512).unwrap();
            // The table is in sector 2, and has 4 entries of 128 bytes. The second entry is used.
            for (offset, number) in [(512 + 72, 2), (512 + 80, 4), (512 + 84, 128), (1024 + 128 + 32, 2048)] {
                put(offset, number);
            }
        }
    }
}

fn create(env: &TestEnv, disk: Disk) {
    let path = env.path("disk");
    match disk {
        Formatted(options) => _ = env.ok(&format!("format disk {options}")),
        Enlarged(options) => {
            create(env, Formatted(options));
            open(&path).set_len(4 * MIB).unwrap();
        }
        Used(size, start_block) => {
            open(&path).set_len(4 * MIB).unwrap();
            write_peer_slot(&open(&path), start_block * size, size);
        }
        UsedTwice => {
            create(env, Used(4096, 1));
            write_peer_slot(&open(&path), 256 * 4096, 4096);
        }
        TwoSizes(start_block) => {
            create(env, Used(4096, 1));
            write_peer_slot(&open(&path), start_block * 512, 512);
        }
        Torn => create(env, Damaged(&Used(512, 1), 10 * 512)),
        TornFirst(node, length) => {
            create(env, Formatted(""));
            let mut slot = [0; 512];
            Block { seq: 1_800_000_000, node, generation: 7, dead_ms: 62_000 }.encode(&mut slot);
            open(&path).write_all_at(&slot[..length], (1 + u64::from(node)) * 512).unwrap();
        }
        ShortRecords => {
            create(env, Formatted(""));
            for sector in 1..256 {
                open(&path).write_all_at(b"a record", sector * 512).unwrap();
            }
        }
        Damaged(disk, offset) => {
            create(env, *disk);
            open(&path).write_all_at(b"x", offset).unwrap();
        }
        SlotsAndText => {
            create(env, Formatted("--block-bytes 4096"));
            open(&path).write_all_at(&vec![b'x'; 8 << 20], 2 * MIB).unwrap();
        }
        Volume(None) => _ = write_volume(&path, 0),
        Volume(Some(size)) => write_peer_slot(&write_volume(&path, 0), HEARTBEAT_AREA, size),
        DamagedVolume => write_volume(&path, 0).write_all_at(b"damaged", 6 * 4096).unwrap(),
        Partition(kind) => write_partition_table(&write_volume(&path, MIB), kind),
        Text(bytes) => env.write("disk", "x".repeat(bytes)),
    }
}

/// Mounts a node, and returns the `region start` command for the table's `options`.
fn prepare_region_start(env: &TestEnv, mount: &str, options: &str) -> String {
    env.ok(&format!("{mount} --region R"));

    let mut command = "region start R disk".to_owned();
    for word in options.split_whitespace() {
        match word.split_once('=') {
            Some((name, value)) => env.write(&format!("config/cluster/c/heartbeat/R/{name}"), value),
            None => command += &format!(" {word}"),
        }
    }
    command
}

/// Uses `mount --region` if `options` is `None`.
fn check_row(disk: Disk, options: Option<&str>, expected: Expected) {
    let env = TestEnv::new();
    create(&env, disk);
    let before = fs::read(env.path("disk")).unwrap();
    let mount = format!("mount config --fast-clock --nodes n:{NODE}={} --local n", super::unused_address());
    let command = match options {
        Some(options) => prepare_region_start(&env, &mount, options),
        None => format!("{mount} --region R=disk"),
    };

    let mut own_slot = 0..0;
    match expected {
        Refusal(parts) => assert_contains_all(&env.expect_exit(&command, 1).1, parts),
        Layout(size, start_block, blocks) => {
            env.ok(&command);
            let used = env.status().regions.remove(0).disk.unwrap();
            assert_eq!((used.block_bytes.into(), used.start_block, used.blocks), (size, start_block, blocks));
            env.ok("umount config");

            let slots = if matches!(disk, TwoSizes(_)) { "--slots 10" } else { "" };
            let dump: Dump =
                env.json(&format!("dump disk --once --json --start-block {start_block} {slots}"));
            let written = dump.slots.iter().find(|slot| slot.slot as u64 == NODE);
            assert!(written.is_some_and(|slot| slot.good), "dump does not show the node");
            own_slot = ((start_block + NODE) * size) as usize..((start_block + NODE + 1) * size) as usize;
        }
    }

    let mut after = fs::read(env.path("disk")).unwrap();
    after[own_slot.clone()].copy_from_slice(&before[own_slot]);
    assert!(after == before, "a byte outside the node's slot has changed");
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn a_start_writes_only_to_its_slot_or_is_refused() {
    check_every_nth_row(1);
}

#[needs(Fuse)]
#[test]
fn a_sample_of_starts_writes_only_to_its_slot_or_is_refused() {
    check_every_nth_row(7);
}

fn check_every_nth_row(step: usize) {
    require_fuse();

    let mut failed = Vec::new();
    for &(disk, options, expected) in TABLE.iter().step_by(step) {
        if std::panic::catch_unwind(|| check_row(disk, Some(options), expected)).is_err() {
            failed.push(format!("{disk:?}: region start {options}"));
        }
        if options.is_empty() && std::panic::catch_unwind(|| check_row(disk, None, expected)).is_err() {
            failed.push(format!("{disk:?}: mount --region"));
        }
    }

    assert!(failed.is_empty(), "failed rows:\n{}", failed.join("\n"));
}

/// The second node uses `mount --region` if `options` is `None`.
fn check_pair(disk: Disk, first_num: u8, first_options: &str, options: Option<&str>, joins: bool) {
    let env = TestEnv::new();
    create(&env, disk);
    env.create_dirs(&["a"]);
    let nodes = format!("a:{first_num}={},n:{NODE}={}", super::unused_address(), super::unused_address());
    env.ok(&format!("mount a --fast-clock=clock --nodes {nodes} --local a"));
    env.ok(&format!("region start R disk {first_options}"));

    let mount = format!("mount config --fast-clock=clock --nodes {nodes} --local n");
    let command = match options {
        Some(options) => prepare_region_start(&env, &mount, options) + " --mount config",
        None => format!("{mount} --region R=disk"),
    };

    if joins {
        env.ok(&command);
        env.ok("wait up a R --mount config");
        env.ok("wait up n R --mount a");
    } else {
        env.expect_error(&command, 1, LARGE_SLOTS);
    }
    env.ok("umount a");
}

#[needs(Fuse)]
#[test]
fn two_nodes_on_a_disk_see_each_other_or_the_second_is_refused() {
    require_fuse();

    for &(disk, first_num, first_options, options, joins) in PAIRS {
        println!("{disk:?}: node {first_num} with `{first_options}`, then `{options}`");
        check_pair(disk, first_num, first_options, Some(options), joins);
        if options.is_empty() {
            check_pair(disk, first_num, first_options, None, joins);
        }
    }
}

/// Unlike `region start`, this command has no option to overwrite the damage.
#[needs(Fuse)]
#[test]
fn mount_starts_on_a_damaged_disk_without_peers() {
    require_fuse();

    check_row(Damaged(&Formatted(""), 512), None, Layout(512, 1, 255));
    check_row(Damaged(&Used(4096, 1), IN_SLOT_199), None, Layout(512, 1, 255));
    check_row(Damaged(&Volume(None), HEARTBEAT_AREA + 100), None, Layout(512, 2184, 255));
}

#[test]
fn format_records_only_a_size_that_is_not_the_default() {
    let env = TestEnv::new();
    for (size, record) in [(512, ""), (4096, "uo2cb format\nblock_bytes 4096\n")] {
        env.ok(&format!("format {size} --block-bytes {size}"));
        assert_eq!(env.read(&size.to_string()).trim_end_matches('\0'), record);
    }
}

#[needs(Fuse)]
#[test]
fn mistakes_with_a_disk_are_explained() {
    let env = TestEnv::mountable();
    env.ok("format disk --slots 1");
    let mount = format!("mount config --nodes n:0=127.0.0.1:{} --local n --region disk", reserve());
    env.expect_error(&mount, 0, "write --region R=disk");

    let region = env.at("cluster/c/heartbeat/R");
    crate::common::configfs_setup::region(&region, 9).unwrap();
    let disk = open(&env.path("disk"));
    let descriptor = std::os::fd::AsRawFd::as_raw_fd(&disk).to_string();
    for (value, why) in [("/dev/sdb", "a file descriptor"), (&descriptor, "smaller than 5120 bytes")] {
        fs::write(region.join("dev"), value).unwrap_err();
        assert_contains_all(&env.status().refusals.pop().unwrap().line, &[why]);
    }
}

#[needs(Fuse)]
#[test]
fn a_paused_node_keeps_its_slot_and_lets_its_peer_restart() {
    let env = TestEnv::mountable();
    env.create_dirs(&["a", "b"]);
    env.ok("format disk");
    let port = reserve();
    let nodes = format!("a=127.0.0.1:{port},b=127.0.0.2:{port}");
    let mount = |name| {
        format!("mount {name} --nodes {nodes} --local {name} --region R=disk --set dead_threshold=200")
    };
    std::thread::scope(|scope| {
        scope.spawn(|| env.ok(&mount("a")));
        env.ok(&mount("b"));
    });
    let paused = env.pid_at("a");
    // A node's claim to its slot does not keep another program from locking the image.
    rustix::fs::fcntl_lock(open(&env.path("disk")), FlockOperation::NonBlockingLockExclusive).unwrap();
    kill_and_wait(env.pid_at("b"), libc::SIGKILL);

    kill(paused, libc::SIGSTOP);
    let intruder = env.run(&format!("mount config --nodes x=127.0.0.3:{port} --local x --region R=disk"));
    let other_nodes = format!("y:2=127.0.0.4:{port},z:3=127.0.0.5:{port}");
    let other_cluster = env.run(&format!("mount config --nodes {other_nodes} --local z --region R=disk"));
    let peer = env.run(&mount("b"));
    kill(paused, libc::SIGCONT);

    let pid = format!("pid {paused}");
    assert_eq!(intruder.status.code(), Some(1), "{intruder:?}");
    assert_contains_all(&text(&intruder.stderr), &["slot 1 belongs to a node that is paused", &pid]);
    assert_eq!(peer.status.code(), Some(0), "{peer:?}");
    assert_eq!(text(&peer.stderr), "");
    assert_eq!(other_cluster.status.code(), Some(1), "{other_cluster:?}");
    assert_contains_all(
        &text(&other_cluster.stderr),
        &["for another cluster (its node 2 is at 127.0.0.2:", &pid],
    );
    env.ok("umount a b");
}
