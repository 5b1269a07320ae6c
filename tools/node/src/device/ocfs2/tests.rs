//! Tests with intact and damaged volumes. The fixtures were made by mkfs.ocfs2 and tunefs.ocfs2, and hold
//! only the nonzero data. Each row of a fixture has an offset and the bytes at that offset, both in
//! hexadecimal.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::convert::Infallible;

use uo2cb_test_support::rng::Rng;

use super::*;

/// A 64 MiB volume made with `mkfs.ocfs2 -b 4096 -C 4096 -N 4`. The system directory stores its entries
/// inline in its inode.
const LARGE: &str = include_str!("volume-4096.txt");
/// A 1200 MiB volume made with `mkfs.ocfs2 -b 512 -C 4096 -N 1 --fs-feature-level=max-compat`. Node slots
/// were then added repeatedly, so the system directory has 10 extents.
const SMALL: &str = include_str!("volume-512.txt");

/// A sparse device.
#[derive(Clone)]
struct Image {
    length: u64,
    /// Sectors of 512 bytes, by number. Missing ones are zero.
    sectors: BTreeMap<u64, [u8; 512]>,
}

impl Image {
    fn new(rows: &str, length: u64) -> Self {
        let mut image = Self { length, sectors: BTreeMap::new() };
        for row in rows.lines() {
            let (at, hex) = row.split_once(' ').unwrap();
            let digits: Vec<u8> =
                hex.chars().map(|digit| digit.to_digit(16).unwrap().try_into().unwrap()).collect();
            let bytes: Vec<u8> = digits.chunks(2).map(|pair| pair[0] * 16 + pair[1]).collect();
            image.put(u64::from_str_radix(at, 16).unwrap(), &bytes);
        }
        image
    }

    fn large() -> Self {
        Self::new(LARGE, 64 << 20)
    }

    fn small() -> Self {
        Self::new(SMALL, 1200 << 20)
    }

    fn put(&mut self, at: u64, bytes: &[u8]) {
        for (at, byte) in (at..).zip(bytes) {
            self.sectors.entry(at / 512).or_insert([0; 512])[at as usize % 512] = *byte;
        }
    }

    fn read(&self, at: u64, into: &mut [u8]) -> Result<usize, Infallible> {
        assert_eq!(at % 512, 0);
        let count = self.length.saturating_sub(at).min(into.len() as u64) as usize;
        for (sector, bytes) in (at / 512..).zip(into[..count].chunks_mut(512)) {
            let found = self.sectors.get(&sector).unwrap_or(&[0; 512]);
            bytes.copy_from_slice(&found[..bytes.len()]);
        }
        Ok(count)
    }

    /// Returns the heartbeat area and the number of reads.
    fn find(&self) -> (Result<Area, AreaError<Infallible>>, u32) {
        let mut reads = 0;
        let found = heartbeat_area(|at, into| {
            reads += 1;
            self.read(at, into)
        });
        (found, reads)
    }

    #[track_caller]
    fn fails(&self, with: &str) {
        let fault = self.find().0.unwrap_err().to_string();
        assert!(fault.contains(with), "{fault}");
        assert_eq!(fault.lines().count(), 1);
    }
}

#[test]
fn finds_heartbeat_area_of_intact_volumes() {
    let (area, reads) = Image::large().find();
    let area = area.unwrap();
    assert_eq!((area.block_size, area.cluster_size), (4096, 4096));
    assert_eq!((area.offset, area.bytes), (273 * 4096, 1 << 20));
    assert_eq!(area.uuid[..4], [0xf7, 0x9f, 0xcc, 0x26]);
    assert_eq!(area.slots(512), (2184, 255));
    assert_eq!(area.slots(4096), (273, 255));
    assert_eq!(reads, 6);

    let area = Image::small().find().0.unwrap();
    assert_eq!((area.block_size, area.cluster_size), (512, 4096));
    assert_eq!((area.offset, area.bytes), (304 * 512, 1 << 17));
    assert_eq!(area.slots(512), (304, 255));
    assert_eq!(area.slots(4096), (38, 32));
}

