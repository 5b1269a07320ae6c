//! Hides the sockets of the host's per-user daemons, such as D-Bus and `systemd --user`, in /run/user.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::mount::mount_bind;
use uo2cb_sys::mountinfo::Mounts;

use crate::paths::{INTERNAL_DIR, dir_entries, in_root};
use crate::support::errors::{ignore_missing, with_path};
use crate::support::mount_helpers;

/// Deep enough for /run/user/UID/DAEMON/SOCKET.
const MAX_DEPTH: usize = 3;

/// Shares /run/user with the host, but hides each socket there by mounting an empty file over it. Sockets in
/// the `shared` paths stay visible.
pub(super) fn share_run_user(root: &Path, mounts: &Mounts, shared: &[PathBuf]) -> io::Result<()> {
    let users = Path::new("/run/user");
    if !users.is_dir() {
        return Ok(());
    }

    mount_helpers::bind(users, &in_root(root, users), true)?;
    let cover = in_root(root, INTERNAL_DIR).join("hidden-socket");
    fs::write(&cover, "")?;

    let mut pending = vec![(users.to_owned(), 1)];
    while let Some((dir, depth)) = pending.pop() {
        for entry in dir_entries(&dir) {
            let path = entry.path();
            let Ok(kind) = entry.file_type() else { continue };
            if shared.contains(&path) {
                continue;
            }
            if kind.is_socket() {
                ignore_missing(mount_bind(&cover, in_root(root, &path)).map_err(with_path(&path)))?;
            } else if kind.is_dir() && depth < MAX_DEPTH {
                // Enter a mount only if it is a tmpfs. A desktop session has FUSE mounts in /run/user, and
                // those may hang.
                if mounts.top(&path).is_none_or(|mount| mount.kind == "tmpfs") {
                    pending.push((path, depth + 1));
                }
            }
        }
    }
    Ok(())
}
