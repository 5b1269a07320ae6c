//! Resets the tree to its freshly mounted state between two lists.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_NOW, unlinkat, utimensat};

const NOW: Timestamps = Timestamps {
    last_access: Timespec { tv_sec: 0, tv_nsec: UTIME_NOW },
    last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_NOW },
};

/// Removes all removable objects. Also resets the attributes `dead_threshold` and `mode`, and the permissions
/// and owner of the permanent directories.
pub(super) fn clean(root: &Path) -> io::Result<()> {
    remove_objects(root);
    reset_heartbeat(&root.join("cluster"))?;
    for permanent in permanent(root)? {
        chown(&permanent, Some(0), Some(0))?;
        fs::set_permissions(&permanent, fs::Permissions::from_mode(0o755))?;
        // Make all timestamps equal, as after mounting. The clock may have advanced between the calls above.
        utimensat(CWD, &permanent, &NOW, AtFlags::empty())?;
    }
    Ok(())
}

/// Removes all removable objects.
pub(crate) fn remove_objects(root: &Path) {
    // Run two passes. The target of a symlink cannot be removed before the symlink, and the first pass may
    // reach the target first.
    remove_contents(root);
    remove_contents(root);
}

/// Removes the contents of `directory` depth first. Ignores errors, because default groups and attributes
/// cannot be removed.
fn remove_contents(directory: &Path) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    let paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    for path in &paths {
        let _ = unlinkat(CWD, path, AtFlags::empty());
    }
    for path in paths {
        if path.is_dir() {
            remove_contents(&path);
            let _ = unlinkat(CWD, &path, AtFlags::REMOVEDIR);
        }
    }
}

/// Resets the heartbeat attributes `dead_threshold` and `mode`, which keep their values when a cluster is
/// removed. Creates a temporary cluster to write them.
fn reset_heartbeat(subsystem: &Path) -> io::Result<()> {
    if !subsystem.is_dir() {
        return Ok(());
    }
    let cluster = subsystem.join("clean");
    fs::create_dir(&cluster)?;
    let heartbeat = cluster.join("heartbeat");
    // These attributes exist only with the disk heartbeat.
    for (name, value) in [("dead_threshold", "31\n"), ("mode", "local\n")] {
        let attribute = heartbeat.join(name);
        if attribute.exists() {
            fs::write(attribute, value)?;
        }
    }
    fs::remove_dir(cluster)
}

/// Lists all directories of the tree. Call this after `remove_contents`, when only the directories of a
/// fresh mount remain.
fn permanent(root: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = vec![root.to_path_buf()];
    let mut next = 0;
    while next < found.len() {
        let entries = fs::read_dir(&found[next])?;
        found.extend(entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()));
        next += 1;
    }
    Ok(found)
}
