//! Cuts nodes off from the lab's service, and crashes and pauses it. A check without a service has none of these steps,
//! and the other steps of a seed are the same either way.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::{Fault, SERVICE};

use super::fault_numbers::FIRST_SERVICE_CUT;
use super::seed::{
    Part, draw_duration, entry_for_seed, final_kill, omits_basic_faults, schedule_length, sequence,
};
use super::trial::{ARMING_TIME, QUICK_REBOOT, Trial, step};
use super::trial_timing::reaction_limit;
use crate::stack::config::StackConfig;
use crate::stack::fault_type::{FaultType, Severity};
use crate::stack::schedule::reboots_service;

/// How nodes lose the service.
#[derive(Clone, Copy, PartialEq)]
enum Cut {
    OneNode,
    /// The fence device fails meanwhile, so the node survives the loss of its lease.
    OneNodeWithoutFence,
    AllNodes,
    Crash,
    /// No lease expires meanwhile, so only closed connections and lost data tell a stack of this crash.
    QuickCrash,
    Pause,
}

/// A stage has at most one crash, so that none hits a service that is still starting.
const RANDOM_CUTS_BY_SEED: [&[Cut]; 6] = [
    &[Cut::OneNode, Cut::AllNodes],
    &[Cut::OneNode, Cut::OneNode],
    &[Cut::OneNode, Cut::Crash],
    &[Cut::OneNode, Cut::AllNodes],
    &[Cut::OneNode, Cut::OneNode],
    &[Cut::OneNode, Cut::Pause],
];
const TRIALS_BY_SEED: [&[Cut]; 8] = [
    &[Cut::AllNodes],
    &[Cut::OneNode, Cut::QuickCrash],
    &[Cut::Crash],
    &[Cut::OneNodeWithoutFence],
    &[Cut::AllNodes],
    &[Cut::OneNode, Cut::Pause],
    &[Cut::QuickCrash],
    &[Cut::OneNodeWithoutFence],
];

impl Cut {
    fn fault_type(self) -> FaultType {
        match self {
            Self::OneNode | Self::OneNodeWithoutFence => FaultType::PartitionPair,
            Self::AllNodes => FaultType::Partition,
            Self::Crash | Self::QuickCrash => FaultType::Kill,
            Self::Pause => FaultType::Pause,
        }
    }

    fn fault(self, node: u8) -> Fault {
        let end = if self.fault_type() == FaultType::PartitionPair { node } else { SERVICE };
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

/// Returns the seed's trials. Each but a quick crash outlasts any lease, and the final kill then shows whether the
/// stack uses its service again.
pub(crate) fn service_trials(seed: u64, config: &StackConfig, detection_time: Duration) -> Vec<Trial> {
    // This node survives the final kill.
    let node = 1 + final_kill(seed, config.nodes) % config.nodes;
    let trial = |cut: &Cut| {
        let duration = if *cut == Cut::QuickCrash { QUICK_REBOOT } else { reaction_limit(detection_time) };
        let mut trial = vec![(step(cut.fault(node), ARMING_TIME, duration), None)];
        if *cut == Cut::OneNodeWithoutFence && config.allows_extra(FaultType::FenceFails) {
            let failure = FaultType::FenceFails.without_node();
            trial.push((step(failure, Duration::ZERO, duration + detection_time), None));
        }
        trial
    };

    let is_selected = |cut: &&Cut| config.service.is_some() && config.faults.contains(&cut.fault_type());
    entry_for_seed(&TRIALS_BY_SEED, seed).iter().filter(is_selected).map(trial).collect()
}

/// Whether `fault` keeps `node` from using the service, and drops no packets between nodes.
pub(crate) fn cuts_off(fault: &Fault, node: u8) -> bool {
    reboots_service(fault)
        || [Cut::OneNode, Cut::AllNodes, Cut::Pause].iter().any(|cut| cut.fault(node) == *fault)
}

#[cfg(test)]
mod tests {
    use super::super::generator::plan;
    use super::*;
    use crate::stack::schedule::stages;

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

    #[test]
    fn the_default_seeds_crash_and_pause_the_service_if_those_types_are_selected() {
        let detection_time = Duration::from_secs(2);
        let count = |faults: &[FaultType], cut: Cut, is_long: bool| {
            let service = Some("true".into());
            let config = StackConfig { nodes: 3, faults: faults.to_vec(), service, ..StackConfig::default() };
            let stages = (1..=20).flat_map(|seed| stages(&plan(seed, &config, detection_time)));
            let is_trial = |steps: &[ScheduledFault]| match steps {
                [one] => one.fault == cut.fault(1) && (one.duration > detection_time) == is_long,
                _ => false,
            };
            stages.filter(|stage| is_trial(&stage.steps)).count()
        };

        let all = FaultType::all(false);
        assert_eq!(count(&all, Cut::Crash, false), 5);
        assert_eq!(count(&all, Cut::Crash, true), 3);
        assert_eq!(count(&all, Cut::Pause, true), 2);
        assert_eq!(count(&[FaultType::Pause], Cut::Crash, false), 0);
        assert_eq!(count(&[FaultType::Kill], Cut::Pause, true), 0);
    }
}
