//! Puts a disk into the sandbox's /dev, and takes it out again.
//!
//! Each disk has a [`Record`], from which /sys and /proc list it, and a process of its own. That process keeps a loop
//! device attached, or serves a [file disk](uo2cb_node::device::file_disk).
//!
//! A file disk is a FUSE mount on /dev/NAME. A detached tree has the image at the same path, and the disk's process keeps
//! a descriptor of it, through which a node opens the image under the disk's name. The two cannot be stacked: the image
//! would be a mount point, which the command could not remove, and whose removal on the host would unmount the disk.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, FileType, Mode, OFlags, makedev, mknodat};
use rustix::mount::{MountAttrFlags, UnmountFlags, open_tree, unmount};
use rustix::process::getpid;
use serde::{Deserialize, Serialize};
use uo2cb_node::device::file_disk::{IMAGE_LINKS, image_link};
use uo2cb_process::spawn;
use uo2cb_sys::mountinfo::{Device, Mounts};
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree;
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx::{self, FileId};
use uo2cb_tracer::file_disk::FileDisk;

use super::listings::{self, SysfsEntries};
use super::{Backing, Disk, file_disk_server, partitions};
use crate::paths::{INTERNAL_DIR, dir_entries, in_root};
use crate::support::background::{detach_from_caller, fork_to_background};
use crate::support::block_devices::block_device;
use crate::support::errors::with_path;
use crate::support::mount_helpers::{CLONE_TREE, attach, create_mount_point, mount_tmpfs, restrict};

/// A disk that is plugged in.
#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) name: String,
    link: Option<PathBuf>,
    /// See [`Disk::identity`].
    pub(super) identity: (u64, u64),
    pub(crate) kernel_name: Option<String>,
    /// The minor number of a file disk.
    pub(super) minor: Option<u32>,
    /// What the disk adds to /proc/partitions.
    pub(crate) partitions_line: String,
    pub(crate) sysfs: SysfsEntries,
}

impl Record {
    pub(crate) fn all() -> Vec<Self> {
        let read = |entry: fs::DirEntry| serde_json::from_slice(&fs::read(entry.path()).ok()?).ok();
        let mut all: Vec<Self> = dir_entries(&records_dir()).filter_map(read).collect();
        all.sort_by(|one, other| (one.minor, &one.name).cmp(&(other.minor, &other.name)));
        all
    }

    pub(crate) fn path(&self) -> PathBuf {
        Path::new("/dev").join(&self.name)
    }

    /// The socket of the disk's process. A name could be too long for it.
    fn socket(&self) -> io::Result<PathBuf> {
        let record = fs::metadata(records_dir().join(&self.name))?;
        Ok(Path::new(INTERNAL_DIR).join(format!("disk{}", record.ino())))
    }
}

fn records_dir() -> PathBuf {
    Path::new(INTERNAL_DIR).join("disks")
}

/// Returns whether the sandbox already has this disk, which then takes the place of its own loop device. Fails if its
/// name is used for anything else.
pub(crate) fn is_present(disk: &mut Disk) -> io::Result<bool> {
    let path = disk.path();
    let is_present = match Record::all().into_iter().find(|record| record.name == disk.name) {
        Some(record) => record.identity == disk.identity && record.link == disk.link,
        None => block_device(&path).is_some_and(|number| (number, 0) == disk.identity),
    };
    if is_present && disk.loop_device.is_some() {
        disk.loop_device = Some(File::open(&path)?);
    }

    let exists = |path: &&PathBuf| path.symlink_metadata().is_ok();
    match [&path].into_iter().chain(&disk.link).find(exists) {
        Some(taken) if !is_present => Err(io::Error::other(format!(
            "{} is already used for another file on this node; choose another name with PATH=NAME",
            taken.display()
        ))),
        _ => Ok(is_present),
    }
}

/// Plugs in `disks[index]`. `source` is a detached mount of its source. This process must have only one thread.
pub(crate) fn plug(disks: &mut Vec<Disk>, index: usize, source: OwnedFd) -> io::Result<()> {
    let disk = &mut disks[index];
    if let Backing::File(FileDisk { number, .. }, _) = &mut disk.backing {
        let taken: Vec<_> = Record::all().into_iter().filter_map(|record| record.minor).collect();
        number.minor = (number.minor..).find(|minor| !taken.contains(minor)).unwrap_or_default();
    }

    let record = Record {
        name: disk.name.clone(),
        link: disk.link.clone(),
        identity: disk.identity,
        kernel_name: disk.kernel_name().map(str::to_owned),
        minor: disk.file_disk().map(|disk| disk.number.minor),
        partitions_line: listings::unlisted(std::slice::from_ref(disk)),
        sysfs: SysfsEntries::of(std::slice::from_ref(disk)),
    };
    fs::create_dir_all(records_dir())?;
    fs::write(records_dir().join(&disk.name), serde_json::to_vec(&record)?)?;

    let listener = UnixListener::bind(record.socket()?)?;
    let (mut errors, their_errors) = UnixStream::pair()?;
    let command = ProcessHandle::open_existing(getpid())?;
    if fork_to_background(c"disk-server")? {
        let disk = disks.swap_remove(index);
        disks.clear();
        serve(disk, source, &listener, their_errors, command);
    }

    drop(their_errors);
    let mut error = String::new();
    errors.read_to_string(&mut error)?;
    if !error.is_empty() {
        return Err(io::Error::other(error));
    }

    if let Some(link) = &record.link {
        create_link(link, &record.path()).map_err(with_path(link))?;
    }
    partitions::publish(&disks[index])
}

