//! Stops a lab and removes its files, including the leftovers of a lab whose processes were killed.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use uo2cb_control::{Client, Failure, supervisors};
use uo2cb_node::mountpoint;
use uo2cb_sandbox::fallback::PrivateDir;
use uo2cb_sys::dir_tree;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::quote_path;

use crate::rpc::LabRequest;
use crate::state_dir::{DESCRIPTION_FILE, FileNames, LabDir, is_temp_description};
use crate::tmpfs_overmount;

/// How long to wait for nodes to exit after their supervisor is gone, or after SIGKILL.
const ORPHAN_EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the supervisor may take to stop the lab. Longer than the supervisor's timeout for its nodes.
const SUPERVISOR_EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long to wait for the lock before checking which supervisor holds it.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The failures that the supervisor reports to `lab down`.
#[derive(Default)]
pub struct ShutdownErrors {
    /// The error message, if a write to one of the logs failed while the lab ran.
    pub log: Option<String>,
    /// The error message, if a guest kernel crashed during the shutdown.
    pub crash: Option<String>,
}

/// Returns the paths of the node logs and the fault log, omitting empty files.
pub fn logs(lab_dir: &LabDir) -> Result<Vec<PathBuf>, CommandError> {
    let entries =
        fs::read_dir(lab_dir.path()).map_err(|error| CommandError::at(lab_dir.path(), error))?.flatten();
    let files = lab_dir.files()?;
    let is_log = |name: &str| {
        name.ends_with(".log")
            && !matches!(name, "lab.log" | "service.log")
            && owned_kind(files.as_ref(), name).is_some()
    };
    let mut logs: Vec<_> = entries
        .filter(|entry| entry.file_name().to_str().is_some_and(is_log))
        .filter(|entry| entry.metadata().is_ok_and(|found| found.len() > 0))
        .map(|entry| entry.path())
        .collect();
    // Sort by length first, so that n2 comes before n10.
    logs.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    Ok(logs)
}

/// Stops the lab if it is running. Returns the lock on its directory, which keeps a new lab from starting there.
pub fn stop(lab_dir: &LabDir) -> Result<(File, ShutdownErrors), CommandError> {
    let stopped = match lab_dir.lock(Duration::ZERO)? {
        Some(lock) => (lock, ShutdownErrors::default()),
        None => shut_down(lab_dir)?,
    };
    PrivateDir::remove_abandoned();
    Ok(stopped)
}

/// Stops the remaining processes of a lab: cleanly if the supervisor responds, otherwise with SIGKILL.
fn shut_down(lab_dir: &LabDir) -> Result<(File, ShutdownErrors), CommandError> {
    let mut supervisor = lab_dir.connect_supervisor();
    let response = supervisor.as_mut().map(|supervisor| {
        supervisor.send(&LabRequest::Down.to_message())?;
        supervisor.receive()
    });
    let (timeout, log) = match &response {
        Some(Ok(answer)) => (SUPERVISOR_EXIT_TIMEOUT, answer["log_error"].as_str().map(String::from)),
        Some(Err(Failure::Timeout { .. })) => (Duration::ZERO, None),
        // The supervisor is gone, so its nodes exit on their own.
        _ => (ORPHAN_EXIT_TIMEOUT, None),
    };

    let deadline = Instant::now() + timeout;
    let old_pid = supervisor.as_ref().and_then(Client::pid);
    let lock = loop {
        if let Some(lock) = lab_dir.lock(LOCK_POLL_INTERVAL)? {
            break lock;
        }
        // A concurrent `lab up` may take the lock before this process does. The new lab must not be mistaken
        // for the old one and killed.
        let new_pid = || lab_dir.connect_supervisor().and_then(|supervisor| supervisor.pid());
        if matches!(response, Some(Ok(_))) && new_pid().is_some_and(|pid| Some(pid) != old_pid) {
            let why = "the lab is down, but another `lab up` has started a new one here";
            return Err(CommandError::at(lab_dir.path(), why));
        }
        if Instant::now() >= deadline {
            break kill(lab_dir)?;
        }
    };

    // The supervisor has exited, so everything that it sent is in the socket buffer.
    let mut errors = ShutdownErrors { log, crash: None };
    while let Some(supervisor) = &mut supervisor {
        match supervisor.receive_within(Duration::from_millis(100)) {
            Ok(Some(answer)) => errors.log = answer["log_error"].as_str().map(String::from),
            Err(Failure::Refused(refused)) => errors.crash = errors.crash.or(Some(refused.message)),
            _ => break,
        }
    }
    Ok((lock, errors))
}

fn kill(lab_dir: &LabDir) -> Result<File, CommandError> {
    lab_dir.kill_all();
    let why = "some lab processes did not exit after SIGKILL; they may be blocked on a hung disk";
    lab_dir.lock(ORPHAN_EXIT_TIMEOUT)?.ok_or_else(|| CommandError::at(lab_dir.path(), why))
}

