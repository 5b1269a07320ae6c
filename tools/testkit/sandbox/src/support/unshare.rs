//! Creates namespaces, with calls that are safe after fork(2).

use std::sync::OnceLock;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};
use rustix::thread::{UnshareFlags, unshare_unsafe};

/// Calls unshare(2) for namespaces. It only makes a system call, so it is safe after fork(2).
pub(crate) fn unshare(flags: UnshareFlags) -> Result<(), Errno> {
    assert!(!flags.contains(UnshareFlags::FILES));
    // SAFETY: only `CLONE_FILES` makes this call unsafe, and that flag is not set.
    unsafe { unshare_unsafe(flags) }
}

/// Whether root started this process. `enter_user` caches the result before it creates the user namespace. If
/// writing the UID map then fails, geteuid(2) no longer returns the original UID.
pub(crate) fn started_by_root() -> bool {
    static ROOT: OnceLock<bool> = OnceLock::new();
    *ROOT.get_or_init(|| geteuid().is_root())
}

/// Whether the user namespace denies setgroups(2), as in an ordinary user's sandbox.
pub(crate) fn is_setgroups_denied() -> bool {
    std::fs::read_to_string("/proc/self/setgroups").is_ok_and(|text| text.trim() == "deny")
}

/// The contents of uid_map and gid_map that make this process root in a new user namespace.
pub(crate) struct IdMaps {
    user: String,
    group: String,
}

impl IdMaps {
    /// Must be called before the user namespace is entered.
    pub(crate) fn of_this_process() -> Self {
        Self { user: format!("0 {} 1", geteuid().as_raw()), group: format!("0 {} 1", getegid().as_raw()) }
    }

    /// Only makes system calls, so it is safe after fork(2).
    pub(crate) fn write(&self) -> Result<(), Errno> {
        for (path, text) in [
            (c"/proc/self/setgroups", "deny"),
            (c"/proc/self/uid_map", &self.user),
            (c"/proc/self/gid_map", &self.group),
        ] {
            let file = rustix::fs::open(path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
            rustix::io::write(file, text.as_bytes())?;
        }
        Ok(())
    }
}
