//! Presence markers, which show on disk which nodes may be using a volume. Each such node writes a marker to
//! its slot in the volume's heartbeat area.
//!
//! With the kernel mirror, OCFS2 takes its membership from the uo2cb tree and ignores the heartbeat area. A
//! node that uses the volume could be missing from this host's tree. The kernel would consider that node dead
//! and replay its journal. A joining node therefore first checks for the markers of other nodes.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use crossbeam_channel::{RecvTimeoutError, Sender, bounded, unbounded};
use uo2cb_blockio::{Device as _, DirectFile, read_any};
use uo2cb_core::heartbeat::disk::{Block, PERIOD};
use uo2cb_core::heartbeat::kernel_mirror::DEAD_THRESHOLD;
use uo2cb_core::ocfs2::{Uuid, heartbeat_area, volume_uuid};
use uo2cb_core::{ClusterStatus, NodeNum, NodeSet};
use uo2cb_sys::escape::strip_errno;
use uo2cb_sys::fast_clock::unix_now;

use super::configfs;
use super::private_disk::Aligned;
use crate::daemon::log::Log;
use crate::daemon::monitor::Monitor;
use crate::daemon::threads::{self, ThreadKind};
use crate::error::with_context;

/// A node whose slot has not changed for this long has stopped.
const INACTIVITY_TIMEOUT: Duration = PERIOD.saturating_mul(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for the write of the final block, which may never return if the disk hangs.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The dead time in milliseconds that each block announces. A kernel that reads the block warns if its own
/// dead time differs.
const DEAD_MS: u32 = DEAD_THRESHOLD * PERIOD.as_millis() as u32;
const MAX_SECTOR_BYTES: usize = 4096;

struct Slots {
    device: DirectFile,
    offset: u64,
    bytes: usize,
}

impl Slots {
    /// Searches this host's block devices for the volume.
    fn find(volume: Uuid) -> io::Result<Self> {
        for disk in fs::read_dir("/sys/class/block")?.flatten() {
            // Skip a disk that is part of another device, such as a RAID. Writes must go through that device.
            if fs::read_dir(disk.path().join("holders")).is_ok_and(|mut holders| holders.next().is_some()) {
                continue;
            }
            let path = Path::new("/dev").join(disk.file_name().to_string_lossy().replace('!', "/"));
            let Ok(device) = DirectFile::open_to_read(&path) else { continue };
            if volume_uuid(|offset, into| read_any(&device, offset, into)) == Ok(volume) {
                return Self::open(&path).map_err(|error| with_context(path.display(), &error));
            }
        }
        Err(io::Error::other(
            "the volume was not found on any block device; attach it, then link this node again",
        ))
    }

    fn open(path: &Path) -> io::Result<Self> {
        let device = DirectFile::open(path, true).map_err(|error| io::Error::other(error.to_string()))?;
        let area = heartbeat_area(|offset, into| read_any(&device, offset, into));
        let area = area.map_err(|error| io::Error::other(error.to_string()))?;
        let (_, count) = area.slots(device.info().sector_bytes);
        let bytes = count as usize * device.info().sector_bytes as usize;
        Ok(Self { device, offset: area.offset, bytes })
    }

    fn sector(&self) -> usize {
        self.device.info().sector_bytes as usize
    }

    /// Returns the nodes that are still marked as present on the volume, except for those in `known`. Each
    /// node is paired with the sequence number in its slot.
    fn others(&self, known: NodeSet) -> io::Result<Vec<(NodeNum, u64)>> {
        let mut bytes = vec![0; self.bytes];
        read_any(&self.device, self.offset, &mut bytes)?;
        let slots = (0..).map_while(NodeNum::new).zip(bytes.chunks(self.sector()));
        let blocks = slots.map(|(node, slot)| (node, Block::decode(slot).block));
        let others = blocks.filter(|(node, block)| block.generation != 0 && !known.contains(*node));
        Ok(others.map(|(node, block)| (node, block.seq)).collect())
    }

    fn write(&self, block: &Block) -> io::Result<()> {
        let mut buffer = Aligned([0; MAX_SECTOR_BYTES]);
        let slot = &mut buffer.0[..self.sector()];
        block.encode(slot);
        let written = self.device.write_at(self.offset + u64::from(block.node) * slot.len() as u64, slot)?;
        if written == slot.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }

    /// Writes the block that marks a node as gone.
    fn write_last(&self, block: &Block, log: &Log) {
        if let Err(error) = self.write(&final_block(block)) {
            log.warn(&format!(
                "{}: cannot mark node {} as gone on the volume: {}; other nodes may have to link it to join",
                self.device.info().name,
                block.node,
                strip_errno(&error)
            ));
        }
    }
}

/// Writes the local node's presence block to a volume every two seconds, until it is dropped.
pub(super) struct Presence {
    commands: Sender<Command>,
    log: Log,
}

enum Command {
    /// Mark another node as gone, because it has stopped and cannot do so itself.
    Stopped(NodeNum),
    /// Mark the local node as gone. The writer thread signals completion by dropping the sender after it has
    /// written the block.
    Leave(Sender<()>),
}

impl Presence {
    /// Starts writing the local node's presence marker. `known` holds the nodes that are up in the tree.
    /// Fails if any other node is using the volume, or if no disk has the volume.
    pub(super) fn begin(
        volume: Uuid,
        local_node: NodeNum,
        mut known: NodeSet,
        cluster: &ClusterStatus,
        monitor: &Arc<Monitor>,
    ) -> io::Result<Self> {
        let slots = Slots::find(volume)?;
        // Check the local node's slot too. If that slot changes, another host is using the same node number.
        known.remove(local_node);
        let before = slots.others(known)?;
        let check = |now: &[(NodeNum, u64)]| match now.iter().find(|slot| !before.contains(slot)) {
            Some((node, _)) if *node == local_node => {
                refuse(format!("another host is using the volume as node {local_node}"))
            }
            Some((node, _)) => refuse(format!(
                "node {node} is using the volume but is not linked on this node; link it, or link \
                 this node again after node {node} has left"
            )),
            None => Ok(()),
        };

        let begin = Instant::now();
        let mut now = before.clone();
        while !now.is_empty() && begin.elapsed() < INACTIVITY_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
            now = slots.others(known)?;
            check(&now)?;
        }

        // A node that has stopped writing its slot may still use the volume. Its daemon may have been killed
        // while its kernel keeps running. So refuse to join if that kernel still accepts connections.
        if let Some((node, _)) =
            now.iter().find(|(node, _)| *node != local_node && configfs::is_kernel_listening(cluster, *node))
        {
            return refuse(format!(
                "node {node} has not left the volume and its kernel still responds; link it, or let \
                 it rejoin and leave cleanly"
            ));
        }

        let first = next_block(&block(local_node));
        slots.write(&first)?;
        // Check again after writing, so that at least one of two concurrently joining nodes sees the other.
        known.insert(local_node);
        if let Err(error) = slots.others(known).and_then(|now| check(&now)) {
            slots.write(&final_block(&first))?;
            return Err(error);
        }

        let slots = Arc::new(slots);
        let result = Self::start_writer(slots.clone(), first, monitor);
        if result.is_err() {
            slots.write_last(&first, &monitor.log);
        }
        result
    }

    /// Starts marking the local node as present on a volume that is already mounted.
    pub(super) fn resume(volume: Uuid, local_node: NodeNum, monitor: &Arc<Monitor>) -> io::Result<Self> {
        Self::start_writer(Slots::find(volume)?.into(), block(local_node), monitor)
    }

    fn start_writer(slots: Arc<Slots>, mut block: Block, monitor: &Arc<Monitor>) -> io::Result<Self> {
        let (commands, receiver) = unbounded();
        let monitor = Arc::clone(monitor);
        let log = monitor.log.clone();
        threads::spawn("presence", ThreadKind::Ordinary, move || {
            let mut failed = false;
            loop {
                block = next_block(&block);
                let result = slots.write(&block);
                if let Err(error) = &result {
                    if !failed {
                        monitor.log.warn(&format!(
                            "{}: cannot mark this node as active on the volume: {}",
                            slots.device.info().name,
                            strip_errno(error)
                        ));
                    }
                }
                failed = result.is_err();

                match receiver.recv_timeout(PERIOD) {
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return,
                    Ok(Command::Stopped(node)) => slots.write_last(&self::block(node), &monitor.log),
                    Ok(Command::Leave(_done)) => return slots.write_last(&block, &monitor.log),
                }
            }
        })?;
        Ok(Self { commands, log })
    }

    pub(super) fn mark_stopped(&self, node: NodeNum) {
        let _ = self.commands.send(Command::Stopped(node));
    }

    pub(super) fn leave(self) {
        let (done_sender, done) = bounded(0);
        let _ = self.commands.send(Command::Leave(done_sender));
        if done.recv_timeout(LEAVE_TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            self.log.warn(
                "timed out marking this node as gone on the volume; other nodes may have to link it to join",
            );
        }
    }
}

fn refuse<T>(why: String) -> io::Result<T> {
    Err(io::Error::other(why))
}

/// Returns a template block with a new generation. Pass it to `next_block` to get the first block to write.
fn block(node: NodeNum) -> Block {
    Block { seq: 0, node: node.get(), generation: unix_now(None).as_secs(), dead_ms: DEAD_MS }
}

fn next_block(block: &Block) -> Block {
    Block { seq: unix_now(None).as_secs().max(block.seq + 1), ..*block }
}

fn final_block(block: &Block) -> Block {
    Block { generation: 0, ..next_block(block) }
}