/// Locks the directory for a new lab. Kills the remaining processes of an earlier lab, but fails if a lab is running
/// or starting.
pub(crate) fn take_over(lab_dir: &LabDir) -> Result<File, CommandError> {
    let deadline = Instant::now() + ORPHAN_EXIT_TIMEOUT;
    loop {
        if let Some(lock) = lab_dir.lock(LOCK_POLL_INTERVAL)? {
            return Ok(lock);
        }

        let timed_out = Instant::now() >= deadline;
        // A starting supervisor holds the lock but does not listen on its socket yet. On a busy host, it may
        // stay in that state beyond the deadline, so also look for its process.
        let is_starting = || supervisors().iter().any(|(_, dir)| dir == lab_dir.path());
        if lab_dir.has_supervisor() || timed_out && is_starting() {
            let why = "a lab is already running in this directory; stop it with: uo2cb lab down --dir";
            return Err(CommandError::at(lab_dir.path(), format!("{why} {}", quote_path(lab_dir.path()))));
        }
        if timed_out {
            return kill(lab_dir);
        }
    }
}

/// Checks that the lab can create the entries in `needed`. Fails if one of them already exists, unless an
/// earlier lab created it.
pub(crate) fn check_unused(lab_dir: &LabDir, needed: &FileNames) -> Result<(), CommandError> {
    let files = lab_dir.files()?;
    let foreign = needed.iter().filter(|name| owned_kind(files.as_ref(), name).is_none());
    match foreign.map(|name| lab_dir.path().join(name)).find(|path| path.symlink_metadata().is_ok()) {
        Some(path) => {
            Err(CommandError::at(&path, "the lab needs this name, but did not create the file; move it away"))
        }
        None => Ok(()),
    }
}

/// Removes all of the lab's files, and also the directory if the lab created it.
pub fn remove(lab_dir: &LabDir) -> Result<(), CommandError> {
    let created_by_lab = lab_dir.was_created_by_lab();
    remove_files(lab_dir, lab_dir.files()?.as_ref(), Removal::Everything)?;
    lab_dir.restore_mode();
    // Remove `lab.json` last, because it records which files belong to the lab.
    match fs::remove_file(lab_dir.description()) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(cannot_remove(&lab_dir.description(), error));
        }
        _ => {}
    }
    if created_by_lab {
        tmpfs_overmount::uncover(lab_dir.path());
        // This fails, as intended, if the user has put files in the directory.
        let _ = fs::remove_dir(lab_dir.path());
    }
    Ok(())
}

/// Removes the files of a stopped lab, except for `lab.json`, logs, disks and node data.
pub fn remove_runtime_files(lab_dir: &LabDir) -> Result<(), CommandError> {
    remove_files(lab_dir, lab_dir.files()?.as_ref(), Removal::RuntimeFiles)
}

fn cannot_remove(path: &Path, error: io::Error) -> CommandError {
    CommandError::at(path, format!("cannot remove: {error}"))
}

/// Selects the files that [`remove_files`] removes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Removal {
    /// Removes all of the lab's files, including the logs, disks and node data.
    Everything,
    /// Leaves the logs, disks and node data in place, and restores the original permissions of the lab
    /// directory.
    RuntimeFiles,
}

/// Removes the lab's files and subdirectories, except for `lab.json`. `files` lists the entries that belong
/// to the lab, as returned by [`LabDir::files`].
pub(crate) fn remove_files(
    lab_dir: &LabDir,
    files: Option<&FileNames>,
    removal: Removal,
) -> Result<(), CommandError> {
    let entries = fs::read_dir(lab_dir.path()).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let mut kept = FileNames::new();
    for entry in entries.map_err(|error| cannot_remove(lab_dir.path(), error))? {
        let path = entry.path();
        let name = entry.file_name();
        let name = name.to_str().unwrap_or_default();
        let removed = match owned_kind(files, name) {
            Some(EntryKind::MountPoint) => {
                mountpoint::recover(&path)?;
                fs::remove_dir(&path)
            }
            None => Ok(()),
            Some(EntryKind::Artifact | EntryKind::Data) if removal == Removal::RuntimeFiles => {
                kept.insert(name.into());
                Ok(())
            }
            Some(EntryKind::Dir | EntryKind::Data) => dir_tree::remove(&path),
            Some(EntryKind::SocketDir) => {
                // The name matches a temporary socket directory, but the directory may still be the user's.
                // So remove only the socket, and then the directory if it is empty.
                let socket = path.join("socket");
                if socket.symlink_metadata().is_ok_and(|found| found.file_type().is_socket()) {
                    let _ = fs::remove_file(socket);
                }
                let _ = fs::remove_dir(&path);
                Ok(())
            }
            Some(EntryKind::Artifact | EntryKind::File) => fs::remove_file(&path),
        };
        removed.map_err(|error| cannot_remove(&path, error))?;
    }

    if removal == Removal::RuntimeFiles {
        // Drop the removed names from the lab's file list, so that the lab leaves alone any file that the
        // user later creates under such a name. On a full disk, the update fails and the old list stays.
        let _ = lab_dir.set_files(&kept);
        lab_dir.restore_mode();
    }
    Ok(())
}

