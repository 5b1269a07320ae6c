//! The layout of a lab's state directory, and the lock that is held while any process of the lab is running.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{CWD, FlockOperation, flock};
use rustix::process::{Signal, geteuid};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uo2cb_control::{Client, Failure, LAB};
use uo2cb_protocol::{Lab, host_name};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree;
use uo2cb_sys::statx::FileId;

use crate::rpc::LabRequest;
use crate::tmpfs_overmount;

pub(crate) const DESCRIPTION_FILE: &str = "lab.json";
/// The file name prefix of a `lab.json` that is still being written. The writer's pid is appended, because
/// two labs may start in the same directory concurrently.
const TEMP_DESCRIPTION_PREFIX: &str = "lab.json.new";
/// The key in `lab.json` that holds the directory's original permissions.
const MODE_KEY: &str = "mode";
const FILES_KEY: &str = "files";
const DISKS_KEY: &str = "disks";
const STOP_REASON_KEY: &str = "stop_reason";
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(5);
const SUPERVISOR_REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// Names of entries in the lab directory.
pub(crate) type FileNames = BTreeSet<String>;

pub(crate) fn is_temp_description(name: &str) -> bool {
    name.strip_prefix(TEMP_DESCRIPTION_PREFIX)
        .is_some_and(|pid| pid.bytes().all(|byte| byte.is_ascii_digit()))
}

/// A lab's state directory, identified by its absolute path.
#[derive(Clone, Debug)]
pub struct LabDir(PathBuf);

impl LabDir {
    /// Opens the directory of a running or stopped lab.
    pub fn open(dir: &Path) -> Result<Self, CommandError> {
        let found = fs::canonicalize(dir).map(Self).ok().filter(Self::is_lab);
        let Some(lab_dir) = found else {
            let mut why = "no lab found; start one with `uo2cb lab up`, or select a lab directory with --dir"
                .to_owned();
            for lab in uo2cb_control::running_labs() {
                why += &format!("; a lab is running in {}", uo2cb_sys::escape::escape_path(&lab));
            }
            return Err(CommandError::at(dir, why));
        };
        lab_dir.check_owner()?;
        Ok(lab_dir)
    }

    /// Fails unless the current user owns the lab. Other users could neither connect to the nodes nor read
    /// the nodes' mount points.
    ///
    /// Even root is rejected in another user's lab. The owner could swap the directory while root removes its
    /// contents. Inside a lab's VM, root owns the guest's socket directory and is therefore accepted.
    fn check_owner(&self) -> Result<(), CommandError> {
        if fs::metadata(self.runtime_dir()).is_ok_and(|found| found.uid() == geteuid().as_raw()) {
            return Ok(());
        }
        let owners =
            [&self.0, &self.description()].map(|path| fs::metadata(path).map_or(0, |found| found.uid()));
        let Some(owner) = owners.into_iter().find(|owner| *owner != geteuid().as_raw()) else {
            return Ok(());
        };
        Err(CommandError::at(&self.0, format!("this lab belongs to another user (UID {owner})")))
    }

