//! Tests of opening another user's file descriptors. Most of them start a process as another user and need
//! root.

use std::ffi::CString;
use std::fs::Permissions;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::common::file_disk;
use crate::devices::loop_device;
use uo2cb_blockio::{DescriptorError, Device, DirectFile, Holder, Kind, OpenError};
use uo2cb_test_support::Need;

/// An otherwise unused UID.
const UID: u32 = 54_321;

const FIRST_FD: i32 = 40;
/// A descriptor in the other user's process. That process keeps redirecting it to different files.
const SWAPPED_FD: i32 = 60;

struct OtherUserProcess(libc::pid_t);

impl OtherUserProcess {
    /// `opens` lists the paths and flags that the process opens. Its descriptors are numbered from `FIRST_FD`.
    fn start(opens: &[(&Path, libc::c_int)]) -> Self {
        let paths: Vec<_> = opens
            .iter()
            .map(|(path, flags)| (CString::new(path.as_os_str().as_bytes()).unwrap(), *flags))
            .collect();
        let (ready, ready_writer) = rustix::pipe::pipe().unwrap();

        // SAFETY: the child allocates nothing, takes no lock and never returns.
        let pid = unsafe { libc::fork() };
        assert!(pid >= 0);
        if pid == 0 {
            // SAFETY: the child makes only system calls, on memory that was allocated before the fork.
            unsafe {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                if libc::setgroups(0, std::ptr::null()) != 0
                    || libc::setresgid(UID, UID, UID) != 0
                    || libc::setresuid(UID, UID, UID) != 0
                {
                    libc::_exit(1);
                }
                // After a UID change, the files of this process in /proc belong to root. Make them belong to
                // the new user.
                libc::prctl(libc::PR_SET_DUMPABLE, 1);

                let mut number = FIRST_FD;
                for (path, flags) in &paths {
                    let fd = libc::open(path.as_ptr(), *flags);
                    if fd < 0 || libc::dup2(fd, number) != number {
                        libc::_exit(2);
                    }
                    number += 1;
                }

                libc::dup2(FIRST_FD, SWAPPED_FD);
                libc::write(ready_writer.as_raw_fd(), c"x".as_ptr().cast(), 1);
                loop {
                    for each in FIRST_FD..number {
                        libc::dup2(each, SWAPPED_FD);
                    }
                }
            }
        }

        drop(ready_writer);
        let other = Self(pid);
        let ready = rustix::io::read(&ready, &mut [0; 1]);
        assert_eq!(ready, Ok(1), "the other process has opened its files");
        other
    }

    fn open(&self, descriptor: i32) -> Result<DirectFile, DescriptorError> {
        let thread = self.0.unsigned_abs();
        DirectFile::open_descriptor(Holder { thread, uid: UID }, descriptor, false, |_| None)
    }

    fn open_error(&self, descriptor: i32) -> (OpenError, Option<PathBuf>) {
        let DescriptorError { error, open_on } = self.open(descriptor).unwrap_err();
        (error, open_on)
    }
}

impl Drop for OtherUserProcess {
    fn drop(&mut self) {
        // SAFETY: the PID belongs to a child that has not been reaped yet.
        unsafe {
            libc::kill(self.0, libc::SIGKILL);
            libc::waitpid(self.0, std::ptr::null_mut(), 0);
        }
    }
}

fn public_dir() -> tempfile::TempDir {
    assert!(rustix::process::geteuid().is_root(), "this test needs root");
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
    dir
}

fn with_mode(dir: &tempfile::TempDir, name: &str, owner: u32, mode: u32) -> PathBuf {
    let path = file_disk(dir, name, 1 << 16).0;
    chown(&path, Some(owner), Some(owner)).unwrap();
    std::fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
    path
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn another_user_needs_a_read_write_descriptor() {
    let dir = public_dir();
    let owned = with_mode(&dir, "owned", UID, 0o600);
    let readable = with_mode(&dir, "readable", 0, 0o644);
    let other = OtherUserProcess::start(&[
        (&owned, libc::O_RDWR),
        (&owned, libc::O_RDONLY),
        (&owned, libc::O_WRONLY),
        (&readable, libc::O_RDONLY),
        (&readable, libc::O_PATH),
        (Path::new("/proc/self/uid_map"), libc::O_RDWR),
        (Path::new("/dev/null"), libc::O_RDWR),
    ]);
    assert_eq!(other.open(FIRST_FD).unwrap().info().name, "owned");
    assert_eq!(other.open_error(FIRST_FD + 1).0, OpenError::NotForWriting);
    assert_eq!(other.open_error(FIRST_FD + 2).0, OpenError::NotForWriting);
    assert_eq!(other.open_error(FIRST_FD + 3).0, OpenError::NotForWriting);
    assert_eq!(other.open_error(FIRST_FD + 4).0, OpenError::BadDescriptor);
    let (error, open_on) = other.open_error(FIRST_FD + 5);
    assert_eq!(error, OpenError::NotADisk, "writes would use the opener's credentials");
    assert!(open_on.unwrap().ends_with("uid_map"));
    assert_eq!(other.open_error(FIRST_FD + 6), (OpenError::NotADisk, Some("/dev/null".into())));
    assert_eq!(other.open_error(FIRST_FD + 7).0, OpenError::BadDescriptor);
}

/// Simulates PID reuse: the request's UID differs from the UID of the process that now has the PID.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn pid_reused_by_another_user_is_rejected() {
    let dir = public_dir();
    let owned = with_mode(&dir, "owned", UID, 0o600);
    let other = OtherUserProcess::start(&[(&owned, libc::O_RDWR)]);
    let thread = other.0.unsigned_abs();
    for uid in [0, UID + 1] {
        let error =
            DirectFile::open_descriptor(Holder { thread, uid }, FIRST_FD, false, |_| None).unwrap_err();
        assert_eq!(error.error, OpenError::Failed(uo2cb_blockio::Errno::SRCH), "{uid}");
    }
}

