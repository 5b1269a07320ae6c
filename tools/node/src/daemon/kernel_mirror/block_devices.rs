//! Lists, examines and claims this host's block devices. A device is named by its path below /dev.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::io::Errno;
use uo2cb_blockio::{Device as _, DirectFile, OpenError, read_any};
use uo2cb_core::mirror_state::{Contents, DeviceUse, Marker, MarkerRead};
use uo2cb_core::ocfs2::{AreaError, heartbeat_area, volume_uuid};
use uo2cb_sys::fast_clock::unix_now;
use uo2cb_sys::mountinfo::Mounts;

use super::{private_disk, uptime};

const BLOCK_DEVICES_DIR: &str = "/sys/class/block";
/// Has a directory for each device with a mounted volume, whatever the mount namespace.
const MOUNTED_DEVICES_DIR: &str = "/sys/fs/ocfs2";

pub(super) fn path(device: &str) -> PathBuf {
    Path::new("/dev").join(device)
}

fn sysfs_dir(parent: &str, device: &str) -> PathBuf {
    Path::new(parent).join(device.replace('/', "!"))
}

fn has_value(device: &str, file: &str, value: &str) -> bool {
    fs::read_to_string(sysfs_dir(BLOCK_DEVICES_DIR, device).join(file)).is_ok_and(|text| text.trim() == value)
}

pub(super) fn is_mounted(device: &str) -> bool {
    sysfs_dir(MOUNTED_DEVICES_DIR, device).is_dir()
}

pub(super) fn is_attached(device: &str) -> bool {
    sysfs_dir(BLOCK_DEVICES_DIR, device).exists() && !has_value(device, "size", "0")
}

/// Whether the device of a sysfs directory is part of another device, such as a RAID, which then gets all writes.
fn has_holders(dir: &Path) -> bool {
    fs::read_dir(dir.join("holders")).is_ok_and(|mut holders| holders.next().is_some())
}

fn has_partitions(dir: &Path, disk: &str) -> bool {
    let is_partition = |entry: fs::DirEntry| entry.file_name().to_string_lossy().starts_with(disk);
    fs::read_dir(dir).is_ok_and(|entries| entries.flatten().any(is_partition))
}

/// Returns the devices from which a volume could be mounted for writing, or is mounted. Reads only sysfs and /proc.
pub(super) fn list() -> io::Result<BTreeMap<String, DeviceUse>> {
    let mounts = Mounts::read()?;
    let other_file_systems: Vec<_> =
        mounts.iter().filter(|mount| mount.kind != "ocfs2").map(|mount| mount.device.to_string()).collect();

    let mut devices = BTreeMap::new();
    for entry in fs::read_dir(BLOCK_DEVICES_DIR)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let device = name.replace('!', "/");
        if !is_attached(&device)
            || has_value(&device, "ro", "1")
            || private_disk::is_from_earlier_daemon(&device)
        {
            continue;
        }

        // The parent directory of a partition is its disk.
        let dir = entry.path();
        let number = fs::read_to_string(dir.join("dev")).unwrap_or_default().trim().to_owned();
        if has_holders(&dir) || has_holders(&dir.join("..")) || other_file_systems.contains(&number) {
            continue;
        }

        let usage = if is_mounted(&device) {
            DeviceUse::Mounted
        } else if has_partitions(&dir, &name) {
            DeviceUse::Partitioned
        } else {
            DeviceUse::Free
        };
        devices.insert(device, usage);
    }
    Ok(devices)
}

/// Reads a device's volume and markers. Can hang.
pub(super) fn examine(device: &str) -> Contents {
    // A thread that waits for a disk would keep the process from exiting.
    if has_value(device, "dm/suspended", "1") {
        return Contents::Unknown;
    }
    let file = match DirectFile::open_to_read(&path(device)) {
        Ok(file) => file,
        // The device is not attached, or not available in this container.
        Err(
            OpenError::NotADisk
            | OpenError::Failed(
                Errno::NOENT | Errno::NXIO | Errno::NODEV | Errno::NOMEDIUM | Errno::PERM | Errno::ACCESS,
            ),
        ) => {
            return Contents::Offline;
        }
        Err(_) => return Contents::Unknown,
    };

    match read_volume(&file) {
        Ok(contents) => contents,
        Err(AreaError::Read(_)) => Contents::Unknown,
        Err(_) => Contents::Other,
    }
}

fn read_volume(file: &DirectFile) -> Result<Contents, AreaError<Errno>> {
    let began = uptime();
    let read = |offset, into: &mut [u8]| read_any(file, offset, into);
    let volume = volume_uuid(read)?;

    let sector = file.info().sector_bytes;
    let mut slots = Vec::new();
    match heartbeat_area(read) {
        Ok(area) => {
            slots = vec![0; area.slots(sector).1 as usize * sector as usize];
            read(area.offset, &mut slots).map_err(AreaError::Read)?;
        }
        Err(error @ AreaError::Read(_)) => return Err(error),
        // No node can join a damaged volume, and fsck must be able to repair it.
        Err(_) => {}
    }

    let markers = slots.chunks(sector as usize).map(Marker::decode).collect();
    Ok(Contents::Volume(
        volume.to_string(),
        MarkerRead { began, ended: uptime(), unix: unix_now(None), markers },
    ))
}

/// Opens a device exclusively, so that it cannot be mounted.
pub(super) fn claim(device: &str) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_EXCL).open(path(device))
}
