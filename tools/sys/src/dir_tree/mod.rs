//! Removes and restores directory trees. No other code in uo2cb may do that.
//!
//! Every step works relative to a descriptor, follows no symlink and crosses no mount. Whatever cannot be removed
//! in that way is left in place and reported.

mod path_fd;
mod removal;
mod saved_files;
mod temp_dir;
#[cfg(test)]
mod tests;

use std::io;
use std::path::Path;

use self::path_fd::PathFd;
pub use self::saved_files::{ChangedFile, SavedFiles};
pub use self::temp_dir::TempDir;

/// Removes `path` with everything below it. If `path` is a symlink, only the link is removed. A missing path is not
/// an error.
///
/// The caller must know that uo2cb created `path`. A name is no proof of that, so prefer a [`TempDir`].
///
/// # Errors
/// Names the first entry that is left, such as a mount point. The other entries are still removed.
pub fn remove(path: &Path) -> io::Result<()> {
    match PathFd::parent_of(path) {
        Ok((parent, name)) => removal::remove_entries(&parent, vec![name.into()]),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}
