//! The on-disk record of the last self-fence. The next daemon on the same mount point or socket reads it and
//! logs the reason.
//!
//! The file is opened and a writer thread is started at node startup. Only that thread writes during a fence, so a
//! hung file system cannot delay it. If the process exits before the write, there is no record.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use serde_json::json;
use uo2cb_protocol::utc;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::fast_clock::{FastClock, unix_now};

use super::exit::worker::Worker;
use super::exit::{FenceHook, register};
use crate::control::fence_record::record_file;
use crate::control::{FenceRecord, state_dir};
use crate::daemon::log::Log;
use crate::daemon::threads;

/// How long a fence waits for the writer thread. The fence deadline may cut this wait short.
const WRITE_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for a record that must be synced to disk because the host reboots.
const SYNC_TIMEOUT: Duration = Duration::from_millis(400);
/// Bytes that are preallocated in the file, so that writing the record takes a single disk access and
/// succeeds even if the file system has filled up.
const PREALLOCATED_BYTES: usize = 4096;
/// No record is longer than this.
const MAX_RECORD_BYTES: u64 = 64 * 1024;
/// How many times `open_locked` retries while another daemon is removing the file. The attempts are 1 ms
/// apart.
const MAX_OPEN_ATTEMPTS: u32 = 1000;

#[derive(Debug)]
pub(crate) struct FenceRecordFile {
    path: PathBuf,
    /// The node's mount point or socket, by which later daemons find the record.
    node_path: String,
    /// The mount points of the node's other trees.
    other_mounts: Vec<String>,
    /// The open file, on which every daemon that uses it holds a shared flock(2).
    lock: File,
    /// The same file. The mutex keeps `mark_restarted` from overwriting the record of a new fence.
    file: Arc<Mutex<File>>,
    previous: Option<FenceRecord>,
    durable: bool,
    /// The source of the time in the record, or `None` for real time.
    clock: Option<FastClock>,
    fencing: AtomicBool,
    writer: Worker,
}

impl FenceRecordFile {
    /// Opens or creates a node's record file in `dir`. `node_path` is the node's mount point or socket. If
    /// `durable` is true, the record survives a reboot.
    fn open(
        dir: &Path,
        node_path: &Path,
        other_mounts: &[&Path],
        durable: bool,
        log: &Log,
    ) -> io::Result<Arc<Self>> {
        let path = record_file(dir, node_path);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        options.custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
        let file = open_locked(&options, &path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other(format!("{} is not a regular file", escape_path(&path))));
        }

        let node_path = node_path.to_string_lossy().into_owned();
        let bytes = read(&file).unwrap_or_default();
        let previous = FenceRecord::parse(&bytes).filter(|fenced| fenced.mount_point == node_path);
        if previous.is_none() {
            file.write_all_at(&[b'\n'; PREALLOCATED_BYTES], 0)?;
            if durable {
                file.sync_all()?;
            }
        }

        let lock = file.try_clone()?;
        let clock = log.clock().cloned();
        let log = log.clone();
        let shown_path = escape_path(&path);
        let file = Arc::new(Mutex::new(file));
        let writer_file = Arc::clone(&file);
        let writer = Worker::start("fence-record", threads::spawn_urgent, move |line| {
            let file = writer_file.lock();
            let mut result = overwrite(&file, line);
            if durable && result.is_ok() {
                result = file.sync_data();
            }
            if let Err(error) = &result {
                log.warn(&format!("cannot write the fence record {shown_path}: {error}"));
            }
            result.is_ok()
        })?;

