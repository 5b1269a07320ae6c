//! Presents image files as disks in the sandbox.
//!
//! If the user may create loop devices, each image becomes a real block device, which is detached when init
//! exits. Otherwise it becomes a [file disk](uo2cb_sys::file_disk), which works for programs that do not check the
//! file type.

pub(crate) mod file_disk;
pub(crate) mod file_disks;
pub(crate) mod loop_devices;
pub(crate) mod loop_images;
pub(crate) mod partition_devices;

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use uo2cb_blockio::{Device as _, DirectFile};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::loop_device;

use crate::config::warn_verbatim;
use crate::file_server::sysctl_overlay::{SysctlOverlay, partition_name, partition_number};
use crate::rootfs::dev::{NOT_COPIED, sysfs_dir};
use crate::support::mount_helpers::with_path;

/// A `--device` option: a host file, and its name in the sandbox's /dev.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Device {
    /// The file on the host.
    pub path: PathBuf,
    /// The last component of `NAME`, which is the disk's name in /dev and /sys.
    name: String,
    /// /dev/`NAME`, if `NAME` includes directories. It is a symlink to the disk, as udev would create.
    link: Option<PathBuf>,
}

impl Device {
    /// Formats the device as a `PATH=NAME` argument for another command line.
    pub fn to_arg(&self) -> OsString {
        let mut text = OsString::from(&self.path);
        text.push("=");
        match self.link.as_ref().and_then(|link| link.strip_prefix("/dev").ok()) {
            Some(link) => text.push(link),
            None => text.push(&self.name),
        }
        text
    }

    /// The disk's paths in the sandbox.
    pub fn visible_paths(&self) -> impl Iterator<Item = PathBuf> {
        [Path::new("/dev").join(&self.name)].into_iter().chain(self.link.clone())
    }

    /// Parses `PATH` or `PATH=NAME`.
    pub fn parse(text: &OsStr) -> Result<Self, String> {
        let bytes = text.as_bytes();
        let (path, name) = match bytes.iter().rposition(|byte| *byte == b'=') {
            Some(at) => (&bytes[..at], &bytes[at + 1..]),
            None => (bytes, Path::new(text).file_name().unwrap_or_default().as_bytes()),
        };
        let path = Path::new(OsStr::from_bytes(path));
        let name = String::from_utf8_lossy(name);
        if path.as_os_str().is_empty() || name.split('/').any(|part| part.is_empty() || part.starts_with('.'))
        {
            return Err(
                "expected PATH or PATH=NAME, where NAME is relative to /dev, such as sdx or mapper/x".into(),
            );
        }

        let (name, link) = match name.rsplit_once('/') {
            Some((_, last)) => (last.to_owned(), Some(Path::new("/dev").join(&*name))),
            None => (name.into_owned(), None),
        };
        Ok(Self { path: path.to_owned(), name, link })
    }
}

pub(super) fn check(devices: &[Device]) -> Result<(), CommandError> {
    for (index, Device { name, link, .. }) in devices.iter().enumerate() {
        for path in [&Path::new("/dev").join(name)].into_iter().chain(link) {
            if let Some(taken) = conflicting_entry(path) {
                return Err(CommandError::usage(format!(
                    "--device: {} is already used for something other than a disk; choose another name",
                    escape_path(taken)
                )));
            }
        }
        if devices[..index].iter().any(|other| other.name == *name) {
            return Err(CommandError::usage(format!(
                "--device: two disks are named {name}; use PATH=NAME to rename one"
            )));
        }
    }
    Ok(())
}

/// Returns the entry of /dev that keeps a disk from appearing at `path`, which is `path` or one of its
/// directories.
fn conflicting_entry(path: &Path) -> Option<&Path> {
    for entry in path.ancestors() {
        let is_reserved = NOT_COPIED.iter().any(|name| entry == Path::new("/dev").join(name));
        let is_other_type = if entry == path {
            fs::metadata(entry).is_ok_and(|found| !found.file_type().is_block_device())
        } else {
            entry.symlink_metadata().is_ok_and(|found| !found.is_dir())
        };
        if is_reserved || is_other_type {
            return Some(entry);
        }
    }
    None
}

#[derive(Debug)]
pub(super) struct Disk {
    pub(super) name: String,
    /// The path of a symlink to the disk, in a subdirectory of /dev.
    pub(super) link: Option<PathBuf>,
    /// The file or device that appears at /dev/`name`.
    pub(super) source: PathBuf,
    backing: Backing,
    loop_device: Option<File>,
    /// The image file. On drop, a warning is printed if the command has created a partition table in it,
    /// because partitions need a loop device. `None` if the image has a loop device, or already had a table
    /// at startup.
    unpartitioned: Option<File>,
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.unpartitioned.as_ref().is_some_and(has_typed_mbr_entry) {
            self.warn_of_partitions();
        }
    }
}

#[derive(Debug)]
enum Backing {
    /// A block device that keeps its own name in /sys and /proc.
    HostDevice,
    /// A block device that the kernel knows under another name, with its directory relative to /sys.
    Renamed(PathBuf),
    /// A regular file, which the kernel does not treat as a disk. The value is the file's size in KiB.
    File(u64),
}

