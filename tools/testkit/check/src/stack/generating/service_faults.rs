//! Cuts nodes off from the lab's service. A check without a service has none of these steps, and the other steps of a
//! seed are the same either way.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::{Fault, SERVICE};

use super::fault_numbers::FIRST_SERVICE_CUT;
use super::seed::{
    Part, draw_duration, entry_for_seed, final_kill, omits_basic_faults, schedule_length, sequence,
};
use super::trial::{ARMING_TIME, Trial, step};
use super::trial_timing::reaction_limit;
use crate::stack::config::StackConfig;
use crate::stack::fault_type::{FaultType, Severity};

/// Which nodes lose the service.
#[derive(Clone, Copy, PartialEq)]
enum Cut {
    OneNode,
    /// The fence device fails meanwhile, so the node survives the loss of its lease.
    OneNodeWithoutFence,
    AllNodes,
}

const RANDOM_CUTS_BY_SEED: [&[Cut]; 3] =
    [&[Cut::OneNode, Cut::AllNodes], &[Cut::OneNode, Cut::OneNode], &[Cut::OneNode]];
const TRIAL_BY_SEED: [Option<Cut>; 4] =
    [Some(Cut::AllNodes), Some(Cut::OneNode), None, Some(Cut::OneNodeWithoutFence)];

impl Cut {
    fn fault_type(self) -> FaultType {
        if self == Self::AllNodes { FaultType::Partition } else { FaultType::PartitionPair }
    }

    fn fault(self, node: u8) -> Fault {
        let end = if self == Self::AllNodes { SERVICE } else { node };
        self.fault_type().to_fault(end, SERVICE, Severity::default())
    }
}

/// Returns the cuts that meet the random faults of a run.
pub(crate) fn random_cuts(seed: u64, config: &StackConfig, detection_time: Duration) -> Vec<ScheduledFault> {
    let random = &mut sequence(seed, Part::ServiceCuts);
    let mut steps = Vec::new();
    for (cut, number) in entry_for_seed(&RANDOM_CUTS_BY_SEED, seed).iter().zip(FIRST_SERVICE_CUT..) {
        let fault = cut.fault(1 + random.below(config.nodes.into()) as u8);
        let at = schedule_length(detection_time) * random.below(80) as u32 / 100;
        let duration = draw_duration(random, detection_time);
        if config.service.is_some() && config.adds(cut.fault_type(), !omits_basic_faults(seed, config)) {
            steps.push(ScheduledFault { number, fault, at, duration });
        }
    }
    steps
}

/// Returns the seed's trial, if it has one. Its cut outlasts any lease, and the final kill then shows whether the stack
/// uses its service again.
pub(crate) fn service_trial(seed: u64, config: &StackConfig, detection_time: Duration) -> Option<Trial> {
    let cut = entry_for_seed(&TRIAL_BY_SEED, seed)?;
    if config.service.is_none() || !config.faults.contains(&cut.fault_type()) {
        return None;
    }

    // This node survives the final kill.
    let node = 1 + final_kill(seed, config.nodes) % config.nodes;
    let duration = reaction_limit(detection_time);
    let mut trial = vec![(step(cut.fault(node), ARMING_TIME, duration), None)];
    if cut == Cut::OneNodeWithoutFence && config.allows_extra(FaultType::FenceFails) {
        let failure = FaultType::FenceFails.without_node();
        trial.push((step(failure, Duration::ZERO, duration + detection_time), None));
    }
    Some(trial)
}

/// Whether `fault` drops the packets between `node` and the service, and none between nodes.
pub(crate) fn cuts_off(fault: &Fault, node: u8) -> bool {
    [Cut::OneNode, Cut::AllNodes].iter().any(|cut| cut.fault(node) == *fault)
}

#[cfg(test)]
mod tests {
    use super::super::generator::plan;
    use super::*;

    #[test]
    fn a_service_adds_cuts_of_one_and_of_all_nodes_and_keeps_the_other_faults() {
        let plain = StackConfig { nodes: 3, faults: FaultType::all(false), ..StackConfig::default() };
        let served = StackConfig { service: Some("true".into()), ..plain.clone() };
        let faults = |config| -> Vec<_> {
            let steps = (1..=20).flat_map(|seed| plan(seed, config, Duration::from_secs(2)));
            steps.map(|step| (step.number, step.fault)).collect()
        };
        let (plain, served) = (faults(&plain), faults(&served));

        assert!(!plain.iter().any(|(_, fault)| fault.names_service()));
        assert!(plain.iter().all(|fault| served.contains(fault)));
        for cut in
            [Cut::OneNode.fault(1), Cut::OneNode.fault(2), Cut::OneNode.fault(3), Cut::AllNodes.fault(1)]
        {
            assert!(served.iter().filter(|(_, fault)| *fault == cut).count() >= 5, "{cut}");
        }
    }
}
