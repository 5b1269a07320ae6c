//! Mounts and unmounts through fusermount3, the setuid helper for unprivileged users. Every wait for it has a
//! timeout.

use std::io::{self, IoSliceMut, Read};
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use uo2cb_sys::error::name_task_limit;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::hang_detection::{self, WaitTarget};
use uo2cb_sys::which;

use super::{MountSpec, Options};

const FUSERMOUNT_TIMEOUT: Duration = Duration::from_secs(10);
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the path of fusermount3 or fusermount, if one is installed. One with the setuid bit is preferred, because
/// package managers such as conda install copies without it. `FUSERMOUNT_PATH` overrides the search.
pub fn fusermount() -> Option<PathBuf> {
    if let Some(path) = env::var_os("FUSERMOUNT_PATH") {
        return Some(path.into());
    }
    let installed = || ["fusermount3", "fusermount"].into_iter().flat_map(which::find_all);
    installed().find(|program| is_setuid(program)).or_else(|| installed().next())
}

fn is_setuid(program: &Path) -> bool {
    program.metadata().is_ok_and(|found| found.mode() & libc::S_ISUID != 0)
}

fn helper_command() -> io::Result<Command> {
    let mut command = Command::new(fusermount().ok_or_else(|| io::Error::other("fusermount3 not found"))?);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    Ok(command)
}

/// Runs fusermount3 to open a FUSE connection and mount it on `dir`.
///
/// The caller must check where the mount was created. fusermount3 starts in `dir` but mounts by path, and
/// that path may lead elsewhere by then.
///
/// fusermount3 inherits `dir`, so a lock on it lasts until the mount exists, even if this process is killed.
pub(super) fn attach(dir: BorrowedFd<'_>, spec: MountSpec, options: &Options) -> io::Result<OwnedFd> {
    let mut command = helper_command()?;
    let (theirs, ours) = UnixStream::pair()?;

    let MountSpec { source, subtype, noexec } = spec;
    let mut mount_options = format!("fsname={source},subtype={subtype},default_permissions");
    if options.allow_other {
        mount_options += ",allow_other";
    }
    if noexec {
        mount_options += ",noexec";
    }
    command.args(["-o", &mount_options, "--", "."]).env("_FUSE_COMMFD", theirs.as_raw_fd().to_string());

    let dir = dir.as_raw_fd();
    let socket = theirs.as_raw_fd();
    let prepare = move || {
        // SAFETY: both descriptors stay open until the helper has been spawned.
        if unsafe {
            libc::fchdir(dir) != 0 || [dir, socket].iter().any(|fd| libc::fcntl(*fd, libc::F_SETFD, 0) != 0)
        } {
            return Err(io::Error::last_os_error());
        }
        Ok(())
    };
    // SAFETY: between fork and exec, the closure makes three system calls and allocates nothing.
    unsafe { command.pre_exec(prepare) };

    let begin = Instant::now();
    let mut child = command.spawn().map_err(name_task_limit)?;
    drop(theirs);

    let receive = |time| match ours.set_read_timeout(Some(time)).and_then(|()| receive_descriptor(&ours)) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
        received => Some(received),
    };
    let received = hang_detection::wait(FUSERMOUNT_TIMEOUT, &WaitTarget::Process(child.id()), receive)
        .unwrap_or_else(|| Err(timeout_error()))
        .and_then(|fuse| {
            fuse.ok_or_else(|| io::Error::other("fusermount3 did not return a FUSE file descriptor"))
        });

    // Close the socket, so that fusermount3 does not wait for this process.
    drop(ours);
    wait_for_helper(&mut child, FUSERMOUNT_TIMEOUT.saturating_sub(begin.elapsed()))?;
    received
}

fn timeout_error() -> io::Error {
    let message = format!("fusermount3 did not exit within {} s", FUSERMOUNT_TIMEOUT.as_secs());
    io::Error::new(io::ErrorKind::TimedOut, message)
}

/// Lazily unmounts this user's mount at `point`, even if it is in use.
pub(super) fn detach(point: &Path) -> io::Result<()> {
    let mut command = helper_command()?;
    command.args(["-u", "-z", "--"]).arg(point);
    wait_for_helper(&mut command.spawn()?, FUSERMOUNT_TIMEOUT)
}

