//! Tries each fault of the fence device on a cluster that has recovered. Among the random faults, a stack that needs
//! quorum and a leader rarely gets as far as a fence.
//!
//! Twelve of any 20 consecutive seeds have such a trial. It breaks the device, and silences a node until the stack
//! tries to fence that node. In some trials, the node then resumes or reboots, or the stacks of its peers restart.
//!
//! The other eight seeds [isolate](crate::stack::running::isolation) each node in turn, because a stack may have a leader.

use std::time::Duration;

use uo2cb_protocol::{Fault, FaultKind, make};

use super::episodes::fence_delay;
use super::seed::{SEEDS_PER_TABLE, final_kill, table_index};
use super::trial::{ARMING_TIME, QUICK_REBOOT, Trial, step};
use super::trial_timing::{MARGIN, Timing, reaction_limit};
use crate::stack::config::StackConfig;
use crate::stack::fault_type::{FaultType, Severity};
use crate::stack::running::isolation;

/// Why the stack fences, and what happens before the fence has succeeded.
#[derive(Clone, Copy, PartialEq)]
enum Situation {
    VictimIsPaused,
    VictimIsPartitioned,
    VictimResumes,
    VictimReboots,
    PeerStacksRestart,
}

/// The trials, each a fault of the device in one situation.
///
/// A device that only misreports kills its victim immediately, so fewer situations apply to it.
const TABLE: [(FaultType, Situation); 12] = [
    (FaultType::FenceFails, Situation::VictimIsPaused),
    (FaultType::FenceSlow, Situation::VictimIsPartitioned),
    (FaultType::FenceMisreports, Situation::VictimIsPaused),
    (FaultType::FenceFails, Situation::VictimResumes),
    (FaultType::FenceFails, Situation::PeerStacksRestart),
    (FaultType::FenceSlow, Situation::PeerStacksRestart),
    (FaultType::FenceFails, Situation::VictimReboots),
    (FaultType::FenceMisreports, Situation::PeerStacksRestart),
    (FaultType::FenceFails, Situation::VictimIsPartitioned),
    (FaultType::FenceSlow, Situation::VictimResumes),
    (FaultType::FenceSlow, Situation::VictimReboots),
    (FaultType::FenceSlow, Situation::VictimIsPaused),
];

/// Returns the entry of [`TABLE`] that `seed` tries, if any.
///
/// The first seeds of every [`SEEDS_PER_TABLE`] each try an entry that the options allow.
fn entry(seed: u64, config: &StackConfig) -> Option<(FaultType, Situation)> {
    let index = table_index(seed);
    if config.vm || index >= TABLE.len() {
        return None;
    }

    let is_allowed = |situation: Situation| match situation {
        Situation::VictimIsPaused | Situation::VictimResumes => true,
        Situation::VictimIsPartitioned => {
            config.faults.contains(&FaultType::Partition) || splits_into_groups(config)
        }
        Situation::VictimReboots => config.faults.contains(&FaultType::Kill),
        Situation::PeerStacksRestart => config.faults.contains(&FaultType::KillStack),
    };
    let entries = TABLE
        .into_iter()
        .filter(|(device, situation)| config.allows_extra(*device) && is_allowed(*situation));
    entries.cycle().nth(index)
}

fn splits_into_groups(config: &StackConfig) -> bool {
    config.nodes >= 4 && config.faults.contains(&FaultType::PartitionGroups)
}

