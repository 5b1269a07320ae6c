//! `uo2cb reset`: returns a node, and its sandbox if it has one, to the state in which it was started.

use clap::Args;
use uo2cb::control::choose;
use uo2cb_sandbox::reset::{InitialState, own_node};
use uo2cb_sys::error::CommandError;

use crate::cli::common_args::NodeSelector;

/// Return a node to the state in which it was started
///
/// Stops the node's heartbeats, ends holds, watches and blocked calls, and restores its tree, settings and
/// faults. Inside `uo2cb run`, it also restores /etc/ocfs2, /etc/default/o2cb, /dlm, and the emulated modules
/// and services. The contents of disks are not restored.
///
/// A node is refused if it belongs to a lab, has a bridge, or was started with --kernel or a fence action. See
/// `uo2cb help testing-a-library`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  # Give each of two tests a fresh node
  uo2cb run -- sh -c './test-a && uo2cb reset && ./test-b'
  # Reset a mounted node
  uo2cb reset --mount /tmp/o2cb")]
pub(crate) struct Reset {
    #[command(flatten)]
    selector: NodeSelector,
}

impl Reset {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let mount = self.selector.mount_point();
        let node = match mount.and_then(own_node) {
            Some(node) => node,
            None => choose(mount)?,
        };
        let sandbox = InitialState::of(&node)?;

        // The daemon goes first, so that nothing has changed if it refuses.
        node.client().reset()?;
        sandbox.map_or(Ok(()), |sandbox| sandbox.restore())
    }
}
