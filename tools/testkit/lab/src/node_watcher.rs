//! Kills a command of `lab run --no-sandbox` and its descendants when their node exits, as a power loss would.
//!
//! Such a command replaces the `lab run` process, so it needs a separate watcher, which also works after the lab's
//! supervisor has been killed. The supervisor starts and reaps the watcher. The command itself must not be its parent,
//! because it may wait for all its children.

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal};
use rustix::stdio::{stdin, stdout};
use uo2cb_process::daemonize::close_inherited;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree;

use crate::client;

/// Starts the watcher, `uo2cb lab watch-node PID`. Its standard input identifies the node's process, and its
/// standard output the command's.
pub(crate) fn start(node: &ProcessHandle, command: &ProcessHandle) -> io::Result<()> {
    let mut watcher = client::command(Path::new("/"))?;
    watcher.args(["watch-node", &command.pid().to_string()]).process_group(0);
    watcher.stdin(node.identity().try_clone_to_owned()?);
    watcher.stdout(command.identity().try_clone_to_owned()?).stderr(Stdio::null());

    let mut watcher = close_inherited(&mut watcher).spawn()?;
    thread::Builder::new().name("watcher".into()).spawn(move || watcher.wait()).map(drop)
}

/// Runs in the watcher, until the node or the command with the PID `pid` exits.
pub fn watch(pid: Pid) -> io::Result<()> {
    // The node is never signaled, so its PID does not matter.
    let node = ProcessHandle::from_identity(pid, stdin().try_clone_to_owned()?)?;
    let command = ProcessHandle::from_identity(pid, stdout().try_clone_to_owned()?)?;
    while !node.has_exited(Duration::ZERO) && !command.has_exited(Duration::ZERO) {
        let mut fds = [PollFd::new(&node, PollFlags::IN), PollFd::new(&command, PollFlags::IN)];
        retry_on_intr(|| poll(&mut fds, None))?;
    }

    // Send SIGSTOP first. A stopped command cannot fork, and cannot exit and free its PID during the search
    // for its descendants.
    if !command.has_exited(Duration::ZERO) && command.signal(Signal::STOP).is_ok() {
        let descendants = process_tree::stop(|| process_tree::descendants(vec![pid]));
        let _ = command.signal(Signal::KILL);
        descendants.kill();
    }
    Ok(())
}
