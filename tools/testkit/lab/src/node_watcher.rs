//! Kills a command of `lab run --no-sandbox` and its descendants when their node exits, as a power loss would.
//!
//! Such a command replaces the `lab run` process, so it needs a separate watcher, which also works after the lab's
//! supervisor has been killed. The supervisor starts and reaps the watcher. The command itself must not be its parent,
//! because it may wait for all its children.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::thread;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, pidfd_send_signal};
use rustix::stdio::{stdin, stdout};
use uo2cb_process::daemonize::close_inherited;
use uo2cb_sys::process_tree;

use crate::client;

/// Starts the watcher, `uo2cb lab watch-node PID`. Its standard input is the node's pidfd, and its standard output
/// is the command's.
pub(crate) fn start(node: &OwnedFd, command: &OwnedFd, pid: Pid) -> io::Result<()> {
    let mut watcher = client::command(Path::new("/"))?;
    watcher.args(["watch-node", &pid.to_string()]).process_group(0);
    watcher.stdin(node.try_clone()?).stdout(command.try_clone()?).stderr(Stdio::null());

    let mut watcher = close_inherited(&mut watcher).spawn()?;
    thread::Builder::new().name("watcher".into()).spawn(move || watcher.wait()).map(drop)
}

/// Runs in the watcher, until the node or the command with the PID `pid` exits.
pub fn watch(pid: Pid) -> io::Result<()> {
    let (node, command) = (stdin(), stdout());
    let mut fds = [PollFd::new(&node, PollFlags::IN), PollFd::new(&command, PollFlags::IN)];
    retry_on_intr(|| poll(&mut fds, None))?;

    // Send SIGSTOP first. A stopped command cannot fork, and cannot exit and free its PID during the search
    // for its descendants.
    if fds[1].revents().is_empty() && pidfd_send_signal(command, Signal::STOP).is_ok() {
        let descendants = process_tree::stop(|| process_tree::descendants(vec![pid]));
        let _ = pidfd_send_signal(command, Signal::KILL);
        descendants.kill();
    }
    Ok(())
}