/// The major number reported for `Backing::File` disks. The kernel assigns it to no disk.
const FAKE_MAJOR: u32 = 511;

impl Disk {
    /// Describes a disk that gets no loop device.
    pub(super) fn without_loop_device(device: &Device) -> io::Result<Self> {
        let source = fs::canonicalize(&device.path)?;
        let found = fs::metadata(&source)?;
        Ok(Self {
            name: device.name.clone(),
            link: device.link.clone(),
            source,
            backing: if found.is_file() { Backing::File(found.len() / 1024) } else { Backing::HostDevice },
            loop_device: None,
            unpartitioned: None,
        })
    }

    /// The disk's path in the sandbox.
    pub(super) fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    pub(super) fn is_file(&self) -> bool {
        matches!(self.backing, Backing::File(_))
    }

    fn warn_of_partitions(&self) {
        warn_verbatim(&format!(
            "/dev/{} has a partition table, but partitions such as /dev/{} need a loop device; run uo2cb as root",
            self.name,
            partition_name(&self.name, 1)
        ));
    }

    /// ocfs2-tools use direct I/O, and assume sectors of 512 bytes for a regular file.
    pub(super) fn warn_of_large_sectors(&self) {
        let Backing::File(_) = self.backing else { return };
        let Ok(image) = DirectFile::open_to_read(&self.source) else { return };
        let sector_bytes = image.info().sector_bytes;
        if sector_bytes > 512 {
            warn_verbatim(&format!(
                "{} is on a file system with {sector_bytes}-byte sectors, where ocfs2-tools cannot use /dev/{} as a \
                 regular file; put the image on another file system",
                escape_path(&self.source),
                self.name
            ));
        }
    }

    pub(super) fn has_own_loop_device(&self) -> bool {
        self.loop_device.is_some()
    }

    /// Returns the kernel's name for the disk, such as `loop3`, if the sandbox shows `self.name` instead.
    pub(super) fn kernel_name(&self) -> Option<&str> {
        let Backing::Renamed(dir) = &self.backing else { return None };
        dir.file_name()?.to_str()
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        [Some(self.name.as_str()), self.kernel_name()].into_iter().flatten()
    }

    /// Makes the disk appear in /sys under its sandbox name. `number` is the disk's index, which serves as
    /// the minor number of a `Backing::File` disk.
    pub(super) fn add_to_sysfs(&self, number: u32, sys: &mut SysctlOverlay) {
        let name = Path::new(&self.name);
        match &self.backing {
            Backing::HostDevice => {}
            Backing::Renamed(dir) => {
                let kernel_name = dir.file_name().unwrap_or_default();
                let links = ["block", "class/block"].map(Path::new);
                sys.names.extend(links.map(|links| (links.join(name), links.join(kernel_name))));
                sys.names.push((dir.with_file_name(name), dir.clone()));

                let uevent =
                    fs::read_to_string(Path::new("/sys").join(dir).join("uevent")).unwrap_or_default();
                let devname = format!("DEVNAME={}\n", kernel_name.to_string_lossy());
                let uevent = uevent.replace(&devname, &format!("DEVNAME={}\n", self.name));
                sys.texts.get_mut().insert(dir.with_file_name(name).join("uevent"), uevent.into());
            }
            Backing::File(size_kib) => {
                let dir = Path::new("devices/virtual/block").join(name);
                for (links, up) in [("block", ".."), ("class/block", "../.."), ("dev/block", "../..")] {
                    let number = PathBuf::from(format!("{FAKE_MAJOR}:{number}"));
                    let name = if links == "dev/block" { &number } else { name };
                    sys.links.insert(Path::new(links).join(name), Path::new(up).join(&dir));
                }

                let uevent =
                    format!("MAJOR={FAKE_MAJOR}\nMINOR={number}\nDEVNAME={}\nDEVTYPE=disk\n", self.name);
                for (file, text) in [
                    ("dev", format!("{FAKE_MAJOR}:{number}\n")),
                    ("size", format!("{}\n", size_kib * 2)),
                    ("ro", "0\n".into()),
                    ("removable", "0\n".into()),
                    ("queue/logical_block_size", "512\n".into()),
                    ("uevent", uevent),
                ] {
                    sys.texts.get_mut().insert(dir.join(file), text.into());
                }
            }
        }
    }
}

/// Renames disks and their partitions in a list such as /proc/partitions. `disks` holds pairs of `(kernel
/// name, new name)`. If a host disk already has one of the new names, that disk is omitted from the list.
pub(super) fn rename(list: &str, disks: &[(String, String)]) -> String {
    let mut renamed = String::new();
    for line in list.lines() {
        let words: Vec<_> = line.split(' ').collect();
        let mut is_renamed = false;
        // One disk can have several names, as with multipath.
        for (old, new) in disks {
            let new_name = |word: &str| match partition_number(old, word) {
                Some(number) => Some(partition_name(new, number)),
                None => (old == word).then(|| new.clone()),
            };
            if words.iter().any(|word| new_name(word).is_some()) {
                let words = words.iter().map(|word| new_name(word).unwrap_or_else(|| (*word).into()));
                renamed += &(words.collect::<Vec<_>>().join(" ") + "\n");
                is_renamed = true;
            }
        }

        let is_taken =
            |word: &&str| disks.iter().any(|(_, new)| new == word || partition_number(new, word).is_some());
        if !is_renamed && !words.iter().any(is_taken) {
            renamed += &format!("{line}\n");
        }
    }
    renamed
}

