//! Copies files and directories with their owners and modes.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, chown, fchown, symlink};
use std::path::Path;

/// Copies a directory recursively, skipping entries that this user cannot read. If `follow` is set, symlinks
/// to regular files are replaced by copies of those files.
pub(crate) fn copy_tree(from: &Path, to: &Path, follow: bool) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).into_iter().flatten() {
        let entry = entry?;
        let source = entry.path();
        let destination = to.join(entry.file_name());
        let kind = entry.file_type()?;
        // Most entries of /etc are symlinks, so resolve one only if its target matters. A device can be mounted on a
        // regular file.
        let is_file = !kind.is_dir() && (follow || !kind.is_symlink()) && source.is_file();

        if kind.is_symlink() && !is_file {
            symlink(fs::read_link(&source)?, &destination)?;
        } else if kind.is_dir() {
            copy_tree(&source, &destination, follow)?;
        } else if is_file {
            let _ = copy_file(&source, &destination);
        }
    }
    copy_owner_and_mode(from, to)
}

pub(crate) fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    let mut source = File::open(from)?;
    let found = source.metadata()?;
    let mut copy = File::options().write(true).create(true).truncate(true).mode(0o600).open(to)?;
    // For these small files, the probes of `fs::copy` for a faster method cost more than the copy.
    let mut buffer = [0; 16 << 10];
    while let count @ 1.. = source.read(&mut buffer)? {
        copy.write_all(&buffer[..count])?;
    }

    let _ = fchown(&copy, Some(found.uid()), Some(found.gid()));
    copy.set_permissions(found.permissions())
}

/// Copies the mode of the file `from` to the file `to`. Also copies the owner if the caller is root.
pub(crate) fn copy_owner_and_mode(from: &Path, to: &Path) -> io::Result<()> {
    let found = fs::metadata(from)?;
    let _ = chown(to, Some(found.uid()), Some(found.gid()));
    fs::set_permissions(to, found.permissions())
}
