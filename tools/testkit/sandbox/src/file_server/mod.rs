//! The process that serves the sandbox's own FUSE file systems: /sys, /proc/sys, /dlm and the lists in /proc.
//!
//! A process that can reach a file system that it serves may deadlock, because even the C library reads /proc/sys and
//! /sys while it holds locks. So the server has a mount namespace of its own, with only the sandbox's /run and an
//! unmodified /proc. It passes its file systems to init as detached mounts.

pub(crate) mod generated_file;
pub(crate) mod sysctl_overlay;
pub(crate) mod sysrq_trigger;

use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread;

use fuser::{Errno, ReplyEmpty};
use rustix::fs::CWD;
use rustix::mount::{UnmountFlags, open_tree, unmount};
use rustix::process::Pid;
use rustix::thread::UnshareFlags;
use uo2cb_fusefs::receive_descriptor;
use uo2cb_process::set_title;
use uo2cb_sys::error::name_task_limit;
use uo2cb_sys::mountinfo::Mounts;
use uo2cb_sys::process_tree;

use crate::paths::{SYSFS, in_root};
use crate::support::errors::with_path;
use crate::support::mount_helpers::{CLONE_TREE, attach, create_mount_point, mount_tmpfs, switch_root};
use crate::support::run_in_child::send_descriptor;
use crate::support::unshare::unshare;

/// The PID of the sandbox's init.
pub(crate) const INIT: u32 = 1;

type MountAndServe<'a> = Box<dyn FnOnce(&Path) -> io::Result<()> + 'a>;

/// A FUSE file system that the server provides.
pub(crate) struct FileSystem<'a> {
    /// The mount point in the sandbox.
    point: PathBuf,
    is_directory: bool,
    mount: MountAndServe<'a>,
}

impl<'a> FileSystem<'a> {
    /// `mount` mounts the file system on a temporary directory, and starts the threads that serve it.
    pub(crate) fn directory(
        point: impl Into<PathBuf>,
        mount: impl FnOnce(&Path) -> io::Result<()> + 'a,
    ) -> Self {
        Self { point: point.into(), is_directory: true, mount: Box::new(mount) }
    }

    /// Like [`directory`](Self::directory), for a file system that consists of one file.
    pub(crate) fn file(point: impl Into<PathBuf>, mount: impl FnOnce(&Path) -> io::Result<()> + 'a) -> Self {
        Self { is_directory: false, ..Self::directory(point, mount) }
    }
}

/// The running server. It exits with the sandbox's PID namespace.
pub(crate) struct FileServer {
    pub(crate) pid: Pid,
    /// The mounts that are still detached, with their mount points.
    mounts: Vec<(PathBuf, OwnedFd)>,
}

/// A server that is still mounting its file systems.
pub(crate) struct StartingFileServer {
    pid: Pid,
    points: Vec<PathBuf>,
    descriptors: UnixStream,
    errors: UnixStream,
}

impl StartingFileServer {
    /// The server keeps the mounts that are below `root` now, so mount nothing until it [is ready](Self::wait). This
    /// process must have only one thread.
    pub(crate) fn fork(root: &Path, file_systems: Vec<FileSystem<'_>>) -> io::Result<Self> {
        let (descriptors, their_descriptors) = UnixStream::pair()?;
        let (errors, mut their_errors) = UnixStream::pair()?;
        let Some(pid) = process_tree::fork().map_err(name_task_limit)? else {
            if let Err(error) = serve(root, file_systems, &their_descriptors) {
                let _ = write!(their_errors, "{error}");
                process_tree::exit_forked(1);
            }
            drop(their_errors);
            loop {
                thread::park();
            }
        };

        let points = file_systems.into_iter().map(|file_system| file_system.point).collect();
        Ok(Self { pid, points, descriptors, errors })
    }

    pub(crate) fn wait(mut self) -> io::Result<FileServer> {
        let mut error = String::new();
        self.errors.read_to_string(&mut error)?;
        if !error.is_empty() {
            return Err(io::Error::other(error));
        }

        let mut mounts = Vec::new();
        for point in self.points {
            let mount = receive_descriptor(&self.descriptors)?;
            mounts.push((point, mount.ok_or_else(|| io::Error::other("the file server was killed"))?));
        }
        Ok(FileServer { pid: self.pid, mounts })
    }
}

impl FileServer {
    /// Attaches the file systems whose mount points are in `dir`. `root` is where the sandbox's root is now.
    pub(crate) fn attach_in(&mut self, root: &Path, dir: impl AsRef<Path>) -> io::Result<()> {
        let dir = dir.as_ref();
        for (point, mount) in self.mounts.iter().filter(|(point, _)| point.starts_with(dir)) {
            attach(mount, &in_root(root, point))?;
        }
        self.mounts.retain(|(point, _)| !point.starts_with(dir));
        Ok(())
    }
}

/// The sandbox's mounts. The server must use this instead of its own table.
pub(crate) fn sandbox_mounts() -> io::Result<Mounts> {
    Mounts::of_process(INIT)
}

fn serve(root: &Path, file_systems: Vec<FileSystem<'_>>, init: &UnixStream) -> io::Result<()> {
    // Each session allocates zeroed buffers of 16 MiB. When the first one is freed, glibc would raise this threshold,
    // take the next ones from the heap, and spend time clearing them.
    // SAFETY: mallopt(3) takes no pointers, and no other thread exists yet.
    unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, 128 << 10) };

    unshare(UnshareFlags::NEWNS)?;
    // Any directory that the server does not need would do.
    let scratch = in_root(root, SYSFS);
    mount_tmpfs(&scratch, "0755")?;

    for (index, file_system) in file_systems.into_iter().enumerate() {
        let point = scratch.join(index.to_string());
        create_mount_point(&point, file_system.is_directory)?;
        (file_system.mount)(&point).map_err(with_path(&file_system.point))?;
        send_descriptor(init, &open_tree(CWD, &point, CLONE_TREE)?)?;
    }

    unmount(&scratch, UnmountFlags::DETACH)?;
    switch_root(root)?;
    set_title(c"file-server");
    Ok(())
}

pub(crate) fn reply_empty(reply: ReplyEmpty, result: Result<(), Errno>) {
    match result {
        Ok(()) => reply.ok(),
        Err(errno) => reply.error(errno),
    }
}
