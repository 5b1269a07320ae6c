//! `uo2cb lab check`: the command line of the stack check and the Pacemaker check.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum, ValueHint};
use uo2cb_check::{
    Cancel, CommonConfig, FaultType, PacemakerConfig, Scenario, StackConfig, Target, run_check,
};
use uo2cb_process::signals;
use uo2cb_protocol::violation_names::STACK_RULES;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::shell_quote;

use crate::cli::common_args;
use crate::cli::vm::VmOptions;

const STACK_ONLY_OPTIONS: [&str; 8] =
    ["command", "vm", "seed", "nodes", "runs", "notice", "at_most", "without"];

/// Test a cluster stack or a Pacemaker configuration by injecting faults
///
/// Starts COMMAND on every node of a lab, as an init system would. A first run kills one node to measure the
/// stack's failure detection time. Each further run injects faults that are shorter and longer than that time,
/// heals them, and finally kills one node permanently. The check compares the stack's heartbeat symlinks with
/// the real state of the nodes and reports each violation. It then minimizes the first failed run.
///
/// COMMAND finds its node name in UO2CB_NODE, all node names in UO2CB_NODES, and the region in UO2CB_REGION.
/// It fences a node with `uo2cb lab kill NODE`. See `uo2cb help writing-a-stack` for the rules and
/// `uo2cb help checking-a-stack` for the output.
///
/// With --pacemaker, the check runs your Pacemaker configuration through failure scenarios instead. This
/// requires Pacemaker and Corosync. See `uo2cb help checking-pacemaker`.
///
/// The exit status is 0 for PASS, 1 for FAIL (a violation was found), 2 for a usage error, and 3 for
/// INCONCLUSIVE (for example, the lab or the stack did not start).
#[derive(Args)]
#[command(after_help = "\
Examples:
  uo2cb lab check -- ./my-stack
  # Inject only partitions and crashes, one at a time
  uo2cb lab check --runs 100 --faults cut,kill --at-most 1 -- ./my-stack
  # Repeat one run
  uo2cb lab check --seed 17 -- ./my-stack
  # Check the example Pacemaker configuration
  uo2cb examples cib.xml > cib.xml
  uo2cb examples corosync.conf > corosync.conf
  uo2cb lab check --pacemaker cib.xml --corosync corosync.conf")]
