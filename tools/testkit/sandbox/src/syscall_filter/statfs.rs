//! Makes statfs(2) report the uo2cb trees as the kernel file systems that they emulate.
//!
//! statfs(2) reports every FUSE mount as `fuse`, but programs linked with libo2cb accept only `configfs`.
//! Commands therefore run under a seccomp filter that passes their statfs and fstatfs calls to a supervisor,
//! which is the sandbox's init process. The supervisor answers calls on the trees without contacting the
//! daemon, so a paused daemon blocks no caller. It leaves all other calls to the kernel.
//!
//! Limits:
//! - 32-bit programs get the real type, `fuse`.
//! - Inside a tree, statfs succeeds even for names that do not exist, because the daemon is not contacted.
//! - This is not a security mechanism. A program that changes the path during the call may get the real type.

use std::ffi::c_long;
use std::io;
use std::os::fd::{AsFd, AsRawFd};
use std::path::Path;

use rustix::fs::makedev;
use rustix::io::Errno;
use rustix::param::page_size;
use uo2cb_fusefs::resolve::MountId;

use crate::support::errors::last_errno;

/// The magic number that statfs(2) reports in `f_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Magic {
    /// `CONFIGFS_MAGIC`, for /sys/kernel/config.
    Configfs = 0x6265_6570,
    /// `DEBUGFS_MAGIC`, for /sys/kernel/debug.
    Debugfs = 0x6462_6720,
    /// `SYSFS_MAGIC`, for /sys.
    Sysfs = 0x6265_6572,
    /// `PROC_SUPER_MAGIC`, for /proc.
    Proc = 0x9fa0,
    /// `DLMFS_MAGIC`, for /dlm.
    Dlmfs = 0x76a9_f425,
}

/// An emulated tree, and the file system type to report for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypedTree {
    /// Its device number, `st_dev` of stat(2).
    pub dev: u64,
    /// The type that statfs(2) reports.
    pub magic: Magic,
}

impl TypedTree {
    /// The tree mounted at `point`, which must be an absolute path without symlinks. Does not contact the
    /// tree's daemon.
    pub fn at(point: &Path, magic: Magic) -> io::Result<Self> {
        let (major, minor) = MountId::of(point)?.dev();
        Ok(Self { dev: makedev(major, minor), magic })
    }
}

/// The `f_flags` of a tree. These are the mount options that systemd uses, plus `ST_VALID` (0x20).
const FLAGS: u64 = 0x20 | libc::ST_NOSUID | libc::ST_NODEV | libc::ST_NOEXEC | libc::ST_RELATIME;

/// `struct statfs` for 64-bit programs: `f_type`, `f_bsize`, `f_blocks`, `f_bfree`, `f_bavail`, `f_files`,
/// `f_ffree`, `f_fsid`, `f_namelen`, `f_frsize`, `f_flags`, and padding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Statfs([u64; 15]);

impl Statfs {
    /// The values that the kernel reports for a real file system of this type.
    pub(super) fn of_tree(tree: &TypedTree) -> Self {
        let page = page_size() as u64;
        Self([tree.magic as u64, page, 0, 0, 0, 0, 0, tree.dev, 255, page, FLAGS, 0, 0, 0, 0])
    }

    /// Calls fstatfs(2) on a descriptor, which contacts its file system.
    pub(super) fn of_object(fd: impl AsFd) -> Result<Self, Errno> {
        let mut statfs = Self::default();
        let fd = c_long::from(fd.as_fd().as_raw_fd());
        // SAFETY: the buffer has the size of `struct statfs`.
        match unsafe { libc::syscall(libc::SYS_fstatfs, fd, statfs.0.as_mut_ptr()) } {
            0 => Ok(statfs),
            _ => Err(last_errno()),
        }
    }

    pub(super) fn bytes(&self) -> Vec<u8> {
        self.0.iter().flat_map(|word| word.to_ne_bytes()).collect()
    }
}
