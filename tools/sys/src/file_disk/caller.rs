//! What /proc shows of a program that uses a file disk.

use crate::procfs;

/// The ID of the thread that makes a call on a file disk.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub u32);

impl Caller {
    /// Only the name tells some programs from others that make the same calls, but expect a disk.
    pub(super) fn is_named(self, name: &str) -> bool {
        procfs::name(self.0).is_some_and(|found| found == name.as_bytes())
    }
}