pub(crate) struct Check {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=16))]
    nodes: u8,
    /// Number of runs, each with different faults [default: 20, or 1 with --seed]
    #[arg(long, value_name = "M", value_parser = clap::value_parser!(u64).range(1..))]
    runs: Option<u64>,
    /// Seed of the first run. The same seed and the same --notice produce the same faults
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Fault types to inject; each run uses a subset. With --pacemaker, the scenarios to run [default: all]
    #[arg(long, value_name = "FAULTS", value_enum, value_delimiter = ',')]
    faults: Vec<FaultArg>,
    /// Inject only the faults with these numbers, such as 2,5 or `none`. With --runs, every run repeats them
    #[arg(long, value_name = "NUMBERS", requires = "seed", value_parser = parse_fault_numbers)]
    only: Option<FaultNumbers>,
    /// Failure detection time of the stack. Faults last up to about three times as long [default: measured]
    #[arg(long, value_name = "TIME", value_parser = common_args::time)]
    notice: Option<Duration>,
    /// Do not minimize the first failed run. With --pacemaker, do not re-run a scenario to verify a suggested fix
    #[arg(long)]
    no_shrink: bool,
    /// Run the nodes as VMs that write to a shared ocfs2 volume, and check for data loss. A run takes minutes
    #[arg(long)]
    vm: bool,
    #[command(flatten)]
    vm_options: VmOptions,
    /// Maximum number of simultaneous faults
    #[arg(long, value_name = "K", value_parser = clap::value_parser!(u64).range(1..))]
    at_most: Option<u64>,
    /// Time limit for the nodes to agree on membership. The limit is extended while the host is short of CPU
    /// [default: 30s at startup and 60s after faults, or 300s with --vm]
    #[arg(long, value_name = "TIME", value_parser = common_args::time)]
    within: Option<Duration>,
    /// Rules to ignore. For example, ignore `survivors` if the stack is designed to stop when a node dies
    #[arg(long, value_name = "RULES", value_delimiter = ',', value_parser = STACK_RULES)]
    without: Vec<String>,
    /// Reboot time of a fenced node [default: 4s, or 8s with --pacemaker; longer if failure detection is slow]
    #[arg(long, value_name = "TIME", value_parser = common_args::time)]
    boot: Option<Duration>,
    /// Maximum number of parallel labs. Fewer run on a busy host [default: 8 per CPU, 3 per CPU with --pacemaker, or 1 with --vm]
    #[arg(long, value_name = "LABS")]
    jobs: Option<usize>,
    /// Print only the final result, as one line of JSON
    #[arg(long)]
    json: bool,
    /// Write the result of each run to FILE as JUnit XML
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    junit: Option<PathBuf>,
    /// Also keep the output directories of runs that pass
    #[arg(long)]
    keep: bool,
    /// Directory for the timelines and logs of failed runs
    #[arg(short, long, value_name = "DIR", default_value = "check", value_hint = ValueHint::DirPath)]
    output: PathBuf,
    /// Accepted like in the other lab commands, but ignored, because each run has its own lab directory.
    #[arg(id = "dir", long = "dir", hide = true)]
    _dir: Option<PathBuf>,
    /// Check a Pacemaker configuration instead of a stack. CIB is the output of `pcs cluster cib` [default: this host's CIB]
    #[arg(long, value_name = "CIB", num_args = 0..=1, value_hint = ValueHint::FilePath, conflicts_with_all = STACK_ONLY_OPTIONS)]
    pacemaker: Option<Option<PathBuf>>,
    /// The corosync.conf of the Pacemaker cluster [default: this host's file]
    #[arg(long, value_name = "FILE", requires = "pacemaker", value_hint = ValueHint::FilePath)]
    corosync: Option<PathBuf>,
    /// Resources, groups or clones that may stop during a fault, such as those that serve only their own node
    #[arg(long, value_name = "RESOURCES", requires = "pacemaker", value_delimiter = ',')]
    may_stop: Vec<String>,
    /// Run Corosync and Pacemaker from the root file system in DIR, to test the versions that your cluster uses
    #[arg(long, value_name = "DIR", requires = "pacemaker", value_hint = ValueHint::DirPath)]
    root: Option<PathBuf>,
    /// Accepted only to explain why a check cannot skip time
    #[arg(long, hide = true)]
    fast: bool,
    /// A stray argument before `--`, accepted only to suggest the correct command line
    #[arg(hide = true)]
    stray: Option<OsString>,
    /// The arguments after `stray`. They are separate so that clap still rejects a misspelled option
    #[arg(hide = true, allow_hyphen_values = true)]
    after_stray: Vec<OsString>,
    /// The command that runs the stack, and its arguments
    #[arg(last = true, required_unless_present_any = ["pacemaker", "stray"], value_name = "COMMAND", value_hint = ValueHint::CommandWithArguments)]
    command: Vec<OsString>,
}

/// A value of `--faults`: a fault type of the stack check, a scenario of the Pacemaker check, or both.
#[derive(Clone, Copy, ValueEnum)]
enum FaultArg {
    /// Crash a node and boot it again later
    Kill,
    /// Shut a node down cleanly and boot it again later. With --pacemaker: stop failure of a resource
    Stop,
    /// Pause a node, then resume it. With --pacemaker: node hang
    Pause,
    /// Isolate a node from the network. With --pacemaker: network partition
    Cut,
    /// Drop all packets that a node sends
    CutOut,
    /// Drop all packets sent to a node
    CutIn,
    /// Drop all packets between two nodes
    CutPair,
    /// Delay all packets to and from a node
    Delay,
    /// Delay packets to and from a node by random amounts, which reorders them
    Jitter,
    /// Drop some of the packets to and from a node
    Loss,
    /// Kill the stack on a node and restart it
    KillStack,
    /// Pause the stack on a node, then resume it
    HangStack,
    /// Make a node's file system slow to acknowledge up/down events
    Slow,
    /// Step a node's clock by minutes, then restore it (--vm only)
    Clock,
    /// Node crash; the node stays off until the others have recovered (--pacemaker only)
    Power,
    /// Corosync crash (--pacemaker only)
    Daemon,
    /// Start during a partition; one node is isolated (--pacemaker only)
    Cold,
}

