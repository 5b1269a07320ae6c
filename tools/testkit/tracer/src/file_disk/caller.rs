//! What /proc shows of a program that uses a file disk.

use uo2cb_sys::procfs;

/// The ID of the thread that makes a call on a file disk.
#[derive(Clone, Copy, Debug)]
pub struct Caller(pub u32);

impl Caller {
    /// Only the name tells some programs from others that make the same calls, but expect a disk.
    pub(super) fn is_named(self, name: &str) -> bool {
        // A worker thread may have a name of its own.
        let status = procfs::read_text(format!("/proc/{}/status", self.0)).unwrap_or_default();
        let process = procfs::field(&status, "Tgid").and_then(|pid| pid.parse().ok());
        process.and_then(procfs::name).is_some_and(|found| found == name.as_bytes())
    }
}