/// The lines to add to /proc/partitions for disks that the kernel does not know.
pub(super) fn unlisted(disks: &[Disk]) -> String {
    let line = |(disk, number): (&Disk, u32)| match disk.backing {
        Backing::File(size_kib) => format!("{FAKE_MAJOR:4} {number:8} {size_kib:>10} {}\n", disk.name),
        Backing::HostDevice | Backing::Renamed(_) => String::new(),
    };
    disks.iter().zip(0..).map(line).collect()
}

/// Opens the disks. Their loop devices exist until the returned values are dropped.
pub(super) fn open(devices: &[Device]) -> io::Result<Vec<Disk>> {
    devices.iter().map(|device| open_disk(device).map_err(with_path(&device.path))).collect()
}

fn open_disk(device: &Device) -> io::Result<Disk> {
    let mut disk = Disk::without_loop_device(device)?;
    let found = fs::metadata(&disk.source)?;
    if found.file_type().is_block_device() {
        disk.backing = block_backing(found.rdev(), &disk.name);
        return Ok(disk);
    }
    if !found.is_file() {
        return Err(io::Error::other("not a regular file or a block device"));
    }

    let image = File::options().read(true).write(true).open(&disk.source)?;
    match attach(&image) {
        Ok((source, loop_device)) => {
            disk.backing = block_backing(loop_device.metadata()?.rdev(), &disk.name);
            disk.source = source;
            disk.loop_device = Some(loop_device);
        }
        // This user may not create loop devices.
        Err(_) => {
            disk.warn_of_large_sectors();
            if has_typed_mbr_entry(&image) {
                disk.warn_of_partitions();
            } else {
                disk.unpartitioned = Some(image);
            }
        }
    }
    Ok(disk)
}

/// Describes the block device with this number, which the sandbox calls `name`.
fn block_backing(number: u64, name: &str) -> Backing {
    // If the host has no /sys, the device has no entry to rename.
    let dir = fs::canonicalize(sysfs_dir(number)).unwrap_or_default();
    match dir.strip_prefix("/sys") {
        Ok(dir) if !dir.ends_with(name) => Backing::Renamed(dir.into()),
        _ => Backing::HostDevice,
    }
}

fn attach(image: &File) -> io::Result<(PathBuf, File)> {
    let options = loop_device::Options { block_size: 0, scan_partitions: true };
    loop_device::attach(&loop_device::open_control()?, image, options).map_err(|failure| failure.error)
}

/// Whether a disk or image starts with an MBR that lists a partition. A GPT disk has such an MBR too.
/// Unlike the node's `has_partitions`, this also counts an entry of length zero.
pub(super) fn has_typed_mbr_entry(disk: &File) -> bool {
    let mut sector = [0; 512];
    if disk.read_exact_at(&mut sector, 0).is_err() || sector[510..] != [0x55, 0xaa] {
        return false;
    }
    // Each entry has the boot flag at offset 0 and the partition type at offset 4.
    let mut entries = sector[446..510].chunks(16);
    entries.clone().all(|entry| matches!(entry[0], 0 | 0x80)) && entries.any(|entry| entry[4] != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_renamed_with_their_disk() {
        let disks = [("loop1", "sdb"), ("loop2", "nvme0n1")].map(|(old, new)| (old.into(), new.into()));
        let list = "8 16 sdb\n8 17 sdb1\n8 32 sdba\n7 1 loop1\n259 0 loop1p12\n7 12 loop12\n259 1 loop2p1\n";
        assert_eq!(rename(list, &disks), "8 32 sdba\n7 1 sdb\n259 0 sdb12\n7 12 loop12\n259 1 nvme0n1p1\n");
    }

    #[test]
    fn a_disk_with_two_names_is_listed_twice() {
        let disks = [("sdb", "sdx"), ("sdb", "sdy")].map(|(old, new)| (old.into(), new.into()));
        assert_eq!(rename("8 16 sdb\n", &disks), "8 16 sdx\n8 16 sdy\n");
    }

    #[test]
    fn device_arguments_are_parsed() {
        let device = |path: &str, name: &str| Ok(Device { path: path.into(), name: name.into(), link: None });
        let parse = |text: &str| Device::parse(OsStr::new(text));
        assert_eq!(parse("/a/disk.img"), device("/a/disk.img", "disk.img"));
        assert_eq!(parse("a=b=sdx"), device("a=b", "sdx"));
        assert_eq!(parse("a=disk/by-id/x").unwrap().to_arg(), "a=disk/by-id/x");
        for invalid in ["", "=x", "a=", "a=/dev/c", "a=b/", "a=b/../c", "a=..", "/"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
