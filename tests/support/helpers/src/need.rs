//! What a test of the default tier can need of its host.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::process::Command;

use rustix::process::{PidfdFlags, PidfdGetfdFlags, geteuid, getpid, pidfd_getfd, pidfd_open};
use rustix::thread::{CapabilitySet, capabilities, capability_is_in_bounding_set, no_new_privs};

/// A feature that some hosts lack. A default container has none of these except `Leases`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Need {
    /// The current user can mount a FUSE file system.
    Fuse,
    /// The current user can create user and network namespaces.
    Namespaces,
    /// `io_uring_setup(2)` is allowed.
    IoUring,
    /// A thread can have its own descriptor table.
    Unshare,
    /// `pidfd_getfd(2)` is allowed.
    PidfdGetfd,
    /// Temporary files can have leases.
    Leases,
}

impl Need {
    /// All variants.
    pub const ALL: [Self; 6] =
        [Self::Fuse, Self::Namespaces, Self::IoUring, Self::Unshare, Self::PidfdGetfd, Self::Leases];

    /// Fails the test if this host lacks the feature. Without it, a test might pass without having tested anything.
    #[track_caller]
    pub fn require(self) {
        if let Err(missing) = self.probe() {
            panic!(
                "this test needs {missing}. Give it #[needs({self:?})], or if the host has changed since the tests \
                 were built, run `cargo clean -p uo2cb-test-needs`"
            );
        }
    }

    /// The error names the feature, and says why it is missing.
    pub fn probe(self) -> Result<(), String> {
        let (name, result) = match self {
            Self::Fuse => ("FUSE", fuse()),
            Self::Namespaces => ("user namespaces", namespaces()),
            Self::IoUring => ("io_uring", io_uring()),
            // SAFETY: without flags, the call changes nothing.
            Self::Unshare => ("unshare(2)", check(unsafe { libc::unshare(0) }.into())),
            Self::PidfdGetfd => ("pidfd_getfd(2)", copy_descriptor()),
            Self::Leases => ("file leases", lease()),
        };
        result.map_err(|error| format!("{name} ({error})"))
    }
}

fn check(result: libc::c_long) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn fuse() -> io::Result<()> {
    let device = File::options().read(true).write(true).open("/dev/fuse");
    device.map_err(|error| io::Error::other(format!("/dev/fuse: {}", error.kind())))?;
    if capabilities(None)?.effective.contains(CapabilitySet::SYS_ADMIN) {
        return Ok(());
    }

    if geteuid().is_root() || no_new_privs()? || !capability_is_in_bounding_set(CapabilitySet::SYS_ADMIN)? {
        return Err(io::Error::other("mounting needs CAP_SYS_ADMIN"));
    }
    let has_helper =
        ["fusermount3", "fusermount"].iter().any(|name| Command::new(name).arg("-V").output().is_ok());
    if has_helper { Ok(()) } else { Err(io::Error::other("install fuse3")) }
}

fn namespaces() -> io::Result<()> {
    let output = Command::new("unshare").args(["--user", "--map-root-user", "--net", "true"]).output()?;
    if output.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
    }
}

fn io_uring() -> io::Result<()> {
    let mut parameters = [0u32; 30];
    // SAFETY: the kernel fills `parameters`, which has the size of `struct io_uring_params`. The ring is this function's.
    unsafe {
        let ring = libc::syscall(libc::SYS_io_uring_setup, 1, parameters.as_mut_ptr());
        check(ring)?;
        libc::close(ring as i32);
    }
    Ok(())
}

fn copy_descriptor() -> io::Result<()> {
    let process = pidfd_open(getpid(), PidfdFlags::empty())?;
    Ok(pidfd_getfd(&process, process.as_raw_fd(), PidfdGetfdFlags::empty()).map(drop)?)
}

fn lease() -> io::Result<()> {
    let file = tempfile::tempfile()?;
    // SAFETY: the command takes no pointer.
    check(unsafe { libc::fcntl(file.as_raw_fd(), libc::F_SETLEASE, libc::F_WRLCK) }.into())
}
