//! Builds the sandbox's /dev: the disks that the host does not use, and a few harmless character devices.

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, fstat, makedev, mknodat};
use rustix::mount::{MountAttrFlags, MountFlags, MoveMountFlags, UnmountFlags, mount, move_mount, unmount};
use rustix::stdio::{stderr, stdin, stdout};
use uo2cb_sys::mountinfo::{Device, Mounts};

use crate::disk_images::Disk;
use crate::mount_helpers::{self, ignore_missing, with_path};
use crate::paths::{KERNEL_SYSFS, dir_entries, in_root};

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

/// The entries that are not copied from the host, even if they are links or directories.
pub(crate) const NOT_COPIED: [&str; 7] = ["hugepages", "initctl", "kmsg", "log", "mqueue", "pts", "shm"];

/// Creates and fills /dev under `root`. `shm` is the mount of the lab node's /dev/shm, and `mounts` is the
/// host's mount table.
pub(crate) fn populate(
    root: &Path,
    disks: &[Disk],
    shm: Option<&OwnedFd>,
    mounts: &Mounts,
    disks_in_use: &BTreeSet<u64>,
) -> io::Result<()> {
    let dev = root.join("dev");
    fs::create_dir(&dev)?;
    mount("none", &dev, "tmpfs", MountFlags::NOSUID, c"mode=0755")?;

    let omitted =
        disks.iter().flat_map(Disk::names).chain(NOT_COPIED).map(|name| Path::new("/dev").join(name));
    let terminals =
        [stdin(), stdout(), stderr()].into_iter().filter(|stream| rustix::termios::isatty(stream));
    let builder = Builder {
        root,
        mounts,
        omitted: omitted.chain(disks.iter().filter_map(|disk| disk.link.clone())).collect(),
        terminals: terminals.filter_map(|terminal| Some(fstat(terminal).ok()?.st_rdev)).collect(),
        disks_in_use,
    };
    builder.copy_directory(Path::new("/dev"))?;

    for disk in disks {
        let metadata = fs::metadata(&disk.source)?;
        let target = dev.join(&disk.name);
        if metadata.is_file() {
            mount_helpers::bind(&disk.source, &target, false)?;
        } else {
            copy_node(&disk.source, &metadata, &target)?;
        }
    }
    for disk in disks {
        if let Some(link) = &disk.link {
            create_link(root, link, &disk.name).map_err(with_path(link))?;
        }
    }

    symlink("null", dev.join("kmsg"))?;
    if Path::new("/dev/pts").is_dir() {
        mount_helpers::bind(Path::new("/dev/pts"), &dev.join("pts"), true)?;
    }

    match shm {
        Some(shm) => {
            fs::create_dir(dev.join("shm"))?;
            move_mount(shm, c"", CWD, dev.join("shm"), MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?;
        }
        None => mount_helpers::mount_tmpfs(&dev.join("shm"), "1777")?,
    }

    for (name, kind) in [("mqueue", "mqueue"), ("hugepages", "hugetlbfs")] {
        fs::create_dir(dev.join(name))?;
        // An ordinary user cannot mount hugetlbfs. The directory then stays empty.
        let _ = mount(kind, dev.join(name), kind, MountFlags::NOSUID | MountFlags::NODEV, None);
    }
    Ok(())
}

/// Creates `link` in the new root as a symlink to /dev/`disk`, along with its directories.
fn create_link(root: &Path, link: &Path, disk: &str) -> io::Result<()> {
    let mut dir = root.to_owned();
    for name in link.parent().unwrap_or(link).iter().skip(1) {
        dir.push(name);
        // Do not follow a symlink, which could still lead to the host's directories.
        if !dir.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            fs::create_dir(&dir)?;
        }
    }
    symlink(Path::new("/dev").join(disk), in_root(root, link))
}

struct Builder<'a> {
    root: &'a Path,
    mounts: &'a Mounts,
    omitted: Vec<PathBuf>,
    terminals: Vec<u64>,
    disks_in_use: &'a BTreeSet<u64>,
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

        if kind.is_symlink() {
            symlink(fs::read_link(path)?, target)
        } else if kind.is_dir() && self.mounts.top(path).is_none() {
            fs::create_dir(target)?;
            self.copy_directory(path)
        } else if kind.is_block_device() && self.disks_in_use.contains(&metadata.rdev()) {
            // The host is using this disk. Keep the disk visible so that tools can list it, but mount it with
            // `nodev` so that open(2) fails with EACCES.
            mount_helpers::bind(path, &target, false)?;
            let flags = MountAttrFlags::MOUNT_ATTR_RDONLY | MountAttrFlags::MOUNT_ATTR_NODEV;
            mount_helpers::restrict(&target, flags)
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
        Ok(()) => mount_helpers::copy_owner_and_mode(path, target),
        // Fall back on a read-only bind mount. It protects the host's inode, but still allows I/O on the
        // device.
        Err(_) => mount_helpers::bind_read_only(path, target, false),
    }
}

/// Makes an unattached loop device usable in the running sandbox.
pub(super) fn add_free_loop_device(index: u32) -> io::Result<()> {
    let name = format!("loop{index}");
    let sysfs = Path::new(KERNEL_SYSFS).join("class/block");
    let path = Path::new("/dev").join(&name);
    // Creating the device file needs sysfs and `CAP_MKNOD`. Without them, the command can use only the loop
    // devices that are already in /dev.
    let Some(number) = device_number(&sysfs.join(&name)) else { return Ok(()) };
    let new = Path::new("/dev").join(format!(".{name}.{}", rustix::thread::gettid().as_raw_nonzero()));
    if File::open(&path).is_ok()
        || mknodat(CWD, &new, FileType::BlockDevice, Mode::RUSR | Mode::WUSR, number).is_err()
    {
        return Ok(());
    }
    let _ = unmount(&path, UnmountFlags::DETACH);
    fs::rename(new, path)
}

/// The device number of a directory in /sys/class/block.
pub(crate) fn device_number(dir: &Path) -> Option<u64> {
    let device: Device = fs::read_to_string(dir.join("dev")).ok()?.trim().parse().ok()?;
    Some(makedev(device.major, device.minor))
}
