//! Reads process information from /proc, and checks whether /proc belongs to this PID namespace.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};

use rustix::fs::{CWD, Mode, OFlags, PROC_SUPER_MAGIC, fstatfs, openat};
use rustix::io::Errno;
use rustix::process::{Pid, getpid, test_kill_process};

/// Reads a file in /proc and replaces invalid UTF-8. Process names and paths may contain any bytes, and the kernel
/// cuts a long name even in the middle of a character.
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    // These files report the size 0, so `fs::read` would start with reads of 32 bytes. `take` saves the system
    // calls with which `File` asks for the size.
    let mut text = Vec::with_capacity(4096);
    File::open(path)?.take(u64::MAX).read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// Returns the value of the field `name` in a file such as /proc/PID/status.
#[must_use]
pub fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

/// Returns the hexadecimal capability or signal mask in the field `name`.
#[must_use]
pub fn set(text: &str, name: &str) -> Option<u64> {
    u64::from_str_radix(field(text, name)?, 16).ok()
}

/// The signal sets in /proc/TID/status. [`signal_bit`] gives a signal's bit in them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SignalSets {
    /// The pending signals that were sent to the thread itself.
    pub thread_pending: u64,
    /// The pending signals that any thread of the process may take.
    pub process_pending: u64,
    /// The thread's signal mask.
    pub blocked: u64,
    /// The signals that have a handler.
    pub caught: u64,
    /// The signals whose delivery does nothing, because of `SIG_IGN` or by default.
    pub ignored: u64,
}

/// Returns the set that contains only `signal`.
#[must_use]
pub const fn signal_bit(signal: i32) -> u64 {
    1 << (signal - 1)
}

/// The signals that stop a process by default.
pub const STOP_SIGNALS: u64 = signal_bit(libc::SIGSTOP)
    | signal_bit(libc::SIGTSTP)
    | signal_bit(libc::SIGTTIN)
    | signal_bit(libc::SIGTTOU);
const IGNORED_BY_DEFAULT: u64 = signal_bit(libc::SIGCHLD)
    | signal_bit(libc::SIGCONT)
    | signal_bit(libc::SIGURG)
    | signal_bit(libc::SIGWINCH);

impl SignalSets {
    /// A set that `status` lacks is empty.
    #[must_use]
    pub fn parse(status: &str) -> Self {
        let signals = |name| set(status, name).unwrap_or_default();
        let caught = signals("SigCgt");
        Self {
            thread_pending: signals("SigPnd"),
            process_pending: signals("ShdPnd"),
            blocked: signals("SigBlk"),
            caught,
            ignored: signals("SigIgn") | (IGNORED_BY_DEFAULT & !caught),
        }
    }

    /// Whether a pending signal will terminate the thread as soon as it leaves the kernel. Linux turns such a signal
    /// into SIGKILL when it is sent, but not for a traced process.
    #[must_use]
    pub fn is_dying(&self) -> bool {
        let harmless = self.blocked | self.ignored | self.caught | STOP_SIGNALS;
        (self.thread_pending | self.process_pending) & !harmless != 0
    }
}

/// The system call in which a thread sleeps.
#[derive(Clone, Copy, Debug)]
pub struct SleepingCall {
    /// The number of the call, which depends on the program's architecture.
    pub number: libc::c_long,
    /// The registers that hold the arguments.
    pub args: [u64; 6],
    /// The thread's stack pointer in user space.
    pub stack_pointer: u64,
}

impl SleepingCall {
    /// Parses /proc/TID/syscall. Returns `None` if the thread is running, or is not in a call.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split_whitespace();
        let number = words.next()?.parse().ok()?;
        let mut register = || u64::from_str_radix(words.next()?.strip_prefix("0x")?, 16).ok();

        let mut args = [0; 6];
        for arg in &mut args {
            *arg = register()?;
        }
        Some(Self { number, args, stack_pointer: register()? })
    }
}

/// Returns whether a process or thread has this effective capability in its own user namespace. `process` is
/// a PID, a thread ID or "self".
pub fn is_capable(process: impl Display, capability: u32) -> bool {
    let status = read_text(format!("/proc/{process}/status")).unwrap_or_default();
    set(&status, "CapEff").is_some_and(|caps| caps >> capability & 1 == 1)
}

/// Returns a path to an open file, for the system calls that take no descriptor or refuse an `O_PATH` descriptor.
/// The path is valid only while `fd` stays open.
pub fn fd_path(fd: &impl AsFd) -> PathBuf {
    format!("/proc/self/fd/{}", fd.as_fd().as_raw_fd()).into()
}

/// Returns whether this process is in the initial user namespace, which maps every UID to itself.
#[must_use]
pub fn in_initial_user_namespace() -> bool {
    read_text("/proc/self/uid_map").is_ok_and(|map| map.split_whitespace().eq(["0", "0", "4294967295"]))
}

/// Returns the state letter and the parent PID of a process or thread, given its directory in /proc.
pub fn state_and_parent(dir: impl AsRef<Path>) -> Option<(char, i32)> {
    let stat = read_text(dir.as_ref().join("stat")).ok()?;
    // These fields follow the command name, which may itself contain parentheses.
    let mut fields = stat.rsplit(')').next()?.split_whitespace();
    Some((fields.next()?.chars().next()?, fields.next()?.parse().ok()?))
}

