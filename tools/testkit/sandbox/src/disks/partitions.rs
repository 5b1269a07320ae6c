//! Device nodes for the partitions of a `--device`.
//!
//! The sandbox's /dev is not a devtmpfs, so the kernel does not add partitions to it. Programs expect a
//! partition's device node to exist as soon as the BLKPG or BLKRRPART ioctl returns, so a uevent listener
//! would be too late. Instead, the seccomp filter passes these two requests to init, which performs them and
//! updates /dev before it replies.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use linux_raw_sys::ioctl::{BLKPG, BLKRRPART};
use parking_lot::Mutex;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};
use uo2cb_blockio::DirectFile;
use uo2cb_node::device::slot_layout::has_partitions;
use uo2cb_sys::which;

use super::Disk;
use super::plug::Record;
use crate::paths::subdirectories;
use crate::support::block_devices::{
    block_device, device_number, partition_name, partition_number, sysfs_dir,
};
use crate::support::errors::{last_errno, warn_verbatim, with_path};
use crate::support::seccomp_notify::Call;

pub(crate) const PARTITION_REQUESTS: [u32; 2] = [BLKRRPART, BLKPG];
/// The layout of `struct blkpg_ioctl_arg` and `struct blkpg_partition`, in bytes.
const BLKPG_ARG_SIZE: usize = 24;
const BLKPG_PARTITION_SIZE: usize = 152;
const BLKPG_DATA_OFFSET: usize = 16;

/// Creates the device nodes for the partitions that a new disk already has.
pub(super) fn publish(disk: &Disk) -> io::Result<()> {
    let all = Disks::plugged();
    if disk.loop_device.is_some() {
        all.scan(&disk.name);
    }
    all.update(&disk.name)
}

/// The paths of the partitions of the disk `name`.
pub(super) fn paths(name: &str) -> impl Iterator<Item = PathBuf> + use<> {
    Disks::plugged().partitions(name).into_keys().map(|partition| Path::new("/dev").join(partition))
}

/// Handles the ioctl requests that change the kernel's partition list. Returns `None` to leave the call to the kernel.
pub(crate) fn ioctl(call: &Call) -> Option<Result<(), Errno>> {
    static SERIAL: Mutex<()> = Mutex::new(());
    let [fd, request, argument, ..] = call.arguments;
    let path = format!("/proc/{}/fd/{}", call.thread, fd as i32);
    let device = block_device(Path::new(&path))?;
    let disks = Disks::plugged();
    let (name, _) = disks.0.iter().find(|(_, number)| **number == Some(device))?;

    // Prefer the caller's own descriptor. If the caller has opened the disk with `O_EXCL`, BLKRRPART
    // works only on that descriptor.
    let file = call.copy_descriptor(fd as i32).or_else(|_| File::open(&path).map(OwnedFd::from)).ok()?;

    let _serial = SERIAL.lock();
    let result = match request as u32 {
        BLKRRPART => {
            let reread = request_of_kernel(&file, BLKRRPART, &mut []);
            if reread.is_ok() {
                disks.scan(name);
            }
            reread
        }
        BLKPG => edit_partition(&file, call.thread, argument),
        _ => return None,
    };

    if let Err(error) = disks.update(name) {
        warn_verbatim(&format!("cannot create the device nodes for the partitions of /dev/{name}: {error}"));
        return Some(result.and(Err(Errno::IO)));
    }
    Some(result)
}

/// Maps the name of each `--device` to its device number, or to `None` for a file disk.
struct Disks(BTreeMap<String, Option<u64>>);

impl Disks {
    fn plugged() -> Self {
        let number = |disk: &Record| if disk.minor.is_some() { None } else { block_device(&disk.path()) };
        Self(Record::all().iter().map(|disk| (disk.name.clone(), number(disk))).collect())
    }

