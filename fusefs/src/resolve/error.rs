//! The errors of resolving a symlink target.

use rustix::io::Errno;

/// The reason why a symlink target does not resolve to a directory of the tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// A component of the path, or the directory at its end, does not exist.
    Missing,
    /// The path leads to, or through, something that is not a directory.
    NotDirectory,
    /// The path leads to a directory that is not part of the tree.
    OutsideDirectory,
    /// The path contains more than 40 symlinks.
    Loop,
    /// A component is longer than 255 bytes, or the path is longer than 4095 bytes.
    TooLong,
    /// The caller lacks search permission on a directory in the path.
    Denied,
    /// The calling thread does not exist any more.
    CallerGone,
    /// The caller's current directory is unknown, because this process may not inspect the caller in /proc.
    CallerHidden,
    /// The caller's current directory is unknown, because the caller is outside the PID namespace of this
    /// process.
    CallerOutside,
    /// The caller's current directory is unknown, because /proc was mounted for another PID namespace. In
    /// such a /proc, the caller's PID names an unrelated process.
    ForeignProc,
    /// The target of a `..` that leaves the mount is unknown. The mount point could not be located in the
    /// caller's mount namespace.
    NoWayOut,
    /// A system call failed with this errno during resolution.
    System(i32),
}

impl Failure {
    /// Returns a description of the cause, unless the errno alone explains it.
    pub(crate) fn cause(self) -> Option<String> {
        let cause = match self {
            Self::Missing
            | Self::NotDirectory
            | Self::OutsideDirectory
            | Self::Loop
            | Self::TooLong
            | Self::Denied => return None,
            Self::CallerGone => "the calling thread has exited",
            Self::CallerHidden => "no permission to inspect the calling process in /proc",
            Self::CallerOutside => "the caller is outside the daemon's PID namespace",
            Self::ForeignProc => "/proc does not belong to the daemon's PID namespace",
            Self::NoWayOut => "cannot locate the mount point in the caller's mount namespace",
            Self::System(errno) => return Some(std::io::Error::from_raw_os_error(errno).to_string()),
        };
        Some(cause.into())
    }
}

impl From<Errno> for Failure {
    fn from(errno: Errno) -> Self {
        match errno {
            Errno::NOENT => Self::Missing,
            Errno::NOTDIR => Self::NotDirectory,
            Errno::LOOP => Self::Loop,
            Errno::NAMETOOLONG => Self::TooLong,
            Errno::ACCESS | Errno::PERM => Self::Denied,
            other => Self::System(other.raw_os_error()),
        }
    }
}
