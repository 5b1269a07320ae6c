//! The settings that the stack check and the Pacemaker check share.

use std::path::PathBuf;
use std::thread;
use std::time::Duration;

/// The default of [`CommonConfig::output`].
pub const DEFAULT_OUTPUT: &str = "check";

/// Settings that the stack check and the Pacemaker check share. If a limit or duration is `None`, each check
/// uses its own default.
pub struct CommonConfig {
    /// The directory that receives one subdirectory for each run.
    pub output: PathBuf,
    /// Whether to print only the final result, as one line of JSON.
    pub json: bool,
    /// The file that receives the results as JUnit XML.
    pub junit: Option<PathBuf>,
    /// Whether to keep the directories of runs that pass.
    pub keep: bool,
    /// The maximum number of parallel labs.
    pub jobs: Option<usize>,
    /// The time limit for the cluster to form, or to stabilize after a fault.
    pub timeout: Option<Duration>,
    /// The reboot time of a fenced node.
    pub reboot_delay: Option<Duration>,
}

impl CommonConfig {
    pub(crate) fn jobs_or_per_cpu(&self, labs_per_cpu: usize) -> usize {
        self.jobs.unwrap_or_else(|| labs_per_cpu * thread::available_parallelism().map_or(1, usize::from))
    }
}
