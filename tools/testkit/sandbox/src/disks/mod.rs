//! Presents image files as disks in the sandbox.
//!
//! If the user may create loop devices, each image becomes a real block device, which is detached when the
//! disk is unplugged, or the sandbox ends. Otherwise it becomes a [file disk](FileDisk), which emulates a block device without partitions.

mod callers;
mod file_disk_server;
mod image_files;
pub(crate) mod listings;
pub(crate) mod loop_devices;
pub(crate) mod loop_images;
pub(crate) mod names;
pub(crate) mod partitions;
pub(crate) mod plug;
pub(crate) mod write_back;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use uo2cb_blockio::{Device as _, DirectFile};
use uo2cb_node::device::file_disk::MAJOR;
use uo2cb_node::device::slot_layout::has_partitions;
use uo2cb_sys::{loop_device, mountinfo};
use uo2cb_tracer::file_disk::FileDisk;

use crate::config::device::Device;
use crate::support::block_devices::{partition_name, sysfs_dir};
use crate::support::errors::{warn_verbatim, with_path};

#[derive(Debug)]
pub(crate) struct Disk {
    pub(crate) name: String,
    /// The path of a symlink to the disk, in a subdirectory of /dev.
    pub(crate) link: Option<PathBuf>,
    /// The file or device that appears at /dev/`name`.
    pub(crate) source: PathBuf,
    /// The device and inode numbers of the image, or the number of the block device and 0.
    identity: (u64, u64),
    backing: Backing,
    loop_device: Option<File>,
    /// The image, if it has no loop device and no partition table has been found in it.
    unpartitioned: Option<DirectFile>,
}

#[derive(Debug)]
enum Backing {
    /// A block device that keeps its own name in /sys and /proc.
    HostDevice,
    /// A block device that the kernel knows under another name, with its directory relative to /sys, and its `uevent`.
    Renamed(PathBuf, String),
    /// A regular file, which the kernel does not treat as a disk. The number is the file's size in bytes.
    File(FileDisk, u64),
}

impl Disk {
    /// Describes a disk that gets no loop device. `minor` is the position of its `--device` option.
    pub(crate) fn without_loop_device(device: &Device, minor: u32) -> io::Result<Self> {
        let source = fs::canonicalize(&device.path)?;
        let found = fs::metadata(&source)?;
        let mut disk = Self {
            name: device.name.clone(),
            link: device.link.clone(),
            source,
            identity: if found.is_file() { (found.dev(), found.ino()) } else { (found.rdev(), 0) },
            backing: Backing::HostDevice,
            loop_device: None,
            unpartitioned: None,
        };
        if !found.is_file() {
            return Ok(disk);
        }

        let image = DirectFile::open_to_read(&disk.source).map_err(image_files::io_error)?;
        let file_disk = FileDisk {
            path: disk.path(),
            image: disk.source.clone(),
            number: mountinfo::Device { major: MAJOR, minor },
            sector_bytes: image.info().sector_bytes,
            is_read_only: device.is_read_only,
        };
        disk.backing = Backing::File(file_disk, image.info().bytes);
        disk.unpartitioned = Some(image);
        Ok(disk)
    }

    /// The disk's path in the sandbox.
    pub(crate) fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    pub(crate) fn file_disk(&self) -> Option<&FileDisk> {
        match &self.backing {
            Backing::File(disk, _) => Some(disk),
            Backing::HostDevice | Backing::Renamed(..) => None,
        }
    }

    /// Warns once if an image without a loop device has a partition table.
    pub(crate) fn warn_of_partitions(&mut self) {
        if self.unpartitioned.take_if(|image| has_partitions(image)).is_none() {
            return;
        }
        warn_verbatim(&format!(
            "/dev/{} has a partition table, but partitions such as /dev/{} need a loop device; run uo2cb as root",
            self.name,
            partition_name(&self.name, 1)
        ));
    }

    /// Returns the kernel's name for the disk, such as `loop3`, if the sandbox shows `self.name` instead.
    pub(crate) fn kernel_name(&self) -> Option<&str> {
        let Backing::Renamed(dir, _) = &self.backing else { return None };
        dir.file_name()?.to_str()
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        [Some(self.name.as_str()), self.kernel_name()].into_iter().flatten()
    }
}

/// Opens the disks. Their loop devices exist until the returned values are dropped.
pub(crate) fn open(devices: &[Device]) -> io::Result<Vec<Disk>> {
    devices
        .iter()
        .zip(0..)
        .map(|(device, minor)| open_disk(device, minor).map_err(with_path(&device.path)))
        .collect()
}

/// The canonical paths of the disks that are files.
pub(crate) fn images(devices: &[Device]) -> Vec<PathBuf> {
    let paths = devices.iter().filter_map(|device| fs::canonicalize(&device.path).ok());
    paths.filter(|path| path.is_file()).collect()
}

fn open_disk(device: &Device, minor: u32) -> io::Result<Disk> {
    let mut disk = Disk::without_loop_device(device, minor)?;
    let found = fs::metadata(&disk.source)?;
    if found.file_type().is_block_device() {
        disk.backing = block_backing(found.rdev(), &disk.name);
        return Ok(disk);
    }
    if !found.is_file() {
        return Err(io::Error::other("not a regular file or a block device"));
    }

    // The loop device of a file that is open only for reading is read-only.
    let image = File::options().read(true).write(!device.is_read_only).open(&disk.source)?;
    match attach(&image) {
        Ok((source, loop_device)) => {
            disk.backing = block_backing(loop_device.metadata()?.rdev(), &disk.name);
            disk.source = source;
            disk.loop_device = Some(loop_device);
            disk.unpartitioned = None;
        }
        // This user may not create loop devices.
        Err(_) => disk.warn_of_partitions(),
    }
    Ok(disk)
}

/// Describes the block device with this number, which the sandbox calls `name`.
fn block_backing(number: u64, name: &str) -> Backing {
    // If the host has no /sys, the device has no entry to rename.
    let dir = fs::canonicalize(sysfs_dir(number)).unwrap_or_default();
    match dir.strip_prefix("/sys") {
        Ok(relative) if !relative.ends_with(name) => {
            Backing::Renamed(relative.into(), fs::read_to_string(dir.join("uevent")).unwrap_or_default())
        }
        _ => Backing::HostDevice,
    }
}

fn attach(image: &File) -> io::Result<(PathBuf, File)> {
    let options = loop_device::Options { block_size: 0, scan_partitions: true };
    loop_device::attach(&loop_device::open_control()?, image, options).map_err(|failure| failure.error)
}
