//! Generates operation lists: random ones from a seed, and ones that apply every system call to one object.
//!
//! Random lists use few names and mostly boundary values, so that operations often hit existing objects, name
//! collisions and descriptors of removed objects. They do not read timestamps, which depend on the host's
//! speed. They also contain no zero-length writes, which never reach a FUSE file system.

mod every_call;
mod o2cb;

pub use every_call::lists as every_call;

use crate::op_list::OpList;
use crate::rng::Rng;

/// Number of operations in each random list of the conformance test.
pub const LENGTH: usize = 250;

/// Generates about `length` operations on the o2cb tree. The same arguments always produce the same list.
pub fn list(seed: u64, length: usize) -> OpList {
    let mut rng = Rng::new(seed);
    let mut lines = o2cb::start(&mut rng);
    while lines.len() < length {
        o2cb::step(&mut rng, &mut lines);
    }
    OpList { name: format!("seed-{seed}"), text: lines.join("\n") + "\n" }
}

const DESCRIPTORS: &[&str] = &["1", "2", "3", "4"];
const FLAGS: &[&str] = &[
    "r",
    "r",
    "rw",
    "rw",
    "w",
    "w,trunc",
    "rw,append",
    "r,directory",
    "r,nofollow",
    "path",
    "r,creat",
    "w,excl,creat",
];
const MODES: &[&str] = &["644", "600", "444", "666", "0", "755", "700", "777", "1777"];
const OFFSETS: &[&str] = &["0", "1", "3", "5", "100", "4095", "4096", "-1", "-4096"];
const WHENCES: &[&str] = &["SET", "SET", "CUR", "END", "DATA", "HOLE"];
const SIZES: &[&str] = &["1", "3", "100", "4096"];

/// An operation on a descriptor that may or may not be open.
fn descriptor_line(rng: &mut Rng, values: &[&str]) -> String {
    let descriptor = rng.pick(DESCRIPTORS);
    match rng.below(14) {
        0..3 => format!("read {descriptor} {}", rng.pick(SIZES)),
        3 => format!("pread {descriptor} {} {}", rng.pick(OFFSETS), rng.pick(SIZES)),
        4..7 => format!("write {descriptor} {}", rng.pick(values)),
        7 => format!("pwrite {descriptor} {} {}", rng.pick(OFFSETS), rng.pick(values)),
        8 => format!("writev {descriptor} {} {}", rng.pick(values), rng.pick(values)),
        9 => format!("lseek {descriptor} 0 SET"),
        10 => format!("lseek {descriptor} {} {}", rng.pick(OFFSETS), rng.pick(WHENCES)),
        11 => format!("fstat {descriptor}"),
        12 => format!("getdents {descriptor} {}", rng.pick(&["24", "64", "4096"])),
        _ => {
            let rare = ["poll", "close", "close", "fsync", "fdatasync", "fchdir"];
            format!("{} {descriptor}", rng.pick(&rare))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_makes_the_same_list() {
        assert_eq!(list(7, 100).text, list(7, 100).text);
        assert_ne!(list(7, 100).text, list(8, 100).text);
        assert!(list(7, 100).operations().count() >= 100);
    }
}
