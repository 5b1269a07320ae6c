//! The locations of the runtime directories and the state directory, and the control sockets in them.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// A lab keeps the control sockets of its nodes in this subdirectory of the lab directory.
pub const LAB: &str = "run";

/// The directories that may contain this user's control sockets, in order of preference. `UO2CB_RUNTIME_DIR`
/// overrides all others.
pub(super) fn runtime_dirs() -> Vec<PathBuf> {
    runtime_dirs_for(|name| env::var_os(name))
}

/// The [`runtime_dirs`] that exist, and whose files no other user could have created.
pub(super) fn private_runtime_dirs() -> Vec<PathBuf> {
    runtime_dirs().into_iter().filter(|dir| is_private_dir(dir)).collect()
}

/// Like [`runtime_dirs`], for the environment whose values `variable` returns.
fn runtime_dirs_for(variable: impl Fn(&str) -> Option<OsString>) -> Vec<PathBuf> {
    if let Some(dir) = variable("UO2CB_RUNTIME_DIR").filter(|dir| !dir.is_empty()) {
        // The path must be absolute, because a daemon changes its working directory.
        return vec![std::path::absolute(&dir).unwrap_or_else(|_| dir.into())];
    }
    let uid = rustix::process::geteuid();
    let mut dirs = Vec::new();
    // After su or sudo, `XDG_RUNTIME_DIR` may still name the directory of another user.
    let runtime = variable("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|dir| dir.is_absolute());
    if let Some(dir) = runtime.filter(|dir| fs::metadata(dir).is_ok_and(|dir| dir.uid() == uid.as_raw())) {
        dirs.push(dir.join("uo2cb"));
    }
    if uid.is_root() {
        dirs.push("/run/uo2cb".into());
    }
    let temp_dir = PathBuf::from(variable("TMPDIR").unwrap_or_else(|| "/tmp".into()));
    dirs.push(temp_dir.join(format!("uo2cb-{}", uid.as_raw())));
    dirs
}

/// The directory for this user's files that must survive a reboot. `UO2CB_STATE_DIR` overrides it.
pub fn state_dir() -> PathBuf {
    let named = |name| env::var_os(name).map(PathBuf::from).filter(|dir| dir.is_absolute());
    if let Some(dir) = named("UO2CB_STATE_DIR") {
        return dir;
    }
    if rustix::process::geteuid().is_root() {
        return "/var/lib/uo2cb".into();
    }
    let state = named("XDG_STATE_HOME").or_else(|| Some(named("HOME")?.join(".local/state")));
    // The last resort is the shared temporary directory. There, the name includes the UID, because another
    // user may already own a directory called `uo2cb`.
    state.map_or_else(
        || env::temp_dir().join(format!("uo2cb-{}", rustix::process::geteuid().as_raw())),
        |state| state.join("uo2cb"),
    )
}

pub(super) fn is_private_dir(dir: &Path) -> bool {
    fs::symlink_metadata(dir).is_ok_and(|found| {
        let mine = found.uid() == rustix::process::geteuid().as_raw();
        found.is_dir() && mine && found.mode() & 0o077 == 0
    })
}

/// All control sockets of this user, including stale ones left by killed nodes.
pub fn sockets() -> Vec<PathBuf> {
    runtime_dirs().iter().flat_map(|dir| sockets_in(dir)).collect()
}

/// The control sockets that are named after the process `pid`, in its runtime directories and in the caller's.
pub fn sockets_of(pid: u32) -> Vec<PathBuf> {
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    let variable = |name: &str| {
        let mut entries = environment.split(|byte| *byte == 0);
        let value = entries.find_map(|entry| entry.strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
        Some(OsStr::from_bytes(value).to_owned())
    };

    let pid = pid.to_string();
    let dirs = [runtime_dirs_for(variable), runtime_dirs()].concat();
    dirs.iter().flat_map(|dir| sockets_in(dir)).filter(|socket| pid_in_name(socket) == Some(&pid)).collect()
}

/// The first part of a name such as `PID.log` or `PID-N.sock`.
pub(super) fn pid_in_name(path: &Path) -> Option<&str> {
    path.file_stem()?.to_str()?.split('-').next()
}

/// The control sockets in `dir`. The list is empty if other users have access to the directory, because they
/// could have created the sockets.
pub fn sockets_in(dir: &Path) -> Vec<PathBuf> {
    if is_private_dir(dir) { files_with_extension(dir, "sock") } else { Vec::new() }
}

pub(super) fn files_with_extension(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut files: Vec<_> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect();
    files.sort();
    files
}
