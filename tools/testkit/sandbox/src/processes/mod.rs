//! The processes of a sandbox. This module checks the configuration, and then forks into the parent process and init.

pub(crate) mod daemon;
pub(crate) mod init;
mod job_control;
pub(crate) mod node_command;
pub(crate) mod parent;
pub(crate) mod parent_link;
pub(crate) mod syslog;
pub(crate) mod user_command;

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};

use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree::check_single_threaded;

use self::parent::Parent;
use crate::config::{Sandbox, TreeSource};
use crate::paths::CLUSTER_CONF;
use crate::support::errors::sandbox_error;
use crate::{disks, namespaces};

/// If this sysctl is 3, no process may write to the memory of another process.
const PTRACE_SCOPE: &str = "/proc/sys/kernel/yama/ptrace_scope";

impl Sandbox {
    /// Runs a command in this sandbox. On success, this process exits with the command's status. If a signal
    /// killed the command, this process dies of that signal too.
    ///
    /// # Errors
    /// The error's status is 126 if the command cannot be executed, 127 if it was not found, and 86 if the
    /// node self-fenced. Any other status means that the sandbox could not be created or failed while
    /// running. In particular, the call fails if this process has more than one thread.
    pub fn run(self, command: &[OsString]) -> Result<(), CommandError> {
        disks::names::check(&self.devices)?;
        let hides_conf = |path: &PathBuf| Path::new(CLUSTER_CONF).starts_with(path);
        if matches!(self.trees, TreeSource::Start { cluster_conf: Some(_), .. })
            && self.shared_paths.iter().any(hides_conf)
        {
            return Err(CommandError::usage(format!(
                "cannot share {CLUSTER_CONF}, because the sandbox generates it from the cluster options"
            )));
        }

        // The kernel would refuse a user namespace with a misleading EINVAL.
        check_single_threaded().map_err(|error| sandbox_error("cannot create the sandbox", error))?;
        warn_of_ptrace_scope();

        let parent = Parent::new(None)?;
        let net = namespaces::prepare(&self)?;
        parent.supervise(|link| init::supervise(self, net, link, command))?.reason.reproduce()
    }

    /// Creates the sandbox without a command, for each [`NodeCommand`](crate::NodeCommand) to enter until `daemon`
    /// exits. Prints the PID of its init once it is ready.
    pub fn hold_on_lab_node(self, daemon: ProcessHandle) -> Result<(), CommandError> {
        let parent = Parent::new(Some(daemon))?;
        let net = namespaces::prepare(&self)?;
        parent.supervise(|link| init::hold(self, net, link))?.reason.reproduce()
    }
}

fn warn_of_ptrace_scope() {
    if std::fs::read_to_string(PTRACE_SCOPE).is_ok_and(|scope| scope.trim() == "3") {
        let _ = writeln!(
            std::io::stderr(),
            "uo2cb: {PTRACE_SCOPE} is 3, so uo2cb cannot emulate statfs(2) and ocfs2-tools will not find \
             configfs in the sandbox; lowering this setting requires a reboot"
        );
    }
}