/// Returns a numeric field of /proc/PID/stat. The fields are numbered as in proc(5). `process` is a PID or "self".
#[must_use]
pub fn stat_field(process: impl Display, number: usize) -> Option<i64> {
    let stat = read_text(format!("/proc/{process}/stat")).ok()?;
    parse_stat_field(&stat, number)?.parse().ok()
}

pub(crate) fn parse_stat_field(stat: &str, number: usize) -> Option<&str> {
    stat.rsplit(')').next()?.split_whitespace().nth(number.checked_sub(3)?)
}

/// Returns the children of a process's main thread.
pub fn children(pid: impl Display) -> Option<Vec<u32>> {
    let list = read_text(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    Some(list.split_whitespace().filter_map(|child| child.parse().ok()).collect())
}

/// Returns whether a process has not called execve(2) since it was forked.
#[must_use]
pub fn is_fork_without_exec(pid: Pid) -> bool {
    const FLAGS_FIELD: usize = 9;
    const PF_FORKNOEXEC: i64 = 0x40;
    stat_field(pid, FLAGS_FIELD).is_some_and(|flags| flags & PF_FORKNOEXEC != 0)
}

/// Returns the name (`comm`) of a process or thread. It is the program's name unless the thread has changed
/// it.
#[must_use]
pub fn name(pid: u32) -> Option<Vec<u8>> {
    let name = fs::read(format!("/proc/{pid}/comm")).ok()?;
    Some(name.strip_suffix(b"\n").unwrap_or(&name).to_vec())
}

/// Returns whether /proc belongs to the PID namespace of this process. After `unshare --pid` without
/// `--mount-proc`, it does not. A PID from this namespace then refers to an unrelated process in /proc.
///
/// Also returns false if descriptors or memory have run out. [`try_proc_is_own`] tells the two cases apart.
#[must_use]
pub fn proc_is_own() -> bool {
    try_proc_is_own() == Ok(true)
}

/// Like [`proc_is_own`], but fails if descriptors or memory have run out.
pub fn try_proc_is_own() -> rustix::io::Result<bool> {
    match openat(CWD, "/proc", OFlags::PATH | OFlags::CLOEXEC, Mode::empty()) {
        Ok(proc) => try_is_own(proc),
        Err(errno) => false_unless_exhausted(errno),
    }
}

/// Like [`try_proc_is_own`], for a given /proc.
pub fn try_is_own(proc: impl AsFd) -> rustix::io::Result<bool> {
    let is_proc = is_proc(&proc) == Ok(true);
    let status = match read(proc, "self/status") {
        Ok(status) => status,
        Err(errno) => return false_unless_exhausted(errno),
    };
    let status = String::from_utf8_lossy(&status);

    // `NSpid` lists one PID per namespace, from the namespace of /proc down to that of the process. If it
    // lists only one PID, /proc belongs to the process's own namespace.
    let pids = field(&status, "NSpid").or_else(|| field(&status, "Pid"));
    Ok(is_proc && pids == Some(&getpid().as_raw_nonzero().to_string()))
}

fn false_unless_exhausted(errno: Errno) -> rustix::io::Result<bool> {
    if matches!(errno, Errno::MFILE | Errno::NFILE | Errno::NOMEM) { Err(errno) } else { Ok(false) }
}

pub(crate) fn is_proc(fd: impl AsFd) -> rustix::io::Result<bool> {
    Ok(fstatfs(fd)?.f_type == PROC_SUPER_MAGIC)
}

/// Returns whether the thread has exited. This uses kill(2), because `hidepid` can hide a live thread in
/// /proc.
#[must_use]
pub fn is_gone(thread: u32) -> bool {
    let thread = i32::try_from(thread).ok().and_then(Pid::from_raw);
    thread.is_none_or(|thread| test_kill_process(thread) == Err(Errno::SRCH))
}

/// Reads a file relative to an open /proc directory.
pub fn read(proc: impl AsFd, path: &str) -> rustix::io::Result<Vec<u8>> {
    let fd = openat(proc, path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
    let mut text = Vec::new();
    File::from(fd)
        .read_to_end(&mut text)
        .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
    Ok(text)
}

/// The ID of the mount that a descriptor is on, as in mountinfo.
pub(crate) fn mount_id(fd: impl AsFd) -> io::Result<u64> {
    let text = fs::read_to_string(format!("/proc/self/fdinfo/{}", fd.as_fd().as_raw_fd()))?;
    field(&text, "mnt_id")
        .and_then(|id| id.parse().ok())
        .ok_or_else(|| io::Error::other("/proc/self/fdinfo has no mnt_id"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_name_need_not_be_utf8() {
        rustix::thread::set_name(c"gr\xc3").unwrap();
        let parent = rustix::process::getppid().map_or(0, |pid| pid.as_raw_nonzero().get());
        assert_eq!(state_and_parent("/proc/thread-self"), Some(('R', parent)));
    }
}
