//! Puts the [file disks](uo2cb_node::device::file_disk) into the sandbox's /dev.
//!
//! /dev/NAME is a mount of the file server. A detached tree has the image at the same path, and init keeps a descriptor
//! of it, through which a node opens the image under the disk's name. The two cannot be stacked: the image would be a
//! mount point, which the command could not remove, and whose removal on the host would unmount the disk.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::symlink;
use std::path::Path;

use rustix::fs::{CWD, OFlags};
use rustix::mount::{MountAttrFlags, UnmountFlags, mount_move, open_tree, unmount};
use uo2cb_node::device::file_disk::{IMAGE_LINKS, image_link};
use uo2cb_sys::mountinfo::Device;
use uo2cb_sys::procfs::fd_path;
use uo2cb_sys::statx::{self, FileId};

use super::{Disk, file_disk_server};
use crate::file_server::{FileServer, FileSystem, INIT};
use crate::paths::in_root;
use crate::support::mount_helpers::{CLONE_TREE, create_mount_point, mount_tmpfs, restrict};

/// The file server's part of each file disk. Must be called while the images' paths are those of the host.
pub(crate) fn file_systems(disks: &[Disk]) -> io::Result<Vec<FileSystem<'static>>> {
    let mut file_systems = Vec::new();
    for disk in disks.iter().filter_map(Disk::file_disk).cloned() {
        let image = statx::open(CWD, &disk.image, OFlags::empty())?;
        let path = disk.path.clone();
        file_systems.push(FileSystem::file(path, |point| file_disk_server::mount(point, image, disk)));
    }
    Ok(file_systems)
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

/// Replaces each image in /dev with its file system. Must be called in the new root. A node can open the images while
/// the returned descriptors are open.
pub(crate) fn install(disks: &[Disk], server: &mut FileServer) -> io::Result<Vec<OwnedFd>> {
    let mut descriptors = Vec::new();
    for disk in disks.iter().filter_map(Disk::file_disk) {
        if disk.is_read_only {
            restrict(&disk.path, MountAttrFlags::MOUNT_ATTR_RDONLY)?;
        }
        let tree = move_to_detached_tree(&disk.path)?;
        let image = statx::open(CWD, in_root(&fd_path(&tree), &disk.path), OFlags::empty())?;
        server.attach_in(Path::new("/"), &disk.path)?;

        let (major, minor) = FileId::at(CWD, &disk.path)?.dev;
        // The target is relative, so that it also works through /proc/PID/root.
        symlink(
            format!("../../../proc/{INIT}/fd/{}", image.as_raw_fd()),
            image_link(Device { major, minor }),
        )?;
        descriptors.extend([image, tree]);
    }
    Ok(descriptors)
}
