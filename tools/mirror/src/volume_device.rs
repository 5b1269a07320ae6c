//! Accesses the heartbeat area of an OCFS2 volume, for as long as the volume is on its device.
//!
//! An error of the kind [`PERMANENT`] ends a join. All others are retried.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use uo2cb_blockio::{Device as _, DirectFile, read_any};
use uo2cb_core::NodeNum;
use uo2cb_fast_clock::unix_now;
use uo2cb_node::device::ocfs2::{Area, AreaError, Uuid, heartbeat_area};
use uo2cb_sys::error::with_context;
use uo2cb_sys::escape::escape_path;

use super::block_devices;
use super::private_disk::Aligned;
use super::state::Marker;

const MAX_SECTOR_BYTES: usize = 4096;
/// mkfs.ocfs2 fills the blocks before the superblock with this byte, except for some text in the first two sectors.
const HEADER_FILL: u8 = 2;
const HEADER_SIGNATURE: &[u8] = b"\x02\x02\x02\x02\x02\x02\x02\x02this is an ocfs2 volume\0";
const HEADER_TEXT_BYTES: usize = 1024;
pub(super) const PERMANENT: io::ErrorKind = io::ErrorKind::InvalidData;

/// What a new file system on the device would change.
#[derive(PartialEq)]
struct Format {
    area: Area,
    /// The constant blocks before the superblock. Some programs, such as mkswap, overwrite only those.
    header: Vec<u8>,
}

impl Format {
    fn read(device: &DirectFile) -> Result<Self, AreaError<rustix::io::Errno>> {
        let area = heartbeat_area(|offset, into| read_any(device, offset, into))?;
        let mut header = vec![0; 2 * area.block_size as usize];
        read_any(device, 0, &mut header).map_err(AreaError::Read)?;
        Ok(Self { area, header })
    }

    /// Whether mkfs.ocfs2 was the last program to write the header.
    fn has_intact_header(&self) -> bool {
        let is_filled = self.header.iter().skip(HEADER_TEXT_BYTES).all(|byte| *byte == HEADER_FILL);
        self.header.starts_with(HEADER_SIGNATURE) && is_filled
    }
}

pub(super) struct VolumeDevice {
    path: PathBuf,
    device: DirectFile,
    format: Format,
}