        let record = Arc::new(Self {
            path,
            node_path,
            other_mounts: other_mounts.iter().map(|point| point.to_string_lossy().into_owned()).collect(),
            lock,
            file,
            previous,
            durable,
            clock,
            fencing: AtomicBool::new(false),
            writer,
        });
        register(&record);
        Ok(record)
    }

    /// Opens the node's record file, and logs the previous fence, if any.
    ///
    /// The file is normally in the socket's directory. If a fence reboots the host, the file is in the
    /// persistent state directory instead.
    pub(crate) fn open_for_node(
        socket: &Path,
        node_path: &Path,
        other_mounts: &[&Path],
        reboots: bool,
        log: &Log,
    ) -> Option<Arc<Self>> {
        let socket_dir = socket.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."));
        let dir = if reboots { state_dir() } else { socket_dir.to_owned() };
        let created =
            if reboots { DirBuilder::new().recursive(true).mode(0o700).create(&dir) } else { Ok(()) };

        match created.and_then(|()| Self::open(&dir, node_path, other_mounts, reboots, log)) {
            Ok(record) => {
                if let Some(FenceRecord { time, pid, why, .. }) = record.previous() {
                    log.warn(&format!(
                        "a previous daemon at this path (pid {pid}) self-fenced at {time}: {why}"
                    ));
                }
                Some(record)
            }
            Err(error) => {
                log.warn(&format!("cannot keep a fence record in {}: {error}", escape_path(&dir)));
                None
            }
        }
    }

    /// The last self-fence of an earlier daemon on the same path.
    pub(crate) fn previous(&self) -> Option<&FenceRecord> {
        self.previous.as_ref()
    }

    /// Records that the node has started successfully, so that its next exit is not attributed to the previous fence.
    pub(crate) fn mark_restarted(&self) {
        let Some(fence) = self.previous.clone() else { return };
        let file = self.file.lock();
        if FenceRecord::parse(&read(&file).unwrap_or_default()) == self.previous {
            // After a failure, error messages merely continue to mention the previous fence.
            let fence = FenceRecord { restarted: true, other_mounts: self.other_mounts.clone(), ..fence };
            let _ = overwrite(&file, to_line(&fence));
        }
    }

    /// Removes the file after the node has stopped without a fence. The file is kept if it records an earlier
    /// fence, or if a new daemon has already opened it.
    pub(crate) fn close(&self) {
        let unused = || flock(&self.lock, FlockOperation::NonBlockingLockExclusive).is_ok();
        if self.previous.is_none() && !self.fencing.load(Ordering::SeqCst) && unused() {
            let _ = fs::remove_file(&self.path);
        }
    }
}

