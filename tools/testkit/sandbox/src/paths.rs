//! Well-known paths inside the sandbox, and helpers for paths and directories.

use std::fs::{self, DirEntry};
use std::io;
use std::path::{Path, PathBuf};

pub(super) const CONFIG: &str = "/sys/kernel/config";
pub(super) const DEBUGFS: &str = "/sys/kernel/debug";
/// The mount point of the tree with o2cb's sysfs files. Symlinks at the kernel's paths in /sys point into it.
pub(super) const SYSFS: &str = "/run/world/sysfs";
/// The cluster configuration that ocfs2-tools reads.
pub const CLUSTER_CONF: &str = "/etc/ocfs2/cluster.conf";
/// The mount point of `ocfs2_dlmfs` while a cluster is online.
pub(super) const DLM: &str = "/dlm";
pub(super) const INTERNAL_DIR: &str = "/run/world";
/// The mount point of the kernel's sysfs. A FUSE overlay covers it and keeps writes from reaching the kernel.
pub(super) const KERNEL_SYSFS: &str = "/run/world/kernel";
/// The mount point of [`Sandbox::persistent_etc`](crate::Sandbox::persistent_etc). Only a lab node has this mount.
pub(super) const PERSISTENT_ETC: &str = "/run/world/kept";
/// The directory with the private system directories. It is on the root's file system, and lasts as long as that does.
pub(super) const LAYERS: &str = "/run/world/layers";
/// A file that exists once the sandbox has made its own changes to those directories.
pub(super) const INSTALLED_MARKER: &str = "/run/world/layers/installed";
/// The directory of the values written to /sys and /proc/sys.
pub(super) const WRITTEN_SETTINGS: &str = "/run/world/written";
/// A file that exists while `uo2cb reset` restores the sandbox's files.
pub(super) const RESET_MARKER: &str = "/run/world/resetting";
/// The directory of control sockets.
pub(super) const RUNTIME_DIR: &str = "/run/uo2cb";
/// The list of modules in the format of /proc/modules. It exists even if the kernel has no /proc/modules.
pub(super) const MODULE_LIST: &str = "/run/world/proc-modules";
/// The directory of the mounts that [`backup_mount`] and [`empty_mount`] name.
pub(super) const TREES: &str = "/run/world/trees";

/// On a lab node, a mount of its [`reset_pipe`].
pub(super) const RESET_PIPE: &str = "/run/world/reset-pipe";

/// The [pipe](uo2cb_sys::reset) that resets a node. `runtime` is its lab's directory of control sockets.
pub fn reset_pipe(runtime: &Path, node: u8) -> PathBuf {
    runtime.join(format!("{}.reset", uo2cb_protocol::host_name(node)))
}

/// A second mount point for the tree at `path`, from which the tree can be mounted again after an unmount.
pub(super) fn backup_mount(path: &str) -> PathBuf {
    Path::new(TREES).join(path.rsplit('/').next().unwrap_or_default())
}

/// The empty file system that replaces the tree at `path` while the node manager module is unloaded.
pub(super) fn empty_mount(path: &str) -> PathBuf {
    backup_mount(path).with_extension("empty")
}

/// The environment variable through which uo2cb commands in the sandbox find their node.
pub(super) const RUNTIME_DIR_ENV: (&str, &str) = ("UO2CB_RUNTIME_DIR", RUNTIME_DIR);

/// Whether the private system directories are still those of the host. On a lab node's later boots, they are not.
pub(super) fn is_first_boot(root: &Path) -> bool {
    !in_root(root, INSTALLED_MARKER).exists()
}

/// Translates a path in the sandbox to its location before pivot_root(2), while the new root is still at
/// `root`.
pub(super) fn in_root(root: &Path, path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    root.join(path.strip_prefix("/").unwrap_or(path))
}

/// Lists a directory, which counts as empty if it is missing or unreadable.
pub(super) fn dir_entries(dir: &Path) -> impl Iterator<Item = DirEntry> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

pub(super) fn subdirectories(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    dir_entries(dir)
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}

/// Where Fedora and Arch mount additional disks. It is shared with the host, as /media is.
pub(crate) const RUN_MEDIA: &str = "/run/media";
/// On NixOS and Guix, `PATH` and `SHELL` lead through this symlink.
const CURRENT_SYSTEM: &str = "/run/current-system";

/// If the host has the symlink [`CURRENT_SYSTEM`], creates it below `root` too.
pub(crate) fn link_current_system(root: &Path) -> io::Result<()> {
    let target = fs::canonicalize(CURRENT_SYSTEM).ok().filter(|target| !target.starts_with("/run"));
    let Some(target) = target else { return Ok(()) };
    match std::os::unix::fs::symlink(target, in_root(root, CURRENT_SYSTEM)) {
        // In the fallback, each command of a lab node does this.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// The directory that holds the state of modules and services.
pub(crate) const STATE: &str = "/run/world/state";

/// The top-level directories of the operating system. All others hold the user's data.
const SYSTEM_DIRECTORIES: [&str; 15] = [
    "bin", "boot", "efi", "etc", "gnu", "lib", "lib32", "lib64", "libexec", "libx32", "nix", "opt", "sbin",
    "usr", "var",
];

pub(crate) fn is_system(path: &Path) -> bool {
    path.iter().nth(1).is_some_and(|top| SYSTEM_DIRECTORIES.iter().any(|name| top == *name))
}

/// The entries of /dev that are not copied from the host, even if they are links or directories.
pub(crate) const OWN_DEV_ENTRIES: [&str; 7] = ["hugepages", "initctl", "kmsg", "log", "mqueue", "pts", "shm"];

/// In the fallback, the symlink from a node's directory to a second one for the private files, if the first cannot
/// hold them.
pub(crate) const FILES_LINK: &str = "files";

/// The directory for /run and the other private files of the fallback's node whose directory is `node_dir`.
pub(crate) fn files_dir(node_dir: &Path) -> PathBuf {
    fs::read_link(node_dir.join(FILES_LINK)).unwrap_or_else(|_| node_dir.to_owned())
}
