//! Detects other users of a heartbeat disk. Two clusters in the same slots overwrite each other's heartbeats
//! until healthy nodes self-fence.
//!
//! The node's configfs tree does not make this check, because it must behave like the kernel. Commands
//! therefore call this module before they start a region.

use std::ffi::OsStr;
use std::fmt;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, makedev, statx};
use uo2cb_blockio::DirectFile;
use uo2cb_control::{Client, Failure, is_stopped, open_clock, sockets_of};
use uo2cb_core::heartbeat::disk::DecodedBlock;
use uo2cb_core::{escape_bytes, unescape_bytes};
use uo2cb_fast_clock::{FastClock, Waiter};
use uo2cb_protocol::{Disk, Node, Status, utc};
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::hang_detection::parallel_map;
use uo2cb_sys::{procfs, range_lock};

use super::clock_claim::{self, LIVENESS_WINDOW};
use super::slot_layout::SlotArea;
use super::{file_disk, generation_lock};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The base offset for slot locks. A starting node reserves its slot by locking the byte at `SLOT_LOCK_BASE`
/// plus the slot's byte offset.
const SLOT_LOCK_BASE: u64 = range_lock::DISK_LOCK_BYTES.end;

/// A node's number and its `address:port`.
pub type NodeAddress = (u8, String);

/// The heartbeat slots on a device.
#[derive(Clone, Copy)]
pub struct Slots<'a> {
    /// The path of the disk, for messages.
    pub path: &'a Path,
    /// The open disk.
    pub device: &'a DirectFile,
    /// The slots that the region will use.
    pub area: &'a SlotArea,
    /// The fast clock of the node that will use the slots, if it has one.
    pub clock: Option<&'a FastClock>,
}

