//! Classifies the ancestors of a command, to find the process that its daemon should live as long as.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use rustix::process::Pid;
use uo2cb_sys::procfs::{is_fork_without_exec, read_text, state_and_parent};

pub(crate) const DIE_WITH_PARENT: &str = "--die-with-parent";

const SHELLS: [&str; 10] = ["sh", "ash", "bash", "busybox", "dash", "fish", "ksh", "mksh", "yash", "zsh"];
/// The programs that pass a command string to a shell.
const SHELL_LAUNCHERS: [&str; 5] = ["flock", "runuser", "script", "sg", "su"];

pub(crate) struct Ancestor {
    pid: Pid,
    pub(crate) argv: Vec<OsString>,
    /// `None` if the parent is in another PID namespace.
    pub(crate) parent: Option<Pid>,
}

impl Ancestor {
    /// Reads a process's arguments and parent from /proc. Returns `None` if the process is not visible there.
    pub(crate) fn of(pid: Pid) -> Option<Self> {
        let argv = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        let argv = argv.strip_suffix(&[0])?.split(|byte| *byte == 0);
        let argv = argv.map(|arg| OsStr::from_bytes(arg).to_owned()).collect();
        Some(Self { pid, argv, parent: Pid::from_raw(state_and_parent(format!("/proc/{pid}"))?.1) })
    }

    /// Whether this process is known to exit together with its descendant that has `arguments`.
    pub(crate) fn is_wrapper(&self, arguments: &[OsString]) -> bool {
        // As in `timeout 10 uo2cb ARGUMENTS`.
        if !arguments.is_empty() && self.argv.len() > arguments.len() + 1 && self.argv.ends_with(arguments) {
            return true;
        }

        let has_option = self.argv.iter().any(|arg| arg.to_string_lossy().contains(DIE_WITH_PARENT));
        if self.is_shell() {
            // make(1) runs each recipe line in a new shell, and the daemon is meant for the following lines.
            return has_option && self.is_child_of_make();
        }
        // As in `timeout 10 sh -c LINE` or `su -c LINE`. The shell may have replaced itself with the command.
        let starts_shell = |arg: &OsString| is_one_of(arg, &SHELLS) || is_one_of(arg, &SHELL_LAUNCHERS);
        has_option && self.argv.iter().any(starts_shell)
    }

    /// Whether this process is a subshell, or a shell that runs a command string.
    pub(crate) fn may_run_only_the_command(&self) -> bool {
        let is_subshell = is_fork_without_exec(self.pid);
        let is_c_option = |arg: &OsString| match arg.as_bytes() {
            [b'-', letters @ ..] => letters.iter().all(u8::is_ascii_alphabetic) && letters.contains(&b'c'),
            _ => false,
        };
        self.is_shell() && (is_subshell || self.argv.iter().skip(1).any(is_c_option))
    }

    fn is_shell(&self) -> bool {
        self.argv.first().is_some_and(|program| is_one_of(program, &SHELLS))
    }

    fn is_child_of_make(&self) -> bool {
        let name = self.parent.and_then(|parent| read_text(format!("/proc/{parent}/comm")).ok());
        name.is_some_and(|name| name.trim_end().ends_with("make"))
    }
}

/// Whether `program` has one of these file names. The name of a login shell starts with a dash.
fn is_one_of(program: &OsStr, names: &[&str]) -> bool {
    let name = Path::new(program).file_name().and_then(OsStr::to_str);
    name.is_some_and(|name| names.contains(&name.trim_start_matches('-')))
}