/// Returns the seed's trial, if it has one: a fault of the device, a fault that makes the stack fence, and any faults
/// that interrupt the fence.
pub(crate) fn device_trial(seed: u64, config: &StackConfig, detection_time: Duration) -> Option<Trial> {
    let (device, situation) = entry(seed, config)?;
    // The final kill then shows whether the stack still fences this node.
    let victim = final_kill(seed, config.nodes);
    let peers = (1..=config.nodes).filter(|node| *node != victim);
    let delay = fence_delay(detection_time);
    let fault = |kind: FaultType, node| kind.with_severity(node, Severity::delay(delay));

    let cause = match situation {
        Situation::VictimIsPartitioned if splits_into_groups(config) => {
            let group = Some(peers.clone().take(usize::from(config.nodes.div_ceil(2))).collect());
            make!(Fault { kind: FaultKind::Partition, group })
        }
        Situation::VictimIsPartitioned => fault(FaultType::Partition, victim),
        _ => fault(FaultType::Pause, victim),
    };

    // A failing device leaves time for retries, and the victim stays silent for one more.
    let broken_time = if device == FaultType::FenceFails { detection_time + delay } else { delay };
    let cause_timing = match situation {
        Situation::VictimResumes => Timing::EndsAfterHit(MARGIN),
        _ => Timing::EndsAfterRestart(broken_time + delay),
    };
    let duration = reaction_limit(detection_time);
    let mut trial = vec![
        (step(fault(device, victim), Duration::ZERO, duration), Some(Timing::EndsAfterRestart(broken_time))),
        (step(cause, ARMING_TIME, duration), Some(cause_timing)),
    ];

    let after_hit = |fault, duration| (step(fault, MARGIN, duration), Some(Timing::StartsAfterHit));
    if situation == Situation::VictimReboots {
        trial.push(after_hit(fault(FaultType::Kill, victim), QUICK_REBOOT));
    } else if situation == Situation::PeerStacksRestart {
        // Any of the peers may be the one that fences.
        trial.extend(peers.map(|peer| after_hit(fault(FaultType::KillStack, peer), Duration::ZERO)));
    }
    Some(trial)
}

/// Returns the seed's trials that isolate a node. A slow device lets both sides ask for a fence before either dies.
pub(crate) fn isolation_trials(seed: u64, config: &StackConfig, detection_time: Duration) -> Vec<Trial> {
    let Some(index) = table_index(seed).checked_sub(TABLE.len()) else { return Vec::new() };
    if config.vm || config.nodes < isolation::MIN_NODES || !config.faults.contains(&FaultType::Partition) {
        return Vec::new();
    }

    // The majority may have to elect a leader before it fences.
    let delay = fence_delay(detection_time) * 3 / 2;
    let duration = reaction_limit(detection_time);
    let trial = |node| {
        let cut = step(FaultType::Partition.on(node), ARMING_TIME, duration);
        if !config.allows_extra(FaultType::FenceSlow) {
            return vec![(cut, None)];
        }

        let device =
            step(FaultType::FenceSlow.with_severity(node, Severity::delay(delay)), Duration::ZERO, duration);
        vec![(device, Some(Timing::EndsAfterHit(delay))), (cut, Some(Timing::EndsAfterHit(delay + MARGIN)))]
    };

    let seeds = SEEDS_PER_TABLE as usize - TABLE.len();
    (1..=config.nodes).skip(index % usize::from(config.nodes)).step_by(seeds).map(trial).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn any_twenty_consecutive_seeds_try_the_whole_table() {
        let config = StackConfig { nodes: 3, faults: FaultType::all(false), ..StackConfig::default() };
        for first in [1, 77] {
            let tried: Vec<_> =
                (first..first + SEEDS_PER_TABLE).filter_map(|seed| entry(seed, &config)).collect();
            assert!(TABLE.iter().all(|entry| tried.contains(entry)));
        }
    }

    #[test]
    fn any_twenty_consecutive_seeds_isolate_each_of_three_or_more_nodes() {
        for (nodes, first) in [(2, 1), (3, 1), (5, 77), (16, 1)] {
            let config = StackConfig { nodes, faults: FaultType::all(false), ..StackConfig::default() };
            let trials =
                (first..first + SEEDS_PER_TABLE).flat_map(|seed| isolation_trials(seed, &config, MARGIN));

            let isolated: BTreeSet<_> =
                trials.flatten().filter_map(|(step, _)| step.fault.target.node).collect();

            assert_eq!(isolated, (1..=nodes).filter(|_| nodes > 2).collect());
        }
    }

    #[test]
    fn a_trial_adds_only_a_pause_to_the_selected_faults() {
        use FaultType::{FenceSlow, Kill, PartitionGroups, Pause};

        for (faults, expected) in [
            (vec![PartitionGroups, FenceSlow], vec![Pause, PartitionGroups, FenceSlow]),
            (vec![Kill], vec![]),
        ] {
            let config = StackConfig { nodes: 4, faults, ..StackConfig::default() };
            let steps = (1..=20).filter_map(|seed| device_trial(seed, &config, MARGIN)).flatten();
            let mut kinds: Vec<_> = steps.filter_map(|(step, _)| FaultType::of(&step.fault)).collect();
            kinds.sort_unstable();
            kinds.dedup();
            assert_eq!(kinds, expected);
        }
    }
}
