//! Shows a node's trees to a command at the kernel's paths, on a host that allows no namespaces or no FUSE.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! A seccomp filter stops the command's threads at the system calls that take a path, and the [`Tracer`] handles each
//! stop with ptrace(2). It looks the path up as the command should see it, and then does one of these things:
//!
//! - If no [`Config::redirections`] apply, the call continues unchanged.
//! - Otherwise the call continues with the path of the real file.
//! - If the call is about a tree in a [shadow](uo2cb_shadow_socket), the node provides the result. The thread
//!   stays stopped until then, while the tracer serves the other threads.
//!
//! The kernel keeps all descriptors and working directories, so fork(2), execve(2) and descriptor passing need no
//! bookkeeping. The tracer is not a security boundary: it does not defend against a program that tries to evade it.
//!
//! The tracer does not see the calls that an inherited seccomp listener intercepts. A relative path fails with
//! ENAMETOOLONG if its absolute form exceeds `PATH_MAX`.

pub mod file_disk;
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
mod ptrace;
pub mod semaphores;
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
mod unsupported;

use std::io;
use std::path::PathBuf;

use uo2cb_shadow_socket::TreeKind;
use uo2cb_sys::escape::strip_errno;

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
pub use ptrace::{Tracer, check_support};
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
pub use unsupported::{Tracer, check_support};

/// If this path is redirected, uname(2) reads the host name from its file, and sethostname(2) writes it there.
pub const HOSTNAME_FILE: &str = "/proc/sys/kernel/hostname";
/// If one of these names in /proc/self is redirected, so is that name of every process and thread. The tracer writes
/// the mount table to the file whenever the command opens it.
pub const MOUNT_TABLES: [&str; 3] = ["mounts", "mountinfo", "mountstats"];

/// What the command sees. All paths are absolute and canonical.
#[derive(Debug)]
pub struct Config {
    /// Pairs of a path that the command uses and the real file or directory. The longest match applies, so a path
    /// that is paired with itself is an exception to another pair.
    pub redirections: Vec<(PathBuf, PathBuf)>,
    /// Where the node's trees really are.
    pub trees: Trees,
    /// The disks in /dev. Through its own path, an image remains an ordinary file.
    pub disks: Vec<file_disk::FileDisk>,
    /// The disks and redirected paths that also appear in the listings of the host's directories.
    pub listed: Vec<PathBuf>,
    /// The directory that records the node's [`semaphores`].
    pub semaphores: PathBuf,
    /// The [pipe](uo2cb_sys::reset) that resets the node. Without one, reboot(2) fails.
    pub reset_pipe: Option<PathBuf>,
}

/// Where a node's trees are.
#[derive(Clone, Debug)]
pub enum Trees {
    /// The FUSE mount points, in the order of [`TreeKind::ALL`].
    Mounted([PathBuf; 3]),
    /// The directory of the node's shadow.
    Shadow(PathBuf),
}

impl Trees {
    /// The top directory of a tree.
    pub fn root(&self, tree: TreeKind) -> PathBuf {
        match self {
            Self::Mounted(points) => points[tree as usize].clone(),
            Self::Shadow(dir) => dir.join(tree.name()),
        }
    }
}

/// Why a command cannot be traced.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The tracer has no code for this CPU.
    #[error("the ptrace fallback supports only x86-64 and AArch64")]
    Architecture,
    /// The kernel refuses to trace a child.
    #[error(
        "ptrace(2) is denied ({}); it needs kernel.yama.ptrace_scope below 2 and a seccomp profile that allows it, \
         and it does not work under a debugger or inside another ptrace fallback",
        strip_errno(.0)
    )]
    Denied(io::Error),
    /// The kernel denies access to the memory or the descriptors of this thread.
    #[error(
        "cannot inspect process {0}; the ptrace fallback does not support a program that changes its user, such as \
         sudo or su, or whose file is unreadable; run the command directly, or give the container CAP_SYS_PTRACE"
    )]
    Unreadable(i32),
    /// A system call of the tracer has failed.
    #[error("cannot {}: {}", .0, strip_errno(.1))]
    System(&'static str, io::Error),
}
