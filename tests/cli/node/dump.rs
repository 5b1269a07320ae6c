//! Tests of `uo2cb dump` on regular files.

use std::fs;
use std::os::unix::fs::FileExt;
use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, SystemTime};

use uo2cb::protocol::Dump;
use uo2cb_core::heartbeat::disk::Block;
use uo2cb_test_support::poll::until_some;

use crate::common::{TestEnv, assert_contains_all, encode_slot};

fn slot(seq: u64, node: u8, generation: u64) -> [u8; 512] {
    encode_slot(Block { seq, node, generation, dead_ms: 62_000 })
}

/// The state of each slot.
fn states(dump: &Dump) -> Vec<&str> {
    dump.slots.iter().map(|slot| slot.state.as_str()).collect()
}

/// A node is alive if its slot changes. Whether its sequence number is close to the local clock is
/// irrelevant.
#[test]
fn dump_samples_twice_and_ignores_clocks() {
    let env = TestEnv::new();
    env.ok("format disk --slots 3");
    let disk = fs::File::options().write(true).open(env.path("disk")).unwrap();
    let put = move |seq, node: u8, generation| {
        disk.write_all_at(&slot(seq, node, generation), 512 + u64::from(node) * 512).unwrap();
    };
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    put(now, 1, 7);
    put(now, 2, 0);
    put(100, 0, 9);

    // Simulate a node whose clock is stuck in 1970, but which keeps incrementing its sequence number.
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let writer = std::thread::spawn(move || {
        let mut seq = 100;
        while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
            seq += 1;
            put(seq, 0, 9);
        }
    });

    // Retry, because a busy host may keep the writer thread from running between the two samples.
    let dump = until_some("node 0 is alive", || {
        let dump: Dump = env.json("dump disk --json");
        (dump.slots[0].state == "alive").then_some(dump)
    });
    assert_eq!(states(&dump), ["alive", "silent", "left"]);
    assert_eq!(dump.looks, 2);
    let clock = dump.slots[0].clock;
    assert!(clock.is_some_and(|clock| clock < -1_000_000_000), "{clock:?}");

    for once in ["--once", "--no-wait"] {
        let dump: Dump = env.json(&format!("dump disk --json {once}"));
        assert_eq!(states(&dump), ["written", "written", "left"], "{once}");
        assert_eq!(dump.looks, 1, "{once}");
        assert_eq!(dump.slots[0].clock, None, "{once}");
    }

    let behind = || Some(env.ok("dump disk")).filter(|text| text.contains("0     alive         -1"));
    let text = until_some("node 0 is alive", behind);
    assert!(text.starts_with("2 samples, 2.5 s apart"), "{text}");

    drop(stop);
    writer.join().unwrap();
    assert_contains_all(&env.ok("dump disk"), &["0     silent"]);
}

#[test]
fn dump_detects_the_slot_size_from_the_contents() {
    let env = TestEnv::new();
    for size in [512, 1024, 2048, 4096] {
        let mut bytes = vec![0; size * 9];
        Block { seq: 1, node: 3, generation: 7, dead_ms: 62_000 }.encode(&mut bytes[size * 4..size * 5]);
        env.write("sized", &bytes);

        let dump: Dump = env.json("dump sized --json --once");

        assert_eq!(dump.block_bytes as usize, size);
        assert_eq!(dump.slots[0].slot, 3, "slots of {size} bytes");
        assert_eq!(dump.slots[0].node, 3, "slots of {size} bytes");
    }
}

/// The error for a foreign file names the option that dumps the file anyway.
#[test]
fn dump_rejects_files_that_are_not_heartbeat_disks() {
    let env = TestEnv::new();
    env.ok("format made --slots 3");
    assert_eq!(env.ok("dump made"), "no slot has been written\n");

    // A torn write must not be mistaken for foreign data.
    let mut torn = vec![0; 9 * 512];
    torn[512..][..9].fill(7);
    env.write("torn", &torn);
    env.ok("dump torn --once");

    // Nodes 3 to 6 used this disk before foreign data was written to it, and their slots are still intact.
    let mut reused = vec![0; 1 << 20];
    for node in 3..7 {
        reused[512 * (1 + usize::from(node))..][..512].copy_from_slice(&slot(9, node, 1));
    }
    reused[512 * 9..][..9].fill(7);
    env.write("reused", &reused);
    env.ok("dump reused --once");

    reused[512 * 8..][..40].copy_from_slice(b"metadata of another kind, 512 bytes long");
    let mut mixed = b"other data ".repeat(4000);
    mixed[21 * 512..][..512].copy_from_slice(&slot(9, 1, 0));
    let noise: Vec<u8> =
        (0..1u32 << 20).map(|number| (number.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    for (name, content) in [
        ("mixed", &mixed[..]),
        ("reused", &reused),
        ("text", b"a line\n"),
        ("empty", b""),
        ("short", &[0; 511]),
        ("noise", &noise),
    ] {
        env.write(name, content);
        let expected = "not an ocfs2 volume or a file created by `uo2cb format`; if it does contain slots, give \
             their first block with --start-block N";
        env.fails(&format!("dump {name}"), 1, &format!("uo2cb: {name}: {expected}\n"));
    }

    let mut volume = noise;
    volume[8192..8200].copy_from_slice(b"OCFSV2\0\0");
    volume[8192 + 0xf8..][..8].copy_from_slice(&[12, 0, 0, 0, 12, 0, 0, 0]);
    env.write("volume", &volume);
    for (name, options, status, why) in [
        ("none", "", 1, "none: No such file or directory"),
        (".", "", 1, "not a regular file or block device"),
        ("/dev/null", "", 1, "not a regular file or block device"),
        ("volume", "", 1, "volume: corrupt ocfs2 volume (system directory, block "),
        ("made", "--start-block=4", 1, "made: device ends before the first slot"),
        ("empty", "--start-block=20", 1, "empty: device ends before the first slot"),
        ("made", "--start-block=18446744073709551615", 2, "--start-block is too large"),
    ] {
        env.fails(&format!("dump {name} {options}"), status, why);
    }

    // If the user gives the position of the slots, the volume need not be intact.
    assert_contains_all(&env.ok("dump volume --start-block 3 --slots 2"), &["bad checksum"]);
    assert_contains_all(&env.ok("dump mixed --start-block 20 --slots 2"), &["1     left "]);
}