/// Whether removing the lab in `dir` would also remove `path`, which need not exist yet.
pub fn would_remove(dir: &Path, path: &Path) -> bool {
    let name = || {
        let parent = || fs::canonicalize(std::path::absolute(path).ok()?.parent()?).ok();
        let path = fs::canonicalize(path).ok().or_else(|| Some(parent()?.join(path.file_name()?)))?;
        let relative = path.strip_prefix(fs::canonicalize(dir).ok()?).ok()?;
        Some(relative.iter().next()?.to_str()?.to_owned())
    };
    name().is_some_and(|name| name == DESCRIPTION_FILE || entry_kind(&name).is_some())
}

/// The kind of an entry that a lab creates in its directory. `lab.json` is handled separately.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum EntryKind {
    MountPoint,
    /// A log or a disk, which can be kept after the lab has stopped.
    Artifact,
    File,
    /// A directory that contains only files created by the lab.
    Dir,
    /// A directory in which a node's programs store data that survives a restart of the node.
    Data,
    /// The temporary directory of a supervisor that was killed while it bound its socket.
    SocketDir,
}

/// The entries that only a lab with a service creates.
pub(crate) const SERVICE_ENTRIES: [&str; 7] = [
    "service",
    "service.sys",
    "service.debug",
    "service.etc",
    "service.log",
    "service.overflow",
    "service.data",
];

/// The entries that a lab with this many nodes may create, except for its disks.
pub(crate) fn entry_names(nodes: u8, vm: bool) -> impl Iterator<Item = String> {
    let extra: &[&str] = if vm { &[".console", ".state"] } else { &[".sys", ".debug", ".etc"] };
    let suffixes = ["", ".log", ".overflow", ".data"].iter().chain(extra);
    let node_entries =
        suffixes.flat_map(move |suffix| (1..=nodes).map(move |node| format!("n{node}{suffix}")));
    let lab_entries = ["run", "keeper", "cluster.conf", "lab.log", "faults.log"];
    lab_entries.into_iter().map(String::from).chain(node_entries)
}

/// Returns the kind of the entry `name`, or `None` if the entry does not belong to the lab. `files` is the
/// lab's file list. If there is no list, every name that a lab could create counts as the lab's.
fn owned_kind(files: Option<&FileNames>, name: &str) -> Option<EntryKind> {
    let is_listed = files.map_or(!SERVICE_ENTRIES.contains(&name), |files| files.contains(name));
    entry_kind(name).filter(|kind| is_listed || *kind == EntryKind::SocketDir || is_temp_description(name))
}

fn entry_kind(name: &str) -> Option<EntryKind> {
    let number = |text: &str| text.parse::<u8>().is_ok_and(|number| number.to_string() == text);
    let node = |name: &str| name == "service" || name.strip_prefix('n').is_some_and(number);
    let region = |name: &str| name.strip_prefix('R').is_some_and(|rest| rest.is_empty() || number(rest));
    let temporary = |prefix: &str| name.strip_prefix(prefix).is_some_and(|random| random.len() == 6);

    match name {
        "run" => Some(EntryKind::Dir),
        "keeper" | "cluster.conf" => Some(EntryKind::File),
        _ if is_temp_description(name) => Some(EntryKind::File),
        "lab.log" | "faults.log" => Some(EntryKind::Artifact),
        _ if node(name) => Some(EntryKind::MountPoint),
        // Temporary directories of a process that was killed before it could rename or remove them.
        _ if temporary(".uo2cb-") => Some(EntryKind::SocketDir),
        _ if temporary(".etc-") => Some(EntryKind::Dir),
        _ => match name.split_once('.')? {
            (name, "sys" | "debug") if node(name) => Some(EntryKind::MountPoint),
            (name, "log" | "overflow" | "console") if node(name) => Some(EntryKind::Artifact),
            (name, "etc" | "state") if node(name) => Some(EntryKind::Dir),
            (name, "data") if node(name) => Some(EntryKind::Data),
            (name, "disk") if region(name) => Some(EntryKind::Artifact),
            _ => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lab_entries_are_removed() {
        for (expected, names) in [
            (Some(EntryKind::MountPoint), "n1 n2.debug"),
            (Some(EntryKind::Artifact), "n254.log n1.console R.disk R32.disk"),
            (Some(EntryKind::Dir), "n2.etc"),
            (Some(EntryKind::Data), "n2.data"),
            (Some(EntryKind::File), "keeper"),
            (None, "n n01 notes.log Rx.disk lab.json run2 lab.json.newest .etc-old .uo2cb-notes"),
        ] {
            names.split(' ').for_each(|name| assert_eq!(entry_kind(name), expected, "{name}"));
        }
        entry_names(2, false)
            .chain(entry_names(2, true))
            .for_each(|name| assert!(entry_kind(&name).is_some(), "{name}"));
        // A lab created by an older build has no list of its files, so the name alone decides.
        assert_eq!(owned_kind(None, "n9.log"), Some(EntryKind::Artifact));
        assert_eq!(owned_kind(Some(&entry_names(2, false).collect()), "n9.log"), None);
    }
}
