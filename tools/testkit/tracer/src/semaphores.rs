//! Separates the System V semaphores of different nodes, without an IPC namespace.
//!
//! libo2cb counts the users of a region with a semaphore set whose key depends only on the region's name. The tracer
//! mixes the node's directory into each key, and records the key there, so that the set can be removed with the node.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::Path;

/// Returns the key that replaces `key` on the node whose keys are recorded in `dir`.
pub fn private_key(dir: &Path, key: i32) -> io::Result<i32> {
    let mut hasher = DefaultHasher::new();
    (dir, key).hash(&mut hasher);
    // The key must not be `IPC_PRIVATE`, which is 0.
    let key = hasher.finish() as i32 | 1;

    fs::create_dir_all(dir)?;
    File::create(dir.join(key.to_string()))?;
    Ok(key)
}

/// Removes the semaphore sets whose keys are recorded in `dir`.
pub fn remove_all(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let Some(key) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // SAFETY: the calls take no pointers. If the set does not exist, semctl(2) rejects the ID -1.
        unsafe { libc::semctl(libc::semget(key, 0, 0), 0, libc::IPC_RMID) };
    }
}
