//! Forks processes, and pauses and kills whole process trees.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};
use std::{fs, io, iter, thread};

use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::process::{Pid, Signal, getpid, kill_process};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use crate::process_handle::ProcessHandle;
use crate::procfs::{field, read_text, stat_field, state_and_parent};

const THREAD_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Converts a number to a `Pid`, if it is in the valid range.
pub fn to_pid(number: u32) -> Option<Pid> {
    number.try_into().ok().and_then(Pid::from_raw)
}

/// Returns the wait status of a process that has exited and is not a child of this one. Before Linux 6.15, the
/// status is available only until the process has been reaped.
pub fn wait_status(process: &ProcessHandle) -> Option<i32> {
    /// The first version of the kernel's `struct pidfd_info`.
    #[repr(C)]
    #[derive(Default)]
    struct PidfdInfo {
        mask: u64,
        cgroup: u64,
        ids: [u32; 11],
        exit_code: i32,
    }
    const PIDFD_GET_INFO: Opcode = opcode::read_write::<PidfdInfo>(0xff, 11);
    const PIDFD_INFO_EXIT: u64 = 1 << 3;
    const STAT_EXIT_CODE: usize = 52;

    // The pidfd has the status only after the process has been reaped, so read /proc first.
    let zombie_status = stat_field(process.pid(), STAT_EXIT_CODE).and_then(|status| status.try_into().ok());

    let mut info = PidfdInfo { mask: PIDFD_INFO_EXIT, ..PidfdInfo::default() };
    // SAFETY: the opcode contains the size of `PidfdInfo`, and all bit patterns are valid for that type.
    let result = unsafe { ioctl(process.identity(), Updater::<PIDFD_GET_INFO, _>::new(&mut info)) };
    if result.is_ok() && info.mask & PIDFD_INFO_EXIT != 0 { Some(info.exit_code) } else { zombie_status }
}

fn all() -> impl Iterator<Item = Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
}

/// Returns the other members of the process group that this process leads.
pub fn rest_of_group() -> HashSet<Pid> {
    const STAT_PROCESS_GROUP: usize = 5;
    let own = getpid();
    all()
        .filter(|pid| *pid != own && stat_field(*pid, STAT_PROCESS_GROUP) == Some(own.as_raw_pid().into()))
        .collect()
}

/// Returns all descendants of `parents`.
pub fn descendants(mut parents: Vec<Pid>) -> HashSet<Pid> {
    let mut children: HashMap<Pid, Vec<Pid>> = HashMap::new();
    for pid in all() {
        let Some((_, parent)) = state_and_parent(format!("/proc/{pid}")) else { continue };
        if let Some(parent) = Pid::from_raw(parent) {
            children.entry(parent).or_default().push(pid);
        }
    }

    let mut descendants = HashSet::new();
    while let Some(parent) = parents.pop() {
        let direct_children = children.remove(&parent).unwrap_or_default();
        descendants.extend(&direct_children);
        parents.extend(direct_children);
    }
    descendants
}

/// Processes that stay paused (SIGSTOP) until this value is dropped. The value holds their handles, because a
/// second search of the process tree would miss a process whose parent has exited.
#[derive(Default)]
pub struct Stopped(Vec<ProcessHandle>);

impl Stopped {
    /// Sends SIGKILL to the processes, and returns their handles.
    pub fn kill(mut self) -> Vec<ProcessHandle> {
        let all = std::mem::take(&mut self.0);
        for process in &all {
            // This fails if the process has just exited.
            let _ = process.signal(Signal::KILL);
        }
        all
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        for process in &self.0 {
            let _ = process.signal(Signal::CONT);
        }
    }
}

/// Pauses all processes that `list` returns. A running process may fork, so `list` is called repeatedly until
/// it returns no new process. A paused process that `list` no longer returns is resumed.
pub fn stop(list: impl Fn() -> HashSet<Pid>) -> Stopped {
    let mut stopped = HashMap::<_, Option<ProcessHandle>>::new();
    loop {
        let now = list();
        let new: Vec<_> = now.iter().filter(|pid| !stopped.contains_key(*pid)).copied().collect();
        if new.is_empty() {
            // Resume the processes that are no longer listed, and return the rest. Use handles, because a
            // paused process can still be killed, and its PID can then be reused.
            let (ours, others): (Vec<_>, Vec<_>) =
                stopped.into_iter().partition(|(pid, _)| now.contains(pid));
            drop(Stopped(others.into_iter().filter_map(|(_, process)| process).collect()));
            return Stopped(ours.into_iter().filter_map(|(_, process)| process).collect());
        }

        for pid in new {
            let process = ProcessHandle::open(pid).ok().flatten();
            if let Some(process) = &process {
                stop_all_threads(process);
            }
            stopped.insert(pid, process);
        }
    }
}

