//! One run of the command under test, inside its sandbox.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::os::fd::AsFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, PidfdFlags, Signal, kill_process_group, pidfd_open};
use serde::{Deserialize, Serialize};
use uo2cb_core::escape_bytes;
use uo2cb_node::CallFault;
use uo2cb_node::control::{choose, escape_path};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::{exec_error, process_tree, which};

const TREE: &str = "/sys/kernel/config";

/// The entries of the tree, by path.
pub type Snapshot = BTreeMap<String, Entry>;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Entry {
    /// A directory or symlink.
    Item,
    Attribute(String),
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub enum Exit {
    Status(i32),
    Signal(i32),
    Timeout,
}

/// The result of one run.
#[derive(Clone, Serialize, Deserialize)]
pub struct Trial {
    pub exit: Exit,
    /// The number of calls that the command made.
    pub calls: u64,
    /// The call that was made to fail, such as `mkdir cluster/c`.
    pub failed_call: Option<String>,
    pub before: Snapshot,
    pub after: Snapshot,
    /// The last line that the command printed.
    pub last_output: String,
}

impl Trial {
    pub fn perform(
        setup: Option<&OsStr>,
        command: &[OsString],
        rule: &CallFault,
        timeout: Duration,
    ) -> Result<Self, CommandError> {
        if let Some(script) = setup {
            let exit = execute(&["sh".into(), "-ec".into(), script.into()], timeout)?;
            if exit != Exit::Status(0) {
                return Err(CommandError::new(format!("the setup command {}", exit.describe())));
            }
        }
        let before = snapshot()?;

        let node = || choose(Some(Path::new(TREE))).map(|found| found.client());
        node()?.add_call_faults(std::slice::from_ref(rule))?;
        let exit = execute(command, timeout);
        let states = node()?.clear_call_faults()?;
        let exit = exit?;
        let state = states.into_iter().find(|state| state.rule == rule.to_string()).unwrap_or_default();

        let after = snapshot()?;
        Ok(Self {
            exit,
            calls: state.matched,
            failed_call: state.first_call,
            before,
            after,
            last_output: String::new(),
        })
    }

    /// For the run without a fault, returns why other runs cannot be compared with it.
    pub fn why_unusable(&self, max_calls: u64) -> Option<String> {
        if self.exit != Exit::Status(0) {
            let output =
                if self.last_output.is_empty() { String::new() } else { format!(": {}", self.last_output) };
            Some(format!("even without a fault, the command {}{output}", self.exit.describe()))
        } else if self.calls == 0 {
            Some("the command made no matching call on the tree".into())
        } else if self.calls > max_calls {
            Some(format!(
                "the command made {} calls, and the limit is {max_calls}; select some with --calls",
                self.calls
            ))
        } else {
            None
        }
    }
}

impl Exit {
    pub fn describe(self) -> String {
        match self {
            Self::Status(status) => format!("exited with {status}"),
            Self::Signal(signal) => format!("was killed by signal {signal}"),
            Self::Timeout => "hung".into(),
        }
    }
}

/// Runs a command with all of its output on standard error, because standard output carries the result.
fn execute(command: &[OsString], timeout: Duration) -> Result<Exit, CommandError> {
    let program = &command[0];
    exec_error::check(program, &which::path()).map_err(|error| CommandError::new(error.why))?;
    let failed = |error: io::Error| CommandError::at(Path::new(program), error);

    let output = io::stderr().as_fd().try_clone_to_owned().map_err(failed)?;
    let mut child =
        Command::new(program).args(&command[1..]).stdout(output).process_group(0).spawn().map_err(failed)?;
    let pid = Pid::from_child(&child);
    let process = pidfd_open(pid, PidfdFlags::empty()).map_err(|errno| failed(errno.into()))?;

    if !process_tree::has_exited(&process, timeout) {
        let _ = kill_process_group(pid, Signal::KILL);
        return Ok(Exit::Timeout);
    }
    let status = child.wait().map_err(failed)?;
    Ok(status.signal().map_or(Exit::Status(status.code().unwrap_or_default()), Exit::Signal))
}

fn snapshot() -> Result<Snapshot, CommandError> {
    let mut entries = Snapshot::new();
    match add_entries(&Path::new(TREE).join("cluster"), &mut entries) {
        // The directory is missing while the modules are unloaded.
        Err(error) if error.kind() == io::ErrorKind::NotFound && entries.is_empty() => Ok(entries),
        Err(error) => Err(CommandError::at(Path::new(TREE), error)),
        Ok(()) => Ok(entries),
    }
}

fn add_entries(dir: &Path, entries: &mut Snapshot) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let path = entry.path();
        let file_type = entry.file_type()?;
        let name = escape_path(path.strip_prefix(TREE).unwrap_or(&path));

        if file_type.is_file() {
            let text = escape_bytes(fs::read(&path).unwrap_or_default().trim_ascii_end());
            // A thread's PID and a loop device's name differ from run to run.
            let varies = entry.file_name() == "pid" || entry.file_name() == "dev";
            entries
                .insert(name, Entry::Attribute(if varies && !text.is_empty() { "set".into() } else { text }));
            continue;
        }

        entries.insert(name, Entry::Item);
        if file_type.is_dir() {
            add_entries(&path, entries)?;
        }
    }
    Ok(())
}