/// Runs in the disk's process, until a connection to `listener` arrives.
fn serve(
    disk: Disk,
    source: OwnedFd,
    listener: &UnixListener,
    mut errors: UnixStream,
    command: ProcessHandle,
) -> ! {
    let created = match disk.file_disk() {
        Some(file_disk) => mount_file_disk(file_disk, &source).map(Some),
        None => create_device_node(&disk.path(), &source).map(|()| None),
    };
    if let Err(error) = &created {
        let _ = write!(errors, "{error}");
    }
    drop((errors, source));

    // The command gets the warnings, but the disk may outlast it.
    let _ = spawn("command", move || {
        command.wait();
        detach_from_caller();
    });
    let _connection = listener.accept();
    drop((disk, created));
    process_tree::exit_forked(0)
}

/// Creates a separate inode for the device, so that chmod(2) and chown(2) do not affect the host's.
fn create_device_node(path: &Path, source: &OwnedFd) -> io::Result<()> {
    let found = fs::metadata(fd_path(source))?;
    if mknodat(CWD, path, FileType::BlockDevice, Mode::empty(), found.rdev()).is_ok() {
        let _ = chown(path, Some(found.uid()), Some(found.gid()));
        return fs::set_permissions(path, found.permissions());
    }

    // A read-only mount protects the host's inode, but still allows I/O on the device.
    create_mount_point(path, false)?;
    attach(source, path)?;
    restrict(path, MountAttrFlags::MOUNT_ATTR_RDONLY)
}

/// A node can open the image while the returned descriptors are open.
fn mount_file_disk(disk: &FileDisk, source: &OwnedFd) -> io::Result<[OwnedFd; 2]> {
    let scratch = Path::new(INTERNAL_DIR).join("new-disk");
    let point = in_root(&scratch, &disk.path);
    mount_tmpfs(&scratch, "0755")?;
    create_mount_point(&point, false)?;
    attach(source, &point)?;
    if disk.is_read_only {
        restrict(&point, MountAttrFlags::MOUNT_ATTR_RDONLY)?;
    }
    let tree = open_tree(CWD, &scratch, CLONE_TREE)?;
    unmount(&scratch, UnmountFlags::DETACH)?;

    let image = statx::open(CWD, in_root(&fd_path(&tree), &disk.path), OFlags::empty())?;
    create_mount_point(&disk.path, false)?;
    file_disk_server::mount(&disk.path, image.try_clone()?, disk.clone())?;

    fs::create_dir_all(IMAGE_LINKS)?;
    fs::set_permissions(IMAGE_LINKS, PermissionsExt::from_mode(0o755))?;
    // The target is relative, so that it also works through /proc/PID/root.
    symlink(format!("../../../proc/{}/fd/{}", getpid(), image.as_raw_fd()), image_link_of(&disk.path)?)?;
    Ok([image, tree])
}

fn image_link_of(disk: &Path) -> io::Result<PathBuf> {
    let (major, minor) = FileId::at(CWD, disk)?.dev;
    Ok(image_link(Device { major, minor }))
}

/// Creates `link` as a symlink to `target`, along with its directories.
pub(crate) fn create_link(link: &Path, target: &Path) -> io::Result<()> {
    let mut dir = PathBuf::new();
    for name in link.parent().unwrap_or(link) {
        dir.push(name);
        // Do not follow a symlink, which could lead to the host's directories.
        if !dir.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            fs::create_dir(&dir)?;
        }
    }
    symlink(target, link)
}

/// Removes the disk at `path`, as far as it has been plugged in. A process that still has it open keeps a loop device,
/// and gets errors from a file disk.
pub(crate) fn unplug(path: &Path) -> io::Result<()> {
    let Some(record) = Record::all().into_iter().find(|record| record.path() == path) else { return Ok(()) };
    let nodes: Vec<_> = partitions::paths(&record.name).chain([path.into()]).collect();

    // A file system that stayed mounted would go on writing to the image, beside the disk's next user.
    let devices: Vec<_> = nodes.iter().filter_map(|node| block_device(node)).collect();
    let mounts = Mounts::read()?;
    let is_on_disk = |device: Device| devices.contains(&makedev(device.major, device.minor));
    let mounted = mounts.iter().filter(|mount| is_on_disk(mount.device));
    for mount in Vec::from_iter(mounted).into_iter().rev() {
        if !crate::syscall_filter::host_mount_table::has_file_system(mount.device) {
            let _ = unmount(&mount.point, UnmountFlags::DETACH);
        }
    }

    // The command may have removed any of these.
    let _ = image_link_of(path).and_then(fs::remove_file);
    for file in nodes.iter().chain(&record.link) {
        let _ = unmount(file, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
        let _ = fs::remove_file(file);
    }

    let socket = record.socket()?;
    let _ = UnixStream::connect(&socket).and_then(|mut server| server.read(&mut [0]));
    let _ = fs::remove_file(socket);
    fs::remove_file(records_dir().join(&record.name))
}
