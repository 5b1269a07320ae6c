//! The settings of `uo2cb fail-each`.

use std::ffi::OsString;
use std::path::PathBuf;

use super::fault::Fault;
use super::ignored::IgnoredRule;
use super::rules::Rule;
use super::sandbox_config::SandboxConfig;
use super::trial::Commands;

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
