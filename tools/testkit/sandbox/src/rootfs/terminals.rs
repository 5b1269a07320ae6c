//! Pseudo-terminals in the sandbox.
//!
//! The kernel looks for `pts` beside the `ptmx` that a program opens. A bind mount of the host's `ptmx` has no such
//! neighbor. So a sandbox that cannot create device nodes gets a devpts of its own, and shares the caller's terminals.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use rustix::stdio::{stderr, stdin, stdout};
use rustix::termios::ttyname;

use crate::support::mount_helpers::{self, bind, create_mount_point};

const PTS: &str = "/dev/pts";

/// Adds `pts` to the new `dev`, and `ptmx` if that could not be copied from the host.
pub(super) fn mount_pts(dev: &Path) -> io::Result<()> {
    if !Path::new(PTS).is_dir() {
        return Ok(());
    }
    if dev.join("ptmx").symlink_metadata().is_ok() {
        return bind(Path::new(PTS), &dev.join("pts"), true);
    }

    fs::create_dir(dev.join("pts"))?;
    let flags = MountFlags::NOSUID | MountFlags::NOEXEC;
    mount("devpts", dev.join("pts"), "devpts", flags, c"newinstance,ptmxmode=0666,mode=0620")?;
    symlink("pts/ptmx", dev.join("ptmx"))
}

/// The pseudo-terminals among this process's standard streams.
pub(super) fn of_caller() -> impl Iterator<Item = PathBuf> {
    let names = [stdin(), stdout(), stderr()].into_iter().flat_map(|stream| ttyname(stream, Vec::new()));
    names
        .map(|name| PathBuf::from(OsString::from_vec(name.into_bytes())))
        .filter(|path| is_pseudo_terminal(path))
}

pub(super) fn is_pseudo_terminal(path: &Path) -> bool {
    path.parent() == Some(Path::new(PTS))
}

/// Attaches the host's terminal at `path` in a sandbox with its own devpts. Returns whether it has kept its name, which
/// it can only with `may_reserve`. Otherwise it gets another one in /dev, where ttyname(3) finds it.
pub(super) fn attach(path: &Path, terminal: &OwnedFd, may_reserve: bool) -> io::Result<bool> {
    if may_reserve && reserve(path).is_ok() {
        return mount_helpers::attach(terminal, path).map(|()| true);
    }

    let other =
        PathBuf::from(format!("/dev/host-pts{}", path.file_name().unwrap_or_default().to_string_lossy()));
    // An earlier terminal may have had this number.
    let _ = unmount(&other, UnmountFlags::DETACH);
    create_mount_point(&other, false)?;
    mount_helpers::attach(terminal, &other).map(|()| false)
}

/// Allocates the terminal at `path` until this process exits. The kernel always allocates the lowest free number.
fn reserve(path: &Path) -> io::Result<()> {
    let mut masters = Vec::new();
    while !path.exists() {
        masters.push(File::options().read(true).custom_flags(libc::O_NOCTTY).open("/dev/ptmx")?);
    }
    std::mem::forget(masters.pop());
    Ok(())
}
