//! Makes a daemon exit together with its owner process, even if the owner is killed.
//!
//! With `--owner`, the user names the owner. With `--die-with-parent`, the owner is the nearest ancestor that
//! goes on working after the command has returned:
//!
//! - A wrapper such as timeout(1) exits with the command. It is recognized at once, and skipped.
//! - A `sh -c` shell or a subshell may run only this command, or a whole job. The daemon finds out by observing it
//!   after the command has returned. If the shell starts or waits for anything else, fails, or is killed, it
//!   is the owner. If it just exits, its parent takes its place.
//! - Any other ancestor is the owner.
//!
//! If a subshell continues for only a few milliseconds, either it or its parent may become the owner. Before
//! Linux 6.15, the same applies if it fails or is killed in that time.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use rustix::process::{Pid, getpid, getppid};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree::wait_status;
use uo2cb_sys::procfs::{self, read_text, state_and_parent};

use super::ancestor::{Ancestor, DIE_WITH_PARENT};
use super::spawn;

/// Tells a daemon the PID of its owner.
const OWNER_ENV_VAR: &str = "UO2CB_BELONGS_TO";
/// How often a shell is examined while it runs the command.
const COMMAND_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How often a shell is examined after the command has returned.
const SHELL_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// A shell that outlives the command by this long is the owner, whatever it does.
const SHELL_EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes this process the owner of all daemons that `command` starts, directly or indirectly.
pub fn own_daemons(command: &mut Command) -> &mut Command {
    set_owner(command, getpid())
}

/// Keeps `command` from passing this daemon's owner on to the daemons that it starts.
pub fn disown_daemons(command: &mut Command) -> &mut Command {
    command.env_remove(OWNER_ENV_VAR)
}

/// The original parent. It is cached because getppid(2) returns another process once the parent has exited.
static PARENT: OnceLock<Option<Pid>> = OnceLock::new();

/// Returns the original parent of this process. Call this as early as possible, because the parent may exit
/// at any time.
pub fn parent() -> Result<Pid, CommandError> {
    PARENT.get_or_init(getppid).ok_or_else(|| {
        CommandError::new(format!("{DIE_WITH_PARENT}: the parent process is in another PID namespace"))
    })
}

/// Returns the nearest ancestor of this command that is not a wrapper. The daemon passes it to
/// [`watch_job`].
pub fn find_owner() -> Result<Pid, CommandError> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    skip_wrappers(parent()?, &arguments)
}

fn skip_wrappers(mut candidate: Pid, arguments: &[OsString]) -> Result<Pid, CommandError> {
    while let Some(process) = Ancestor::of(candidate).filter(|process| process.is_wrapper(arguments)) {
        candidate = process.parent.ok_or_else(|| {
            CommandError::new(format!(
                "{DIE_WITH_PARENT}: {} exits together with this command, and there is no longer-lived parent \
                 process; use --owner, or run this command and its users from one script",
                describe(candidate)
            ))
        })?;
    }
    Ok(candidate)
}

/// Returns the process that `--owner` names. Fails unless it is running.
pub fn check_owner(pid: i32) -> Result<Pid, CommandError> {
    let not_running = || CommandError::new(format!("--owner {pid}: no such process is running"));
    let pid = Pid::from_raw(pid.max(0)).ok_or_else(not_running)?;
    if Watched::open(pid)?.has_exited(Duration::ZERO) { Err(not_running()) } else { Ok(pid) }
}

pub(crate) fn set_owner(command: &mut Command, pid: Pid) -> &mut Command {
    command.env(OWNER_ENV_VAR, pid.as_raw_nonzero().to_string())
}

/// Returns the owner of this process, if one was set.
pub fn owner() -> Option<Pid> {
    std::env::var(OWNER_ENV_VAR).ok()?.parse().ok().and_then(Pid::from_raw)
}

/// Calls `on_exit` with a message, from another thread, when the process `pid` exits.
pub fn watch(pid: Pid, on_exit: impl FnOnce(String) + Send + 'static) -> Result<(), CommandError> {
    let owner = Watched::open(pid)?;
    spawn("parent-death", move || on_exit(owner.wait()))
}