    /// Returns the partitions of `disk` that the kernel knows. Maps each partition's name in the sandbox to
    /// its device number.
    fn partitions(&self, disk: &str) -> BTreeMap<String, u64> {
        let Some(Some(device)) = self.0.get(disk) else { return BTreeMap::new() };
        let partition = |dir: PathBuf| {
            let number = fs::read_to_string(dir.join("partition")).ok()?.trim().parse().ok()?;
            Some((partition_name(disk, number), device_number(&dir)?))
        };
        subdirectories(&sysfs_dir(*device)).filter_map(partition).collect()
    }

    /// Registers the partitions with partx(8) if the kernel found none. Kernels for small VMs are often built
    /// without partition table parsers.
    fn scan(&self, disk: &str) {
        let path = format!("/dev/{disk}");
        if !self.partitions(disk).is_empty()
            || !DirectFile::open_to_read(path.as_ref()).is_ok_and(|device| has_partitions(&device))
        {
            return;
        }

        let mut partx = which::command("partx");
        partx.args(["--add", "-", &path]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        match partx.spawn() {
            // Ignore a failed wait. It only means that init's main thread has already reaped partx.
            Ok(mut child) => {
                let _ = child.wait();
            }
            Err(error) => {
                let remedy =
                    if error.kind() == io::ErrorKind::NotFound { "; install util-linux" } else { "" };
                warn_verbatim(&format!(
                    "the kernel cannot read the partition table of {path}, and partx cannot be run ({error}){remedy}"
                ));
            }
        }
    }

    /// Makes the device nodes in /dev match the kernel's partitions of `disk`. If the host has a disk with
    /// the same name as `disk`, that disk's partition nodes are removed from the sandbox.
    fn update(&self, disk: &str) -> io::Result<()> {
        let mut missing = self.partitions(disk);
        missing.retain(|name, _| !self.0.contains_key(name));

        for entry in fs::read_dir("/dev")? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if partition_number(disk, &name).is_none() || self.0.contains_key(&*name) {
                continue;
            }

            let device = block_device(&path);
            if device.is_some() && missing.get(&*name) == device.as_ref() {
                missing.remove(&*name);
            } else if device.is_some() || missing.contains_key(&*name) {
                // This fails if the entry is not a mount point.
                let _ = unmount(&path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
                fs::remove_file(&path).map_err(with_path(&path))?;
            }
        }

        for (name, device) in missing {
            let node = Path::new("/dev").join(name);
            mknodat(CWD, &node, FileType::BlockDevice, Mode::from_raw_mode(0o600), device)
                .map_err(with_path(&node))?;
        }
        Ok(())
    }
}

/// Performs a BLKPG request whose argument is at `address` in the memory of `thread`.
fn edit_partition(disk: &OwnedFd, thread: u32, address: u64) -> Result<(), Errno> {
    let memory = File::open(format!("/proc/{thread}/mem")).map_err(|_| Errno::PERM)?;
    let mut argument = [0; BLKPG_ARG_SIZE];
    let mut partition = [0; BLKPG_PARTITION_SIZE];
    memory.read_exact_at(&mut argument, address).map_err(|_| Errno::FAULT)?;
    let pointer = argument[BLKPG_DATA_OFFSET..].first_chunk_mut().ok_or(Errno::FAULT)?;
    memory.read_exact_at(&mut partition, u64::from_ne_bytes(*pointer)).map_err(|_| Errno::FAULT)?;
    *pointer = (partition.as_ptr().expose_provenance() as u64).to_ne_bytes();
    request_of_kernel(disk, BLKPG, &mut argument)
}

fn request_of_kernel(disk: &OwnedFd, request: u32, argument: &mut [u8]) -> Result<(), Errno> {
    // SAFETY: BLKRRPART ignores the argument. For BLKPG, the caller passes a complete `blkpg_ioctl_arg` that points
    // to a complete `blkpg_partition`; the kernel only reads them.
    match unsafe { libc::ioctl(disk.as_raw_fd(), request as libc::Ioctl, argument.as_mut_ptr()) } {
        0 => Ok(()),
        _ => Err(last_errno()),
    }
}
