//! The state that all runs of a stack check share, and the time limits that derive from it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use uo2cb_lab::rpc::{Goal, ScheduledFault};
use uo2cb_protocol::StackRule;

use super::config::StackConfig;
use super::fault_type::FaultType;
use super::running::crash_loop_detector::CrashLoops;
use super::running::jobs::Jobs;
use super::running::progress::Progress;
use super::schedule::reboots_service;
use crate::config::CommonConfig;
use crate::workers::cancel::Cancel;

/// The time limit for the nodes to agree on the membership for the first time.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for the nodes to agree again after faults. It must exceed the 30 s that Pacemaker waits for
/// a reply from a hung node.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// The time limit for startup and recovery if the nodes are VMs. On a busy host, VMs need most of this time.
const VM_TIMEOUT: Duration = Duration::from_secs(300);
/// The lower bound for the failure detection time. The check also uses this value until it has measured the
/// time.
const MIN_DETECTION_TIME: Duration = Duration::from_millis(1_500);
/// How long a stack may keep exiting without joining the region.
const CRASH_LOOP_LIMIT: Duration = Duration::from_secs(10);
const VM_CRASH_LOOP_LIMIT: Duration = Duration::from_secs(30);

/// The settings of a stack check, together with what the check has learned about the host and the stack.
#[derive(Clone)]
pub(super) struct StackContext<'a> {
    pub(super) common: &'a CommonConfig,
    /// The user's settings with the missing values filled in. `faults` is empty only in a replay, and
    /// `detection_time` is set once it has been measured.
    pub(super) config: StackConfig,
    /// Whether the user has chosen the types of fault.
    pub(super) has_chosen_faults: bool,
    pub(super) has_chosen_detection_time: bool,
    /// Whether the check continues without network faults on a host that cannot inject them.
    pub(super) may_skip_network_faults: bool,
    pub(super) jobs: Arc<Jobs>,
    pub(super) progress: Arc<Progress>,
    pub(super) cancel: &'a Cancel,
    /// The nodes share the host's network because network namespaces are unavailable.
    pub(super) loopback: bool,
    /// Why the service's command cannot start a second time. The seeds then omit its crashes.
    pub(super) service_restart_error: Arc<OnceLock<String>>,
    /// The violated rules for which the check searches a reproducer.
    pub(super) minimized_rules: Arc<Mutex<Vec<StackRule>>>,
}

impl<'a> StackContext<'a> {
    pub(super) fn new(common: &'a CommonConfig, mut config: StackConfig, cancel: &'a Cancel) -> Self {
        let has_chosen_faults = !config.faults.is_empty();
        let may_skip_network_faults =
            config.available_faults && !config.faults.iter().any(|kind| kind.is_network_fault());
        if config.available_faults || !has_chosen_faults && config.replay.is_none() {
            config.faults = FaultType::all(config.vm);
        }

        config.timeout = common.timeout.or(config.timeout);
        config.reboot_delay = common.reboot_delay.or(config.reboot_delay);

        Self {
            common,
            jobs: Jobs::new(common, config.vm).into(),
            has_chosen_detection_time: config.detection_time.is_some(),
            config,
            has_chosen_faults,
            may_skip_network_faults,
            progress: Progress::new().into(),
            cancel,
            loopback: false,
            service_restart_error: Arc::default(),
            minimized_rules: Arc::default(),
        }
    }

    /// The value of `lab up --net`.
    pub(super) fn network(&self) -> &'static str {
        if self.loopback { "loopback" } else { "namespaces" }
    }

    /// Removes the crashes of a service that cannot start twice. Returns whether there were any.
    pub(super) fn omit_service_crashes(&self, steps: &mut Vec<ScheduledFault>) -> bool {
        let count = steps.len();
        if self.service_restart_error.get().is_some() {
            steps.retain(|step| !reboots_service(&step.fault));
        }
        steps.len() < count
    }

    pub(super) fn crash_loops(&self) -> CrashLoops {
        let min_limit = if self.config.vm { VM_CRASH_LOOP_LIMIT } else { CRASH_LOOP_LIMIT };
        // Allow at least twice the failure detection time, because a rebooted node may be unable to join
        // until its peers have noticed the reboot.
        let limit = (self.detection_time() * 2).max(min_limit);
        CrashLoops::new(self.config.nodes, limit, self.config.timeout.unwrap_or_default().max(limit))
    }

    pub(super) fn timeout_for(&self, goal: Goal) -> Duration {
        if let Some(timeout) = self.config.timeout {
            return timeout;
        }
        if self.config.vm {
            return VM_TIMEOUT;
        }

        match goal {
            Goal::Start => STARTUP_TIMEOUT,
            Goal::Recovery | Goal::Dead(_) | Goal::Survivors(_) => {
                RECOVERY_TIMEOUT.max(self.detection_time() * 4)
            }
        }
    }

    pub(super) fn detection_time(&self) -> Duration {
        self.config.detection_time.unwrap_or_default().max(MIN_DETECTION_TIME)
    }

    pub(super) fn boot_time(&self) -> Duration {
        self.config.boot_time(self.detection_time())
    }
}
