//! `uo2cb fail-each`: runs a command once for each of its calls on the tree, with that call failing.
//!
//! For each trial, the command starts itself with `--trial`. That process is a `uo2cb run`, and starts itself in
//! the sandbox with `--in-sandbox`.

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use uo2cb::CallFault;
use uo2cb_process::{json_line, plural, print_text};
use uo2cb_sys::error::CommandError;

use super::common_args;
use super::run::Run;
use super::vm::VmOptions;
use uo2cb_check::fail_each::trial::Trial;
use uo2cb_check::fail_each::verdict::{self, Verdict};

const INCONCLUSIVE_STATUS: u8 = 3;
/// Each call needs a sandbox of its own, so a command that polls the tree would take too long.
const MAX_CALLS: u64 = 2_000;
/// The call number of the first trial, in which no call fails.
const NO_CALL: u64 = u64::MAX;

/// Test a tool's error paths by failing each of its calls on the tree in turn
///
/// Runs COMMAND once to count its calls, and then once for each call with that call failing. Each run has a new
/// sandbox, with the options of `uo2cb run`. The report lists the runs in which COMMAND exited with 0 but left a
/// different tree, failed and left items behind, crashed or hung. See `uo2cb help testing-a-tool`.
///
/// The exit status is 0 for PASS, 1 for FAIL, 2 for a usage error, and 3 for INCONCLUSIVE.
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb fail-each -- ./my-tool create-cluster
  # Fail only writes, with EIO, after a command that prepares the tree
  uo2cb fail-each --calls 'write:*' --errno EIO \\
    --setup-command './my-tool init' -- ./my-tool add-node")]
// The VM options of `uo2cb run` are still parsed, so that the error can say that they do not apply.
#[command(mut_args(|arg| match arg.get_help_heading() {
    Some(VmOptions::HEADING) => arg.hide(true),
    _ => arg,
}))]
pub(crate) struct FailEach {
    /// The error with which the calls fail
    #[arg(long, value_name = "ERRNO", default_value = "ENOMEM")]
    errno: String,
    /// The calls to fail, as in the first part of a rule of `uo2cb call-fault`
    #[arg(long, value_name = "CALLS:PATH", default_value = "*:*")]
    calls: String,
    /// Shell command that runs in each sandbox before COMMAND, without faults
    #[arg(long, value_name = "SCRIPT")]
    setup_command: Option<OsString>,
    /// Time after which COMMAND counts as hung
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = common_args::time)]
    timeout: Duration,
    /// Internal: perform the trial in which this call fails
    #[arg(long, hide = true)]
    trial: Option<u64>,
    /// Internal: this process is inside the sandbox of the trial
    #[arg(long, hide = true, requires = "trial")]
    in_sandbox: bool,
    #[command(flatten)]
    run: Run,
}

impl FailEach {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        let rule = self.rule(self.trial.unwrap_or(NO_CALL))?;
        let command = self.run.sandbox_command("fail-each")?;

        match self.trial {
            None => self.run_trials(),
            Some(_) if self.in_sandbox => {
                let trial = Trial::perform(self.setup_command.as_deref(), command, &rule, self.timeout)?;
                print_text(&json_line(&trial));
                Ok(())
            }
            Some(call) => {
                let mut arguments: Vec<OsString> = vec![
                    "fail-each".into(),
                    "--in-sandbox".into(),
                    format!("--trial={call}").into(),
                    format!("--errno={}", self.errno).into(),
                    format!("--calls={}", self.calls).into(),
                    format!("--timeout={}ms", self.timeout.as_millis()).into(),
                ];
                if let Some(script) = &self.setup_command {
                    arguments.push(OsString::from_iter(["--setup-command=".as_ref(), script.as_os_str()]));
                }
                self.run.run_through_own_program(arguments)
            }
        }
    }

    fn rule(&self, call: u64) -> Result<CallFault, CommandError> {
        if !self.errno.to_ascii_uppercase().starts_with('E') {
            return Err(CommandError::usage(format!("--errno {}: expected a name such as EIO", self.errno)));
        }
        let rule = format!("{}={}@{call}", self.calls, self.errno);
        rule.parse().map_err(|error| CommandError::usage(format!("--calls or --errno: {error}")))
    }

    fn run_trials(&self) -> Result<(), CommandError> {
        let started = Instant::now();
        let inconclusive =
            |why: String| CommandError::with_status(INCONCLUSIVE_STATUS, format!("INCONCLUSIVE: {why}"));

        let normal = start_trial(NO_CALL).map_err(|error| match error.code {
            2 => error,
            _ => inconclusive(error.message),
        })?;
        if let Some(why) = normal.why_unusable(MAX_CALLS) {
            return Err(inconclusive(why));
        }

        let mut failures = 0;
        let mut untested = Vec::new();
        for call in 1..=normal.calls {
            let trial = match start_trial(call) {
                Ok(trial) => trial,
                Err(error) => {
                    untested.push(format!("call {call}: {}", error.message));
                    continue;
                }
            };
            let Some(failed_call) = &trial.failed_call else {
                untested.push(format!("call {call}: this time, the command made only {}", trial.calls));
                continue;
            };
            if let Verdict::Bug(text) = verdict::judge(&normal, &trial) {
                failures += 1;
                print_text(&format!("FAIL  call {call}, {failed_call}: {text}\n"));
                print_text(&format!("      repeat with: --call-fault '{}'\n", self.rule(call)?));
            }
        }

        let calls = plural(normal.calls as usize, "call");
        let totals = format!("{calls} ({}, {:.1} s)", self.errno, started.elapsed().as_secs_f64());
        if failures > 0 {
            return Err(CommandError::new(format!("FAIL: wrong error handling at {failures} of {totals}")));
        }
        if let Some(first) = untested.first() {
            return Err(inconclusive(format!("no result for {} of {totals}; {first}", untested.len())));
        }
        print_text(&format!("PASS  correct error handling at {totals}\n"));
        Ok(())
    }
}

/// Runs this command line again, as the trial in which `call` fails.
fn start_trial(call: u64) -> Result<Trial, CommandError> {
    let failed = |error| CommandError::new(format!("cannot start uo2cb: {error}"));
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command.args(["fail-each", &format!("--trial={call}")]).args(std::env::args_os().skip(2));
    let output = command.stdin(Stdio::null()).output().map_err(failed)?;

    let errors = String::from_utf8_lossy(&output.stderr);
    let last_line = errors.lines().last().unwrap_or_default();
    match serde_json::from_slice::<Trial>(&output.stdout) {
        Ok(trial) => Ok(Trial { last_output: last_line.into(), ..trial }),
        Err(_) => {
            let status = if output.status.code() == Some(2) { 2 } else { 1 };
            Err(CommandError::with_status(
                status,
                format!("the sandbox failed ({}): {last_line}", output.status),
            ))
        }
    }
}
