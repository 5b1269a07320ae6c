//! Makes the operating system's directories copy-on-write, or read-only where that is impossible.

use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{Access, access};
use uo2cb_sys::mountinfo::{Mount, Mounts};

use super::new_files::restore_own_copy;
use crate::paths::{LAYERS, dir_entries, in_root, is_first_boot, is_system};
use crate::support::errors::{ignore_missing, with_path};
use crate::support::{copy, mount_helpers};

/// The size limit for copying a file that is a mount point. A larger file is bind-mounted read-only.
const MAX_COPY_BYTES: u64 = 4 << 20;

/// The file in an overlay's subdirectory of [`LAYERS`] that names its mount point.
const POINT_FILE: &str = "point";

/// If the sandbox's directory `dir` is in one of the overlays, returns its upper layer, and the path of `dir` in it.
/// That path exists only after a change in `dir`.
pub(super) fn upper_layer_of(dir: &Path) -> Option<(PathBuf, PathBuf)> {
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    dir_entries(Path::new(LAYERS)).find_map(|layer| {
        let point = PathBuf::from(OsString::from_vec(fs::read(layer.path().join(POINT_FILE)).ok()?));
        let relative = dir.strip_prefix(&point).ok()?;
        (device(&point)? == device(dir)?).then(|| (layer.path().join("upper"), relative.to_owned()))
    })
}

/// Fills the new root directory with the host's top-level entries, except for those in `omitted`. Mounts at
/// or below a `shared` path are left to [`super::shared_paths`].
pub(super) fn populate(root: &Path, omitted: &[&str], mounts: &Mounts, shared: &[PathBuf]) -> io::Result<()> {
    let builder = Builder { root, mounts, shared };
    for entry in fs::read_dir("/")? {
        let entry = entry?;
        if omitted.iter().any(|name| entry.file_name() == *name) {
            continue;
        }

        let path = entry.path();
        let kind = entry.file_type()?;
        let target = in_root(root, &path);
        let added = if kind.is_symlink() && !is_first_boot(root) {
            Ok(())
        } else if kind.is_symlink() {
            // An interrupted first boot may have created it.
            let _ = fs::remove_file(&target);
            fs::read_link(&path).and_then(|link| std::os::unix::fs::symlink(link, &target))
        } else if kind.is_file() && !shared.contains(&path) && restore_own_copy(&path, root) {
            Ok(())
        } else if !kind.is_dir() {
            mount_helpers::bind_read_only(&path, &target, false)
        } else if is_system(&path) {
            fs::create_dir_all(&target).and_then(|()| builder.directory(&path, true))
        } else if path == Path::new("/root") && access(&path, Access::EXEC_OK).is_err() {
            // Provide an empty /root, because this user cannot enter the host's. The user is root in the
            // sandbox, so programs such as Ansible need to write there.
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&target)
        } else {
            mount_helpers::bind(&path, &target, true)
        };
        ignore_missing(added).map_err(with_path(&path))?;
    }
    Ok(())
}

struct Builder<'a> {
    root: &'a Path,
    /// The host's mounts.
    mounts: &'a Mounts,
    shared: &'a [PathBuf],
}

impl Builder<'_> {
    /// Adds the host's directory `path` and the mounts below it to the new root.
    fn directory(&self, path: &Path, try_overlay: bool) -> io::Result<()> {
        let target = in_root(self.root, path);
        let mut name = DefaultHasher::new();
        path.hash(&mut name);
        let scratch = in_root(self.root, LAYERS).join(format!("{:016x}", name.finish()));

        // Bind the directory read-only if an overlay is useless or cannot be mounted. An overlay keeps the
        // permissions, so it is useless if this user may not write to the directory. Mounting fails if
        // overlays are nested too deeply, or if the file system cannot be a lower layer.
        let writable = try_overlay && access(path, Access::WRITE_OK).is_ok();
        if !writable || mount_helpers::mount_overlay(path, &target, &scratch).is_err() {
            return mount_helpers::bind_read_only(path, &target, true);
        }
        fs::write(scratch.join(POINT_FILE), path.as_os_str().as_bytes())?;

        // Add the mounts below `path` one by one, because an overlay does not show them.
        for mount in outermost_below(self.mounts, path) {
            // Binding an automount point would trigger it.
            if mount.kind != "autofs" && !self.shared.iter().any(|shared| mount.point.starts_with(shared)) {
                match self.submount(mount) {
                    // Ignore errors for non-local mounts. Even root cannot enter a FUSE mount that belongs to
                    // another user or whose server has died.
                    Err(_) if !is_local(mount) => {}
                    other => ignore_missing(other).map_err(with_path(&mount.point))?,
                }
            }
        }
        Ok(())
    }

    fn submount(&self, mount: &Mount) -> io::Result<()> {
        let path = &mount.point;
        let target = in_root(self.root, &mount.point);
        if target.is_dir() {
            return self.directory(path, is_local(mount));
        }
        if !fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() <= MAX_COPY_BYTES) {
            return mount_helpers::bind_read_only(path, &target, false);
        }

        // Copy a small file instead of bind-mounting it, so that programs can replace it by rename(2).
        if is_first_boot(self.root) {
            fs::remove_file(&target)?;
            copy::copy_file(path, &target)?;
        }
        Ok(())
    }
}

/// Whether `mount` is a local file system. Only those get an overlay. Network and FUSE file systems are
/// excluded because they may hang. Virtual file systems are excluded to keep startup fast, because a
/// container host has hundreds of them below /var.
fn is_local(mount: &Mount) -> bool {
    mount.device.major != 0 && !mount.kind.starts_with("fuse")
        || ["btrfs", "tmpfs", "zfs"].contains(&mount.kind.as_str())
}

/// The mounts below `dir` that are not nested in another mount below `dir`. If several mounts are stacked on
/// one mount point, only the topmost is returned.
fn outermost_below<'a>(mounts: &'a Mounts, dir: &Path) -> Vec<&'a Mount> {
    // Skip mounts that are hidden by a later mount on `dir` or on one of its ancestors.
    let covering = dir.ancestors().find_map(|point| mounts.top(point));
    let is_visible = |mount: &&Mount| covering.is_none_or(|covering| mount.parent == covering.id);
    let inside = mounts.iter().filter(|mount| mount.point != dir && mount.point.starts_with(dir));
    let mut outermost: Vec<_> =
        inside.filter(is_visible).filter_map(|mount| mounts.top(&mount.point)).collect();
    outermost.sort_by_key(|mount| &mount.point);
    outermost.dedup_by(|inner, outer| inner.point.starts_with(&outer.point));
    outermost
}
