//! Puts the [file disks](uo2cb_node::device::file_disk) into the sandbox's /dev.
//!
//! /dev/NAME is a mount of the file server. A detached tree has the image at the same path, and init keeps a descriptor
//! of it, through which a node opens the image under the disk's name. The two cannot be stacked: the image would be a
//! mount point, which the command could not remove, and whose removal on the host would unmount the disk.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, OFlags, statat};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, mount_move, open_tree, unmount};
use uo2cb_node::device::file_disk::{IMAGE_LINKS, image_link};
use uo2cb_sys::mountinfo::Device;
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx::{self, FileId};
use uo2cb_tracer::file_disk::Image;

use super::{Disk, file_disk_server};
use crate::file_server::{FileServer, FileSystem, INIT};
use crate::paths::in_root;
use crate::support::errors::errno;
use crate::support::mount_helpers::{CLONE_TREE, create_mount_point, mount_tmpfs};
use crate::support::seccomp_notify::{Call, Outcome};

/// The kernel refuses this ioctl between two file systems before FUSE sees it, so it has to be intercepted.
pub(crate) const CLONE_REQUEST: u32 = libc::FICLONE as u32;

/// The file server's part of each file disk. Must be called while the images' paths are those of the host.
pub(crate) fn file_systems(disks: &[Disk]) -> io::Result<Vec<FileSystem<'static>>> {
    let mut file_systems = Vec::new();
    for disk in disks.iter().filter(|disk| disk.is_file()) {
        let image = statx::open(CWD, &disk.source, OFlags::empty())?;
        let path = disk.path();
        file_systems.push(FileSystem::file(disk.path(), |point| file_disk_server::mount(point, image, path)));
    }
    Ok(file_systems)
}

/// Writes what remaining processes have changed in their mappings to the images. Later, the file server would be killed
/// along with those processes.
pub(crate) fn write_back(disks: &[Disk]) {
    for disk in disks.iter().filter(|disk| disk.is_file()) {
        // FUSE writes all changed pages of a file when any of its descriptors is closed.
        drop(File::open(disk.path()));
    }
}

/// Moves the mount of the file `point` to the same path in a new tree.
fn move_to_detached_tree(point: &Path) -> io::Result<OwnedFd> {
    let scratch = Path::new(IMAGE_LINKS);
    mount_tmpfs(scratch, "0755")?;
    create_mount_point(&in_root(scratch, point), false)?;
    mount_move(point, in_root(scratch, point))?;

    let tree = open_tree(CWD, scratch, CLONE_TREE)?;
    unmount(scratch, UnmountFlags::DETACH)?;
    Ok(tree)
}

struct FileDisk {
    path: PathBuf,
    /// The FUSE file.
    id: FileId,
    /// An `O_PATH` descriptor.
    image: OwnedFd,
    /// Keeps the path of `image`.
    _tree: OwnedFd,
}

#[derive(Default)]
pub(crate) struct FileDisks(Vec<FileDisk>);

impl FileDisks {
    /// Replaces each image in /dev with its file system. Must be called in the new root.
    pub(crate) fn install(disks: &[Disk], server: &mut FileServer) -> io::Result<Self> {
        let mut installed = Vec::new();
        for path in disks.iter().filter(|disk| disk.is_file()).map(Disk::path) {
            let tree = move_to_detached_tree(&path)?;
            let image = statx::open(CWD, in_root(&fd_path(&tree), &path), OFlags::empty())?;
            server.attach_in(Path::new("/"), &path)?;

            let id = FileId::at(CWD, &path)?;
            let link = image_link(Device { major: id.dev.0, minor: id.dev.1 });
            // The target is relative, so that it also works through /proc/PID/root.
            symlink(format!("../../../proc/{INIT}/fd/{}", image.as_raw_fd()), link)?;
            installed.push(FileDisk { path, id, image, _tree: tree });
        }
        Ok(Self(installed))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Answers [`CLONE_REQUEST`]. `proc` is a descriptor of /proc.
    pub(crate) fn clone_file(&self, proc: &OwnedFd, call: &Call) -> Result<Outcome, Errno> {
        let [target, _, source, ..] = call.arguments.map(|fd| format!("{}/fd/{}", call.thread, fd as i32));
        let id = FileId::at(proc, &target);
        let Some(disk) = self.0.iter().find(|disk| id.is_ok_and(|id| id.same_object(&disk.id))) else {
            return Ok(Outcome::Continue);
        };

        // The mode of a link in /proc shows the descriptor's access mode.
        if statat(proc, &target, AtFlags::SYMLINK_NOFOLLOW)?.st_mode & libc::S_IWUSR == 0 {
            return Err(Errno::BADF);
        }

        // Write to the image itself, because init must not wait for the file server.
        let file = File::options().write(true).open(fd_path(&disk.image)).map_err(errno)?;
        let image = Image { file: &file, disk: &disk.path };
        image.copy_from(&fd_path(proc).join(source)).map_err(errno)?;
        Ok(Outcome::Done)
    }
}
