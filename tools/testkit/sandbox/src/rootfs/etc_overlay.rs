//! Makes the host's system configuration private to the sandbox, wherever the distribution stores it. Changes
//! last as long as the sandbox's root file system.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use rustix::fs::{Access, access};
use rustix::mount::{mount_bind, mount_bind_recursive};
use uo2cb_sys::dir_tree::TempDir;
use uo2cb_sys::error::name_task_limit;

use crate::paths::{LAYERS, PERSISTENT_ETC, in_root};
use crate::support::copy::copy_tree;
use crate::support::errors::with_path;
use crate::support::mount_helpers::is_copy_on_write;

/// The directories that control what the host runs later or at its next boot:
///
/// - all of /etc, because services are enabled there (`rc?.d`, `runlevels`, `systemd`);
/// - the directories in which Debian's and SUSE's package scripts record which services are enabled;
/// - the jobs of cron(8) and at(1).
pub(crate) const PRIVATE_DIRS: [&str; 5] =
    ["/etc", "/var/lib/systemd", "/var/cache/debconf", "/var/spool/cron", "/var/spool/at"];

/// The directories in /etc where distributions keep o2cb's settings. The first two are created if they are
/// missing.
const O2CB_DIRS: [&str; 4] = ["ocfs2", "default", "sysconfig", "conf.d"];

/// Pairs each of the [`PRIVATE_DIRS`] that exists with the path for a copy of it.
fn copy_paths() -> impl Iterator<Item = (&'static Path, PathBuf)> {
    let dirs = PRIVATE_DIRS.into_iter().map(Path::new).enumerate().filter(|(_, dir)| dir.is_dir());
    dirs.map(|(number, dir)| (dir, scratch_dir().join(number.to_string())))
}

fn scratch_dir() -> PathBuf {
    Path::new(LAYERS).join("settings")
}

/// A thread that copies directories.
pub(crate) struct Copying(JoinHandle<io::Result<()>>);

/// Starts to copy the [`PRIVATE_DIRS`] that this user cannot write to, for which an overlay is useless. That is the
/// slowest step of an ordinary user's sandbox, so it runs while the rest of the new `root` is built.
pub(crate) fn start_copying(root: &Path) -> io::Result<Copying> {
    let unwritable = copy_paths().filter(|(dir, _)| access(*dir, Access::WRITE_OK).is_err());
    let copies: Vec<_> = unwritable.map(|(dir, copy)| (dir, in_root(root, copy))).collect();
    let copy_all = move || copies.iter().try_for_each(|(dir, copy)| copy_once(dir, copy));
    thread::Builder::new().name("copy-etc".into()).spawn(copy_all).map(Copying).map_err(name_task_limit)
}

/// Keeps the copy of an earlier boot. A crash of the node leaves no incomplete one.
fn copy_once(dir: &Path, copy: &Path) -> io::Result<()> {
    if copy.exists() {
        return Ok(());
    }
    let parent = copy.parent().unwrap_or(copy);
    fs::create_dir_all(parent)?;
    let new = TempDir::create(parent, ".copy-")?;
    copy_tree(dir, new.path(), false).and_then(|()| fs::rename(new.path(), copy)).map_err(with_path(dir))
}

impl Copying {
    /// Must be called before the root is switched.
    pub(crate) fn wait(self) -> io::Result<()> {
        self.0.join().unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
    }
}

/// Makes [`PRIVATE_DIRS`] private and writable, even without root. If `persistent` is set, o2cb's settings
/// are those in the lab directory.
pub(crate) fn install(persistent: bool) -> io::Result<()> {
    let scratch = scratch_dir();
    fs::create_dir_all(&scratch)?;
    for (dir, copy) in copy_paths().filter(|(dir, _)| !is_copy_on_write(dir)) {
        // A writable directory has no copy yet, although the kernel may have refused its overlay.
        copy_once(dir, &copy)?;
        mount_bind_recursive(copy, dir).map_err(with_path(dir))?;
    }

    let mtab = Path::new("/etc/mtab");
    if mtab.symlink_metadata().is_err() {
        // Some mount programs need /etc/mtab.
        symlink("/proc/self/mounts", mtab).map_err(with_path(mtab))?;
    }
    bind_o2cb_settings(if persistent { Path::new(PERSISTENT_ETC) } else { &scratch }, persistent)
}

/// Bind-mounts o2cb's settings directories from `store` into /etc.
fn bind_o2cb_settings(store: &Path, persistent: bool) -> io::Result<()> {
    let pairs = store_o2cb_settings(store, persistent)?;
    for (target, stored) in pairs.into_iter().filter(|(_, stored)| stored.is_dir()) {
        fs::create_dir_all(&target).map_err(with_path(&target))?;
        mount_bind(&stored, &target).map_err(with_path(&target))?;
    }
    Ok(())
}

/// Copies each of o2cb's settings directories from /etc to `store`, unless it is there already. Returns the pairs of
/// a directory and its copy. An ordinary user can change the copies. No symlink to a file and no mount in the copies
/// leads to the host's files.
///
/// If the host lacks /etc/sysconfig or /etc/conf.d, so does `store`, because programs infer the distribution from them.
pub(crate) fn store_o2cb_settings(store: &Path, persistent: bool) -> io::Result<Vec<(PathBuf, PathBuf)>> {
    let mut pairs = Vec::new();
    for name in O2CB_DIRS {
        let stored = store.join(name);
        let original = Path::new("/etc").join(name);
        if !stored.is_dir() {
            if original.is_dir() {
                copy_settings(&original, store, &stored, persistent)?;
            } else if O2CB_DIRS[..2].contains(&name) {
                fs::create_dir_all(&stored)?;
            }
        }
        pairs.push((original, stored));
    }
    Ok(pairs)
}

fn copy_settings(original: &Path, store: &Path, stored: &Path, persistent: bool) -> io::Result<()> {
    // Copy under a temporary name, and rename the copy when it is complete. In the fallback, another command may be
    // starting at the same time and using the same `store` directory.
    let new = TempDir::create(store, ".etc-")?;
    copy_tree(original, new.path(), true)?;
    if persistent && new.path().join("o2cb").exists() {
        // A lab node stores its settings in default/o2cb, as on Debian. This host also has a file such as
        // /etc/sysconfig/o2cb. The init script reads only one of the two files, so give both the node's settings.
        fs::copy(store.join("default/o2cb"), new.path().join("o2cb"))?;
    }
    match fs::rename(new.path(), stored) {
        Err(_) if stored.is_dir() => Ok(()),
        renamed => renamed,
    }
}

/// The name of the hosts file, both in /etc and in a lab node's persistent directory.
pub const HOSTS: &str = "hosts";
/// The name of the host name file in /etc.
pub const HOSTNAME: &str = "hostname";
/// The name of the machine ID file in /etc.
pub const MACHINE_ID: &str = "machine-id";