impl VolumeDevice {
    /// Opens the first of `devices`. Fails unless all of them lead to the same disk.
    pub(super) fn choose(devices: &[String], volume: Uuid, local: NodeNum) -> io::Result<Self> {
        let paths: Vec<_> = devices.iter().map(|device| block_devices::path(device)).collect();
        let open = |path: &PathBuf| {
            Self::open(path, volume).map_err(|error| with_context(escape_path(path), &error))
        };
        let missing = "the volume was not found on any writable block device; attach it";
        let (first, others) =
            paths.split_first().ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, missing))?;

        let chosen = open(first)?;
        chosen.slot_offset(local)?;
        for other in others {
            if !chosen.is_same_disk(&open(other)?, local)? {
                return Err(io::Error::new(
                    PERMANENT,
                    format!(
                        "{} and {} are different disks with this volume's UUID; unlink this node, detach the copy or \
                     make it read-only, then link this node again",
                        escape_path(first),
                        escape_path(other)
                    ),
                ));
            }
        }
        Ok(chosen)
    }

    fn open(path: &Path, volume: Uuid) -> io::Result<Self> {
        let device = DirectFile::open(path, true).map_err(|error| io::Error::other(error.to_string()))?;
        let format = Format::read(&device).map_err(|error| io::Error::other(error.to_string()))?;
        if format.area.uuid != volume.0 {
            return Err(io::Error::other("the device no longer has this volume"));
        }
        if device.info().sector_bytes as usize > MAX_SECTOR_BYTES {
            return Err(io::Error::other(format!("the sector size exceeds {MAX_SECTOR_BYTES} bytes")));
        }
        Ok(Self { path: path.to_owned(), device, format })
    }

    /// Opens the device exclusively, so that it cannot be mounted.
    pub(super) fn claim(&self) -> io::Result<File> {
        File::options().read(true).custom_flags(libc::O_EXCL).open(&self.path)
    }

    pub(super) fn is_attached(&self) -> bool {
        block_devices::is_attached(&self.device.info().name)
    }

    pub(super) fn is_mounted(&self) -> bool {
        block_devices::is_mounted(&self.device.info().name)
    }

    /// Tests whether a write to this device appears on `other`, because not every disk has an identifier. Only
    /// unused bytes of the local node's slot change, and they are restored.
    fn is_same_disk(&self, other: &Self, local: NodeNum) -> io::Result<bool> {
        let offset = self.slot_offset(local)?;
        let original = self.read_bytes(offset, self.sector())?;
        let mut tagged = original.clone();
        Marker::tag(&mut tagged, unix_now(None).as_nanos() as u64);

        self.write_slot(local, &tagged)?;
        let found = other.read_bytes(offset, tagged.len());
        self.write_slot(local, &original)?;
        Ok(found? == tagged)
    }

    fn sector(&self) -> usize {
        self.device.info().sector_bytes as usize
    }

    fn slot_count(&self) -> usize {
        self.format.area.slots(self.device.info().sector_bytes).1 as usize
    }

    fn slot_offset(&self, node: NodeNum) -> io::Result<u64> {
        let count = self.slot_count();
        if usize::from(node.get()) >= count {
            return Err(self
                .error(format!("the heartbeat area has only {count} slots; use a node number below that")));
        }
        Ok(self.format.area.offset + u64::from(node.get()) * self.sector() as u64)
    }

    fn error(&self, why: impl std::fmt::Display) -> io::Error {
        io::Error::other(format!("{}: {why}", escape_path(&self.path)))
    }

    fn read_bytes(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        let count = read_any(&self.device, offset, &mut bytes).map_err(|errno| self.error(errno))?;
        if count == length { Ok(bytes) } else { Err(self.error("the device ends within the heartbeat area")) }
    }

    /// Reads all slots, and then checks that they still belong to the volume. Write only directly after this call.
    ///
    /// A new volume with the same UUID takes the place of the old one, although its heartbeat area may be elsewhere.
    /// mkfs.ocfs2 writes the superblock last, so that area is complete.
    pub(super) fn read(&mut self) -> io::Result<Vec<Marker>> {
        for _ in 0..2 {
            let slots = self.read_bytes(self.format.area.offset, self.slot_count() * self.sector());
            match Format::read(&self.device) {
                Ok(format) if format == self.format => {
                    return Ok(slots?.chunks(self.sector()).map(Marker::decode).collect());
                }
                Ok(format) if format.area.uuid == self.format.area.uuid && format.has_intact_header() => {
                    self.format = format;
                }
                Err(AreaError::Read(errno)) => return Err(self.error(errno)),
                Ok(_) | Err(_) => break,
            }
        }

        let error = self.error("the device has been formatted again; unlink this node from the region");
        Err(io::Error::new(PERMANENT, error))
    }

    pub(super) fn write(&self, node: NodeNum, marker: &Marker) -> io::Result<()> {
        let mut slot = vec![0; self.sector()];
        marker.encode(node, &mut slot);
        self.write_slot(node, &slot)
    }

    fn write_slot(&self, node: NodeNum, slot: &[u8]) -> io::Result<()> {
        let mut buffer = Aligned([0; MAX_SECTOR_BYTES]);
        let aligned = &mut buffer.0[..slot.len()];
        aligned.copy_from_slice(slot);

        let written =
            self.device.write_at(self.slot_offset(node)?, aligned).map_err(|errno| self.error(errno))?;
        if written == slot.len() { Ok(()) } else { Err(self.error("short write")) }
    }
}
