//! One run of the command under test, inside its sandbox.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use rustix::process::{getpid, set_child_subreaper};
use serde::{Deserialize, Serialize};
use uo2cb_control::CallFault;
use uo2cb_control::{Client, running};
use uo2cb_core::unescape_bytes;
use uo2cb_protocol::{RecordedCall, TreeSnapshot};
use uo2cb_sys::error::CommandError;

use super::execution::{Execution, Exit, execute};
use super::run_dir::RunDir;
use super::runtime_hooks;
use super::sandbox_config::Disk;
use super::state::{self, State};

/// A node records its calls only while it has a rule. This one never takes effect.
const RECORDING_RULE: &str = "*:*=EIO@18446744073709551615";
/// The `$TMPDIR` of the commands, in which the check finds their leftovers.
const PRIVATE_TMPDIR: &str = "/run/tmp";
/// The number of process IDs by which consecutive runs differ. It exceeds the random difference between sandboxes.
const PID_STEP: usize = 16;
const PID_STEPS: usize = 7;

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

/// The input of a run.
#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    pub(super) number: usize,
    pub(super) commands: Commands,
    pub(super) disks: Vec<Disk>,
    pub(super) fault: Option<String>,
    pub(super) other_faults: Vec<String>,
    pub(super) uses_hooks: bool,
}

impl Plan {
    pub(super) const FILE: &str = "plan.json";
}

/// The result of a run.
#[derive(Serialize, Deserialize)]
pub(super) struct Trial {
    pub(super) command: Execution,
    /// The Python files whose uncaught exceptions the hook would have reported.
    pub(super) hooked_python_files: BTreeSet<String>,
    pub(super) check: Option<Execution>,
    pub(super) setup_calls: Vec<RecordedCall>,
    /// The rules that the setup command has added and not used.
    pub(super) setup_faults: Vec<String>,
    pub(super) calls: Vec<RecordedCall>,
    /// The number of calls after those in `calls`.
    pub(super) omitted_calls: u64,
    /// How often the fault took effect.
    pub(super) injected: u64,
    pub(super) before: State,
    pub(super) after: State,
}

impl Trial {
    pub(super) const FILE: &str = "result.json";

    pub(super) fn failed_check(&self) -> Option<&Execution> {
        self.check.as_ref().filter(|check| check.exit != Exit::Status(0))
    }
}

/// Performs the run that `dir` describes, and stores its result there.
pub fn perform_trial(dir: &RunDir) -> Result<(), CommandError> {
    let result = perform(dir, &dir.read(Plan::FILE)?);
    dir.write(Trial::FILE, &result.map_err(|error| error.message))
}

fn perform(dir: &RunDir, plan: &Plan) -> Result<Trial, CommandError> {
    let Commands { setup, check, timeout, .. } = &plan.commands;
    prepare_sandbox(plan)?;

    // Remember the socket, because the commands may start other nodes.
    let socket = running().pop().ok_or_else(|| CommandError::new("the sandbox has no node"))?.socket;
    let node = || {
        let client = Client::connect(&socket)?;
        client.disable_timeout()?;
        Ok::<_, CommandError>(client)
    };

    if let Some(script) = setup {
        node()?.add_call_faults(&[parse(RECORDING_RULE)?])?;
        let setup = execute(&mut shell(script), *timeout)?;
        if setup.exit != Exit::Status(0) {
            return Err(CommandError::new(format!("the setup command {}", setup.summary())));
        }
    }

    let start = unescape_paths(node()?.snapshot()?);
    let before = state::observe(start.entries, dir, &plan.disks)?;

    // The oldest rule applies, so the check's rule comes first. Rules that the setup command has added follow.
    let rule = plan.fault.as_deref().unwrap_or(RECORDING_RULE);
    let mut faults = vec![parse(rule)?];
    let mut setup_faults = Vec::new();
    for old in node()?.clear_call_faults()?.into_iter().filter(|old| old.rule != RECORDING_RULE) {
        faults.push(parse(&old.rule)?);
        if old.injected == 0 {
            setup_faults.push(old.rule);
        }
    }
    for other_fault in &plan.other_faults {
        faults.push(parse(other_fault)?);
    }
    node()?.add_call_faults(&faults)?;

    let (command, hooked_python_files) = run_command(plan)?;

    let end = unescape_paths(node()?.snapshot()?);
    let fault = node()?.clear_call_faults()?.into_iter().find(|state| state.rule == rule).unwrap_or_default();
    let after = state::observe(end.entries, dir, &plan.disks)?;

    let run_check = |script| {
        let mut check = shell(script);
        check.env("UO2CB_EXIT_STATUS", command.exit.shell_status().to_string());
        execute(check.env("UO2CB_FAILED_CALL", fault.first_call.unwrap_or_default()), *timeout)
    };
    Ok(Trial {
        check: check.as_deref().map(run_check).transpose()?,
        command,
        hooked_python_files,
        setup_calls: start.calls,
        setup_faults,
        calls: end.calls,
        omitted_calls: end.omitted_calls,
        injected: fault.injected,
        before,
        after,
    })
}

