//! The messages that the host sends to a guest: its identity and the commands to run.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The settings that distinguish a VM from other clones of the same snapshot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Identity {
    /// The host name. By default, the guest has the same name as the host.
    pub hostname: Option<String>,
    /// The node number in a [network](uo2cb_lan), which determines the guest's addresses.
    pub node: Option<u8>,
    /// Directories that start empty and are private to the guest, even inside a shared directory.
    pub private_dirs: Vec<PathBuf>,
    /// A directory that accepts no files while nothing is mounted on it.
    pub mount_point: Option<PathBuf>,
    /// The host sockets that are exposed in the guest.
    pub sockets: Vec<PathBuf>,
    /// The paths and contents of files to create once the root file system is mounted. A file that starts
    /// with `#!` is made executable.
    pub files: Vec<(PathBuf, String)>,
}

/// The message that lets a booted guest continue: its identity and the settings from the host.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GuestConfig {
    pub(super) identity: Identity,
    /// The paths are `OsString`s, because serde requires a `PathBuf` to be UTF-8.
    #[serde(rename = "folders")]
    pub(super) shared_dirs: Vec<OsString>,
    /// Whether the guest may cache reads and writes in the shared directories.
    pub(super) cache: bool,
    /// The host's time since the Unix epoch.
    pub(super) now: Duration,
    /// A seed for the guest kernel, without which all clones would produce the same random numbers.
    pub(super) seed: [u8; 32],
}

/// A command to run in a VM.
#[derive(Clone, Debug)]
pub struct Task {
    /// The program and its arguments.
    pub args: Vec<OsString>,
    /// The complete environment of the command.
    pub environment: Vec<(OsString, OsString)>,
    /// The working directory.
    pub cwd: PathBuf,
    /// The rows and columns of the command's terminal, or `None` for no terminal.
    pub terminal: Option<(u16, u16)>,
    /// When the command's descendants are killed.
    pub kill_scope: KillScope,
}

/// How long the processes that a command has started may keep running.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum KillScope {
    /// The processes are killed when the command exits.
    #[default]
    Command,
    /// The processes run until the guest begins to shut down.
    Users,
    /// The processes are part of the system and run until the VM exits.
    System,
}

impl Task {
    /// Creates a command with the environment and working directory of this process, and without a terminal.
    pub fn new<T: Into<OsString>>(
        program: impl Into<OsString>,
        arguments: impl IntoIterator<Item = T>,
    ) -> Self {
        Self {
            args: std::iter::once(program.into()).chain(arguments.into_iter().map(Into::into)).collect(),
            environment: std::env::vars_os().collect(),
            cwd: std::env::current_dir().unwrap_or_else(|_| "/".into()),
            terminal: None,
            kill_scope: KillScope::default(),
        }
    }

    pub(super) fn encode(&self) -> io::Result<Vec<u8>> {
        let Self { args, environment, cwd, terminal, kill_scope } = self;
        Ok(serde_json::to_vec(&(args, environment, cwd.as_os_str(), terminal, kill_scope))?)
    }

    pub(super) fn decode(data: &[u8]) -> io::Result<Self> {
        // The directory is sent as an `OsString`, because serde requires paths to be UTF-8.
        type Sent = (Vec<OsString>, Vec<(OsString, OsString)>, OsString, Option<(u16, u16)>, KillScope);
        let (args, environment, cwd, terminal, kill_scope) = serde_json::from_slice::<Sent>(data)?;
        Ok(Self { args, environment, cwd: cwd.into(), terminal, kill_scope })
    }
}

/// The result of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exit {
    /// The command exited with this status.
    Exited(i32),
    /// The command was killed by this signal.
    Killed(i32),
    /// The command could not be started, with this errno.
    Refused(i32),
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;

    #[test]
    fn task_survives_encoding_and_decoding() {
        let mut task = Task::new("sh", ["-c", "", "\u{e4} b"]);
        task.cwd = OsStr::from_bytes(b"/\xff").into();
        task.environment = vec![("A".into(), "b=c".into()), ("EMPTY".into(), "".into())];
        task.kill_scope = KillScope::System;
        for terminal in [None, Some((24, 80))] {
            task.terminal = terminal;
            let decoded = task.encode().and_then(|sent| Task::decode(&sent));
            assert_eq!(format!("{:?}", decoded.ok()), format!("{:?}", Some(&task)));
        }
    }
}