/// The calling thread imitates a set-user-ID program: only some of its UIDs equal the UID of this process.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn setuid_caller_counts_as_another_user() {
    let dir = public_dir();
    let disk = with_mode(&dir, "disk", 0, 0o644);
    let own = OwnedFd::from(std::fs::File::open(&disk).unwrap());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // SAFETY: the raw system call changes only this thread, which exits at the end of the closure.
            assert_eq!(unsafe { libc::syscall(libc::SYS_setresuid, UID, -1, -1) }, 0);
            let thread = rustix::thread::gettid().as_raw_nonzero().get().unsigned_abs();
            let error =
                DirectFile::open_descriptor(Holder { thread, uid: 0 }, own.as_raw_fd(), false, |_| None);
            assert_eq!(error.unwrap_err().error, OpenError::NotForWriting);
        });
    });
}

#[test]
fn caller_name_need_not_be_utf8() {
    let dir = tempfile::tempdir().unwrap();
    let (_, file) = file_disk(&dir, "disk", 1 << 16);
    rustix::thread::set_name(c"gr\xc3").unwrap();
    let thread = rustix::thread::gettid().as_raw_nonzero().get().unsigned_abs();
    let caller = Holder { thread, uid: rustix::process::geteuid().as_raw() };
    assert_eq!(
        DirectFile::open_descriptor(caller, file.as_raw_fd(), false, |_| None).unwrap().info().name,
        "disk"
    );
}

#[needs(Unshare)]
#[test]
fn thread_with_unshared_fd_table() {
    Need::Unshare.require();
    let dir = tempfile::tempdir().unwrap();
    let (_, file) = file_disk(&dir, "disk", 1 << 16);

    std::thread::scope(|scope| {
        scope.spawn(|| {
            // SAFETY: the thread's copies of the descriptors are closed exactly once, when it exits.
            assert_eq!(unsafe { libc::unshare(libc::CLONE_FILES) }, 0);
            // SAFETY: `F_DUPFD_CLOEXEC` picks an unused number in this thread's private table.
            let number = unsafe { libc::fcntl(file.as_raw_fd(), libc::F_DUPFD_CLOEXEC, 900) };
            assert!(number >= 900);

            let uid = rustix::process::geteuid().as_raw();
            let thread = rustix::thread::gettid();
            let thread = thread.as_raw_nonzero().get().unsigned_abs();
            let opened = DirectFile::open_descriptor(Holder { thread, uid }, number, false, |_| None);
            assert_eq!(opened.unwrap().info().name, "disk");

            let leader = Holder { thread: std::process::id(), uid };
            let error = DirectFile::open_descriptor(leader, number, false, |_| None).unwrap_err();
            assert_eq!(error.error, OpenError::BadDescriptor);

            // SAFETY: the descriptor was opened above and is not used afterwards.
            drop(unsafe { OwnedFd::from_raw_fd(number) });
        });
    });
}

/// The other user's process keeps redirecting the descriptor to different files. Despite this race,
/// `open_descriptor` must open only a file that the other user has open for writing.
#[test]
#[ignore = "host tier: needs root and loop devices"]
fn swapping_the_descriptor_does_not_bypass_checks() {
    let dir = public_dir();
    let owned = with_mode(&dir, "owned", UID, 0o600);
    let secret = with_mode(&dir, "secret", 0, 0o600);
    let readable = with_mode(&dir, "readable", 0, 0o644);
    let backing = with_mode(&dir, "backing", 0, 0o600);
    let block = loop_device(&backing, 512, &[]);

    let opens: [(&Path, libc::c_int); 6] = [
        (&owned, libc::O_RDWR),
        (&secret, libc::O_PATH),
        (&owned, libc::O_RDWR),
        (&readable, libc::O_RDONLY),
        (&owned, libc::O_RDWR),
        (block.path(), libc::O_PATH),
    ];
    let other = OtherUserProcess::start(&opens);

    let mut opened = 0;
    let mut bad_descriptor = 0;
    let mut read_only = 0;
    let deadline = Instant::now() + Duration::from_secs(60);
    while opened < 2000 || bad_descriptor == 0 || read_only == 0 {
        assert!(Instant::now() < deadline, "{opened} opened, {bad_descriptor} bad, {read_only} read-only");
        match other.open(SWAPPED_FD) {
            Ok(file) => {
                assert_eq!(file.info().name.as_str(), "owned");
                assert_eq!(file.info().kind, Kind::File);
                opened += 1;
            }
            Err(DescriptorError { error: OpenError::BadDescriptor, .. }) => bad_descriptor += 1,
            Err(DescriptorError { error: OpenError::NotForWriting, .. }) => read_only += 1,
            Err(other) => panic!("{other}"),
        }
    }
}