/// The kernel gives a signal for a process to only one thread. If that thread waits for a FUSE request, it cannot act
/// on SIGSTOP, and the other threads keep running. So each thread gets the signal too. SIGCONT discards all copies.
fn stop_all_threads(process: &ProcessHandle) {
    if process.signal(Signal::STOP).is_err() {
        return;
    }

    let pid = process.pid().as_raw_pid();
    for entry in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
        if let Ok(thread) = entry.file_name().to_string_lossy().parse::<libc::pid_t>() {
            // SAFETY: tgkill(2) takes no pointers. It fails if the thread has exited.
            unsafe { libc::syscall(libc::SYS_tgkill, pid, thread, libc::SIGSTOP) };
        }
    }
}

/// Sends a signal to each process, ignoring those that have already exited. Parents get it before their children. A
/// script could otherwise see its child exit, and continue as if it had no signal.
pub fn signal(processes: HashSet<Pid>, signal: Signal) {
    for pid in parents_first(&processes) {
        let _ = kill_process(pid, signal);
    }
}

fn parents_first(processes: &HashSet<Pid>) -> Vec<Pid> {
    let parent = |pid: &Pid| Some((*pid, Pid::from_raw(state_and_parent(format!("/proc/{pid}"))?.1)?));
    let parents: HashMap<_, _> = processes.iter().filter_map(parent).collect();
    // A reused PID could close a cycle.
    let depth =
        |pid: &Pid| iter::successors(Some(pid), |pid| parents.get(pid)).take(processes.len() + 1).count();

    let mut ordered = Vec::from_iter(processes.iter().copied());
    ordered.sort_by_cached_key(depth);
    ordered
}

/// Forks, and returns the child's PID in the parent and `None` in the child. Fails if this process has another
/// thread, which might hold a lock that the child needs.
pub fn fork() -> io::Result<Option<Pid>> {
    check_single_threaded()?;
    // SAFETY: the process has only one thread.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        child => Ok(Pid::from_raw(child)),
    }
}

/// Exits from a forked child without flushing the buffers that it has inherited.
pub fn exit_forked(status: i32) -> ! {
    // SAFETY: _exit(2) takes no pointers.
    unsafe { libc::_exit(status) }
}

/// Fails if this process has another thread. A thread still exists briefly after it has been joined.
pub fn check_single_threaded() -> io::Result<()> {
    let deadline = Instant::now() + THREAD_EXIT_TIMEOUT;
    while !is_single_threaded()? {
        if Instant::now() >= deadline {
            return Err(io::Error::other("cannot fork, because this process has several threads"));
        }
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// A container may deny unshare(2), and /proc does not list a process that has joined a sandbox. So try both.
fn is_single_threaded() -> io::Result<bool> {
    // SAFETY: with `CLONE_THREAD`, the call changes nothing. It only fails if the process has other threads.
    match unsafe { unshare_unsafe(UnshareFlags::from_bits_retain(libc::CLONE_THREAD as u32)) } {
        Ok(()) => Ok(true),
        Err(Errno::INVAL) => Ok(false),
        Err(_) => Ok(field(&read_text("/proc/self/status")?, "Threads") == Some("1")),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::process::Command;

    use uo2cb_test_support::poll::until;

    use super::*;

    #[test]
    fn a_process_with_several_threads_does_not_fork() {
        let result = thread::spawn(fork).join().unwrap();
        assert!(result.unwrap_err().to_string().contains("several threads"));
    }

    #[test]
    fn a_parent_gets_a_signal_before_its_child() {
        let script = r#"[ "$1" = 0 ] && exec sleep 100; sh -c "$0" "$0" $(($1 - 1)); true"#;
        let mut child = Command::new("sh").args(["-c", script, script, "8"]).spawn().unwrap();
        let chain = || descendants(vec![Pid::from_child(&child)]);
        until("all shells have started", || chain().len() == 8);

        let ordered = parents_first(&chain());

        let parent = |pid: &Pid| Pid::from_raw(state_and_parent(format!("/proc/{pid}")).unwrap().1).unwrap();
        let parents: Vec<_> = ordered[1..].iter().map(parent).collect();
        signal(chain(), Signal::KILL);
        child.wait().unwrap();
        assert_eq!(parents, ordered[..7]);
    }

    #[test]
    fn process_that_leaves_the_tree_is_resumed() {
        let mut child = Command::new("sleep").arg("100").spawn().unwrap();
        let pid = Pid::from_child(&child);
        let state = || state_and_parent(format!("/proc/{pid}")).map(|(state, _)| state);

        let is_listed = Cell::new(true);
        let stopped = stop(|| if is_listed.replace(false) { HashSet::from([pid]) } else { HashSet::new() });
        assert!(stopped.0.is_empty());
        until("the process resumes", || state() == Some('S'));

        let stopped = stop(|| HashSet::from([pid]));
        until("the process is stopped", || state() == Some('T'));

        // Dropping `stopped` resumes the process without searching the process tree again.
        drop(stopped);
        until("the process resumes", || state() == Some('S'));

        child.kill().and_then(|()| child.wait()).unwrap();
    }
}
