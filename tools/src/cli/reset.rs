//! `uo2cb reset`: returns a node, and its sandbox if it has one, to the state in which it was started.

use clap::Args;
use uo2cb_node::control::Client;
use uo2cb_sandbox::reset::{InitialState, own_node};
use uo2cb_sys::error::{CommandError, warn};

use crate::cli::common_args::NodeSelector;

/// Return a node to the state in which it was started
///
/// Stops the node's heartbeats, ends holds, watches and blocked calls, and restores its tree, settings and
/// faults. Inside `uo2cb run`, it also restores /etc/ocfs2, /etc/default/o2cb, /dlm, and the emulated modules
/// and services. The contents of disks are not restored.
///
/// A node is refused if it belongs to a lab, has a bridge, or was started with --kernel or a fence action. See
/// `uo2cb help resetting-a-node`.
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
        // A test suite resets its sandbox for each test, and the general search reads the mount table five times.
        let node = match self.selector.mount_point().and_then(own_node) {
            Some(node) => node,
            None => self.selector.find()?,
        };
        let sandbox = InitialState::of(&node)?;
        let name = node.name();

        // The daemon goes first, so that nothing has changed if it refuses.
        let result = reset_daemon(&mut node.client());
        if let Some(sandbox) = sandbox {
            return result.and_then(|()| sandbox.restore());
        }

        result.map_err(|error| CommandError { message: format!("{name}: {}", error.message), ..error })?;
        if self.selector.mount_point().is_none() {
            warn(&format!("no --mount given; selected the node at {name}"));
        }
        Ok(())
    }
}

/// Resets the daemon, and warns about each unused call fault that the reset has removed.
fn reset_daemon(client: &mut Client) -> Result<(), CommandError> {
    let before = client.add_call_faults(&[])?;
    client.reset()?;

    // The rules of `--call-fault` are active again, and can still be injected.
    let restored = client.add_call_faults(&[])?;
    for removed in before {
        if restored.iter().any(|fault| fault.rule == removed.rule) {
            continue;
        }
        if let Some(warning) = removed.unused_warning() {
            warn(&warning);
        }
    }
    Ok(())
}
