//! The one file in which a daemon records who it is, what it has mounted, and why it exited.
//!
//! The file is in the directory of the control socket, and has several names:
//!
//! - One for each mount point, so that a command reads only the record of the directory that it was given. A new
//!   daemon replaces these names before it mounts, so each leads to the last daemon on its mount point.
//! - One beside the socket, by which a client learns the daemon's identity and mounts, even if it is unresponsive.
//!
//! The daemon locks the file while it runs. A clean stop removes the names. After any other end they stay, until
//! `uo2cb umount` has taken them or they expire.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uo2cb_sys::mountinfo::Device;
use uo2cb_sys::range_lock;

use super::runtime_dir::files_with_extension;

pub(super) const EXTENSION: &str = "fence";
/// The byte that the daemon locks.
pub const LOCK_BYTE: u64 = 0;
/// A record holds a few paths, some of them as JSON arrays of byte values.
const MAX_BYTES: u64 = 256 * 1024;
/// How long the record of a daemon that is gone is kept.
const MAX_AGE: Duration = Duration::from_secs(7 * 24 * 3600);
/// Release 0.9.0 appends this to the record's line when the node is started again.
const LEGACY_RESTART_MARKER: &[u8] = b" ";

/// Releases up to 1.0.0 wrote only `place`, `pid`, `time`, `why` and `restarted`, and only after a self-fence.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeRecord {
    /// A random number that identifies the daemon, unlike its PID.
    pub id: u64,
    /// The first mount point or, without one, the control socket.
    pub place: String,
    /// The daemon's PID.
    pub pid: u64,
    /// The path of the control socket.
    pub socket: String,
    /// The daemon's trees.
    pub mounts: Vec<TreeRecord>,
    /// Whether the state directory has a copy, because a self-fence reboots the host.
    pub is_durable: bool,
    /// When the daemon has self-fenced or lost its owner.
    pub time: String,
    /// The reason for a self-fence.
    pub why: Option<String>,
    /// Why the daemon has stopped, if no stop was requested.
    pub stopped: Option<String>,
    /// Whether a later daemon has started successfully at the same place.
    pub restarted: bool,
    /// The last daemon that has self-fenced at this place before this one started.
    pub previous: Option<Box<NodeRecord>>,
}

/// One tree of a daemon.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct TreeRecord {
    /// Empty until the daemon has mounted all its trees.
    device: String,
    /// The path as an array of byte values, because it need not be UTF-8.
    point: Vec<u8>,
}

impl TreeRecord {
    /// `device` is `None` before the mount.
    pub fn new(point: &Path, device: Option<Device>) -> Self {
        let device = device.map(|device| device.to_string()).unwrap_or_default();
        Self { device, point: point.as_os_str().as_bytes().to_owned() }
    }

    /// Where the tree was, or was about to be, mounted.
    pub(super) fn point(&self) -> PathBuf {
        OsString::from_vec(self.point.clone()).into()
    }

    pub(super) fn device(&self) -> Option<Device> {
        self.device.parse().ok()
    }
}

impl NodeRecord {
    /// Returns `None` unless `path` is a regular file with a record.
    pub fn read(path: &Path) -> Option<Self> {
        Self::read_from(open(path, libc::O_NOFOLLOW)?)
    }

    /// Like [`read`](Self::read), for a link in /proc/PID/fd.
    pub(super) fn read_descriptor(link: &Path) -> Option<Self> {
        Self::read_from(open(link, 0)?)
    }

    /// Reads only the first line, because releases up to 0.9.0 leave the end of a longer record behind it.
    fn read_from(file: File) -> Option<Self> {
        let mut bytes = Vec::new();
        file.take(MAX_BYTES).read_to_end(&mut bytes).ok()?;
        let line = bytes.split(|byte| *byte == b'\n').next()?;

        let mut record: Self = serde_json::from_slice(line).ok()?;
        record.restarted |= line.ends_with(LEGACY_RESTART_MARKER);
        Some(record)
    }

