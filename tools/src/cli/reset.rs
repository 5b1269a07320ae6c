//! `uo2cb reset`: returns a node, and its sandbox if it has one, to the state in which it was started.

use clap::Args;
use uo2cb_control::Client;
use uo2cb_process::print_text;
use uo2cb_protocol::CallFaultState;
use uo2cb_sandbox::reset::{InitialState, own_node};
use uo2cb_sys::error::{CommandError, warn};

use crate::cli::common_args::NodeSelector;

/// Return a node to the state in which it was started
///
/// Stops the node's heartbeats, ends holds, watches and blocked calls, and restores its tree, settings and
/// faults. Inside `uo2cb run`, it also restores /etc/ocfs2, /etc/default/o2cb, /dlm, and the emulated modules
/// and services. The contents of disks are not restored. The command fails if it removes a call fault that was
/// never injected.
///
/// A node is refused if it belongs to a lab, has a bridge, or was started with --kernel or a fence action. See
/// `uo2cb help sandbox`.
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
    /// Change nothing, and print a line for each thing that a reset of the sandbox would restore (for the pytest plugin)
    #[arg(long, hide = true)]
    list_changes: bool,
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

        if self.list_changes {
            let changes = sandbox.map(|sandbox| sandbox.changes(&mut node.client())).transpose()?;
            print_text(&String::from_iter(changes.into_iter().flatten().map(|change| change + "\n")));
            return Ok(());
        }

        // The daemon goes first, so that nothing has changed if it refuses.
        let result = reset_daemon(&mut node.client());
        let unused_faults = match sandbox {
            Some(sandbox) => result.and_then(|unused| sandbox.restore().map(|()| unused))?,
            None => {
                let unused = result.map_err(|error| CommandError {
                    message: format!("{name}: {}", error.message),
                    ..error
                })?;
                if self.selector.mount_point().is_none() {
                    warn(&format!("no --mount given; selected the node at {name}"));
                }
                unused
            }
        };

        if unused_faults.is_empty() {
            return Ok(());
        }
        Err(CommandError::new(format!(
            "the node has been reset, but {}; correct the rule, or remove it first with `uo2cb call-fault none`",
            unused_faults.join(", and ")
        )))
    }
}

/// Resets the daemon, and describes each unused call fault that the reset has removed.
fn reset_daemon(client: &mut Client) -> Result<Vec<String>, CommandError> {
    let mut removed = client.add_call_faults(&[])?;
    client.reset()?;

    // The rules of `--call-fault` are active again, and can still be injected.
    let restored = client.add_call_faults(&[])?;
    removed.retain(|removed| restored.iter().all(|fault| fault.rule != removed.rule));
    Ok(removed.iter().filter_map(CallFaultState::unused_warning).collect())
}
