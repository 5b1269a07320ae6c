//! Reads the credentials of a process that calls symlink(2), and switches to them to resolve the symlink's
//! target.

use std::os::fd::{AsFd, AsRawFd};

use rustix::fs::{AtFlags, StatxFlags};
use rustix::io::{self, Errno};
use rustix::process::{DumpableBehavior, Gid, dumpable_behavior, set_dumpable_behavior};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities, set_thread_groups};
use uo2cb_core::Caller;
use uo2cb_sys::procfs::{self, field};
use uo2cb_sys::statx::FileId;

/// The credentials that file systems use to check a thread's permissions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Credentials {
    uid: u32,
    gid: u32,
    groups: Vec<u32>,
    /// The effective capabilities, or 0 if the thread is in a different user namespace than this process.
    capabilities: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AccessCheck {
    /// The walking thread has the caller's credentials or equivalent ones, so the kernel checks permissions.
    Kernel,
    /// The caller's credentials could not be assumed, so only world-searchable directories are entered.
    WorldSearchable,
}

impl Credentials {
    /// Reads the caller's credentials from `proc`. If `proc` does not show the caller, the result has no
    /// supplementary groups or capabilities.
    pub(super) fn of(proc: impl AsFd, caller: Caller) -> Self {
        let Caller { pid, uid, gid } = caller;
        let unknown = Self { uid, gid, groups: Vec::new(), capabilities: 0 };
        if pid == 0 {
            return unknown;
        }
        match Self::read(&proc, &pid.to_string()) {
            // Compare the UIDs, because the PID may have been reused by another process.
            Some(credentials) if credentials.uid == uid => {
                let user_ns = |process: &str| FileId::at(&proc, format!("{process}/ns/user"));
                let callers = user_ns(&pid.to_string());
                let own = user_ns("self");
                let same = matches!((callers, own), (Ok(callers), Ok(own)) if callers.same_object(&own));
                // If the caller is in another user namespace, its capabilities do not apply to the daemon's
                // files.
                let capabilities = if same { credentials.capabilities } else { 0 };
                Self { gid, capabilities, ..credentials }
            }
            _ => unknown,
        }
    }

    /// Reads the credentials of the calling thread.
    pub(super) fn current(proc: impl AsFd) -> Option<Self> {
        Self::read(&proc, "thread-self")
    }

    fn read(proc: impl AsFd, process: &str) -> Option<Self> {
        let status = procfs::read(proc, &format!("{process}/status")).ok()?;
        let status = String::from_utf8_lossy(&status);
        let numbers = |name| -> Vec<u32> {
            let line = field(&status, name).unwrap_or_default();
            line.split_whitespace().filter_map(|number| number.parse().ok()).collect()
        };
        // The line has the real, effective, saved and file system id.
        let uid = *numbers("Uid").get(3)?;
        let gid = *numbers("Gid").get(3)?;
        Some(Self { uid, gid, groups: numbers("Groups"), capabilities: procfs::set(&status, "CapEff")? })
    }

    /// Whether the credentials include a capability that bypasses search permission. The bypass applies only
    /// to directories whose owner is mapped in this user namespace.
    pub(crate) fn can_search_any_dir(&self) -> bool {
        const DAC_OVERRIDE: u64 = 1 << 1;
        const DAC_READ_SEARCH: u64 = 1 << 2;
        self.capabilities & (DAC_OVERRIDE | DAC_READ_SEARCH) != 0
    }

    pub(crate) fn has_group(&self, gid: u32) -> bool {
        self.gid == gid || self.groups.contains(&gid)
    }

    /// Permanently switches the calling thread to these file system credentials, which requires privilege. A
    /// credential change clears the process's dumpable flag, so the flag is restored if `dumpable` is true.
    pub(super) fn assume(&self, proc: impl AsFd, dumpable: bool) -> AccessCheck {
        let own = Self::current(proc);
        if own.as_ref() == Some(self) {
            return AccessCheck::Kernel;
        }
        let assumed = self.try_assume();
        if dumpable {
            // Restoring the dumpable flag is secure, because the IDs that control ptrace access to this
            // process have not changed.
            let _ = set_dumpable_behavior(DumpableBehavior::Dumpable);
        }
        match assumed {
            Ok(()) => AccessCheck::Kernel,
            // The switch failed, so this thread still has the credentials of this process. That is safe if
            // the caller has the same UID, because the caller could then ptrace this process anyway.
            Err(_) if own.is_some_and(|own| own.uid == self.uid) => AccessCheck::Kernel,
            Err(_) => AccessCheck::WorldSearchable,
        }
    }

    fn try_assume(&self) -> io::Result<()> {
        let mut sets = capabilities(None)?;
        let groups: Vec<Gid> = self.groups.iter().map(|&gid| Gid::from_raw(gid)).collect();
        // This call and the following ones change this thread alone.
        set_thread_groups(&groups)?;
        set_id(libc::setfsgid, self.gid)?;
        set_id(libc::setfsuid, self.uid)?;
        sets.effective &= CapabilitySet::from_bits_retain(self.capabilities);
        set_capabilities(None, sets)
    }
}

/// Calls setfsuid(2) or setfsgid(2). These calls report no errors and return only the previous ID, so a
/// second call checks whether the ID has changed.
fn set_id(set: unsafe extern "C" fn(u32) -> libc::c_int, id: u32) -> io::Result<()> {
    // SAFETY: setfsuid and setfsgid take only an integer. `u32::MAX` is not a valid ID, so the second call
    // changes nothing.
    let now = unsafe {
        set(id);
        set(u32::MAX)
    };
    if now as u32 == id { Ok(()) } else { Err(Errno::PERM) }
}

/// Returns whether this process is dumpable (`PR_GET_DUMPABLE`).
#[must_use]
pub fn is_dumpable() -> bool {
    dumpable_behavior() == Ok(DumpableBehavior::Dumpable)
}

/// Whether `dir` has all three execute bits and no ACL. The check sends requests to the directory's file
/// system.
pub(super) fn is_world_searchable(dir: impl AsFd) -> bool {
    const SEARCH: u16 = 0o111;
    let fd = dir.as_fd();
    let stat = rustix::fs::statx(fd, c"", AtFlags::EMPTY_PATH, StatxFlags::MODE);
    if !stat.is_ok_and(|stat| stat.stx_mode & SEARCH == SEARCH) {
        return false;
    }
    let path = format!("/proc/thread-self/fd/{}", fd.as_raw_fd());
    let acl = rustix::fs::getxattr(path, c"system.posix_acl_access", &mut [0_u8; 0]);
    matches!(acl, Err(Errno::NODATA | Errno::OPNOTSUPP))
}
