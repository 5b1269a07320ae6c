//! The entry point of the stack check and the Pacemaker check. It locks the output directory, runs the
//! selected check, and reports the verdict.

use std::path::{self, Path};

use uo2cb_pacemaker::ClusterFiles;
use uo2cb_protocol::CheckResult;
use uo2cb_sys::atomic_file::check_contents_not_input;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::as_operand;

use crate::config::CommonConfig;
use crate::output_dir::output_dir_lock::OutputLock;
use crate::pacemaker;
use crate::pacemaker::config::PacemakerConfig;
use crate::results::summary::{Reporter, Summary};
use crate::stack::campaign;
use crate::stack::config::StackConfig;
use crate::stack::fault_type::FaultType;
use crate::stack::schedule::Schedule;
use crate::workers::cancel::Cancel;

/// The system under test.
#[expect(clippy::large_enum_variant, reason = "a process has only one")]
pub enum Target {
    /// A user's cluster stack.
    Stack(StackConfig),
    /// A user's Pacemaker configuration.
    Pacemaker(PacemakerConfig),
}

/// Runs a check and prints its results. The error has exit status 1 for FAIL and 3 for INCONCLUSIVE.
///
/// `usage_error` is a problem that the caller has found in the settings. If it is set, no run starts, but the
/// results of an earlier check are still replaced, so that they cannot be mistaken for current results.
pub fn run_check(
    mut common: CommonConfig,
    target: Target,
    usage_error: Option<CommandError>,
    cancel: &Cancel,
) -> Result<(), CommandError> {
    // `lab check` has the options of both checks, so the inputs of both are protected.
    let junit = common.junit.as_deref();
    check_contents_not_input(junit, "a schedule", |path| Schedule::read(path, &FaultType::ALL).is_ok())?;
    check_contents_not_input(junit, "a cluster configuration", ClusterFiles::is_cluster_file)?;

    // Paths in the output directory are passed to child commands and printed for the user to copy, so they
    // must not look like options.
    common.output = as_operand(&common.output);
    let lock = OutputLock::acquire(&common.output);
    // If locking failed, another check may be using the output directory. In that case, skip a JUnit report
    // that would be written there.
    let junit = common.junit.clone().filter(|junit| lock.is_ok() || !is_below(junit, &common.output));
    let reporter = Reporter { json: common.json, junit };

    // Replace the results of an earlier check now, so that they cannot be mistaken for the results of this
    // check if it ends early.
    let started = reporter.start_junit::<CheckResult>();
    let cleared = match (&lock, &target) {
        (Err(error), _) => Err(CommandError::new(&error.message)),
        (Ok(_), Target::Stack(config)) => campaign::clear_results(&common, config),
        // The Pacemaker check removes old results later, after reading the CIB. The names of its files depend
        // on the cluster.
        (Ok(_), Target::Pacemaker(_)) => Ok(()),
    };
    let usage = match usage_error {
        Some(error) => Err(error),
        None => Ok(()),
    };
    let ready = started.and(usage).and(cleared);

    let mut summary: Summary = Summary::default();
    if let Err(error) = ready {
        return reporter.conclude(summary, Some(error));
    }
    let result = match target {
        Target::Stack(config) => campaign::run(&common, config, cancel, &reporter, &mut summary),
        Target::Pacemaker(config) => pacemaker::run(&common, config, cancel, &reporter, &mut summary),
    };
    reporter.conclude(summary, result.err())
}

/// Whether `file`, which need not exist, is in `dir` or in one of its subdirectories.
fn is_below(file: &Path, dir: &Path) -> bool {
    let parent = path::absolute(file).ok().and_then(|file| file.parent()?.canonicalize().ok());
    parent.zip(dir.canonicalize().ok()).is_some_and(|(parent, dir)| parent.starts_with(dir))
}
