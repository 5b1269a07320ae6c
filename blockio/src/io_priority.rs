//! The I/O priority of threads; see ioprio_set(2).

use std::io;

/// `IOPRIO_WHO_PROCESS`, which despite its name selects a single thread.
const IOPRIO_WHO_PROCESS: libc::c_int = 1;
/// The position of the scheduling class in a priority value. The lower bits hold the level.
const CLASS_SHIFT: u16 = 13;
/// Best-effort class, level 4. The kernel uses this priority for an ordinary thread that has no class.
const DEFAULT_PRIORITY: u16 = 2 << CLASS_SHIFT | 4;

/// An I/O scheduling class and level. A [`Queue`](crate::Queue) runs each request with the priority of the
/// thread that submits it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct IoPriority(pub u16);

impl IoPriority {
    /// The priority of the thread with this ID, if the thread exists.
    #[must_use]
    pub fn of(thread: u32) -> Option<Self> {
        // SAFETY: the system call takes no pointers.
        let value = unsafe { libc::syscall(libc::SYS_ioprio_get, IOPRIO_WHO_PROCESS, thread) };
        u16::try_from(value).ok().map(Self)
    }

    /// The priority of the calling thread.
    #[must_use]
    pub fn current() -> Self {
        Self::of(0).unwrap_or_default()
    }

    /// Gives the calling thread this priority.
    ///
    /// # Errors
    /// `EPERM` for the real-time class without `CAP_SYS_NICE`.
    pub fn apply(self) -> io::Result<()> {
        // SAFETY: the system call takes no pointers.
        let result =
            unsafe { libc::syscall(libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, libc::c_int::from(self.0)) };
        if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    /// A sort key that is lower for a more urgent priority.
    #[must_use]
    pub fn rank(self) -> u16 {
        if self.0 >> CLASS_SHIFT == 0 { DEFAULT_PRIORITY } else { self.0 }
    }
}
