//! `uo2cb lab check-pacemaker`: the command line of the Pacemaker check.

use std::path::PathBuf;

use clap::{Args, ValueEnum, ValueHint};
use uo2cb_check::{PacemakerConfig, Scenario, Target};
use uo2cb_sys::error::CommandError;

use super::check_args::CheckArgs;

/// Test a Pacemaker configuration by injecting faults
///
/// Runs a copy of your cluster in labs, with mock resource agents and fence agents, and takes it through failure
/// scenarios. FAIL means that the configuration violated a rule, for example by running a resource on two
/// nodes. PASS covers only Pacemaker's fencing and failover decisions. Requires
/// Pacemaker and Corosync. See `uo2cb help checking-pacemaker`.
///
/// The exit status is 0 for PASS, 1 for FAIL (a violation was found), 2 for a usage error, and 3 for
/// INCONCLUSIVE.
#[derive(Args)]
#[command(after_help = "\
Examples:
  # Check the example configuration
  uo2cb examples cib.xml > cib.xml
  uo2cb examples corosync.conf > corosync.conf
  uo2cb lab check-pacemaker cib.xml --corosync corosync.conf
  # Run only two scenarios on the configuration of this host
  uo2cb lab check-pacemaker --scenarios kill,partition")]
#[command(mut_args(|arg| match arg.get_id().as_str() {
    "timeout" => arg.help("Time limit for the cluster to form, or to stabilize after a fault"),
    "reboot_delay" => arg.help("Reboot time of a fenced node [default: 8s; longer if failure detection is slow]"),
    "jobs" => arg.help("Maximum number of parallel labs. Fewer run on a busy host [default: 3 per CPU]"),
    _ => arg,
}))]
pub(crate) struct CheckPacemaker {
    /// The output of `pcs cluster cib` [default: this host's CIB]
    #[arg(value_name = "CIB", value_hint = ValueHint::FilePath)]
    cib: Option<PathBuf>,
    /// The corosync.conf of the cluster [default: this host's file]
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    corosync: Option<PathBuf>,
    /// Run Corosync and Pacemaker from the root file system in DIR, to test the versions that your cluster uses
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    root: Option<PathBuf>,
    /// Scenarios to run [default: all]
    #[arg(long, value_name = "SCENARIOS", value_enum, value_delimiter = ',')]
    scenarios: Vec<ScenarioArg>,
    /// Resources, groups or clones that may stop during a fault, such as those that serve only their own node
    #[arg(long, value_name = "RESOURCES", value_delimiter = ',')]
    may_stop: Vec<String>,
    /// Do not re-run a failed scenario to verify the suggested fix
    #[arg(long)]
    no_verify_fixes: bool,
    #[command(flatten)]
    common: CheckArgs,
}

/// A value of `--scenarios`.
#[derive(Clone, Copy, ValueEnum)]
enum ScenarioArg {
    /// Crash a node, which stays off until the others have recovered
    Kill,
    /// Isolate a node from the network
    Partition,
    /// Pause a node, then resume it
    Pause,
    /// Kill Corosync on a node
    KillCorosync,
    /// Make a resource fail, and then fail to stop
    StopFailure,
    /// Start the cluster while one node is isolated
    PartitionedStart,
}

impl From<ScenarioArg> for Scenario {
    fn from(arg: ScenarioArg) -> Self {
        match arg {
            ScenarioArg::Kill => Self::NodeCrash,
            ScenarioArg::Partition => Self::Partition,
            ScenarioArg::Pause => Self::NodeHang,
            ScenarioArg::KillCorosync => Self::CorosyncCrash,
            ScenarioArg::StopFailure => Self::StopFailure,
            ScenarioArg::PartitionedStart => Self::PartitionedStart,
        }
    }
}

impl CheckPacemaker {
    pub(super) fn run(self) -> Result<(), CommandError> {
        self.common.protect_inputs([self.cib.as_deref(), self.corosync.as_deref()])?;
        let config = PacemakerConfig {
            cib: self.cib,
            corosync: self.corosync,
            root: self.root,
            scenarios: self.scenarios.into_iter().map(Scenario::from).collect(),
            may_stop: self.may_stop,
            verify_fixes: !self.no_verify_fixes,
        };
        self.common.run(Target::Pacemaker(config), None)
    }
}
