//! The hidden `uo2cb lab watch-node` command. See [`uo2cb_lab::node_watcher`].

use clap::Args;
use uo2cb_lab::node_watcher;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_tree::to_pid;

/// Kill a --no-sandbox command when its node exits
#[derive(Args)]
pub(crate) struct WatchNode {
    /// The PID of the command
    pid: u32,
}

impl WatchNode {
    pub(super) fn run(&self) -> Result<(), CommandError> {
        let pid = to_pid(self.pid).ok_or_else(|| CommandError::usage(format!("invalid PID {}", self.pid)))?;
        node_watcher::watch(pid).map_err(|error| CommandError::new(format!("cannot watch the node: {error}")))
    }
}
