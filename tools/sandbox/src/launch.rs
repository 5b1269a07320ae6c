//! Starts a sandbox: checks its configuration, then forks into the parent process and init.

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use rustix::io::Errno;
use rustix::thread::UnshareFlags;
use uo2cb_sys::error::CommandError;

use super::config::{Sandbox, TreeSource};
use super::paths::CLUSTER_CONF;
use super::{disk_images, init, namespaces, parent_process};

/// If this sysctl is 3, no process may write to the memory of another process.
const PTRACE_SCOPE: &str = "/proc/sys/kernel/yama/ptrace_scope";

/// How long to wait for other threads to disappear. A thread still exists briefly after it has been joined.
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_secs(1);

impl Sandbox {
    /// Runs a command in this sandbox. On success, this process exits with the command's status. If a signal
    /// killed the command, this process dies of that signal too.
    ///
    /// # Errors
    /// The error's status is 126 if the command cannot be executed, 127 if it was not found, and 86 if the
    /// node self-fenced. Any other status means that the sandbox could not be created or failed while
    /// running. In particular, the call fails if this process has more than one thread.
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

        check_single_threaded()?;
        let (ours, theirs) = UnixStream::pair().map_err(failed)?;
        let parent = parent_process::Parent::new(ours).map_err(failed)?;
        let joined = matches!(self.trees, TreeSource::Joined);
        let net = if joined { None } else { namespaces::prepare(&self.net, &self.boot)? };

        // SAFETY: the process has only one thread, as checked above. No other thread can hold a lock that
        // the child needs.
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

/// Fails if this process has other threads, which would make fork(2) unsafe.
fn check_single_threaded() -> Result<(), CommandError> {
    let deadline = Instant::now() + THREAD_EXIT_TIMEOUT;
    loop {
        // With `CLONE_THREAD`, unshare(2) changes nothing, but fails if the process has other threads. /proc
        // cannot be used, because it does not list a process that has joined a sandbox.
        match namespaces::unshare(UnshareFlags::from_bits_retain(libc::CLONE_THREAD as u32)) {
            Ok(()) => return Ok(()),
            Err(Errno::INVAL) if Instant::now() < deadline => thread::sleep(Duration::from_millis(1)),
            Err(Errno::INVAL) => {
                return Err(CommandError::new(
                    "run: this process has several threads; start the sandbox before any other thread",
                ));
            }
            Err(errno) => return Err(namespaces::creation_error(&errno.into())),
        }
    }
}