/// Waits for fusermount3 to exit, and kills it if the timeout expires. If fusermount3 fails, the error
/// contains its message.
fn wait_for_helper(child: &mut Child, timeout: Duration) -> io::Result<()> {
    let awaited = WaitTarget::Process(child.id());
    let Some(status) = hang_detection::wait(timeout, &awaited, |time| wait_timeout(child, time)) else {
        let _ = child.kill();
        // Reap fusermount3 to avoid a zombie. SIGKILL terminates it even if it is stopped, but not during
        // uninterruptible I/O, so the wait needs a timeout.
        let _ = wait_timeout(child, KILL_TIMEOUT);
        return Err(timeout_error());
    };

    let status = status?;
    if status.success() {
        return Ok(());
    }

    let mut stderr = Vec::new();
    if let Some(error) = child.stderr.take() {
        // fusermount3 has exited, so all its output is in the pipe. Do not block until EOF, because a child
        // of fusermount3 may keep the pipe open.
        if fcntl_setfl(&error, OFlags::NONBLOCK).is_ok() {
            let _ = error.take(4096).read_to_end(&mut stderr);
        }
    }

    let stderr = String::from_utf8_lossy(&stderr);
    let stderr = stderr.trim();
    let message = if stderr.is_empty() { format!("fusermount3: {status}") } else { with_hint(stderr) };
    Err(io::Error::other(message))
}

fn wait_timeout(child: &mut Child, timeout: Duration) -> Option<io::Result<ExitStatus>> {
    let begin = Instant::now();
    loop {
        match child.try_wait().transpose() {
            None if begin.elapsed() < timeout => thread::sleep(Duration::from_millis(2)),
            result => return result,
        }
    }
}

fn is_traced() -> bool {
    let status = uo2cb_sys::procfs::read_text("/proc/thread-self/status").unwrap_or_default();
    uo2cb_sys::procfs::field(&status, "TracerPid").is_some_and(|pid| pid != "0")
}

/// Turns the output of fusermount3 into one line, and adds the remedy if the output does not name it.
fn with_hint(output: &str) -> String {
    let uid = rustix::process::getuid().as_raw();
    // Each line begins with the program's path.
    let lines = output.lines().map(|line| line.split_once("fusermount3: ").map_or(line, |(_, rest)| rest));
    let message = lines.collect::<Vec<_>>().join("; ");

    let lacks_privilege = uid != 0 && message.contains("Operation not permitted");
    let hint: &str = if message.contains("could not determine username") {
        &format!("add an entry for uid {uid} to /etc/passwd, or use `uo2cb run`")
    } else if message.contains("user has no write access to mountpoint") {
        &format!("choose a directory that uid {uid} can write to, or change its mode")
    } else if message.contains("not owned by user") {
        &format!("a world-writable mount point must be owned by uid {uid}, so create your own directory")
    } else if message.contains("failed to open /etc/mtab") {
        "unmounting requires this file, so run `ln -s /proc/self/mounts /etc/mtab` as root"
    } else if message.contains("mounting over filesystem type") {
        "choose a directory on a disk file system or under /tmp"
    } else if let Some(program) = fusermount().filter(|program| lacks_privilege && !is_setuid(program)) {
        &format!(
            "{} lacks the setuid bit, so install your distribution's package fuse3",
            escape_path(&program)
        )
    } else if message.contains("mount failed: Operation not permitted") && uid != 0 && is_traced() {
        "a tracer such as `strace -f` disables its setuid bit, so attach the tracer after the mount, or trace `uo2cb run`"
    } else if message.contains("mount failed: Operation not permitted") {
        "start the container with --cap-add SYS_ADMIN --security-opt apparmor=unconfined, or use `uo2cb run`"
    } else if message.contains("mount failed: Permission denied") {
        "AppArmor may restrict where fusermount3 mounts, so choose a directory below your home directory or /tmp"
    } else {
        return format!("fusermount3: {message}");
    };
    format!("fusermount3: {message}; {hint}")
}

/// Receives a file descriptor over a Unix socket (`SCM_RIGHTS`). Returns `None` at EOF or if the message
/// carries no descriptor.
pub fn receive_descriptor(socket: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let mut byte = [0];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    rustix::io::retry_on_intr(|| {
        let mut into = [IoSliceMut::new(&mut byte)];
        recvmsg(socket, &mut into, &mut control, RecvFlags::CMSG_CLOEXEC)
    })?;
    Ok(control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    }))
}