impl FaultArg {
    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

/// The value of `--only`, which is empty for `none`. The alias hides the `Vec` from clap, which would
/// otherwise expect the parser to return one element.
type FaultNumbers = Vec<usize>;

fn parse_fault_numbers(text: &str) -> Result<FaultNumbers, String> {
    let number = |item: &str| item.trim().parse().ok().filter(|number| *number > 0);
    let numbers = if text == "none" { Some(Vec::new()) } else { text.split(',').map(number).collect() };
    numbers.ok_or_else(|| "expected fault numbers such as 2,5, or `none`".into())
}

impl Check {
    pub(super) fn run(self) -> Result<(), CommandError> {
        if self.fast {
            return Err(CommandError::usage(
                "--fast cannot be used with a check, because a cluster stack keeps real time",
            ));
        }
        self.reject_stray_arguments()?;
        let cancel = Cancel::default();
        let on_signal = cancel.clone();
        signals::on_termination(move || {
            // A second signal means that the user does not want to wait for the cleanup.
            if on_signal.request() {
                std::process::exit(128 + libc::SIGINT);
            }
        })?;
        let usage_error = self.validate_faults().err();
        let (common, target) = self.into_config();
        run_check(common, target, usage_error, &cancel)
    }

    /// Converts the options to the configuration of a check. Fault types that the chosen check does not
    /// support are dropped here, and reported by [`Self::validate_faults`].
    fn into_config(self) -> (CommonConfig, Target) {
        let Self { output, json, junit, keep, jobs, within, boot, .. } = self;
        let faults = self.faults.into_iter().map(FaultArg::name);
        let target = match self.pacemaker {
            Some(cib) => Target::Pacemaker(PacemakerConfig {
                cib,
                corosync: self.corosync,
                root: self.root,
                scenarios: faults.filter_map(|name| Scenario::from_name(&name)).collect(),
                may_stop: self.may_stop,
                verify_fixes: !self.no_shrink,
            }),
            None => Target::Stack(StackConfig {
                command: self.command,
                nodes: self.nodes,
                runs: self.runs,
                seed: self.seed,
                faults: faults.filter_map(|name| FaultType::from_name(&name)).collect(),
                only: self.only,
                detection_time: self.notice,
                max_concurrent_faults: self.at_most,
                ignored_rules: self.without.iter().map(|rule| rule.as_str().into()).collect(),
                minimize: !self.no_shrink,
                vm: self.vm,
                vm_options: self.vm_options.to_args(),
            }),
        };
        (CommonConfig { output, json, junit, keep, jobs, within, boot }, target)
    }

    fn reject_stray_arguments(&self) -> Result<(), CommandError> {
        let Some(stray) = &self.stray else { return Ok(()) };
        let has_command = !self.command.is_empty() || self.after_stray.iter().any(|arg| arg == "--");
        Err(CommandError::usage(if has_command || self.pacemaker.is_some() {
            format!("unexpected argument {}; see `uo2cb lab check --help`", shell_quote([stray]))
        } else {
            let command = shell_quote([stray].into_iter().chain(&self.after_stray));
            format!("put `--` before the command: uo2cb lab check -- {command}")
        }))
    }

    fn validate_faults(&self) -> Result<(), CommandError> {
        let conflict = |name: &str| match FaultType::from_name(name) {
            _ if self.pacemaker.is_some() => {
                Scenario::from_name(name).is_none().then_some("cannot be used with --pacemaker")
            }
            None => Some("requires --pacemaker"),
            Some(kind) if FaultType::all(self.vm).contains(&kind) => None,
            Some(_) if self.vm => Some("cannot be used with --vm"),
            Some(_) => Some("requires --vm"),
        };
        self.faults.iter().map(|fault| fault.name()).try_for_each(|name| {
            conflict(&name)
                .map_or(Ok(()), |conflict| Err(CommandError::usage(format!("--faults {name} {conflict}"))))
        })
    }
}
