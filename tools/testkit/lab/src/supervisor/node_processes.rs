//! Tracks the processes that `uo2cb lab run` has started on a node. They are paused and killed together with
//! the node, as on a real host.

use std::collections::HashSet;
use std::os::unix::net::UnixStream;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, Signal};
use uo2cb_control::peer_pid;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree::{self, Stopped};
use uo2cb_sys::procfs::{self, state_and_parent};

use crate::node_watcher;

#[derive(Default)]
pub(super) struct NodeProcesses {
    all: Vec<NodeProcess>,
    /// Guards that keep the processes paused. Dropping a guard resumes its processes.
    stopped: Vec<Stopped>,
}

struct NodeProcess {
    handle: ProcessHandle,
    /// Whether this process is the user's command itself (`lab run --no-sandbox`). If not, the process stays
    /// outside the sandbox and waits for the command. Such a waiting process is never paused.
    plain: bool,
}

impl NodeProcess {
    fn is_running(&self) -> bool {
        !self.handle.has_exited(Duration::ZERO)
    }
}

impl NodeProcesses {
    /// Attaches the client's process to the node. The process stays attached across execve(2). `plain` is
    /// true if the process becomes the user's command itself (`lab run --no-sandbox`). `node` is the node's daemon.
    pub(super) fn attach(
        &mut self,
        client: &UnixStream,
        plain: bool,
        node: &ProcessHandle,
    ) -> io::Result<()> {
        self.all.retain(NodeProcess::is_running);
        let pid = peer_pid(client).and_then(process_tree::to_pid).ok_or(io::ErrorKind::NotFound)?;
        let handle = ProcessHandle::open_existing(pid)?;
        if plain {
            node_watcher::start(node, &handle)?;
        }
        self.all.push(NodeProcess { handle, plain });
        Ok(())
    }

    /// Attaches the process that holds the node's sandbox.
    pub(super) fn attach_holder(&mut self, handle: ProcessHandle) {
        self.all.push(NodeProcess { handle, plain: false });
    }

    /// Whether `pid` is an attached process or a descendant of one.
    pub(super) fn contains(&self, pid: Pid) -> bool {
        let parent =
            |pid: &Pid| Pid::from_raw(state_and_parent(format!("/proc/{}", pid.as_raw_nonzero()))?.1);
        std::iter::successors(Some(pid), parent)
            .any(|pid| self.all.iter().any(|process| process.handle.pid() == pid))
    }

    pub(super) fn kill(&mut self) {
        // Stop all processes first, so that none of them can fork while they are being killed.
        let stopped = process_tree::stop(|| self.all_pids());
        for process in self.all.drain(..) {
            // A waiting process reaps its killed children, and then kills itself.
            if process.plain
                || procfs::children(process.handle.pid()).is_none_or(|children| children.is_empty())
            {
                let _ = process.handle.signal(Signal::KILL);
            }
        }
        stopped.kill();
        self.resume();
    }

    pub(super) fn pause(&mut self) {
        let stopped = process_tree::stop(|| self.all_pids());
        self.stopped.push(stopped);
    }

    pub(super) fn resume(&mut self) {
        self.stopped.clear();
    }

    /// The running processes of the user, without those that maintain the sandboxes. Those are forks of a `lab run`
    /// that have executed no program.
    pub(super) fn commands(&self) -> HashSet<Pid> {
        let program = |pid: Pid| fs::read_link(format!("/proc/{pid}/exe")).ok();
        let waiting = self.all.iter().filter(|process| !process.plain);
        let own_programs: HashSet<_> = waiting.map(|process| program(process.handle.pid())).collect();

        let mut all = self.all_pids();
        all.retain(|pid| {
            let is_helper = procfs::is_fork_without_exec(*pid)
                && program(*pid).is_none_or(|program| own_programs.contains(&Some(program)));
            !is_helper && state_and_parent(format!("/proc/{pid}")).is_some_and(|(state, _)| state != 'Z')
        });
        all
    }

    /// Returns the PIDs of the user's commands and their descendants. Omits the `lab run` processes that only
    /// wait for a command.
    fn all_pids(&self) -> HashSet<Pid> {
        let running: Vec<_> = self.all.iter().filter(|process| process.is_running()).collect();
        if running.is_empty() {
            return HashSet::new();
        }
        let mut all = process_tree::descendants(running.iter().map(|process| process.handle.pid()).collect());
        all.extend(running.iter().filter(|process| process.plain).map(|process| process.handle.pid()));
        all
    }
}
