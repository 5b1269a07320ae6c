//! Keeps ocfs2-tools from removing regions that use the user heartbeat. Those regions belong to an external
//! cluster stack.
//!
//! The tools count a region's users in a System V semaphore. After an unmount or a failed mount, they remove
//! the region if the count has dropped to zero. The daemon therefore holds one extra reference for as long as
//! the node runs.

use std::io;

use crc32fast::hash;

/// The tools' semaphore set has two semaphores: a lock and the user count.
const SEMAPHORE_COUNT: i32 = 2;
const USER_COUNT_INDEX: u16 = 1;

/// Adds one to the region's user count. Because of `SEM_UNDO`, the kernel undoes this when the process exits.
pub(super) fn add_reference(region: &str) -> io::Result<()> {
    let key = hash(region.as_bytes()) as i32;
    // SAFETY: the call takes no pointer.
    let set = unsafe { libc::semget(key, SEMAPHORE_COUNT, libc::IPC_CREAT | 0o600) };
    if set < 0 {
        return Err(io::Error::last_os_error());
    }
    let mut add = libc::sembuf { sem_num: USER_COUNT_INDEX, sem_op: 1, sem_flg: libc::SEM_UNDO as i16 };
    // SAFETY: the kernel reads one `sembuf`, which lives until the call returns.
    if unsafe { libc::semop(set, &raw mut add, 1) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