    /// The records in `dir`, once for each name.
    pub(super) fn all(dir: &Path) -> impl Iterator<Item = Self> {
        files_with_extension(dir, EXTENSION).into_iter().filter_map(|path| Self::read(&path))
    }

    /// The last self-fence at the record's place: its own daemon's, or else an earlier one.
    pub fn into_last_fence(self) -> Option<Self> {
        if self.why.is_some() { Some(self) } else { self.previous.map(|previous| *previous) }
    }

    /// The original mount point and the device number of each tree.
    pub(super) fn trees(&self) -> Vec<(PathBuf, Device)> {
        self.mounts.iter().filter_map(|tree| Some((tree.point(), tree.device()?))).collect()
    }
}

/// Opens only a regular file, because a read from a FIFO, for example, could block.
fn open(path: &Path, flags: i32) -> Option<File> {
    let file = File::options().read(true).custom_flags(libc::O_NONBLOCK | flags).open(path).ok()?;
    file.metadata().ok()?.is_file().then_some(file)
}

/// The record's name in `dir` for a mount point. It is the FNV-1a hash, which is stable across releases.
pub fn path_for(dir: &Path, place: &Path) -> PathBuf {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    let hash = place.as_os_str().as_bytes().iter().fold(0xcbf2_9ce4_8422_2325, step);
    dir.join(format!("{hash:016x}.{EXTENSION}"))
}

/// The record's name beside a control socket.
pub fn path_beside(socket: &Path) -> PathBuf {
    let mut name = socket.as_os_str().to_owned();
    name.push(".mounts");
    name.into()
}

/// Whether the daemon of the record at `path` still runs. It may already have been killed.
pub(super) fn is_running(path: &Path) -> bool {
    let is_locked = |file| range_lock::find(file, LOCK_BYTE..LOCK_BYTE + 1).is_ok_and(|lock| lock.is_some());
    open(path, libc::O_NOFOLLOW).is_some_and(is_locked)
}

/// Removes the old records in `dir`. A script may keep its own files there, so only generated names count.
pub(super) fn remove_expired(dir: &Path) {
    for path in files_with_extension(dir, EXTENSION) {
        let name = path.file_stem().unwrap_or_default().as_bytes();
        let is_generated = name.len() == 16 && name.iter().all(u8::is_ascii_hexdigit);
        let age = || {
            fs::symlink_metadata(&path).ok().filter(|found| found.is_file())?.modified().ok()?.elapsed().ok()
        };
        if is_generated && age().is_some_and(|age| age > MAX_AGE) && !is_running(&path) {
            let _ = fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    #[test]
    fn special_and_invalid_files_are_no_records() {
        let dir = tempfile::tempdir().unwrap();
        let [fifo, endless, invalid] = ["fifo", "endless", "invalid"].map(|name| dir.path().join(name));
        mknodat(CWD, &fifo, FileType::Fifo, Mode::RUSR, 0).unwrap();
        std::os::unix::fs::symlink("/dev/zero", &endless).unwrap();

        assert_eq!(NodeRecord::read(&fifo), None);
        assert_eq!(NodeRecord::read(&endless), None);
        for bytes in [&b""[..], b"\n", b"{\"why\":1}", br#"{"mounts":[{"point":[256]}]}"#, &[0xff; 300]] {
            fs::write(&invalid, bytes).unwrap();
            assert_eq!(NodeRecord::read(&invalid), None, "{bytes:?}");
        }
    }

    #[test]
    fn only_old_records_of_exited_daemons_expire() {
        let dir = tempfile::tempdir().unwrap();
        let [old, recent, running] = ["/a", "/b", "/c"].map(|place| path_for(dir.path(), place.as_ref()));
        let users = dir.path().join("n1.fence");
        File::create(&recent).unwrap();
        let [_, daemon, _] = [&old, &running, &users].map(|path| {
            let file = File::create(path).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            file
        });
        assert!(range_lock::try_lock(&daemon, LOCK_BYTE).unwrap());

        remove_expired(dir.path());

        assert_eq!([old, recent, running, users].map(|path| path.exists()), [false, true, true, true]);
    }
}
