//! Starts a sandbox: checks its configuration, then forks into the parent process and init.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use uo2cb_sys::error::CommandError;

use super::config::{Sandbox, TreeSource};
use super::paths::CLUSTER_CONF;
use super::{disk_images, init, namespaces, parent_process};

/// If this sysctl is 3, no process may write to the memory of another process.
const PTRACE_SCOPE: &str = "/proc/sys/kernel/yama/ptrace_scope";

impl Sandbox {
    /// Runs a command in this sandbox. On success, this process exits with the command's status. If a signal
    /// killed the command, this process dies of that signal too. Must be called while the process is
    /// single-threaded.
    ///
    /// # Errors
    /// The error's status is 126 if the command cannot be executed, 127 if it was not found, and 86 if the
    /// node self-fenced. Any other status means that the sandbox could not be created or failed while
    /// running.
    pub fn run(self, command: &[OsString]) -> Result<(), CommandError> {
        let failed = |error: std::io::Error| CommandError::new(format!("run: {error}"));
        disk_images::check(&self.devices)?;
        let hides_conf = |path: &PathBuf| std::path::Path::new(CLUSTER_CONF).starts_with(path);
        if matches!(self.trees, TreeSource::Start { cluster_conf: Some(_), .. })
            && self.shared_paths.iter().any(hides_conf)
        {
            return Err(CommandError::usage(format!(
                "cannot share {CLUSTER_CONF}, because the sandbox generates it from the cluster options"
            )));
        }
        if std::fs::read_to_string(PTRACE_SCOPE).is_ok_and(|scope| scope.trim() == "3") {
            let _ = writeln!(
                std::io::stderr(),
                "uo2cb: {PTRACE_SCOPE} is 3, so uo2cb cannot emulate statfs(2) and ocfs2-tools will not find \
                 configfs in the sandbox; lowering this setting requires a reboot"
            );
        }
        let (ours, theirs) = UnixStream::pair().map_err(failed)?;
        let parent = parent_process::Parent::new(ours).map_err(failed)?;
        let joined = matches!(self.trees, TreeSource::Joined);
        let net = if joined { None } else { namespaces::prepare(&self.net, &self.boot)? };
        // SAFETY: the process is single-threaded, so no other thread can hold a lock that the child needs.
        match unsafe { libc::fork() } {
            -1 => Err(failed(std::io::Error::last_os_error())),
            0 => {
                parent.restore_in_child();
                init::run(self, net, theirs, command)
            }
            init => {
                drop((theirs, net));
                parent.wait_and_exit(init, joined)
            }
        }
    }
}
