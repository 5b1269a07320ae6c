//! Emulates setgroups(2), which the user namespace of an ordinary user denies.
//!
//! Programs expect that root can set its groups, and some give up silently otherwise. The namespace has only root's
//! group, so a list without any other group has nothing to add, and succeeds. The kernel refuses every other call.

use rustix::io::Errno;
use rustix::thread::CapabilitySet;

use super::calling_thread::CallingThread;
use crate::support::seccomp_notify::{Call, Outcome};

/// `NGROUPS_MAX`.
const MAX_GROUPS: u32 = 65536;

pub(super) fn set(thread: &CallingThread<'_>, call: &Call) -> Result<Outcome, Errno> {
    let count = call.arguments[0] as u32;
    if count > MAX_GROUPS || !thread.has_capability(CapabilitySet::SETGID)? {
        return Ok(Outcome::Continue);
    }

    let mut list = vec![0; count as usize * size_of::<libc::gid_t>()];
    if count > 0 {
        call.read(1, &mut list)?;
    }
    let has_only_root = list.iter().all(|&byte| byte == 0);
    Ok(if has_only_root { Outcome::Done } else { Outcome::Continue })
}
