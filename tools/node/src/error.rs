//! The library's error type, for failures to start a node and failed calls on a node. The messages tell the
//! user what to do.

use std::path::PathBuf;
use std::{error, fmt, io};

use uo2cb_core::{Errno, Refusal, View};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::{escape_path, strip_errno};
use uo2cb_sys::mountinfo::Device;

use crate::last_failed_call;
use crate::setup::Mistakes;

/// An error from this library. Its `Debug` output, which is printed when `main` returns the error, is the
/// same as its `Display` output.
pub enum Error {
    /// The cluster stack rejected a call, as the kernel would.
    Refused(Refusal),
    /// The cluster stack rejected a step of the cluster setup. The text names the step.
    Setup(String, Refusal),
    /// The cluster description is invalid.
    Cluster(Mistakes),
    /// The mount point does not exist.
    NoMountPoint(PathBuf),
    /// The mount point is not a directory.
    NotADirectory(PathBuf),
    /// The mount point is a directory that is not empty.
    NotEmpty(PathBuf),
    /// A node's tree is already mounted on the directory. The second field is the device number of the
    /// mount's FUSE connection. The third is the node's PID, if known.
    Mounted(PathBuf, Device, Option<u32>),
    /// The mount point cannot be examined.
    MountPoint(PathBuf, io::Error),
    /// A file system in the mount point's path does not respond.
    Hangs(PathBuf),
    /// The mount point's path contains a symlink that is owned by another user. The fields are the mount
    /// point, the symlink and the owner's UID.
    Link(PathBuf, PathBuf, u32),
    /// The mount point was replaced by something else while a tree was being mounted on it.
    Replaced(PathBuf),
    /// No longer returned, because a view may now be mounted twice. This error meant that two directories
    /// were given for the same view.
    SameView(View),
    /// The same directory was given for two views.
    SameMountPoint(PathBuf),
    /// There is no /dev/fuse.
    NoFuse,
    /// /dev/fuse cannot be opened.
    FuseDenied(io::Error),
    /// fusermount3, which non-root users need for mounting, is not installed.
    NoFusermount,
    /// This process is not permitted to mount, and cannot use fusermount3 either.
    NoMountRight,
    /// An ordinary user may use `allow_other` only if /etc/fuse.conf allows it.
    AllowOther,
    /// The stale mount of a killed daemon cannot be removed.
    Stale(PathBuf, io::Error),
    /// Mounting failed for another reason.
    Mount(PathBuf, io::Error),
    /// The `machine` fence action requires root.
    FenceRoot,
    /// This process cannot reboot the host even as root, for example because it runs in a container.
    FenceMachine(io::Error),
    /// The fence program cannot be executed.
    FenceProgram(PathBuf, io::Error),
    /// The watchdog device cannot be used. The string gives the reason.
    Watchdog(PathBuf, String),
    /// The control socket cannot be created.
    Control(io::Error),
    /// A device cannot be opened.
    Device(io::Error),
    /// A thread, a descriptor or memory could not be allocated.
    System(io::Error),
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(refusal) => last_failed_call::describe(*refusal, f),
            // `what` already describes the system error, so append only the errno's name.
            Self::Setup(what, Refusal::System(errno)) => write!(f, "{what} ({errno:?})"),
            Self::Setup(what, refusal) => write!(f, "{what}: {refusal}"),
            Self::Cluster(mistakes) => write!(f, "{mistakes}"),
            Self::NoMountPoint(dir) => write!(f, "{}: no such directory", escape_path(dir)),
            Self::NotADirectory(dir) => write!(f, "{}: not a directory", escape_path(dir)),
            Self::NotEmpty(dir) => {
                write!(f, "{}: the directory is not empty; choose an empty one", escape_path(dir))
            }
            Self::Mounted(dir, _, Some(pid)) => {
                write!(
                    f,
                    "{}: uo2cb is already mounted there (pid {pid}); stop it with `uo2cb umount {0}`",
                    escape_path(dir)
                )
            }
            Self::Mounted(dir, _, None) => {
                write!(f, "{}: another user's uo2cb is already mounted there", escape_path(dir))
            }
            Self::MountPoint(dir, error) => write!(f, "{}: {}", escape_path(dir), strip_errno(error)),
            Self::Hangs(dir) => {
                write!(f, "{}: a file system in this path is not responding; stop its server or unmount it", escape_path(dir))
            }
            Self::Link(dir, link, uid) => write!(
                f,
                "{}: the symbolic link {} belongs to uid {uid}, who could change it at any time; specify its \
                 target directory instead",
                escape_path(dir),
                escape_path(link)
            ),
            Self::Replaced(dir) => write!(
                f,
                "{}: the mount point was replaced during the mount; nothing was mounted",
                escape_path(dir)
            ),
            Self::SameView(view) => {
                write!(f, "two mount points given for the {} tree; specify only one", view_name(*view))
            }
            Self::SameMountPoint(dir) => {
                write!(f, "{}: given as the mount point of two trees; each tree needs its own directory", escape_path(dir))
            }
            Self::NoFuse => f.write_str(
                "/dev/fuse does not exist; load the fuse module (modprobe fuse) or pass the device to the container",
            ),
            Self::FuseDenied(error) => write!(
                f,
                "cannot open /dev/fuse: {}; run as root or set its mode to 0666",
                strip_errno(error)
            ),
            Self::NoFusermount => f.write_str(
                "fusermount3 is required to mount without root but was not found; \
                 install the fuse3 package or run as root",
            ),
            Self::NoMountRight => f.write_str(
                "this process is not permitted to mount (no_new_privs is set, or it is root without CAP_SYS_ADMIN); \
                 use `uo2cb run` or `uo2cb lab up`, which create their own namespaces",
            ),
            Self::AllowOther => f.write_str(
                "--allow-other requires root, or the line user_allow_other in /etc/fuse.conf",
            ),
            Self::Stale(dir, error) => {
                write!(f, "{}: cannot remove the stale mount: {}", escape_path(dir), strip_errno(error))
            }
            Self::Mount(dir, error) => write!(f, "{}: cannot mount: {}", escape_path(dir), strip_errno(error)),
            Self::FenceRoot => f.write_str("--fence reboot requires root because it reboots the host"),
            Self::FenceMachine(error) => {
                write!(f, "cannot use --fence reboot because this process cannot reboot the host: {}", strip_errno(error))
            }
            Self::FenceProgram(program, error) => {
                write!(f, "{}: cannot run the fence program: {}", escape_path(program), strip_errno(error))
            }
            Self::Watchdog(device, why) => write!(f, "{}: {why}", escape_path(device)),
            Self::Control(error) => write!(f, "cannot create the control socket: {}", strip_errno(error)),
            Self::Device(error) => write!(f, "cannot open the device: {}", strip_errno(error)),
            Self::System(error) => write!(f, "system call failed: {}", strip_errno(error)),
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl error::Error for Error {}

#[doc(hidden)]
impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        match error {
            Error::SameMountPoint(_) | Error::FenceRoot => Self::usage(error.to_string()),
            other => Self::new(other.to_string()),
        }
    }
}

pub(crate) fn errno(error: &io::Error) -> Errno {
    error.raw_os_error().map_or(Errno::EIO, Errno)
}

/// Puts `context`, such as a path, before the error's message. The error keeps its kind.
pub(crate) fn with_context(context: impl fmt::Display, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{context}: {error}"))
}

pub(crate) fn view_name(view: View) -> &'static str {
    match view {
        View::Config => "config",
        View::Sysfs => "sysfs",
        View::Debugfs => "debugfs",
    }
}
