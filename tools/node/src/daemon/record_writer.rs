//! Writes the daemon's [record](uo2cb_control::node_record). The next daemon on the same mount point or socket reads
//! it, and logs the reason for a self-fence.
//!
//! The file is created and a writer thread is started at node startup. Only that thread writes during a fence, so a
//! hung file system cannot delay it. If the process exits before the write, the fence looks like a kill.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::rand::{GetRandomFlags, getrandom};
use serde_json::json;
use uo2cb_control::node_record::{LOCK_BYTE, NodeRecord, TreeRecord, path_beside, path_for};
use uo2cb_control::socket_file::remove_record;
use uo2cb_control::{FenceRecord, state_dir};
use uo2cb_fast_clock::{FastClock, unix_now};
use uo2cb_protocol::utc;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::range_lock;

use super::fence::exit::worker::Worker;
use super::fence::exit::{FenceHook, register};
use super::log::Log;
use super::node_info::ServedTree;
use super::threads;

/// How long a fence waits for the writer thread. The fence deadline may cut this wait short.
const WRITE_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for a record that must be synced to disk because the host reboots.
const SYNC_TIMEOUT: Duration = Duration::from_millis(400);
/// The spare bytes in a new file, so that a fence takes a single disk access and succeeds even if the file system has
/// filled up.
const PREALLOCATED_BYTES: usize = 4096;

/// One copy of the record.
#[derive(Debug)]
struct RecordFile {
    file: File,
    /// The name for the record's place comes first.
    names: Vec<PathBuf>,
    is_synced: bool,
}

impl RecordFile {
    fn create(dir: &Path, places: &[&Path], record: &NodeRecord, is_synced: bool) -> io::Result<Self> {
        let names: Vec<_> = places.iter().map(|place| path_for(dir, place)).collect();
        for name in &names {
            let _ = fs::remove_file(name);
        }
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&names[0])?;
        // Without the lock, the record merely expires while the daemon runs.
        let _ = range_lock::try_lock(&file, LOCK_BYTE);

        let created = Self { file, names, is_synced };
        let written = created.write(record, PREALLOCATED_BYTES);
        if written.is_err() {
            created.remove_names(0);
        }
        written?;
        for name in &created.names[1..] {
            fs::hard_link(&created.names[0], name)?;
        }
        if is_synced {
            File::open(dir)?.sync_all()?;
        }
        Ok(created)
    }

    /// Replaces the content in a single write. The padding covers a longer record and keeps the space allocated.
    fn write(&self, record: &NodeRecord, spare_bytes: usize) -> io::Result<()> {
        let mut bytes = format!("{}\n", json!(record)).into_bytes();
        bytes.resize((bytes.len() + spare_bytes).max(self.file.metadata()?.len() as usize), b'\n');
        self.file.write_all_at(&bytes, 0)?;
        if self.is_synced { self.file.sync_data() } else { Ok(()) }
    }

    /// Removes the names after the first `kept` ones, unless a later daemon has taken them.
    fn remove_names(&self, kept: usize) {
        let inode = |found: io::Result<fs::Metadata>| found.ok().map(|found| found.ino());
        for name in &self.names[kept..] {
            if inode(fs::symlink_metadata(name)) == inode(self.file.metadata()) {
                let _ = fs::remove_file(name);
            }
        }
    }
}

#[derive(Debug)]
struct Contents {
    record: NodeRecord,
    /// The copy beside the socket comes last, because the one that must survive a reboot is more urgent.
    files: Vec<RecordFile>,
    log: Log,
}

impl Contents {
    fn update(&mut self, change: impl FnOnce(&mut NodeRecord)) -> bool {
        change(&mut self.record);

        let mut is_written = true;
        for file in &self.files {
            if let Err(error) = file.write(&self.record, 0) {
                self.log
                    .warn(&format!("cannot write the fence record {}: {error}", escape_path(&file.names[0])));
                is_written = false;
            }
        }
        is_written
    }
}

#[derive(Debug)]
pub(crate) struct RecordWriter {
    contents: Arc<Mutex<Contents>>,
    previous: Option<FenceRecord>,
    is_durable: bool,
    /// The source of the time in the record, or `None` for real time.
    clock: Option<FastClock>,
    fencing: AtomicBool,
    writer: Worker,
}