    /// Creates the directory for a new lab, or accepts an existing one that is empty or contains an earlier
    /// lab. Also returns whether the directory was created.
    pub(crate) fn create(dir: &Path) -> Result<(Self, bool), CommandError> {
        let failed = |error: io::Error| CommandError::at(dir, error);
        // The parents are not part of the lab, so they remain after it.
        if let Some(parent) = dir.parent() {
            fs::create_dir_all(parent).map_err(|error| CommandError::at(parent, error))?;
        }

        // Close the directory to other users, who could otherwise lock it and enter the mount points.
        let created = match DirBuilder::new().mode(0o700).create(dir) {
            Ok(()) => true,
            Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
            Err(error) => return Err(failed(error)),
        };
        let lab_dir = Self(fs::canonicalize(dir).map_err(failed)?);

        if created {
            tmpfs_overmount::cover(&lab_dir.0);

            // Write `lab.json` immediately, so that the directory is recognized as a lab even if this process
            // is killed. Do not write it if a concurrent `lab up` holds the lock, because that would
            // overwrite the other lab's file.
            let described = match lab_dir.lock(Duration::ZERO) {
                Ok(Some(_lock)) if !lab_dir.is_lab() => {
                    lab_dir.write_description(true, &FileNames::new(), None)
                }
                Ok(_) => Ok(()),
                Err(error) => Err(error),
            };
            if let Err(error) = described {
                tmpfs_overmount::uncover(&lab_dir.0);
                let _ = fs::remove_dir(&lab_dir.0);
                return Err(error);
            }
        }

        // Ignore an incomplete `lab.json` that a killed process has left under its temporary name.
        let is_content = |entry: fs::DirEntry| !entry.file_name().to_str().is_some_and(is_temp_description);
        let used = fs::read_dir(&lab_dir.0).map_err(failed)?.flatten().any(is_content);
        if used && !lab_dir.is_lab() {
            return Err(CommandError::at(dir, "directory is not empty; choose an empty one with --dir"));
        }

        if !created {
            let owner = fs::metadata(&lab_dir.0).map_err(failed)?.uid();
            if owner != geteuid().as_raw() {
                let why = format!("belongs to another user (UID {owner}); choose a directory that you own");
                return Err(CommandError::at(dir, format!("{why} with --dir")));
            }
        }
        Ok((lab_dir, created))
    }

    /// Whether the path still refers to the directory that `lock` has open, and not to a replacement.
    pub(crate) fn is_locked_by(&self, lock: impl AsFd) -> bool {
        let found = fs::metadata(&self.0).map(|found| (found.dev(), found.ino()));
        let locked = rustix::fs::fstat(lock).map(|locked| (locked.st_dev, locked.st_ino));
        found.ok().is_some_and(|found| locked == Ok(found))
    }

    /// The absolute path of the directory.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The mount point of a node's configfs tree.
    pub fn mount_point(&self, node: u8) -> PathBuf {
        self.0.join(host_name(node))
    }

    /// The path of a node's file or directory with the given suffix:
    ///
    /// - `sys`, `debug`: the mount points of o2cb's files in /sys and /sys/kernel/debug
    /// - `etc`: the files that the node's commands see in /etc
    /// - `log`: the node's log
    /// - `data`: data of the node's programs, which survives restarts
    /// - `console` (VMs only): the guest's console output
    /// - `state` (VMs only): the daemon's state, which survives restarts
    pub fn node_path(&self, node: u8, suffix: &str) -> PathBuf {
        self.0.join(format!("{}.{suffix}", host_name(node)))
    }

    pub(crate) fn cluster_conf(&self) -> PathBuf {
        self.0.join("cluster.conf")
    }

    pub(crate) fn disk(&self, region: &str) -> PathBuf {
        self.0.join(format!("{region}.disk"))
    }

    /// The directory that contains the nodes' control sockets.
    pub fn runtime_dir(&self) -> PathBuf {
        self.0.join(LAB)
    }

    /// The control socket of the node whose process ID is `pid`.
    pub fn control_socket(&self, pid: u32) -> PathBuf {
        self.runtime_dir().join(format!("{pid}.sock"))
    }

    pub(crate) fn clock_file(&self) -> PathBuf {
        self.runtime_dir().join("clock")
    }

    pub(crate) fn supervisor_socket(&self) -> PathBuf {
        self.0.join("keeper")
    }

    pub(crate) fn supervisor_log(&self) -> PathBuf {
        self.0.join("lab.log")
    }

    /// The log of injected faults, which `uo2cb timeline` reads.
    pub fn fault_log(&self) -> PathBuf {
        self.0.join("faults.log")
    }

    /// The path of `lab.json`, which describes the lab.
    pub fn description(&self) -> PathBuf {
        self.0.join(DESCRIPTION_FILE)
    }

    fn temp_description(&self) -> PathBuf {
        self.0.join(format!("{TEMP_DESCRIPTION_PREFIX}{}", std::process::id()))
    }

    /// Connects to the supervisor. Returns `None` if it is not reachable.
    pub fn connect_supervisor(&self) -> Option<Client> {
        Client::connect(&self.supervisor_socket()).ok()
    }