#[test]
fn uuid_parses_in_blkid_and_ocfs2_formats() {
    let uuid = Uuid(Image::large().find().0.unwrap().uuid);
    assert_eq!(volume_uuid(|at, into| Image::large().read(at, into)), Ok(uuid));
    let name = uuid.to_string();
    assert!(name.starts_with("F79FCC26"), "{name}");
    assert_eq!(name.len(), 32, "{name}");
    let lower = name.to_lowercase();
    let dashed = [&lower[..8], &lower[8..12], &lower[12..16], &lower[16..20], &lower[20..]].join("-");
    for text in [&name, &lower, &dashed, &dashed.to_uppercase()] {
        assert_eq!(text.parse(), Ok(uuid), "{text}");
    }
    let moved = dashed.replacen('-', "", 1) + "-";
    for wrong in ["", "R", &name[1..], &(name.clone() + "0"), &dashed[1..], &moved, &name.replace('F', "G")] {
        assert_eq!(wrong.parse::<Uuid>(), Err(()), "{wrong}");
    }
}

/// Parses the superblock of `LARGE` after applying `changes`. Each change is an offset in the superblock and
/// the bytes to write there.
fn patched_superblock(changes: &[(u64, &[u8])]) -> Result<Superblock, AreaError<Infallible>> {
    let mut image = Image::large();
    changes.iter().for_each(|(at, bytes)| image.put(8192 + at, bytes));
    superblock(|at, into| image.read(at, into))
}

/// The expected values match the output of mkfs.ocfs2, but this test does not run that program. The tests in
/// tests/cli/lab/user_disks.rs do.
#[test]
fn superblock_reports_cluster_information() {
    let plain = patched_superblock(&[]).unwrap();
    assert_eq!((plain.bytes, plain.node_slots, plain.label.as_str()), (64 << 20, 4, ""));
    // The fixture was made with `mkfs.ocfs2 -M local`.
    assert_eq!((plain.users, plain.unfinished), (Users::OneMachine, false));
    let users = |changes: &[(u64, &[u8])]| patched_superblock(changes).unwrap().users;
    assert_eq!(users(&[(0xe0, &[0x50])]), Users::AnyCluster);
    assert_eq!(users(&[(0xe0, &[2])]), Users::Nobody);
    let cluster =
        |stack: &str, name: &str, global| Users::Cluster { stack: stack.into(), name: name.into(), global };
    let named: &[(u64, &[u8])] = &[(0xe0, &[0x50, 0xf7]), (0x160, b"o2cb"), (0x168, b"webshop")];
    assert_eq!(users(named), cluster("o2cb", "webshop", false));
    assert_eq!(
        users(&[named, &[(0x164, &[1]), (0x168, &[b'x'; 16])]].concat()),
        cluster("o2cb", &"x".repeat(16), true)
    );
    let other: &[(u64, &[u8])] = &[(0xe0, &[0xd0, 0xb7]), (0x160, b"pcmk"), (0x168, b"my cluster")];
    assert_eq!(users(other), cluster("pcmk", "my cluster", false));
    let label = patched_superblock(&[(0x110, b"shop\n\xff"), (0xe0, &[4])]).unwrap();
    assert_eq!((label.label.as_str(), label.unfinished), ("shop\\n\\xff", true));
}

/// The cluster name is used as a directory name and in shell scripts, so a name with special characters must
/// be rejected.
#[test]
fn invalid_cluster_name_is_reported_as_corruption() {
    let named: &[(u64, &[u8])] = &[(0xe0, &[0x50, 0xf7]), (0x160, b"o2cb"), (0x168, b"webshop")];
    for (at, bytes) in
        [(0x160, &b"\0\0\0\0"[..]), (0x160, b"o/cb"), (0x168, &[0]), (0x168, b"web/"), (0x168, b"$(id)")]
    {
        let fault = patched_superblock(&[named, &[(at, bytes)]].concat()).unwrap_err().to_string();
        assert_eq!(
            fault, "corrupt ocfs2 volume (superblock, block 2): invalid cluster stack or cluster name",
            "{bytes:?}"
        );
    }
}

#[test]
fn entries_are_found_in_every_extent() {
    let mut image = Image::small();
    let before = Image::small();
    let block = |at: u64| {
        let mut block = [0; 512];
        before.read(at * 512, &mut block).unwrap();
        block
    };
    // Move the directory entries from the first of the ten extents to the last one. Fill the other extents
    // with unused entries.
    let entries = block(296);
    let mut unused = [0; 512];
    unused[8..10].copy_from_slice(&512u16.to_le_bytes());
    for extent in 0..10 {
        let record = &block(18)[0xd0 + 16 * extent..][..16];
        let first = u64_at(record, 8).unwrap();
        for block in first..first + 8 {
            image.put(block * 512, if extent == 9 { &entries } else { &unused });
        }
    }
    assert_eq!(image.find().0, before.find().0);
    image.put(18 * 512 + 0x20, &(9 * 4096u64).to_le_bytes());
    image.fails("system directory, block 18): no entry for the heartbeat file");
}

