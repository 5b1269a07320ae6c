//! The directories in /sys that appear and disappear with the emulated modules.
//!
//! The node keeps running while its modules are unloaded, and its trees stay mounted in [`TREES`]. The sandbox
//! only changes the ways to reach them. It removes the symlinks that lead into the sysfs tree, and replaces
//! each mount of configfs or debugfs with a mount of an empty directory.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, UnmountFlags, mount, mount_bind_recursive, mount_remount, unmount};
use uo2cb_sys::mountinfo::{Mount, Mounts};

use super::configfs_passthrough;
use crate::paths::{CONFIG, DEBUGFS, SYSFS, TREES, backup_mount, empty_mount};
use crate::support::errors::{ignore_missing, with_path};
use crate::support::mount_helpers::bind;

/// A file that names the sandbox's mount namespace. It exists only if the sandbox has started its own node.
const MOUNT_NAMESPACE: &str = "/run/world/mount-namespace";
/// The contents of /sys/fs/ocfs2 while no stack plugin is loaded.
const WITHOUT_PLUGIN: &str = "/run/world/without-plugin";
/// A file that exists if the sandbox has /sys/o2cb, which current kernels lack.
const HAS_LEGACY_LINK: &str = "/run/world/has-legacy-link";

const LEGACY_LINK: &str = "/sys/o2cb";

/// Prepares for unloading. Call this after the sandbox's own daemon has mounted its trees.
pub(crate) fn set_up() -> io::Result<()> {
    for (path, source) in [(CONFIG, "configfs"), (DEBUGFS, "debugfs")] {
        // The daemon stops when the last mount of a tree is removed. This mount outlasts the command's.
        bind(Path::new(path), &backup_mount(path), true)?;

        let empty = empty_mount(path);
        fs::create_dir(&empty)?;
        mount(source, &empty, "tmpfs", MountFlags::empty(), c"mode=0755")?;
        if path == CONFIG {
            let subsystems = configfs_passthrough::names();
            for name in &subsystems {
                fs::create_dir(empty.join(name))?;
            }
            configfs_passthrough::bind_subsystems(&subsystems, &empty)?;
        }
        mount_remount(&empty, MountFlags::RDONLY, c"")?;
    }

    let without_plugin = Path::new(WITHOUT_PLUGIN);
    fs::create_dir(without_plugin)?;
    fs::write(without_plugin.join("loaded_cluster_plugins"), "")?;
    for name in
        ["active_cluster_plugin", "cluster_stack", "dlm_recover_callback_support", "max_locking_protocol"]
    {
        symlink(Path::new(SYSFS).join("fs/ocfs2").join(name), without_plugin.join(name))?;
    }

    if Path::new(LEGACY_LINK).is_symlink() {
        fs::write(HAS_LEGACY_LINK, "")?;
    }
    symlink(fs::read_link("/proc/self/ns/mnt")?, MOUNT_NAMESPACE)
}

/// Whether the node belongs to a lab, whose daemon runs outside the sandbox.
pub(crate) fn is_lab_node() -> bool {
    !Path::new(MOUNT_NAMESPACE).is_symlink()
}

/// Whether the node has the interface of SLES 10, which `--mainline` hides.
pub(crate) fn has_legacy_interface() -> bool {
    Path::new(HAS_LEGACY_LINK).exists()
}

/// Creates or removes the mount point /sys/kernel/config.
pub(crate) fn show_configfs(loaded: bool) -> io::Result<()> {
    if !loaded {
        return ignore_missing(fs::remove_dir(CONFIG)).map_err(with_path(Path::new(CONFIG)));
    }

    fs::create_dir_all(CONFIG)?;
    fs::set_permissions(CONFIG, Permissions::from_mode(0o755))
}

/// Shows or hides /sys/fs/ocfs2, and the stack plugin in it.
pub(crate) fn show_stack_glue(loaded: bool, has_plugin: bool) -> io::Result<()> {
    let target = if has_plugin { Path::new(SYSFS).join("fs/ocfs2") } else { PathBuf::from(WITHOUT_PLUGIN) };
    set_link("/sys/fs/ocfs2", &target, loaded)
}

/// Shows or hides the node manager's directories in configfs, debugfs and sysfs.
pub(crate) fn show_node_manager(loaded: bool) -> io::Result<()> {
    if fs::read_link("/proc/self/ns/mnt")? != fs::read_link(MOUNT_NAMESPACE)? {
        return Err(io::Error::other("this process has left the sandbox's mount namespace"));
    }

    let mounts = Mounts::read()?;
    for path in [CONFIG, DEBUGFS] {
        let tree = backup_mount(path);
        let empty = empty_mount(path);
        let (old, new) = if loaded { (empty, tree) } else { (tree, empty) };
        for mount in mounts_of(&mounts, &old) {
            // This fails if another mount covers this one. umount(2) would remove that other mount.
            mount.open().map_err(with_path(&mount.point))?;
            unmount(&mount.point, UnmountFlags::DETACH).map_err(with_path(&mount.point))?;
            mount_bind_recursive(&new, &mount.point).map_err(with_path(&mount.point))?;
        }
    }

    set_link("/sys/fs/o2cb", &Path::new(SYSFS).join("fs/o2cb"), loaded)?;
    set_link(LEGACY_LINK, &Path::new(SYSFS).join("o2cb"), loaded && has_legacy_interface())
}

fn set_link(link: &str, target: &Path, exists: bool) -> io::Result<()> {
    let link = Path::new(link);
    ignore_missing(fs::remove_file(link)).map_err(with_path(link))?;
    if exists {
        symlink(target, link).map_err(with_path(link))?;
    }
    Ok(())
}

/// The mounts of the whole file system at `backup` that are visible to the command.
pub(crate) fn mounts_of<'a>(mounts: &'a Mounts, backup: &Path) -> Vec<&'a Mount> {
    let Some(backup) = mounts.top(backup) else { return Vec::new() };

    let mut found = Vec::new();
    for mount in mounts.iter() {
        // Compare only the end of the path, because a chroot may have a copy of the backup mounts.
        let is_backup = mount.point.parent().is_some_and(|dir| dir.ends_with(&TREES[1..]));
        if mount.device == backup.device && mount.root == backup.root && !is_backup {
            found.push(mount);
        }
    }
    found
}
