//! Removes the System V semaphore sets in which ocfs2-tools counts the users of each heartbeat region.
//!
//! Their keys are hashes of the regions' names, so they cannot be told from other sets that have a key.

use std::path::Path;
use std::{fs, io};

use crate::paths::dir_entries;
use crate::support::errors::{ignore_missing, with_path};

const SEMAPHORE_LIST: &str = "/proc/sysvipc/sem";

/// Removes the sets of this IPC namespace, except for the private ones.
pub(super) fn remove_all() -> io::Result<()> {
    // The list is missing if the kernel has no System V IPC.
    ignore_missing(remove_if(|key| key != libc::IPC_PRIVATE))
}

/// Removes the sets whose keys the tracer has recorded in `dir`. A traced process cannot find them with semget(2),
/// because the tracer would translate the keys again.
pub(super) fn remove_recorded(dir: &Path) -> io::Result<()> {
    let keys: Vec<i32> =
        dir_entries(dir).filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    if keys.is_empty() {
        return Ok(());
    }
    remove_if(|key| keys.contains(&key)).map_err(with_path(Path::new(SEMAPHORE_LIST)))
}

fn remove_if(is_selected: impl Fn(i32) -> bool) -> io::Result<()> {
    for line in fs::read_to_string(SEMAPHORE_LIST)?.lines() {
        let mut fields = line.split_whitespace().map(str::parse::<i32>);
        let (Some(Ok(key)), Some(Ok(id))) = (fields.next(), fields.next()) else { continue };
        // SAFETY: `IPC_RMID` takes no pointer.
        if is_selected(key) && unsafe { libc::semctl(id, 0, libc::IPC_RMID) } != 0 {
            let error = io::Error::last_os_error();
            return Err(io::Error::other(format!("cannot remove semaphore set {id}: {error}")));
        }
    }
    Ok(())
}