#[test]
fn superblocks_of_an_earlier_volume_are_ignored() {
    let mut image = Image::large();
    image.put(1024, b"OCFSV2\0\0");
    image.put(1024 + 0xf8, &10u32.to_le_bytes());
    assert_eq!(image.find().0, Image::large().find().0);
}

#[test]
fn errors_identify_the_corruption() {
    let large = |at: u64, bytes: &[u8]| {
        let mut image = Image::large();
        image.put(at, bytes);
        image
    };
    let directory = 6 * 4096;
    let heartbeat = 10 * 4096;

    large(8192, b"ocfsv2").fails("no ocfs2 superblock found");
    large(8192 + 0xfc, &[21]).fails("superblock, block 2): cluster size out of range");
    large(8192 + 0xf0, &[0]).fails("system directory, block 0): outside the volume");
    large(8192 + 0xf0, &[0xff; 8]).fails("outside the volume");
    large(8192 + 0xf0, &[7]).fails("system directory, block 7): invalid inode");

    large(directory + 0x28, &[0xa4, 0x81]).fails("system directory, block 6): invalid inode");
    large(directory + 0xc0, &[0xff; 2]).fails("inline data longer");
    large(directory + 0xc8 + 8, &[0]).fails("invalid directory entry length");
    large(directory + 0xc8 + 8, &[0xff; 2]).fails("invalid directory entry length");
    large(directory + 0x140, b"hortbiet").fails("no entry for the heartbeat file");

    large(heartbeat + 0x2c, &[0x11, 0]).fails("heartbeat file, block 10): invalid inode");
    large(heartbeat + 0xc0, &[1]).fails("expected a flat extent list");
    large(heartbeat + 0xc4, &[0]).fails("heartbeat file, block 10): empty");
    large(heartbeat + 0xc4, &[0xff; 2]).fails("too many extents for the inode");
    large(heartbeat + 0xd0, &[1]).fails("does not start with an extent");
    large(heartbeat + 0xd8, &[0xff; 8]).fails("heartbeat file, block 10): outside the volume");
    large(heartbeat + 0x20, &[0; 8]).fails("empty or not aligned to a cluster boundary");

    let mut short = Image::large();
    short.length = 7 * 4096;
    short.fails("heartbeat file, block 10): beyond the end of the device");
    short.length = 0;
    short.fails("no ocfs2 superblock");
}

#[test]
fn random_damage_neither_panics_nor_loops() {
    let mut rng = Rng::new(1);
    let mut intact = 0;
    for image in [Image::large(), Image::small()] {
        let area = image.find().0.unwrap();
        let sectors: Vec<u64> = image.sectors.keys().copied().collect();
        for _ in 0..4000 {
            let mut image = image.clone();
            for _ in 0..=rng.below(6) {
                let sector = sectors[rng.below(sectors.len() as u64) as usize];
                let byte = rng.below(512);
                let bytes = rng.number().to_le_bytes();
                image.put(sector * 512 + byte, &bytes[..1 + rng.below(8) as usize]);
            }

            if let Ok(Superblock { users: Users::Cluster { stack, name, .. }, .. }) =
                superblock(|at, into| image.read(at, into))
            {
                assert!(!name.is_empty());
                assert!(stack != "o2cb" || name.bytes().all(|byte| byte.is_ascii_alphanumeric()));
            }

            let (result, reads) = image.find();
            assert!(reads <= MAX_DIRECTORY_BLOCKS + 6);
            match result {
                Ok(other) => {
                    if other == area {
                        intact += 1;
                    }
                    assert!((512..=4096).contains(&other.block_size), "{other:?}");
                    assert!(other.bytes > 0, "{other:?}");
                    assert!(other.slots(512).1 <= 255);
                }
                Err(fault) => assert_eq!(fault.to_string().lines().count(), 1),
            }
        }
    }

    assert!(intact > 1000, "most damage leaves the heartbeat area intact: {intact}");
}

#[test]
fn an_area_error_converts_to_a_boxed_error() {
    let error: Box<dyn std::error::Error> = AreaError::<&str>::NotOcfs2.into();

    assert_eq!(format!("{error}"), "no ocfs2 superblock found");
}