    /// Whether a supervisor runs here, even a hung one. A killed supervisor accepts connections until its last thread
    /// has exited, and then closes them without an answer.
    pub fn has_supervisor(&self) -> bool {
        let Some(mut supervisor) = self.connect_supervisor() else { return false };
        let sent = supervisor.send(&LabRequest::Status.to_message());
        let answer = sent.and_then(|()| supervisor.receive_within(SUPERVISOR_REPLY_TIMEOUT));
        matches!(answer, Ok(_) | Err(Failure::Refused(_) | Failure::Timeout { .. }))
    }

    /// Takes the lock that the supervisor and all nodes hold while they run. Returns `None` if the lock is
    /// not released within `timeout`.
    pub(crate) fn lock(&self, timeout: Duration) -> Result<Option<File>, CommandError> {
        let failed = |error: io::Error| CommandError::at(&self.0, error);
        let dir = File::open(&self.0).map_err(failed)?;
        let deadline = Instant::now() + timeout;
        while let Err(errno) = flock(&dir, FlockOperation::NonBlockingLockExclusive) {
            if errno != rustix::io::Errno::WOULDBLOCK {
                return Err(failed(errno.into()));
            }
            if Instant::now() >= deadline {
                return Ok(None);
            }
            thread::sleep(LOCK_RETRY_INTERVAL);
        }
        if !self.is_locked_by(&dir) {
            return Err(CommandError::at(&self.0, "the directory was just removed; try again"));
        }
        Ok(Some(dir))
    }

