//! Builds the sandbox's /dev: the disks that the user has named, and a few harmless character devices.

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, fstat, mknodat};
use rustix::mount::{MountFlags, mount};
use rustix::stdio::{stderr, stdin, stdout};
use uo2cb_sys::mountinfo::Mounts;

use super::terminals;
use crate::disks::Disk;
use crate::paths::{OWN_DEV_ENTRIES, dir_entries, in_root, subdirectories};
use crate::support::block_devices::{block_device, device_number, sysfs_dir};
use crate::support::errors::{ignore_missing, with_path};
use crate::support::{copy, mount_helpers};

/// The character devices that hold no host state. All others are omitted, except for the caller's terminal.
const CHARACTER_DEVICES: [&str; 14] = [
    "full",
    "fuse",
    "kvm",
    "loop-control",
    "net/tun",
    "null",
    "ptmx",
    "random",
    "tty",
    "urandom",
    "vhost-net",
    "vhost-vsock",
    "vsock",
    "zero",
];

/// Creates and fills /dev under `root`. `mounts` is the host's mount table. Of the host's disks, only those in `shared`
/// appear. The names of the `disks` stay free.
pub(super) fn populate(root: &Path, disks: &[Disk], mounts: &Mounts, shared: &[PathBuf]) -> io::Result<()> {
    let dev = root.join("dev");
    fs::create_dir_all(&dev)?;
    mount("none", &dev, "tmpfs", MountFlags::NOSUID, c"mode=0755")?;

    let omitted =
        disks.iter().flat_map(Disk::names).chain(OWN_DEV_ENTRIES).map(|name| Path::new("/dev").join(name));
    let streams = [stdin(), stdout(), stderr()].into_iter().filter(|stream| rustix::termios::isatty(stream));
    let builder = Builder {
        root,
        mounts,
        omitted: omitted.chain(disks.iter().filter_map(|disk| disk.link.clone())).collect(),
        terminals: streams.filter_map(|terminal| Some(fstat(terminal).ok()?.st_rdev)).collect(),
        shared_disks: disk_numbers(shared),
    };
    builder.copy_directory(Path::new("/dev"))?;

    symlink("null", dev.join("kmsg"))?;
    terminals::mount_pts(&dev)?;
    mount_helpers::mount_tmpfs(&dev.join("shm"), "1777")?;

    for (name, kind) in [("mqueue", "mqueue"), ("hugepages", "hugetlbfs")] {
        fs::create_dir(dev.join(name))?;
        // An ordinary user cannot mount hugetlbfs. The directory then stays empty.
        let _ = mount(kind, dev.join(name), kind, MountFlags::NOSUID | MountFlags::NODEV, None);
    }
    Ok(())
}

/// The device numbers of the disks among `paths`, and of their partitions.
fn disk_numbers(paths: &[PathBuf]) -> Vec<u64> {
    paths.iter().filter(|path| path.starts_with("/dev")).flat_map(|path| with_partitions(path)).collect()
}

/// All names in the host's /dev of the disks among `paths`, and of their partitions.
pub(super) fn names_of_disks(paths: &[PathBuf]) -> Vec<PathBuf> {
    let numbers = disk_numbers(paths);
    let mut names = Vec::new();
    let mut dirs = Vec::from_iter((!numbers.is_empty()).then(|| PathBuf::from("/dev")));
    while let Some(dir) = dirs.pop() {
        for entry in
            dir_entries(&dir).filter(|entry| !OWN_DEV_ENTRIES.iter().any(|own| entry.file_name() == *own))
        {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                dirs.push(entry.path());
            } else if disk_behind(&entry.path()).is_some_and(|number| numbers.contains(&number)) {
                names.push(entry.path());
            }
        }
    }
    names
}

/// The number of the disk at `path`, or behind one of udev's symlinks.
fn disk_behind(path: &Path) -> Option<u64> {
    // An absolute symlink, such as /dev/stdin, can lead to any file system.
    let leaves_dev =
        fs::read_link(path).is_ok_and(|target| target.is_absolute() && !target.starts_with("/dev"));
    if leaves_dev { None } else { block_device(path) }
}

struct Builder<'a> {
    root: &'a Path,
    mounts: &'a Mounts,
    omitted: Vec<PathBuf>,
    terminals: Vec<u64>,
    /// The device numbers of the shared disks and their partitions.
    shared_disks: Vec<u64>,
}

impl Builder<'_> {
    fn copy_directory(&self, dir: &Path) -> io::Result<()> {
        // A directory that the user cannot read stays empty.
        for entry in dir_entries(dir) {
            let path = entry.path();
            if !self.omitted.contains(&path) {
                ignore_missing(self.copy(&path)).map_err(with_path(&path))?;
            }
        }
        Ok(())
    }

    fn copy(&self, path: &Path) -> io::Result<()> {
        let Ok(metadata) = path.symlink_metadata() else { return Ok(()) };
        let kind = metadata.file_type();
        let target = in_root(self.root, path);
        let is_harmless = || CHARACTER_DEVICES.iter().any(|name| path == Path::new("/dev").join(name));

        if disk_behind(path).is_some_and(|number| !self.shared_disks.contains(&number)) {
            Ok(())
        } else if kind.is_symlink() {
            symlink(fs::read_link(path)?, target)
        } else if kind.is_dir() && self.mounts.top(path).is_none() {
            fs::create_dir(target)?;
            self.copy_directory(path)
        } else if kind.is_block_device()
            || kind.is_char_device() && (is_harmless() || self.terminals.contains(&metadata.rdev()))
        {
            copy_node(path, &metadata, &target)
        } else {
            Ok(())
        }
    }
}

/// Creates a separate inode for the device, so that chmod(2) and chown(2) do not affect the host's inode.
fn copy_node(path: &Path, metadata: &Metadata, target: &Path) -> io::Result<()> {
    match mknodat(CWD, target, FileType::from_raw_mode(metadata.mode()), Mode::empty(), metadata.rdev()) {
        Ok(()) => copy::copy_owner_and_mode(path, target),
        // See `terminals`.
        Err(_) if path == Path::new("/dev/ptmx") => Ok(()),
        // Fall back on a read-only bind mount. It protects the host's inode, but still allows I/O on the
        // device.
        Err(_) => mount_helpers::bind_read_only(path, target, false),
    }
}

/// The device numbers of the disk at `path` and of its partitions. The list is empty if `path` is no disk.
fn with_partitions(path: &Path) -> Vec<u64> {
    let Some(disk) = block_device(path) else { return Vec::new() };
    let dir = sysfs_dir(disk);
    let partitions = subdirectories(&dir).filter(|dir| dir.join("partition").exists());
    partitions.filter_map(|dir| device_number(&dir)).chain([disk]).collect()
}
