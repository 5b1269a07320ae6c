//! The arguments of `uo2cb fail-each`. The check itself is in [`uo2cb_check::fail_each`].

use std::ffi::{OsStr, OsString};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValue, TypedValueParser};
use clap::{Arg, Args, ValueHint};
use uo2cb_check::Cancel;
use uo2cb_check::fail_each::{self, Commands, Config, IgnoredRule, Rule, RunDir};
use uo2cb_sys::error::CommandError;

use super::common_args;
use super::run::Run;
use super::vm::VmOptions;

/// The options of `uo2cb run` that have no heading there. The options of the check have none either.
const SANDBOX_OPTIONS: [&str; 5] = ["hostname", "net", "device", "modules_unloaded", "share"];

const EXAMPLES: &str = "\
Examples:
  uo2cb fail-each -- ./my-tool create-cluster
  # Fail only writes, with EIO, after a command that prepares the tree
  uo2cb fail-each --calls 'write:*' --errno EIO \\
    --setup-command './my-tool init' -- ./my-tool add-node";

/// The section of `--help` that names the options of `uo2cb run`, without repeating their descriptions.
fn list_run_options() -> String {
    let mut run = Run::augment_args(clap::Command::new("run")).disable_help_flag(true);
    // An option can be displayed only after its command is built.
    run.build();

    let applies = |arg: &&Arg| {
        !arg.is_positional() && !arg.is_hide_set() && arg.get_help_heading() != Some(VmOptions::HEADING)
    };
    let lines: Vec<_> = run.get_arguments().filter(applies).map(|arg| format!("      {arg}")).collect();
    format!("Options of the sandbox and its node, which `uo2cb run --help` describes:\n{}", lines.join("\n"))
}

/// Test a tool's error paths by failing each of its calls on the tree in turn
///
/// Runs COMMAND three times without a fault. Then fails each of its calls once, and again lastingly if COMMAND repeats
/// the call. Each run has a new sandbox with the options of `uo2cb run`, and its own copy of the disks. The report
/// lists the runs in which COMMAND crashed, hung, succeeded with another state or output, or failed without undoing
/// its changes. See `uo2cb help error-paths`.
///
/// The exit status is 0 for PASS, 1 for FAIL, 2 for a usage error, and 3 for INCONCLUSIVE.
#[derive(Args)]
#[command(after_help = EXAMPLES, after_long_help = format!("{}\n\n{EXAMPLES}", list_run_options()))]
// The VM options of `uo2cb run` are still parsed, so that the error can say that they do not apply.
#[command(mut_args(|arg| match arg.get_help_heading() {
    Some(VmOptions::HEADING) => arg.hide(true),
    None if !SANDBOX_OPTIONS.contains(&arg.get_id().as_str()) => arg,
    _ => arg.hide_long_help(true),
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
    /// Shell command that runs in each sandbox after COMMAND, without faults, and must succeed
    ///
    /// $UO2CB_EXIT_STATUS is the exit status of COMMAND, and $UO2CB_FAILED_CALL is the failed call.
    #[arg(long, value_name = "SCRIPT")]
    check_command: Option<OsString>,
    /// Rules to ignore. For example, ignore `leftovers` if COMMAND is designed to be run again after an error
    ///
    /// CALLS:PATH=RULES, as in `mkdir:node/*=leftovers`, ignores the rules only when such a call fails.
    /// The option may be repeated.
    #[arg(long, value_name = "RULES", value_parser = IgnoredRulesParser)]
    ignore_rule: Vec<IgnoredRules>,
    /// Time after which COMMAND counts as hung
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = common_args::time)]
    timeout: Duration,
    /// Number of parallel runs. Safe only if the commands change no shared file, such as one in /tmp
    #[arg(long, value_name = "N", default_value = "1")]
    jobs: NonZeroUsize,
    /// Perform only the run with this rule from an earlier report, and show its output
    #[arg(long, value_name = "FAULT")]
    only: Option<String>,
    /// Print the result, with each run's status and output, as one line of JSON
    #[arg(long)]
    json: bool,
    /// Write the result of each run to FILE as JUnit XML
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    junit: Option<PathBuf>,
    /// Internal: start the sandbox for the run in this directory
    #[arg(long, hide = true)]
    trial: Option<PathBuf>,
    /// Internal: perform the run in this directory
    #[arg(long, hide = true)]
    in_sandbox: Option<PathBuf>,
    #[command(flatten)]
    run: Run,
}

/// One value of `--ignore-rule`. The alias keeps clap from taking the inner `Vec` for several values.
type IgnoredRules = Vec<IgnoredRule>;

/// Offers the names of the rules to the help and the completions.
#[derive(Clone)]
struct IgnoredRulesParser;

impl TypedValueParser for IgnoredRulesParser {
    type Value = IgnoredRules;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<Self::Value, clap::Error> {
        IgnoredRule::parse_list.parse_ref(command, arg, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(Rule::ALL.into_iter().map(|rule| PossibleValue::new(rule.name()))))
    }
}

impl FailEach {
    pub(crate) fn run(self) -> Result<(), CommandError> {
        if let Some(dir) = self.in_sandbox {
            return fail_each::perform_trial(&RunDir::new(dir));
        }
        if let Some(dir) = self.trial {
            return self.run.run_trial(&RunDir::new(dir));
        }

        let command = self.run.sandbox_command("fail-each")?.to_vec();
        self.run.check_outputs(self.junit.as_deref())?;
        let mut sandbox = self.run.fail_each_sandbox();
        if let Some(fallback) = self.run.fallback() {
            fallback.announce();
            sandbox.is_independent = false;
            sandbox.is_fallback = true;
        }

        let cancel = Cancel::on_termination()?;

        let commands =
            Commands { setup: self.setup_command, command, check: self.check_command, timeout: self.timeout };
        let config = Config {
            program: std::env::args_os().next().unwrap_or_default(),
            arguments: arguments_of_each_run(),
            commands,
            sandbox,
            errno: self.errno,
            calls: self.calls,
            only: self.only,
            ignored_rules: self.ignore_rule.concat(),
            jobs: self.jobs.get(),
            json: self.json,
            junit: self.junit,
        };
        fail_each::run(&config, &cancel)
    }
}

/// The arguments after `fail-each`, without the options that select runs and reports.
fn arguments_of_each_run() -> Vec<OsString> {
    let mut kept = Vec::new();
    let mut arguments = std::env::args_os().skip(2);
    while let Some(argument) = arguments.next() {
        match &*argument.to_string_lossy() {
            "--" => {
                kept.push(argument.clone());
                kept.extend(&mut arguments);
            }
            "--junit" | "--only" => drop(arguments.next()),
            text if text == "--json" || text.starts_with("--junit=") || text.starts_with("--only=") => {}
            _ => kept.push(argument.clone()),
        }
    }
    kept
}