/// Like [`watch`], but if `pid` turns out to be a shell that ran only the command, watches the shell's caller
/// instead. Call this in the daemon, while the command that started it is still waiting for its report.
pub fn watch_job(pid: Pid, on_exit: impl FnOnce(String) + Send + 'static) -> Result<(), CommandError> {
    let command = Watched::open(parent()?)?;
    let argv = Ancestor::of(command.pid).map(|command| command.argv).unwrap_or_default();
    let arguments = argv.get(1..).unwrap_or_default();

    // Open all candidates now. An ancestor can no longer be found once its child has exited.
    let mut shells = Vec::new();
    let mut outermost = Watched::open(pid)?;
    while let Some(shell) = Ancestor::of(outermost.pid).filter(Ancestor::may_run_only_the_command) {
        let Some(Ok(caller)) = shell.parent.map(|parent| skip_wrappers(parent, arguments)) else { break };
        shells.push(std::mem::replace(&mut outermost, Watched::open(caller)?));
    }

    spawn("parent-death", move || {
        let owner = find_working_shell(&shells, &command).unwrap_or(&outermost);
        on_exit(owner.wait());
    })
}

/// Returns the first of `shells` that does more than run `command`.
fn find_working_shell<'a>(shells: &'a [Watched], command: &Watched) -> Option<&'a Watched> {
    let innermost = shells.first()?;

    // A shell also waits for the other commands of a pipeline. These are not further work, so record them.
    let mut earlier_children = BTreeSet::new();
    loop {
        let has_shell_exited = innermost.has_exited(Duration::ZERO);
        let children: Vec<_> = shells.iter().filter_map(Watched::children).flatten().collect();
        // The observations count only if the command was still running after they were made.
        if command.has_exited(Duration::ZERO) {
            break;
        }
        if has_shell_exited {
            return Some(innermost);
        }
        earlier_children.extend(children);
        command.has_exited(COMMAND_POLL_INTERVAL);
    }

    shells.iter().find(|shell| shell.has_more_to_do(&earlier_children))
}

/// A label for messages, such as `bash (pid 7)`.
fn describe(pid: Pid) -> String {
    match procfs::name(pid.as_raw_nonzero().get().unsigned_abs()) {
        Some(name) => format!("{} (pid {pid})", uo2cb_core::escape_bytes(&name)),
        None => format!("pid {pid}"),
    }
}

struct Watched {
    pid: Pid,
    label: String,
    /// `None` if the process had already exited.
    process: Option<ProcessHandle>,
}

impl Watched {
    fn open(pid: Pid) -> Result<Self, CommandError> {
        let process = ProcessHandle::open(pid)
            .map_err(|error| CommandError::new(format!("cannot monitor pid {pid}: {error}")))?;
        Ok(Self { pid, label: describe(pid), process })
    }

    fn has_exited(&self, timeout: Duration) -> bool {
        self.process.as_ref().is_none_or(|process| process.has_exited(timeout))
    }

    /// Waits until the process exits, and returns the reason for the daemon's shutdown.
    fn wait(&self) -> String {
        if let Some(process) = &self.process {
            process.wait();
        }
        format!("its owner, {}, has exited", self.label)
    }

    /// Observes this shell after the command has returned. Returns false if it just exits.
    fn has_more_to_do(&self, earlier_children: &BTreeSet<u32>) -> bool {
        let deadline = Instant::now() + SHELL_EXIT_TIMEOUT;
        loop {
            let is_working = self.children().is_some_and(|children| {
                !children.is_subset(earlier_children) || children.is_empty() && self.is_sleeping()
            });
            if is_working || Instant::now() >= deadline && !self.has_exited(Duration::ZERO) {
                return true;
            }
            if self.has_exited(SHELL_POLL_INTERVAL) {
                let status = self.process.as_ref().and_then(wait_status);
                return status.is_some_and(|status| status != 0);
            }
        }
    }

    fn children(&self) -> Option<BTreeSet<u32>> {
        procfs::children(self.pid).map(BTreeSet::from_iter)
    }

    /// Whether the process is blocked in an interruptible sleep.
    ///
    /// The state alone is not enough: wait(2) sets it before it looks for children, and can be preempted then.
    /// `wchan` is 0 for a process that is still on a run queue.
    fn is_sleeping(&self) -> bool {
        let dir = format!("/proc/{}", self.pid);
        let is_blocked = read_text(format!("{dir}/wchan")).is_ok_and(|function| function != "0");
        is_blocked && matches!(state_and_parent(dir), Some(('S', _)))
    }
}