impl RecordWriter {
    /// Creates the record of a node that is about to mount on `points`, and logs the previous fence, if any. If a
    /// fence `reboots` the host, the state directory gets a copy.
    pub(crate) fn create(socket: &Path, points: &[&Path], reboots: bool, log: &Log) -> io::Result<Arc<Self>> {
        let socket_dir = socket.parent().filter(|dir| *dir != Path::new("")).unwrap_or(Path::new("."));
        let durable_dir = reboots.then(state_dir);
        let places = if points.is_empty() { &[socket] } else { points };
        let place = places[0].to_string_lossy().into_owned();

        let dirs = durable_dir.as_deref().into_iter().chain([socket_dir]);
        let fences = dirs.filter_map(|dir| NodeRecord::read(&path_for(dir, places[0]))?.into_last_fence());
        let previous =
            fences.filter(|fence| fence.place == place).max_by(|one, other| one.time.cmp(&other.time));

        let mut id = [0; 8];
        getrandom(&mut id, GetRandomFlags::empty())?;
        let record = NodeRecord {
            // Other programs read JSON numbers exactly only up to 53 bits.
            id: u64::from_ne_bytes(id) >> 11,
            place,
            pid: std::process::id().into(),
            socket: socket.to_string_lossy().into_owned(),
            // The daemon may be killed between two mounts.
            mounts: points.iter().map(|point| TreeRecord::new(point, None)).collect(),
            is_durable: reboots,
            previous: previous.clone().map(Box::new),
            ..NodeRecord::default()
        };

        let mut files = Vec::new();
        if let Some(dir) = &durable_dir {
            let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
            match created.and_then(|()| RecordFile::create(dir, places, &record, true)) {
                Ok(file) => files.push(file),
                Err(error) => {
                    log.warn(&format!("cannot keep a fence record in {}: {error}", escape_path(dir)))
                }
            }
        }
        files.push(RecordFile::create(socket_dir, places, &record, false)?);

        let previous = previous.and_then(FenceRecord::of);
        if let Some(FenceRecord { time, pid, why, .. }) = &previous {
            log.warn(&format!("a previous daemon at this path (pid {pid}) self-fenced at {time}: {why}"));
        }
        Self::start(Contents { record, files, log: log.clone() }, previous)
    }

    fn start(contents: Contents, previous: Option<FenceRecord>) -> io::Result<Arc<Self>> {
        let is_durable = contents.record.is_durable;
        let clock = contents.log.clock().cloned();
        let contents = Arc::new(Mutex::new(contents));

        let shared = Arc::clone(&contents);
        let writer = Worker::start("fence-record", threads::spawn_urgent, move |line: String| {
            let (time, why) = line.split_once(' ').unwrap_or_default();
            shared.lock().update(|record| {
                record.time = time.into();
                record.why = Some(why.into());
                record.previous = None;
            })
        })?;

        let record = Arc::new(Self { contents, previous, is_durable, clock, fencing: false.into(), writer });
        register(&record);
        Ok(record)
    }

    /// The last self-fence of an earlier daemon on the same path.
    pub(crate) fn previous(&self) -> Option<&FenceRecord> {
        self.previous.as_ref()
    }

    pub(crate) fn record_mounts(&self, trees: &[ServedTree]) {
        let mounts = trees.iter().map(|tree| TreeRecord::new(&tree.point, Some(tree.device))).collect();
        self.contents.lock().update(|record| record.mounts = mounts);
    }

    /// Gives the record its name beside `socket`, which must be this node's by now. Without that name, clients ask the
    /// node for its mounts.
    pub(crate) fn link_beside(&self, socket: &Path) {
        remove_record(socket);
        if let Some(file) = self.contents.lock().files.last() {
            let _ = fs::hard_link(&file.names[0], path_beside(socket));
        }
    }

    /// Records that the node has started successfully, so that its next exit is not attributed to the previous fence.
    pub(crate) fn mark_restarted(&self) {
        if self.previous.is_some() {
            self.contents.lock().update(|record| {
                if let Some(previous) = &mut record.previous {
                    previous.restarted = true;
                }
            });
        }
    }

