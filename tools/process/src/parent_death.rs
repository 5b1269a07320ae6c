//! Makes a daemon exit together with its owner process, even if the owner is killed.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, getpid, getppid, pidfd_open};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::procfs::{read_text, state_and_parent};

use super::spawn;

/// Tells a daemon the PID of its owner.
const OWNER_ENV_VAR: &str = "UO2CB_BELONGS_TO";

/// Makes this process the owner of all daemons that `command` starts, directly or indirectly.
pub fn own_daemons(command: &mut Command) -> &mut Command {
    set_owner(command, getpid())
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

const DIE_WITH_PARENT: &str = "--die-with-parent";

/// Returns the process that should own a background daemon. This is normally the parent of this command. If
/// the parent is a wrapper, the nearest ancestor that is not a wrapper is returned. Wrappers such as
/// timeout(1), sudo(8) and the recipe shell of make(1) exit as soon as the daemon is ready.
pub fn find_owner() -> Result<Pid, CommandError> {
    let mut candidate = parent()?;
    while let Some(process) = Ancestor::of(candidate).filter(Ancestor::is_wrapper) {
        candidate = Pid::from_raw(process.parent).ok_or_else(|| {
            let name = process.argv.first().map_or(Cow::Borrowed("?"), |name| name.to_string_lossy());
            CommandError::new(format!(
                "{DIE_WITH_PARENT}: {name} (pid {candidate}) exits together with this command, and there is no \
                 longer-lived parent process; use --foreground, or run this command and its users \
                 from one script"
            ))
        })?;
    }
    Ok(candidate)
}

struct Ancestor {
    argv: Vec<OsString>,
    /// The parent PID, or 0 if the parent is in another PID namespace.
    parent: i32,
}

impl Ancestor {
    /// Reads a process's arguments and parent from /proc. Returns `None` if the process is not visible there.
    fn of(pid: Pid) -> Option<Self> {
        let dir = PathBuf::from(format!("/proc/{pid}"));
        let argv = fs::read(dir.join("cmdline")).ok()?;
        let argv = argv.strip_suffix(&[0])?.split(|byte| *byte == 0);
        let argv = argv.map(|arg| OsStr::from_bytes(arg).to_owned()).collect();
        Some(Self { argv, parent: state_and_parent(dir)?.1 })
    }

    /// Returns whether this ancestor exits as soon as this command does.
    fn is_wrapper(&self) -> bool {
        let own: Vec<_> = std::env::args_os().skip(1).collect();
        let runs_this = self.argv.len() > own.len() + 1 && self.argv.ends_with(&own);
        // A shell (`sh -c LINE`) also counts as a wrapper if this uo2cb command is the last command in
        // `LINE`.
        let line = self.argv.iter().skip(1).filter_map(|arg| arg.to_str()).find_map(rest_of_line);
        runs_this || line.is_some_and(|rest| rest.is_empty() || self.is_make_recipe())
    }

    /// Whether this ancestor is a child of make(1), which runs each recipe line in a new shell.
    fn is_make_recipe(&self) -> bool {
        let name = read_text(format!("/proc/{}/comm", self.parent)).unwrap_or_default();
        name.trim_end().ends_with("make")
    }
}

/// Returns the part of a shell command line that follows this uo2cb command. Returns `None` if the line does
/// not contain the command.
fn rest_of_line(line: &str) -> Option<&str> {
    let (before, after) = line.rsplit_once(DIE_WITH_PARENT)?;
    before.contains(char::is_whitespace).then_some(())?;
    let rest = after.find([';', '&', '|', '\n']).map_or("", |at| &after[at..]);
    Some(rest.trim_matches([';', '\n', ' ', '\t']))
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
    let process = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(process) => Some(process),
        // The process has already exited.
        Err(Errno::SRCH) => None,
        Err(errno) => {
            return Err(CommandError::new(format!("cannot monitor pid {pid}: pidfd_open failed: {errno}")));
        }
    };
    spawn("parent-death", move || {
        if let Some(process) = process {
            while poll(&mut [PollFd::new(&process, PollFlags::IN)], None).is_err() {}
        }
        on_exit(format!("parent process (pid {pid}) has exited"));
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_commands_that_follow_in_a_shell_line() {
        for (line, rest) in [
            ("uo2cb mount o2cb --die-with-parent", Some("")),
            ("cd x && uo2cb mount \"$PWD/o2cb\" --die-with-parent --local n1;\n", Some("")),
            ("uo2cb mount o2cb --die-with-parent && ./test", Some("&& ./test")),
            ("uo2cb lab up --die-with-parent\n./test", Some("./test")),
            ("--die-with-parent", None),
            ("./test", None),
        ] {
            assert_eq!(rest_of_line(line), rest, "{line}");
        }
    }
}
