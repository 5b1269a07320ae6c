//! The settings of `uo2cb fail-each`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uo2cb_control::CallFault;

use super::fault::Fault;
use super::ignored::IgnoredRule;
use super::rules::Rule;

/// The settings of the check.
pub struct Config {
    /// The name under which the user has started uo2cb.
    pub program: OsString,
    /// The arguments after `fail-each` that describe a run.
    pub arguments: Vec<OsString>,
    /// What runs in each sandbox.
    pub commands: Commands,
    /// The relevant options of `uo2cb run`.
    pub sandbox: SandboxConfig,
    /// The name of the injected error.
    pub errno: String,
    /// The calls to fail, as `CALLS:PATH`.
    pub calls: String,
    /// The call fault of the only run to perform.
    pub only: Option<String>,
    /// The rules whose findings are accepted.
    pub ignored_rules: Vec<IgnoredRule>,
    /// The number of parallel runs.
    pub jobs: usize,
    /// Whether to print JSON instead of text.
    pub json: bool,
    /// The file for a JUnit report.
    pub junit: Option<PathBuf>,
}

impl Config {
    pub(super) fn ignores(&self, rule: Rule, fault: &Fault) -> bool {
        self.ignored_rules.iter().any(|ignored| ignored.covers(rule, fault))
    }
}

/// What runs in each sandbox.
#[derive(Clone, Serialize, Deserialize)]
pub struct Commands {
    /// The script that runs before the command.
    pub setup: Option<OsString>,
    /// The command under test, with its arguments.
    pub command: Vec<OsString>,
    /// The script that runs after the command.
    pub check: Option<OsString>,
    /// The time limit for each of the three.
    pub timeout: Duration,
}

/// The options of `uo2cb run` that the check must know.
pub struct SandboxConfig {
    /// The disks, in the order of [`RunDir::disk`](super::RunDir::disk).
    pub disks: Vec<Disk>,
    /// The user's cluster.conf, which may be a pipe.
    pub cluster_conf: Option<PathBuf>,
    /// The user's own call faults.
    pub call_faults: Vec<CallFault>,
    /// Whether the node logs each call.
    pub traces: bool,
    /// Whether sandboxes share no network, clock or log, so that they can run in parallel.
    pub is_independent: bool,
    /// Whether the runs use the ptrace fallback.
    pub is_fallback: bool,
}

/// A disk of `--device` or `--region`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Disk {
    /// The user's file or block device.
    pub image: OsString,
    /// The disk's path in the sandbox's /dev, if it has one.
    pub device: Option<PathBuf>,
}