    /// Records why the node stops without a request, so that later commands can explain it.
    pub(crate) fn record_stop(&self, why: &str) {
        self.contents.lock().update(|record| {
            record.time = utc(unix_now(None));
            record.stopped = Some(why.into());
        });
    }

    /// Removes the record after a clean stop. The record of the previous fence takes its place.
    pub(crate) fn close(&self) {
        if self.fencing.load(Ordering::SeqCst) {
            return;
        }
        let mut contents = self.contents.lock();
        if contents.record.stopped.is_some() {
            return;
        }

        let previous = contents.record.previous.take();
        for file in &contents.files {
            file.remove_names(previous.is_some().into());
        }
        if let Some(previous) = previous {
            contents.update(|record| *record = *previous);
        }
    }
}

impl FenceHook for RecordWriter {
    fn report_reason(&self, why: &str) {
        self.fencing.store(true, Ordering::SeqCst);
        let _ = self.writer.submit(format!("{} {why}", utc(unix_now(self.clock.as_ref()))));
    }

    fn report_failure(&self, why: &str) {
        self.report_reason(why);
    }

    fn finish(&self) {
        self.writer.wait(if self.is_durable { SYNC_TIMEOUT } else { WRITE_TIMEOUT });
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;
    use uo2cb_test_support::poll::TIMEOUT;

    use super::*;

    fn start(dir: &TempDir, points: &[&str]) -> Arc<RecordWriter> {
        let points: Vec<_> = points.iter().map(Path::new).collect();
        RecordWriter::create(&dir.path().join("7.sock"), &points, false, &Log::discard()).unwrap()
    }

    fn fence(record: &RecordWriter, why: &str) {
        record.report_reason(why);
        assert!(record.writer.wait(TIMEOUT));
    }

    #[test]
    fn a_clean_stop_removes_only_the_own_names() {
        let dir = tempfile::tempdir().unwrap();
        let count = || fs::read_dir(dir.path()).unwrap().count();

        let stopping = start(&dir, &["/a", "/b"]);
        assert_eq!(count(), 2);
        let next = start(&dir, &["/a"]);
        stopping.close();
        assert_eq!(count(), 1);
        next.close();
        assert_eq!(count(), 0);
    }

    #[test]
    fn the_last_fence_outlasts_later_stops_and_kills() {
        let dir = tempfile::tempdir().unwrap();
        let previous = |point| start(&dir, &[point]).previous().map(|fence| fence.why.clone());
        let why = "a long reason, which the next one does not have: \u{e4}\n\"quoted\"";

        fence(&start(&dir, &["/a"]), why);
        start(&dir, &["/a"]).close();
        assert_eq!(previous("/a").as_deref(), Some(why));
        assert_eq!(previous("/a").as_deref(), Some(why), "after a daemon that did not close its record");

        fence(&start(&dir, &["/a"]), "short");
        assert_eq!(previous("/a").as_deref(), Some("short"));
        assert_eq!(previous("/b"), None);
    }

    #[test]
    fn the_file_is_the_json_of_the_latest_fence() {
        let dir = tempfile::tempdir().unwrap();
        let path = path_for(dir.path(), "/a".as_ref());
        for length in [100, 1, 2 * PREALLOCATED_BYTES, 1] {
            let record = start(&dir, &["/a"]);
            let size = fs::metadata(&path).unwrap().len();
            let why = "x".repeat(length);

            fence(&record, &why);
            // A fence can overtake the end of the start.
            record.mark_restarted();

            let bytes = fs::read(&path).unwrap();
            let stored: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
            assert_eq!(stored["why"], why);
            assert_eq!(stored["restarted"], false);
            assert_eq!(
                bytes.len() as u64 == size,
                length < PREALLOCATED_BYTES,
                "the space is allocated early"
            );
        }
    }

    #[test]
    fn a_symlink_in_place_of_the_record_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("target");
        fs::write(&target, "precious").unwrap();
        std::os::unix::fs::symlink(&target, path_for(dir.path(), "/a".as_ref())).unwrap();

        fence(&start(&dir, &["/a"]), "why");

        assert_eq!(fs::read_to_string(target).unwrap(), "precious");
    }
}
