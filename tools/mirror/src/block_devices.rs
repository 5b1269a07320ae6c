//! Lists and examines this host's block devices. A device is named by its path below /dev.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, major, minor, statx};
use rustix::io::Errno;
use uo2cb_blockio::{Device as _, DirectFile, OpenError, read_any};
use uo2cb_fast_clock::unix_now;
use uo2cb_node::device::ocfs2::{AreaError, heartbeat_area, volume_uuid};
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::procfs;

use super::state::{Contents, DeviceUse, ListedDevice, Marker, MarkerRead, OpenDevice};
use super::{disk_location, private_disk, uptime};

const BLOCK_DEVICES_DIR: &str = "/sys/class/block";
/// Has a directory for each device with a mounted volume, whatever the mount namespace.
const MOUNTED_DEVICES_DIR: &str = "/sys/fs/ocfs2";
/// The index of the number of written sectors in a device's sysfs file `stat`.
const WRITTEN_SECTORS_FIELD: usize = 6;
/// The size of OCFS2's smallest journal.
const MIN_VOLUME_SECTORS: u64 = (4 << 20) / 512;
/// `TYPE_ROM`, the SCSI type of an optical drive, which has a size even without a medium.
const OPTICAL_DRIVE_TYPE: &str = "5";
/// `PROC_PID_INIT_INO`
const INITIAL_PID_NAMESPACE: u64 = 0xEFFF_FFFC;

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

/// The numbers of the devices that are in use as swap space, in the form `MAJOR:MINOR`.
fn swap_devices() -> Vec<String> {
    let swaps = fs::read_to_string("/proc/swaps").unwrap_or_default();
    let number = |line: &str| {
        let mut words = line.split_whitespace();
        let path = words.next().filter(|_| words.next() == Some("partition"))?;
        let device = fs::metadata(path).ok()?.rdev();
        Some(format!("{}:{}", major(device), minor(device)))
    };
    swaps.lines().filter_map(number).collect()
}

/// See [`ListedDevice::version`].
fn version(dir: &Path) -> u64 {
    let read = |file| fs::read_to_string(dir.join(file)).unwrap_or_default();
    let mut hasher = DefaultHasher::new();
    read("size").hash(&mut hasher);
    read("diskseq").hash(&mut hasher);
    read("stat").split_whitespace().nth(WRITTEN_SECTORS_FIELD).hash(&mut hasher);
    hasher.finish()
}

/// Returns the devices from which a volume could be mounted for writing, or is mounted. Reads only sysfs and /proc.
pub(super) fn list() -> io::Result<BTreeMap<String, ListedDevice>> {
    let mounts = Mounts::read()?;
    let other_file_systems: Vec<_> =
        mounts.iter().filter(|mount| mount.kind != "ocfs2").map(|mount| mount.device.to_string()).collect();
    let swap_devices = swap_devices();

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
        } else if swap_devices.contains(&number)
            || has_value(&device, "device/type", OPTICAL_DRIVE_TYPE)
            || disk_location::number(&dir, "size").is_some_and(|size| size < MIN_VOLUME_SECTORS)
        {
            DeviceUse::Unsuitable
        } else {
            DeviceUse::Free
        };
        let location = disk_location::of(&dir);
        let sequence = disk_location::number(&dir, "diskseq");
        devices.insert(device, ListedDevice { usage, version: version(&dir), location, sequence });
    }
    Ok(devices)
}

/// Opens a device for reading, or returns what the failure says about its contents. Can hang.
pub(super) fn open(device: &str) -> Result<DirectFile, Contents> {
    // A thread that waits for a disk would keep the process from exiting.
    if has_value(device, "dm/suspended", "1") {
        return Err(Contents::Unknown);
    }

    DirectFile::open_to_read(&path(device)).map_err(|error| contents_after_failed_open(&error))
}

fn contents_after_failed_open(error: &OpenError) -> Contents {
    match *error {
        OpenError::Failed(Errno::NXIO | Errno::NODEV) => Contents::Offline,
        // A DRBD secondary refuses every open with EMEDIUMTYPE.
        OpenError::Failed(Errno::NOMEDIUM | Errno::MEDIUMTYPE) => Contents::Absent,
        OpenError::NotADisk | OpenError::Failed(Errno::NOENT | Errno::PERM | Errno::ACCESS) => {
            Contents::Absent
        }
        _ => Contents::Unknown,
    }
}

/// Reads a device's volume and markers. Can hang.
pub(super) fn examine(device: &str) -> Contents {
    let file = match open(device) {
        Ok(file) => file,
        Err(contents) => return contents,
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

/// Returns the devices that other processes have open, except processes in interruptible sleep. Fails if /proc may not
/// show all of them. Waits for no device and no file system.
///
/// `lock_holder` has the lock of the tools' semaphores, so its mkdir(2) is one in the tree.
pub(super) fn opened_by_active_processes(lock_holder: Option<u32>) -> io::Result<Vec<OpenDevice>> {
    if fs::metadata("/proc/self/ns/pid")?.ino() != INITIAL_PID_NAMESPACE {
        return Err(io::ErrorKind::Unsupported.into());
    }

    let mut devices = Vec::new();
    for process in fs::read_dir("/proc")? {
        let process = process?;
        let Ok(pid) = process.file_name().to_string_lossy().parse::<u32>() else { continue };
        let state = procfs::state_and_parent(process.path()).map(|(state, _)| state);
        if pid == std::process::id() || state == Some('S') {
            continue;
        }

        let names = match devices_of(&process.path()) {
            Ok(names) => names,
            Err(_) if procfs::is_gone(pid) => continue,
            Err(error) => return Err(error),
        };
        for name in names {
            let may_wait_for_tree =
                state == Some('D') && (lock_holder == Some(pid) || !may_wait_for_nodes(&process.path()));
            devices.push(OpenDevice { name, may_wait_for_tree });
        }
    }
    Ok(devices)
}

/// The kernel waits for other nodes in mount(2), and in mkdir(2) on dlmfs.
fn may_wait_for_nodes(process: &Path) -> bool {
    let Ok(call) = fs::read_to_string(process.join("syscall")) else { return false };
    match call.split(' ').next().and_then(|number| number.parse().ok()) {
        Some(libc::SYS_mount | libc::SYS_mkdirat) => true,
        #[cfg(target_arch = "x86_64")]
        Some(libc::SYS_mkdir) => true,
        Some(_) => false,
        // The process has just woken up.
        None => true,
    }
}

fn devices_of(process: &Path) -> io::Result<Vec<String>> {
    let mut devices = Vec::new();
    for file in fs::read_dir(process.join("fd"))? {
        let found = match statx(CWD, file?.path(), AtFlags::STATX_DONT_SYNC, StatxFlags::TYPE) {
            Err(Errno::NOENT) => continue,
            result => result?,
        };

        if FileType::from_raw_mode(found.stx_mode.into()) == FileType::BlockDevice {
            let dir =
                fs::read_link(format!("/sys/dev/block/{}:{}", found.stx_rdev_major, found.stx_rdev_minor))?;
            devices.extend(dir.file_name().map(|name| name.to_string_lossy().replace('!', "/")));
        }
    }
    Ok(devices)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drbd_secondary_is_not_a_dead_disk() {
        let after = |errno| contents_after_failed_open(&OpenError::Failed(errno));

        assert!(matches!(after(Errno::MEDIUMTYPE), Contents::Absent));
        assert!(matches!(after(Errno::NXIO), Contents::Offline));
        assert!(matches!(after(Errno::IO), Contents::Unknown));
    }
}
