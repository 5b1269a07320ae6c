//! Makes statfs(2) report the uo2cb trees as the kernel file systems that they emulate.
//!
//! statfs(2) reports every FUSE mount as `fuse`, but programs linked with libo2cb accept only `configfs`.
//! Commands therefore run under a seccomp filter that passes their statfs and fstatfs calls to a supervisor,
//! which is the sandbox's init process. The supervisor answers calls on the trees without contacting the
//! daemon, so a paused daemon blocks no caller. It leaves all other calls to the kernel.
//!
//! [`on_spawn`] makes the child install the filter just before exec and pass the seccomp listener to its
//! parent. The supervisor then calls [`serve`] in the child's mount and PID namespaces. Neither the
//! supervisor nor the daemon may run under the filter.
//!
//! A process can have only one filter with a listener, so this filter also applies the [`Rule`]s that protect
//! the host.
//!
//! Limits:
//! - The child must not outlive the supervisor. Without a supervisor, statfs fails with ENOSYS.
//! - Linux 5.5 or later is required. If the process already has a listener, installing the filter fails with
//!   EBUSY.
//! - 32-bit programs get the real type, `fuse`.
//! - A signal in the first microseconds of a call makes it fail with EINTR, unless the handler has
//!   `SA_RESTART`.
//! - Inside a tree, statfs succeeds even for names that do not exist, because the daemon is not contacted.
//! - This is not a security mechanism. A program that changes the path during the call may get the real type.

use std::io;
use std::path::Path;

use rustix::fs::makedev;
use uo2cb_fusefs::resolve::MountId;

pub use super::filter::{ErrorReceiver, ListenerReceiver, Rule, on_spawn};
pub(crate) use super::filter::{explain_error, try_listener};
pub use super::handler_pool::serve;
pub use crate::support::seccomp_notify::{Call, Outcome};

/// Answers a call that a [`Rule`] has passed to the supervisor.
pub type Handler = Box<dyn Fn(&Call) -> Outcome + Send + Sync>;

/// Handles an intercepted ioctl(2). Returns `None` to leave the call to the kernel.
pub(crate) type IoctlHandler = Box<dyn Fn(&Call) -> Option<Result<(), rustix::io::Errno>> + Send + Sync>;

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
