//! Finds, inspects and signals processes on the host.

use std::cmp::Reverse;
use std::fs;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};

use uo2cb_test_support::poll::{until, until_some};

/// Kills the child when dropped, so that a failed test leaves nothing running.
pub struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Makes the command call setsid(2).
///
/// Gives a foreground daemon the share of the CPU that a background daemon has (autogroup in sched(7)). In the session
/// of the tests, it would compete with all of them for one share, and could miss the deadline of its fence.
pub fn start_in_new_session(command: &mut Command) {
    // SAFETY: between fork and exec, the closure only makes one system call.
    unsafe { command.pre_exec(|| Ok(rustix::process::setsid().map(drop)?)) };
}

/// Like [`Child::wait`], but with a timeout.
#[track_caller]
pub fn wait_for_exit(child: &mut Child) -> ExitStatus {
    until_some("the process has exited", || child.try_wait().unwrap())
}

pub fn all() -> impl Iterator<Item = i32> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    all.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

pub fn cmdline(pid: i32) -> String {
    let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    super::text(&line).replace('\0', " ")
}

/// Whether the environment of a process contains `variable`, which has the form `NAME=value`.
pub fn has_variable(pid: i32, variable: &str) -> bool {
    let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
    environment.split(|byte| *byte == 0).any(|entry| entry == variable.as_bytes())
}

/// The processes that have `marker` in their environment, in the order in which they started.
pub fn marked(marker: &str) -> Vec<i32> {
    let mut marked: Vec<_> = all().filter(|pid| has_variable(*pid, marker)).collect();

    let read = |name: &str| fs::read_to_string(format!("/proc/{name}")).unwrap();
    let last_number = |text: String| text.split_whitespace().last().unwrap().parse::<i32>().unwrap();
    let newest = last_number(read("loadavg"));
    let pid_max = last_number(read("sys/kernel/pid_max"));

    marked.sort_by_cached_key(|pid| start_order(start_time(*pid), *pid, newest, pid_max));
    marked
}

/// A key that sorts processes by their start. PIDs wrap around at `pid_max`, and start times have the
/// resolution of a clock tick, so neither is enough alone. `newest` is the PID that was allocated last.
fn start_order(start_time: u64, pid: i32, newest: i32, pid_max: i32) -> (u64, Reverse<i32>) {
    (start_time, Reverse((newest - pid).rem_euclid(pid_max)))
}

/// The start time in clock ticks. A process that has exited gets `u64::MAX`, so that it sorts last.
fn start_time(pid: i32) -> u64 {
    stat(&pid.to_string()).and_then(|stat| stat.split(' ').nth(19)?.parse().ok()).unwrap_or(u64::MAX)
}

#[test]
fn start_order_survives_pid_wraparound() {
    let mut processes = [(8, 301), (7, 300), (7, 32_767), (6, 32_760)];
    processes.sort_by_key(|(start_time, pid)| start_order(*start_time, *pid, 305, 32_768));
    assert_eq!(processes.map(|(_, pid)| pid), [32_760, 32_767, 300, 301]);
}

/// The fields of `/proc/<path>/stat` after the command name: state, parent, process group, session and so on.
fn stat(path: &str) -> Option<String> {
    let stat = fs::read_to_string(format!("/proc/{path}/stat")).ok()?;
    stat.rsplit(") ").next().map(str::to_owned)
}

pub fn state(pid: i32) -> Option<char> {
    stat(&pid.to_string())?.chars().next()
}

pub fn session(pid: i32) -> Option<i32> {
    stat(&pid.to_string())?.split(' ').nth(3)?.parse().ok()
}

/// Sends `signal` to a process. After SIGSTOP, waits until all its threads have stopped, which can take a
/// while on a busy host.
pub fn kill(pid: i32, signal: i32) {
    // SAFETY: kill takes no pointers.
    assert_eq!(unsafe { libc::kill(pid, signal) }, 0);
    if signal == libc::SIGSTOP {
        until("all threads have stopped", || {
            let mut threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
            threads.all(|thread| {
                let stat = stat(&format!("{pid}/task/{}", thread.file_name().to_string_lossy()));
                !stat.is_some_and(|stat| stat.starts_with(['R', 'S']))
            })
        });
    }
}

pub fn kill_if_running(pid: i32) {
    // SAFETY: kill(2) takes no pointers.
    unsafe { libc::kill(pid, libc::SIGKILL) };
}

/// A zombie counts as terminated.
pub fn has_terminated(pid: i32) -> bool {
    // A process whose main thread has exited is shown as a zombie even while its other threads still run.
    let threads = fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
    threads <= 1 && stat(&pid.to_string()).is_none_or(|stat| stat.starts_with('Z'))
}

#[track_caller]
pub fn wait_for_termination(pid: i32) {
    until("the process has exited", || has_terminated(pid));
}

#[track_caller]
pub fn kill_and_wait(pid: i32, signal: i32) {
    kill(pid, signal);
    wait_for_termination(pid);
}

/// Makes child processes start with the default action for SIGHUP, SIGINT and SIGQUIT.
///
/// A shell's background jobs ignore SIGINT and SIGQUIT, and nohup(1) ignores SIGHUP. Children inherit ignored
/// signals, but execve(2) resets a handled signal to its default action. This function therefore installs an
/// empty handler for each of the three signals that is ignored.
pub fn restore_signals_in_children() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        let status = fs::read_to_string("/proc/self/status").unwrap();
        let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap();
        let ignored = u64::from_str_radix(ignored.trim(), 16).unwrap();
        for signal in [libc::SIGHUP, libc::SIGINT, libc::SIGQUIT] {
            if ignored & (1 << (signal - 1)) != 0 {
                signal_hook::flag::register(signal, std::sync::Arc::default()).unwrap();
            }
        }
    });
}

/// Keeps a process from opening any further file.
pub fn exhaust_descriptors(pid: i32) {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};

    // The standard streams always fill this limit. It is not zero, because poll(2) rejects more descriptors than that.
    let limit = Some(3);
    prlimit(Pid::from_raw(pid), Resource::Nofile, Rlimit { current: limit, maximum: limit }).unwrap();
}
