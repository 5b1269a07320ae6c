//! Finds this user's running labs. A lab's control sockets are in the lab directory, not in the runtime directory.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs, io};

use uo2cb_sys::escape::quote_path;
use uo2cb_sys::hang_detection::run_with_timeout;

use super::client::Client;
use super::node_record::EXTENSION;
use super::path_handle::canonical;
use super::runtime_dir::{LAB, files_with_extension, is_private_dir, sockets_in};

/// How long to wait for a lab's directory, which may be on a file system that hangs.
const DIR_TIMEOUT: Duration = Duration::from_secs(3);
/// The file beside a lab's control sockets that has the `UO2CB_RUNTIME_DIR` of its supervisor.
const RUNTIME_DIR_FILE: &str = "runtime-dir";

/// Returns the PID and lab directory of each lab supervisor that is visible in /proc.
///
/// The supervisor of every version locks its lab directory and keeps it open as its standard input. The nodes
/// inherit that descriptor, but the kernel names only the supervisor as the owner of the lock.
pub fn supervisors() -> Vec<(u32, PathBuf)> {
    let supervisor = |process: fs::DirEntry| {
        let pid = process.file_name().to_str()?.parse().ok()?;
        // Do not follow the link, because it may lead into a file system that hangs.
        let dir = fs::read_link(process.path().join("fd/0")).ok()?;
        let fdinfo = fs::read_to_string(process.path().join("fdinfo/0")).ok()?;
        (flock_owner(&fdinfo) == Some(pid)).then_some((pid, dir))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(supervisor).collect()
}

/// Returns the process that took the exclusive flock(2) lock on the descriptor that `fdinfo` describes.
fn flock_owner(fdinfo: &str) -> Option<u32> {
    for line in fdinfo.lines() {
        let fields: Vec<_> = line.split_whitespace().collect();
        if let ["lock:", _, "FLOCK", _, "WRITE", pid, ..] = fields[..] {
            return pid.parse().ok();
        }
    }
    None
}

/// The lab directory that `uo2cb lab` uses without `--dir`.
fn default_lab() -> Option<PathBuf> {
    let dir = env::var_os("UO2CB_LAB").filter(|dir| !dir.is_empty()).unwrap_or_else(|| "lab".into());
    canonical(Path::new(&dir)).ok()
}

/// Returns the `uo2cb lab` command to suggest in a message. The command includes `--dir` unless `dir` is the
/// default lab.
pub fn lab_command(dir: &Path) -> String {
    if default_lab().as_deref() == Some(dir) {
        "uo2cb lab".into()
    } else {
        format!("uo2cb lab --dir {}", quote_path(dir))
    }
}

/// The directories of the labs that have a running node. The default lab comes first.
///
/// Any other lab is listed only if it has the same `UO2CB_RUNTIME_DIR` as this process. Users set that
/// variable to isolate jobs from each other.
pub fn running_labs() -> Vec<PathBuf> {
    let others = supervisors().into_iter().filter(|(pid, _)| has_own_runtime_dir(*pid)).map(|(_, dir)| dir);
    let default = default_lab();
    let mut labs: Vec<_> = default.clone().into_iter().collect();
    labs.extend(others.filter(|dir| Some(dir) != default.as_ref()));
    labs.retain(|dir| has_running_node(dir));
    labs
}

fn has_running_node(lab: &Path) -> bool {
    let dir = lab.join(LAB);
    let sockets = run_with_timeout(DIR_TIMEOUT, move || sockets_in(&dir)).unwrap_or_default();
    sockets.iter().any(|socket| Client::connect(socket).is_ok())
}

fn own_runtime_dir() -> OsString {
    env::var_os("UO2CB_RUNTIME_DIR").unwrap_or_default()
}

/// Records that the lab in `dir` belongs to this process's runtime directory, even after all its processes are gone.
pub fn claim_lab(dir: &Path) -> io::Result<()> {
    fs::write(dir.join(LAB).join(RUNTIME_DIR_FILE), own_runtime_dir().as_bytes())
}

/// The records of a lab's nodes, if `dir` has the default lab or one that belongs to this process's runtime directory.
pub(super) fn records_of_own_lab(dir: PathBuf) -> Vec<PathBuf> {
    let find = move || {
        let run = dir.join(LAB);
        let is_own = || {
            fs::read(run.join(RUNTIME_DIR_FILE)).is_ok_and(|value| value == own_runtime_dir().as_bytes())
                || default_lab().as_ref() == Some(&dir)
        };
        if is_private_dir(&run) && is_own() { files_with_extension(&run, EXTENSION) } else { Vec::new() }
    };
    run_with_timeout(DIR_TIMEOUT, find).unwrap_or_default()
}

/// Whether a process has the same `UO2CB_RUNTIME_DIR` as this one.
pub(super) fn has_own_runtime_dir(pid: u32) -> bool {
    let wanted = own_runtime_dir();
    fs::read(format!("/proc/{pid}/environ")).is_ok_and(|environment| {
        let mut variables = environment.split(|byte| *byte == 0);
        let value = variables.find_map(|variable| variable.strip_prefix(b"UO2CB_RUNTIME_DIR="));
        value.unwrap_or_default() == wanted.as_bytes()
    })
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;
    use std::process::Command;

    use rustix::fs::{FlockOperation, flock};

    use super::*;

    #[test]
    fn a_process_that_only_inherits_the_lock_is_no_supervisor() {
        let dir = tempfile::tempdir().unwrap();
        let lock = fs::File::open(dir.path()).unwrap();
        let path = format!("/proc/self/fdinfo/{}", lock.as_raw_fd());
        let owner = || flock_owner(&fs::read_to_string(&path).unwrap());
        assert_eq!(owner(), None);
        flock(&lock, FlockOperation::LockExclusive).unwrap();
        assert_eq!(owner(), Some(std::process::id()));

        let mut child = Command::new("sleep").arg("60").stdin(lock).spawn().unwrap();
        let found = supervisors();
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(found.iter().all(|(pid, _)| *pid != child.id()), "{found:?}");
    }
}
