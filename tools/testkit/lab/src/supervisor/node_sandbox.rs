//! Starts the sandbox that all commands of a node enter, when the first of them needs it.
//!
//! `uo2cb lab run NODE --hold` holds the sandbox until the node's daemon exits. If the sandbox ends earlier, all the
//! node's processes are gone, so the node goes down too.

use std::io::{self, BufRead, BufReader};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rustix::process::{Pid, setsid};
use uo2cb_process::daemonize::close_inherited;
use uo2cb_process::spawn;
use uo2cb_protocol::host_name;
use uo2cb_sandbox::namespaces::node_root;
use uo2cb_sys::process_handle::ProcessHandle;

use crate::client::{self, CommandFailure};

/// Gets the PID of the sandbox's init, or the reason why there is no sandbox.
pub(super) type WhenReady = Box<dyn FnOnce(Result<Option<u32>, String>) + Send>;

/// The mount namespace that keeps a node's files through its boots. The first sandbox creates it.
#[derive(Clone, Default)]
pub(super) struct NodeRoot(Arc<OnceLock<OwnedFd>>);

impl NodeRoot {
    pub(super) fn descriptor(&self) -> io::Result<RawFd> {
        if let Some(root) = self.0.get() {
            return Ok(root.as_raw_fd());
        }
        let root = node_root::create()?;
        Ok(self.0.get_or_init(|| root).as_raw_fd())
    }
}

#[derive(Default)]
pub(super) struct NodeSandbox(Arc<Mutex<State>>);

#[derive(Default)]
enum State {
    #[default]
    Absent,
    Starting {
        holder: Pid,
        waiters: Vec<WhenReady>,
    },
    Ready {
        init: u32,
    },
}

impl NodeSandbox {
    pub(super) fn is_being_created_by(&self, process: Pid) -> bool {
        matches!(*self.0.lock(), State::Starting { holder, .. } if holder == process)
    }

    /// Starts the holder and returns it, unless there is one. `on_exit` is called when a finished sandbox ends.
    pub(super) fn start(
        &self,
        lab: &Path,
        node: u8,
        on_exit: impl FnOnce() + Send + 'static,
    ) -> io::Result<Option<ProcessHandle>> {
        let mut state = self.0.lock();
        if !matches!(*state, State::Absent) {
            return Ok(None);
        }

        let mut command = client::command(lab)?;
        command.args(["run", &host_name(node), "--hold"]).current_dir("/");
        close_inherited(&mut command).stdout(Stdio::piped()).stderr(Stdio::piped());
        // SAFETY: between fork and exec, the closure only makes one system call.
        unsafe { command.pre_exec(|| Ok(setsid().map(drop)?)) };
        let child = command.spawn()?;
        let holder = ProcessHandle::of_child(&child)?;

        let shared = Arc::clone(&self.0);
        spawn("sandbox", move || watch(child, &shared, on_exit))
            .map_err(|error| io::Error::other(error.message))?;
        *state = State::Starting { holder: holder.pid(), waiters: Vec::new() };
        Ok(Some(holder))
    }

    pub(super) fn when_ready(&self, then: WhenReady) {
        match &mut *self.0.lock() {
            State::Absent => then(Err("the node's sandbox has just failed to start; try again".into())),
            State::Starting { waiters, .. } => waiters.push(then),
            State::Ready { init } => then(Ok(Some(*init))),
        }
    }
}

/// Reports the start of the sandbox to the waiters, and then waits for its end.
fn watch(mut holder: Child, state: &Mutex<State>, on_exit: impl FnOnce()) {
    let finish = |result: Result<u32, String>| {
        let next = result.as_ref().map_or(State::Absent, |&init| State::Ready { init });
        if let State::Starting { waiters, .. } = std::mem::replace(&mut *state.lock(), next) {
            waiters.into_iter().for_each(|waiter| waiter(result.clone().map(Some)));
        }
    };

    let line = holder.stdout.take().and_then(|output| BufReader::new(output).lines().next()?.ok());
    if let Some(init) = line.and_then(|line| line.parse().ok()) {
        finish(Ok(init));
        drop(holder.stderr.take());
        let _ = holder.wait();
        return on_exit();
    }

    finish(Err(match holder.wait_with_output().map(CommandFailure::from) {
        Ok(failure) if failure.message().is_empty() => {
            format!("the node's sandbox did not start: {}", failure.status)
        }
        Ok(failure) => failure.message().into(),
        Err(error) => error.to_string(),
    }));
}