/// Restores the paths that call faults and the command's output refer to.
fn unescape_paths(mut snapshot: TreeSnapshot) -> TreeSnapshot {
    let unescape = |path: &str| String::from_utf8_lossy(&unescape_bytes(path)).into_owned();
    for call in &mut snapshot.calls {
        call.path = unescape(&call.path);
    }

    // If several paths differ only in invalid UTF-8, all but the first stay escaped, so that none hides another.
    snapshot.entries.sort_by(|one, other| one.path.cmp(&other.path));
    let mut paths = BTreeSet::new();
    for entry in &mut snapshot.entries {
        let path = unescape(&entry.path);
        if paths.insert(path.clone()) {
            entry.path = path;
        }
    }
    snapshot
}

/// Runs the command under test. Also returns the Python files that ran with the hook.
fn run_command(plan: &Plan) -> Result<(Execution, BTreeSet<String>), CommandError> {
    let Commands { command, timeout, .. } = &plan.commands;
    let hooks_failed = |error| CommandError::at(Path::new(runtime_hooks::DIR), error);
    let mut tested = program(&command[0]);
    runtime_hooks::install().map_err(hooks_failed)?;
    if plan.uses_hooks {
        runtime_hooks::enable(&mut tested);
    }

    let mut execution = execute(tested.args(&command[1..]), *timeout)?;
    runtime_hooks::collect_reports(&mut execution).map_err(hooks_failed)?;
    let hooked_python_files = runtime_hooks::hooked_python_files().map_err(hooks_failed)?;
    Ok((execution, hooked_python_files))
}

fn prepare_sandbox(plan: &Plan) -> Result<(), CommandError> {
    set_child_subreaper(Some(getpid()))
        .map_err(|error| CommandError::new(format!("cannot become a subreaper: {error}")))?;
    fs::create_dir_all(PRIVATE_TMPDIR).map_err(|error| CommandError::at(Path::new(PRIVATE_TMPDIR), error))?;

    // Each sandbox counts its process IDs from 1. Use some up, so that the control runs reveal that they vary.
    for _ in 0..plan.number % PID_STEPS * PID_STEP {
        let _ = thread::Builder::new().spawn(|| ()).map(thread::JoinHandle::join);
    }
    Ok(())
}

fn parse(rule: &str) -> Result<CallFault, CommandError> {
    rule.parse().map_err(|error| CommandError::new(format!("{rule}: {error}")))
}

fn program(name: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(name);
    command.env("TMPDIR", PRIVATE_TMPDIR);
    command
}

fn shell(script: &OsStr) -> Command {
    let mut command = program("sh");
    command.arg("-ec").arg(script);
    command
}
