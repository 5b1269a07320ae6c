//! The input and the result of one run of a scenario.

use std::path::Path;
use std::time::Duration;

use uo2cb_pacemaker::{ClusterModel, Scenario, Verdict};
use uo2cb_sys::error::CommandError;

use super::terminal_progress::ProgressLine;
use crate::config::CommonConfig;
use crate::workers::cancel::Cancel;

#[derive(Clone, Copy)]
pub(super) struct ScenarioRun<'a> {
    pub(super) common: &'a CommonConfig,
    /// The root file system from which Corosync and Pacemaker run, if it is not the host's.
    pub(super) root: Option<&'a Path>,
    pub(super) cancel: &'a Cancel,
    pub(super) progress: &'a ProgressLine,
    pub(super) model: &'a ClusterModel,
    pub(super) scenario: Scenario,
    /// The index of the node on which to inject the fault.
    pub(super) target: usize,
    /// The name of the run's directory.
    pub(super) name: &'a str,
}

#[derive(Default)]
pub(super) struct ScenarioOutcome {
    pub(super) verdict: Verdict,
    /// The start of the run, as Unix time.
    pub(super) start_time: Duration,
    /// The index of the fault's target node. It is set even if the run ended before the fault was injected.
    pub(super) target: usize,
    /// The probability in percent that both nodes are fenced, if the result depends on random fencing delays.
    pub(super) race_percent: Option<f64>,
    pub(super) duration: Duration,
    /// An error that occurred after a violation. The violation still counts.
    pub(super) error: Option<CommandError>,
}

impl ScenarioOutcome {
    pub(super) fn title(&self, model: &ClusterModel, scenario: Scenario) -> String {
        model.scenario_title(scenario, self.target, self.verdict.injection.and_then(|fault| fault.resource))
    }
}