    /// Kills all processes that hold the lock on the lab directory. They are recognized by having that
    /// directory as their standard input.
    pub(crate) fn kill_all(&self) {
        let Ok(lab_dir) = FileId::at(CWD, &self.0) else { return };
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let pid =
                entry.file_name().to_str().and_then(|name| name.parse().ok()).and_then(process_tree::to_pid);
            // Open the handle before checking standard input. In the opposite order, a new process could reuse
            // the pid after the check and be killed.
            let Some(Ok(Some(process))) = pid.map(ProcessHandle::open) else { continue };
            // Unlike stat(2), this does not wait if the input is on a file system that hangs.
            if FileId::at(CWD, entry.path().join("fd/0")).is_ok_and(|input| input.same_object(&lab_dir)) {
                let _ = process.signal(Signal::KILL);
            }
        }
    }

    /// Writes `lab.json`, which marks the entries in `files` as belonging to the lab. Also closes the
    /// directory to other users until [`restore_mode`](Self::restore_mode) is called.
    ///
    /// `created` says whether the lab created the directory. `lab` is `None` until the lab's layout is known.
    pub(crate) fn write_description(
        &self,
        created: bool,
        files: &FileNames,
        lab: Option<Lab>,
    ) -> Result<(), CommandError> {
        let mut text = match lab {
            None => json!({"made": created, "version": 1}),
            Some(Lab { cluster, heartbeat_mode, net, regions, .. }) => json!({
                "cluster": cluster,
                "heartbeat_mode": heartbeat_mode,
                "made": created,
                "net": net,
                "regions": regions,
                "version": 1,
            }),
        };
        text[FILES_KEY] = json!(files);

        let failed = |error: io::Error| CommandError::at(&self.0, error);
        if !created {
            let previous = self.read::<Description>().ok().and_then(Result::ok);
            let mode = match previous.and_then(|description| description.mode) {
                Some(mode) => mode,
                None => fs::metadata(&self.0).map_err(failed)?.mode() & 0o7777,
            };
            text[MODE_KEY] = mode.into();
        }

        self.write(&text)?;
        fs::set_permissions(&self.0, Permissions::from_mode(0o700)).map_err(failed)
    }

    /// Restores the original permissions of a directory that the lab did not create. If this fails, the next
    /// lab in this directory tries again when it stops.
    pub(crate) fn restore_mode(&self) {
        let Ok(Ok(mut text)) = self.read::<Value>() else { return };
        let mode = text.as_object_mut().and_then(|text| text.remove(MODE_KEY)?.as_u64());
        if let Some(mode) = mode.and_then(|mode| u32::try_from(mode).ok()) {
            let restored = fs::set_permissions(&self.0, Permissions::from_mode(mode & 0o7777));
            // Remove the saved mode from `lab.json`. The next lab must save the mode again, because the user
            // may change the permissions before that lab starts.
            if restored.is_ok() {
                let _ = self.write(&text);
            }
        }
    }

    /// The names of the directory entries that belong to the lab. Returns `None` if the lab was started by an
    /// older uo2cb, which did not record them.
    pub(crate) fn files(&self) -> Result<Option<FileNames>, CommandError> {
        match self.read::<Description>() {
            Ok(Ok(description)) => Ok(description.files),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(CommandError::at(&self.description(), error))
            }
            _ => Ok(Some(FileNames::new())),
        }
    }

    pub(crate) fn set_files(&self, files: &FileNames) -> Result<(), CommandError> {
        self.set(FILES_KEY, json!(files))
    }

    /// Records the absolute paths of the lab's disks, so that `lab down` does not overwrite one.
    pub(crate) fn set_disks(&self, disks: &[PathBuf]) -> Result<(), CommandError> {
        self.set(DISKS_KEY, disks.iter().map(|disk| json!(disk.as_os_str())).collect())
    }

    /// The lab's disks. An older uo2cb did not record them.
    pub fn disks(&self) -> Vec<OsString> {
        match self.read::<Description>() {
            Ok(Ok(description)) => description.disks,
            _ => Vec::new(),
        }
    }

    /// Records why the lab stops, for commands that run after the supervisor has exited.
    pub(crate) fn set_stop_reason(&self, why: &str) -> Result<(), CommandError> {
        self.set(STOP_REASON_KEY, why.into())
    }

    /// Why the lab has stopped. Returns `None` if its supervisor was killed or is still running.
    pub(crate) fn stop_reason(&self) -> Option<String> {
        Some(self.read::<Value>().ok()?.ok()?.get(STOP_REASON_KEY)?.as_str()?.to_owned())
    }

    fn set(&self, key: &str, value: Value) -> Result<(), CommandError> {
        let Ok(Ok(Value::Object(mut description))) = self.read() else { return Ok(()) };
        description.insert(key.into(), value);
        self.write(&description.into())
    }

    fn write(&self, text: &Value) -> Result<(), CommandError> {
        // Write a temporary file and rename it. `lab.json` determines which files may be removed, so it must
        // never be incomplete.
        let path = self.description();
        let temp = self.temp_description();
        let written = fs::write(&temp, format!("{text}\n")).and_then(|()| fs::rename(&temp, &path));
        if let Err(error) = written {
            let _ = fs::remove_file(&temp);
            return Err(CommandError::at(&path, error));
        }
        Ok(())
    }

    fn read<T: DeserializeOwned>(&self) -> io::Result<serde_json::Result<T>> {
        let path = self.description();
        // Read only a regular file, because reading a FIFO without a writer would block forever.
        let text = if fs::metadata(&path)?.is_file() { fs::read(path)? } else { Vec::new() };
        Ok(serde_json::from_slice(&text))
    }

    /// Whether the directory contains a valid `lab.json`. An unrelated file with that name must not count,
    /// because uo2cb deletes files in lab directories.
    pub(crate) fn is_lab(&self) -> bool {
        match self.read::<Description>() {
            Ok(description) => description.is_ok(),
            // An error such as EMFILE does not mean that the lab is gone.
            Err(error) => !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
        }
    }

    pub(crate) fn was_created_by_lab(&self) -> bool {
        matches!(self.read(), Ok(Ok(Description { created: true, .. })))
    }
}

/// The fields of `lab.json` that are needed to recognize and remove a lab.
#[derive(Deserialize)]
struct Description {
    /// Whether the lab created the directory itself.
    #[serde(rename = "made")]
    created: bool,
    /// The original permissions of a directory that the lab did not create.
    mode: Option<u32>,
    /// The entries that the lab has created or may create.
    files: Option<FileNames>,
    #[serde(default)]
    disks: Vec<OsString>,
}
