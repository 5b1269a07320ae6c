//! Finds the conditions of a pass that a run does not meet. docs/reference/pacemaker-check.md lists them.

use std::collections::BTreeSet;

use crate::fence_agents::FenceKind;
use crate::fence_devices::FenceDevice;
use crate::replay::{FenceMethod, Fencing, Replay};
use crate::resource_agents::Locking;
use crate::run_history::FenceStep;
use crate::scenario::Scenario;

impl Replay<'_> {
    /// Describes the first requirement for a pass that the history does not prove.
    pub(super) fn missing_evidence(&self) -> Option<String> {
        let timeout = |when| {
            Some(format!(
                "the cluster did not stabilize {when} within the time limit; try a larger --timeout"
            ))
        };
        let is_cold = self.is_scenario(Scenario::PartitionedStart);
        let planned = self.model.targets(Scenario::StopFailure);
        let busy = self.model.busy_nodes(&self.before_fault);

        if self.stabilized.before_fault != Some(true) && !is_cold {
            timeout("before the fault")
        } else if self.injection.is_none() || !is_cold && self.before_fault.is_empty() {
            Some("no resource was running before the fault".into())
        } else if self.has_unexpected_failure {
            Some("an action of a mock agent failed in the lab; see n1.out".into())
        } else if self.stabilized.during_fault != Some(true) {
            timeout("during the fault")
        } else if !self.noticed {
            Some("the fault had no visible effect on the cluster".into())
        } else if self.stabilized.after_fault != Some(true) {
            timeout("after the fault")
        } else if !self.unclean.is_empty() {
            Some(format!(
                "{} stayed unclean, so the cluster could not have recovered any resource from there",
                self.model.node_list(&self.unclean, " and ")
            ))
        } else if self.is_scenario(Scenario::StopFailure) && busy.len() > planned.len() {
            Some(format!(
                "resources ran on {} nodes, but Pacemaker's simulation had predicted {}",
                busy.len(),
                planned.len()
            ))
        } else {
            None
        }
    }

    /// Describes the parts of the real cluster that decide the outcome, but do not run in the lab.
    pub(super) fn parts_outside_the_lab(&self) -> Vec<String> {
        let model = self.model;
        let mut reasons = Vec::new();
        let mut lockers: Vec<_> = model.required_roles().collect();
        lockers.retain(|role| model.resources[role.resource].locking.is_some());
        if !lockers.is_empty() {
            let has_dlm = model.has_locking(Locking::DlmDaemon) || model.has_locking(Locking::DlmUser);
            let stack = if has_dlm && !model.has_locking(Locking::O2cb) { "DLM" } else { "classic o2cb" };
            reasons.push(format!(
                "the recovery of {} depends on {stack}, whose own fencing and quorum do not run in the lab",
                model.role_list(&lockers)
            ));
        }

        // A crashed node writes to no disk, whichever disks the device covers.
        if !self.is_scenario(Scenario::NodeCrash) {
            if let Some(fencing) =
                self.fencings.iter().find(|fencing| fencing.fences_storage_of(fencing.target))
            {
                reasons.push(format!(
                    "{}, and the lab cannot tell whether that covers every disk that the node writes to",
                    model.describe_fencing(fencing)
                ));
            }
        }

        let failed = self.injection.and_then(|fault| fault.resource).map(|index| &model.resources[index]);
        if let Some(resource) = failed.filter(|resource| resource.is_unmonitored) {
            reasons.push(format!(
                "the check reported the failure of {} to Pacemaker, but no monitor would make the cluster recover it",
                resource.name
            ));
        }
        reasons
    }

    /// Returns the reasons why the fencing in the lab may have worked better than in the real cluster.
    pub(super) fn fencing_uncertainties(&self) -> BTreeSet<String> {
        let of_device = |fencing: &Fencing| {
            let FenceMethod::Device(index, step) = fencing.method else { return None };
            let device = &self.model.devices[index];
            let node = &self.model.nodes()[fencing.target];
            if device.kind() == FenceKind::Unknown {
                let name = &device.name;
                let agent = &device.agent.name;
                return Some(format!(
                    "{node} was fenced with {name}, and the check does not know what {agent} does"
                ));
            }
            if step == FenceStep::Failed {
                return None;
            }

            // Check all of the node's devices, not only the one that was used, because Pacemaker might
            // have chosen any of them.
            let is_confusable = |device: &&FenceDevice| {
                let target = device.targets.get(&fencing.target);
                target.is_some_and(|target| target.may_be_confused || !target.confused_with.is_empty())
            };
            let name = &self.model.devices.iter().find(is_confusable)?.name;
            Some(format!(
                "{name} may be used for {node} but switch another node; check its host list, port and address"
            ))
        };
        let mut reasons: BTreeSet<_> = self.fencings.iter().filter_map(of_device).collect();

        // Ignore uncertainty about sbd's settings in the crash and hang scenarios. After a crash or a hang,
        // the watchdog resets the node regardless of the quorum.
        let needs_sbd = self
            .injection
            .is_some_and(|fault| !matches!(fault.scenario, Scenario::NodeCrash | Scenario::NodeHang));
        if needs_sbd {
            reasons.extend(self.model.sbd.as_ref().and_then(|sbd| sbd.uncertainty.clone()));
        }
        reasons
    }
}