/// Opens the file and takes a shared lock on it. Retries if another daemon removes the file concurrently.
fn open_locked(options: &OpenOptions, path: &Path) -> io::Result<File> {
    for attempt in 0.. {
        let file = options.open(path)?;
        let locked = flock(&file, FlockOperation::NonBlockingLockShared);
        let still_linked = fs::symlink_metadata(path)
            .is_ok_and(|found| Some(found.ino()) == file.metadata().ok().map(|own| own.ino()));
        match locked {
            // The file system does not support locks.
            Err(errno) if errno != Errno::WOULDBLOCK => return Ok(file),
            // Give up and use the file as it is. Another daemon began to remove the file. That daemon may
            // have been stopped while it held the lock, or its removal may have failed.
            _ if attempt == MAX_OPEN_ATTEMPTS => return Ok(file),
            Ok(()) if still_linked => return Ok(file),
            _ => std::thread::sleep(Duration::from_millis(1)),
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

fn read(mut file: &File) -> io::Result<Vec<u8>> {
    file.rewind()?;
    let mut bytes = Vec::new();
    file.take(MAX_RECORD_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Replaces the file's content in a single write. The padding covers a longer record and keeps the space allocated.
fn overwrite(file: &File, line: String) -> io::Result<()> {
    let size = file.metadata()?.len().min(MAX_RECORD_BYTES) as usize;
    let mut bytes = line.into_bytes();
    bytes.resize(bytes.len().max(size), b'\n');
    file.write_all_at(&bytes, 0)
}

fn to_line(record: &FenceRecord) -> String {
    format!("{}\n", json!(record))
}

impl FenceHook for FenceRecordFile {
    fn report_reason(&self, why: &str) {
        self.fencing.store(true, Ordering::SeqCst);
        let record = FenceRecord {
            mount_point: self.node_path.clone(),
            time: utc(unix_now(self.clock.as_ref())),
            pid: std::process::id().into(),
            why: why.to_owned(),
            restarted: false,
            other_mounts: self.other_mounts.clone(),
        };
        let _ = self.writer.submit(to_line(&record));
    }

    fn report_failure(&self, why: &str) {
        self.report_reason(why);
    }

    fn finish(&self) {
        self.writer.wait(if self.durable { SYNC_TIMEOUT } else { WRITE_TIMEOUT });
    }
}

#[cfg(test)]
mod tests {
    use uo2cb_test_support::poll::TIMEOUT;

    use super::*;

    fn fenced(record: &Arc<FenceRecordFile>, why: &str) {
        record.report_reason(why);
        assert!(record.writer.wait(TIMEOUT));
    }

    #[test]
    fn next_daemon_on_the_same_path_reads_the_last_fence() {
        let dir = tempfile::tempdir().unwrap();
        let open = |node_path: &str| {
            FenceRecordFile::open(dir.path(), Path::new(node_path), &[], false, &Log::discard()).unwrap()
        };
        let count = || fs::read_dir(dir.path()).unwrap().count();

        let first = open("/a");
        assert_eq!(first.previous(), None);
        assert_eq!(count(), 1);
        first.close();
        assert_eq!(count(), 0, "a clean stop removes the empty record");

        let stopping = open("/a");
        let next = open("/a");
        stopping.close();
        assert_eq!(count(), 1, "the next daemon has the file open");
        next.close();

        let second = open("/a");
        fenced(&second, "a long reason, which the next one does not have: \u{e4}\n\"quoted\"");
        second.close();
        let third = open("/a");
        let earlier = third.previous().unwrap();
        assert_eq!(earlier.why, "a long reason, which the next one does not have: \u{e4}\n\"quoted\"");
        assert_eq!(earlier.pid, u64::from(std::process::id()));
        third.close();

        fenced(&open("/a"), "short");
        assert_eq!(open("/a").previous().map(|fenced| fenced.why.clone()), Some("short".into()));
        assert_eq!(open("/b").previous(), None);
    }

    #[test]
    fn the_file_is_the_json_of_the_latest_fence() {
        let dir = tempfile::tempdir().unwrap();
        for length in [100, 1, 2 * PREALLOCATED_BYTES, 1] {
            let record =
                FenceRecordFile::open(dir.path(), Path::new("/a"), &[], false, &Log::discard()).unwrap();
            let why = "x".repeat(length);

            fenced(&record, &why);
            // A fence can overtake the end of the start.
            record.mark_restarted();

            let stored: serde_json::Value = serde_json::from_slice(&fs::read(&record.path).unwrap()).unwrap();
            assert_eq!(stored["why"], why);
            assert_eq!(stored["restarted"], false);
        }
    }

    #[test]
    fn space_for_the_record_is_allocated_before_a_fence() {
        let dir = tempfile::tempdir().unwrap();
        let record = FenceRecordFile::open(dir.path(), Path::new("/a"), &[], false, &Log::discard()).unwrap();
        let size = || fs::metadata(&record.path).unwrap().len();
        assert_eq!(size(), PREALLOCATED_BYTES as u64);
        fenced(&record, "why");
        assert_eq!(size(), PREALLOCATED_BYTES as u64);
    }

    #[test]
    fn invalid_records_are_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let open = || FenceRecordFile::open(dir.path(), Path::new("/a"), &[], true, &Log::discard());
        let record = open().unwrap();
        let path = record.path.clone();
        fenced(&record, "why");
        let whole = fs::read(&path).unwrap();
        for bytes in [&b""[..], b"\n", b"{}\n", b"{\"why\":1}\n", &whole[..20], &[0xff; 300]] {
            fs::write(&path, bytes).unwrap();
            assert_eq!(open().unwrap().previous(), None);
        }
        // Simulate the record of another path with the same hash.
        fs::write(&path, String::from_utf8(whole).unwrap().replace("\"/a\"", "\"/b\"")).unwrap();
        assert_eq!(open().unwrap().previous(), None);
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink("elsewhere", &path).unwrap();
        assert!(open().is_err());
    }
}
