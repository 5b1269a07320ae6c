//! The test disks for heartbeat regions. A guest gets them as images, and the host as loop devices.

use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::guest::{Builder, Error};
use crate::loop_device::LoopDevice;

/// A buffer that is aligned and sized for direct I/O with any sector size.
#[repr(align(4096))]
pub struct Page(pub [u8; 4096]);

/// The size, logical block size and read-only flag of each disk. Operation lists call the disks `+0` to `+3`.
/// `+0` has room for many regions. `+1` has room for only 31 slots and the blocks before them. `+2` has 4 KiB
/// blocks. `+3` is read-only, so no region can start on it.
const DISKS: [(u64, u32, bool); 4] =
    [(4 << 20, 512, false), (16 << 10, 512, false), (1 << 20, 4096, false), (1 << 20, 512, true)];

/// Empty images of every disk. They are deleted when this value is dropped.
#[derive(Debug)]
pub(crate) struct Images(TempDir);

impl Images {
    pub(crate) fn new() -> Result<Self, Error> {
        let images = Self(tempfile::tempdir()?);
        for (image, (bytes, ..)) in images.all() {
            File::create(image)?.set_len(bytes)?;
        }
        Ok(images)
    }

    fn all(&self) -> impl Iterator<Item = (PathBuf, (u64, u32, bool))> {
        DISKS.into_iter().enumerate().map(|(at, disk)| (self.0.path().join(format!("disk{at}")), disk))
    }

    pub(crate) fn add_to(&self, guest: Builder) -> Builder {
        self.all().fold(guest, |guest, (image, (_, bytes, read_only))| {
            // Only this guest uses the images, so QEMU may use the host's page cache. A slow host disk then
            // cannot delay the guest's heartbeats.
            let mut drive = ",cache.direct=off,cache.no-flush=on".to_owned();
            drive += if read_only { ",readonly=on" } else { "" };
            let device = format!(",logical_block_size={bytes},physical_block_size={bytes}");
            guest.disk_with(image, &drive, &device)
        })
    }
}

/// Loop devices on the host, backed by `Images`. They are detached when this value is dropped.
#[derive(Debug)]
pub struct LoopDevices {
    devices: Vec<LoopDevice>,
    _images: Images,
}

impl LoopDevices {
    /// Creates loop devices for the first `count` disks.
    pub fn new(count: usize) -> Result<Self, Error> {
        let images = Images::new()?;
        let device = |(image, (_, bytes, read_only)): (PathBuf, (u64, u32, bool))| {
            LoopDevice::new(&image, bytes, if read_only { &["--read-only"] } else { &[] })
        };
        Ok(Self { devices: images.all().take(count).map(device).collect::<Result<_, _>>()?, _images: images })
    }

    /// The device paths, as arguments for the `probe` program.
    pub(crate) fn paths(&self) -> impl Iterator<Item = OsString> {
        self.devices.iter().map(|device| device.path().into())
    }
}
