//! The ptrace fallback, which replaces the sandbox on a host that allows no namespaces or no FUSE. It shows the trees
//! and a few private files to the command, but does not isolate the host.
//!
//! It has the same processes as a sandbox, with the [tracer](uo2cb_tracer) in the place of init:
//!
//! - `selection` decides on the fallback, from the user's `policy`, the host's `problem` and the `mount_probe`.
//! - `private_dir` provides the directory for a node's shadow and private files, and removes it.
//! - `file_view` creates the private files, and lists the redirected paths.
//! - `supervise` runs the daemon and the traced command.

mod file_view;
mod mount_probe;
mod policy;
mod private_dir;
mod problem;
mod selection;
mod supervise;

use std::path::PathBuf;

pub use mount_probe::{try_mount, try_mount_on};
pub use policy::FALLBACK_VAR;
pub use private_dir::PrivateDir;
pub use selection::{Fallback, Selection};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;

/// The subdirectory of a node's [`PrivateDir`] that holds its shadow.
pub const SHADOW_DIR: &str = "shadow";

/// Ties the calling process to a lab node, so that it is paused and killed with the node.
pub type AttachToNode = Box<dyn FnOnce() -> Result<(), CommandError>>;

/// The lab node on which a traced command runs.
pub struct LabNode {
    /// The path of the node's [`PrivateDir`].
    pub dir: PathBuf,
    /// The node's daemon. The command is killed when the daemon exits.
    pub daemon: ProcessHandle,
    /// Set for `lab run --shared-namespaces`. The tracer calls this function, because
    /// it stays until the command's last descendant has exited.
    pub shared: Option<AttachToNode>,
}