impl Slots<'_> {
    /// Checks that node number `own` can start heartbeating in these slots. Fails if another node is writing
    /// to slot `own`, or is paused while it uses that slot.
    ///
    /// Also fails if a node on this host uses these slots for a different cluster. A cluster
    /// counts as different if its addresses differ from `nodes`.
    ///
    /// `pid` is the process ID of the node that is starting. If that process already has the device open, the
    /// slots are checked only if another process owns slot `own`. The node itself detects overlaps between its
    /// own regions.
    ///
    /// The check is slow only if slot `own` was not released cleanly, as after a crash.
    ///
    /// The caller must keep the returned file open until the region is steady. The file's lock reserves the
    /// slot against nodes that start concurrently.
    pub fn check(self, own: u8, nodes: &[NodeAddress], pid: u32) -> Result<Option<File>, CommandError> {
        let reject = |reason: String| Err(CommandError::at(self.path, reason));
        let others = || DiskWriter::find_all(self.path);
        let slot =
            self.area.start_block.saturating_add(own.into()).saturating_mul(self.area.block_bytes.into());

        // Skip the lock if this user cannot open the device for writing. The node may still have access to
        // the device. If the node has no access either, it reports the error itself.
        let image = file_disk::resolve(self.path);
        let file = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(image).ok();
        if file.as_ref().is_some_and(|file| !lock(file, SLOT_LOCK_BASE.saturating_add(slot))) {
            // The slot is already locked. If no other process has the device open, the lock is this process's
            // own and is no conflict. That happens when this process starts two regions on one device.
            if let Some(process) = others().first() {
                return reject(format!(
                    "{process} is starting another node {own} on this device; use a different device"
                ));
            }
        }

        let occupied = self.occupied_slots()?;
        if occupied.is_empty() {
            return Ok(file);
        }

        let own_slot = occupied.iter().find(|(slot, _)| *slot == usize::from(own));
        let last_generation = own_slot.map(|(_, found)| found.block.generation);
        let is_owner = |process: &DiskWriter| {
            last_generation.is_some_and(|generation| generation_lock::is_held_by(process.pid, generation))
        };

        let mut all = others();
        let has_device_open = all.iter().any(|process| process.pid == pid);
        all.retain(|process| process.pid != pid);
        if has_device_open && !all.iter().any(is_owner) {
            return Ok(file);
        }

        if let Some(alive) = self.find_live_node(occupied.clone(), |slot| slot == usize::from(own))? {
            return reject(format!(
                "this node's slot is in use by another {alive}; use a different node number or device"
            ));
        }

        let mut silent = Vec::new();
        for (status, process) in parallel_map(all, |process| (process.status(), process)) {
            match status {
                Some(Ok(status)) => {
                    if let Some(reason) = self.other_cluster(&process, status, nodes) {
                        return reject(reason);
                    }
                }
                Some(Err(Failure::Timeout { .. })) => silent.push(process),
                None if is_stopped(process.pid) => silent.push(process),
                Some(Err(_)) | None => {}
            }
        }
        self.check_silent_writers(silent, own, &occupied, nodes)?;
        Ok(file)
    }

    /// Like [`check`](Self::check), for processes that are paused or hung. `occupied` has the slots in use.
    fn check_silent_writers(
        self,
        silent: Vec<DiskWriter>,
        own: u8,
        occupied: &[(usize, DecodedBlock)],
        nodes: &[NodeAddress],
    ) -> Result<(), CommandError> {
        let reject = |reason: String| Err(CommandError::at(self.path, reason));
        for process in silent {
            let is_held = |(_, slot): &&(_, DecodedBlock)| {
                generation_lock::is_held_by(process.pid, slot.block.generation)
            };
            let held = occupied.iter().find(is_held);
            if held.is_some_and(|(slot, _)| *slot == usize::from(own)) {
                return reject(format!(
                    "slot {own} belongs to a node that is paused or hung (no response from {process}); stop that \
                     node, or use a different node number or device"
                ));
            }

            match held.and_then(|(_, slot)| generation_lock::addresses(process.pid, slot.block.generation)) {
                Some(theirs) => {
                    let theirs = theirs.into_iter().map(|(num, address)| (num, address.to_string()));
                    different_address(&process, theirs, nodes).map_or(Ok(()), reject)?;
                }
                // A node must be able to start beside any other paused program.
                None => warn(&format!(
                    "{}: no response from {process}, which may be using this device for another cluster",
                    escape_path(self.path)
                )),
            }
        }
        Ok(())
    }

    /// Fails if any node is heartbeating in these slots, or is paused while it uses one.
    pub fn check_all(self) -> Result<(), CommandError> {
        let reject = |reason: String| {
            Err(CommandError::at(self.path, format!("{reason}; stop that node or use a different device")))
        };
        if let Some(alive) = self.find_live_node(self.occupied_slots()?, |_| true)? {
            return reject(format!("device is in use by heartbeating {alive}"));
        }

        let occupied = self.occupied_slots()?;
        if occupied.is_empty() {
            return Ok(());
        }
        for process in DiskWriter::find_all(self.path) {
            for (slot, found) in &occupied {
                if generation_lock::is_held_by(process.pid, found.block.generation) {
                    return reject(format!(
                        "slot {slot} belongs to a node that is paused or hung (opened by {process})"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Returns the slots that have not been released, each with its number. The node of such a slot is either
    /// alive or has crashed.
    fn occupied_slots(self) -> Result<Vec<(usize, DecodedBlock)>, CommandError> {
        let mut slots = self.area.read_written_slots(self.device, self.path)?;
        slots.retain(|(_, found)| found.good && found.block.generation != 0);
        Ok(slots)
    }

    /// Polls the slots that match `filter`, and describes the first live node that it finds. `before` is an
    /// earlier snapshot of the slots. A node is live if its slot has changed since that snapshot.
    fn find_live_node(
        self,
        mut before: Vec<(usize, DecodedBlock)>,
        filter: impl Fn(usize) -> bool,
    ) -> Result<Option<String>, CommandError> {
        before.retain(|(slot, _)| filter(*slot));
        let mut waiter = Waiter::new(self.clock);
        let deadline = waiter.now() + LIVENESS_WINDOW;
        while !before.is_empty() && waiter.now() < deadline {
            waiter.pause(POLL_INTERVAL, deadline);
            let now = self.occupied_slots()?;
            let Some((slot, found)) = now.into_iter().find(|one| filter(one.0) && !before.contains(one))
            else {
                continue;
            };
            let time = utc(Duration::from_secs(found.block.seq));
            let by = DiskWriter::find_all(self.path).into_iter().next();
            let by = by.map(|process| format!("; opened by {process}")).unwrap_or_default();
            return Ok(Some(format!("node {slot} (last heartbeat at {time}{by})")));
        }
        Ok(None)
    }

    /// Returns an error message if `process` is heartbeating in these slots for a different cluster. A
    /// cluster counts as different if its addresses differ from `nodes`.
    fn other_cluster(self, process: &DiskWriter, status: Status, nodes: &[NodeAddress]) -> Option<String> {
        let overlaps = |disk: &Disk| {
            let byte_range = |start: u64, size: u32, count: u32| {
                let start = start.saturating_mul(size.into());
                (start, start.saturating_add(u64::from(size) * u64::from(count)))
            };
            let ours = byte_range(self.area.start_block, self.area.block_bytes, self.area.blocks);
            let theirs = byte_range(disk.start_block, disk.block_bytes, disk.blocks);
            let Some(path) = disk.path.as_deref().map(unescape_bytes) else { return false };
            let path = PathBuf::from(OsStr::from_bytes(&path));
            // Do not look up the node's other disks, because their file system may hang.
            let same = process.paths.contains(&path) && disk_identity(&path) == disk_identity(self.path);
            same && ours.0 < theirs.1 && theirs.0 < ours.1
        };
        if !status.regions.iter().filter_map(|region| region.disk.as_deref()).any(overlaps) {
            return None;
        }

        let address = |node: Node| Some((node.num?, format!("{}:{}", node.ipv4_address?, node.ipv4_port?)));
        different_address(process, status.cluster?.nodes.into_iter().filter_map(address), nodes)
    }
}

/// Returns an error message if a node has another address for `process`, whose nodes are `theirs`, than in `ours`.
fn different_address(
    process: &DiskWriter,
    mut theirs: impl Iterator<Item = NodeAddress>,
    ours: &[NodeAddress],
) -> Option<String> {
    theirs.find_map(|(num, address)| {
        let (_, ours) = ours.iter().find(|(ours, _)| *ours == num).filter(|(_, ours)| *ours != address)?;
        Some(format!(
            "{process} is heartbeating on this device for another cluster (its node {num} is at {address}, not \
             {ours}); correct the node list, or use a different device"
        ))
    })
}

/// Takes an OFD write lock on one byte, which lasts until the file is closed. Returns false if the byte is
/// already locked through another open file. Returns true if the file system does not support locks.
pub(super) fn lock(file: &File, byte: u64) -> bool {
    range_lock::try_lock(file, byte).unwrap_or(true)
}

/// A process on this host that has a disk open for writing.
pub struct DiskWriter {
    pid: u32,
    /// The paths under which the process has the disk open.
    paths: Vec<PathBuf>,
    /// The state directory of the lab that the process belongs to.
    lab: Option<PathBuf>,
}

impl DiskWriter {
    /// Returns all other processes visible to this user that have `disk` open for writing. Lab processes come
    /// first.
    pub(super) fn find_all(disk: &Path) -> Vec<Self> {
        let Some(disk) = disk_identity(disk) else { return Vec::new() };
        let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());

        let mut all = Vec::new();
        for pid in pids.filter(|pid| *pid != std::process::id()) {
            let mut paths = Vec::new();
            for entry in fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten() {
                let link = entry.path();
                // The mode of the /proc link shows the descriptor's access mode.
                let is_writable = fs::symlink_metadata(&link).is_ok_and(|link| link.mode() & 0o200 != 0);
                if is_writable && identity(&link) == Some(disk) {
                    paths.push(fs::read_link(link).unwrap_or_default());
                }
            }
            if !paths.is_empty() {
                all.push(Self { pid, paths, lab: lab_of(pid) });
            }
        }

        all.sort_by_key(|process| process.lab.is_none());
        all
    }

    /// Returns the fast clock of the nodes that are heartbeating on `disk`, if they have one.
    pub fn find_clock(disk: &Path) -> Option<FastClock> {
        if !clock_claim::is_claimed(File::open(file_disk::resolve(disk)).ok()?, clock_claim::FAST_BYTES) {
            return None;
        }
        Self::find_all(disk).iter().find_map(|process| open_clock(&process.status()?.ok()?.clock))
    }

    /// Requests the status of the process. Returns `None` if the process has no control socket.
    fn status(&self) -> Option<Result<Status, Failure>> {
        let mut client = sockets_of(self.pid).iter().find_map(|socket| Client::connect(socket).ok())?;
        Some(client.state())
    }
}

impl fmt::Display for DiskWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(lab) = &self.lab {
            return write!(f, "the lab in {}", escape_path(lab));
        }
        let name = procfs::name(self.pid).unwrap_or_default();
        write!(f, "pid {} ({})", self.pid, escape_bytes(name.trim_ascii()))
    }
}

/// Returns the state directory of the lab that `pid` belongs to. Lab processes have that directory as their
/// standard input.
fn lab_of(pid: u32) -> Option<PathBuf> {
    // A lab locks its directory. Do not look into any other input, because its file system may hang.
    if !fs::read_to_string(format!("/proc/{pid}/fdinfo/0")).ok()?.contains("FLOCK") {
        return None;
    }

    let dir = fs::read_link(format!("/proc/{pid}/fd/0")).ok()?;
    dir.join("lab.json").is_file().then_some(dir)
}

/// Like [`identity`], but a sandbox's file disk is the same as its image.
fn disk_identity(path: &Path) -> Option<(u64, u64)> {
    identity(&file_disk::resolve(path))
}

/// Identifies the file at `path` by its device number if it is a block device, and otherwise by its file
/// system and inode. Uses only cached attributes, so a descriptor in /proc may be on a file system that hangs.
pub(super) fn identity(path: &Path) -> Option<(u64, u64)> {
    let found = statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE | StatxFlags::INO).ok()?;
    if FileType::from_raw_mode(found.stx_mode.into()) == FileType::BlockDevice {
        return Some((makedev(found.stx_rdev_major, found.stx_rdev_minor), 0));
    }
    Some((makedev(found.stx_dev_major, found.stx_dev_minor), found.stx_ino))
}
