//! What /proc shows of a program that uses a file disk.

use std::fs;
use std::path::PathBuf;

use crate::procfs;

/// The ID of the thread that makes a call on a file disk.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub u32);

impl Caller {
    /// The path of the caller's standard output.
    pub(super) fn output(self) -> Option<PathBuf> {
        fs::read_link(format!("/proc/{}/fd/1", self.0)).ok()
    }

    /// Whether the caller is named cp. A program that updates single blocks of a disk makes the same calls.
    pub(super) fn is_cp(self) -> bool {
        procfs::name(self.0).is_some_and(|name| name == b"cp")
    }
}
