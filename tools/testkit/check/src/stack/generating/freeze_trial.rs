//! Silences all nodes together, so that all their leases or sessions expire while no peer can fence them.
//!
//! If a single lease expires, its node is fenced, and the reboot hides a stack that never replaces the lease. For the
//! same reason, this trial is the last of its run. Only the final kill shows whether the stack still works.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;

use super::seed::table_index;
use super::service_faults::cuts_off;
use super::trial::{ARMING_TIME, Trial, step};
use super::trial_timing::reaction_limit;
use crate::stack::config::StackConfig;
use crate::stack::fault_type::FaultType;
use crate::stack::schedule::end_of;

/// `pause` also reaches a stack that has detached itself. `hang-stack` spares a detached service, which may expire a
/// lease only while it runs.
const FAULTS: [FaultType; 2] = [FaultType::Pause, FaultType::HangStack];
/// The [`table_index`] of the seed that prefers each of [`FAULTS`]. A stack may react by rebooting all nodes, which
/// erases what the preceding trial has left. Other seeds repeat the last trials of these two.
const TABLE_INDICES: [usize; 2] = [1, 13];

/// Returns the seed's trial, if it has one.
pub(crate) fn freeze_trial(seed: u64, config: &StackConfig, detection_time: Duration) -> Option<Trial> {
    let preferred = TABLE_INDICES.iter().position(|index| *index == table_index(seed))?;
    if config.vm || config.max_concurrent_faults.is_some_and(|limit| limit < config.nodes.into()) {
        return None;
    }

    let kind = [FAULTS[preferred]].into_iter().chain(FAULTS).find(|kind| config.faults.contains(kind))?;
    let silence = |node| (step(kind.on(node), ARMING_TIME, reaction_limit(detection_time)), None);
    Some((1..=config.nodes).map(silence).collect())
}

/// The highest number of nodes that `steps` silence together for at least `detection_time`. A node that cannot reach
/// the service counts as silent.
pub(crate) fn frozen_nodes(steps: &[ScheduledFault], nodes: u8, detection_time: Duration) -> u8 {
    let is_silent_from = |start: Duration, node: u8| {
        steps.iter().any(|step| {
            let is_silence =
                FAULTS.iter().any(|kind| kind.on(node) == step.fault) || cuts_off(&step.fault, node);
            is_silence && step.at <= start && start + detection_time <= end_of(step)
        })
    };
    let count_from = |start| (1..=nodes).filter(|node| is_silent_from(start, *node)).count() as u8;
    steps.iter().map(|step| count_from(step.at)).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use FaultType::{HangStack, Kill, Pause};

    use super::super::fault_numbers::FREEZE_TRIAL;
    use super::super::generator::plan;
    use super::*;
    use crate::stack::schedule::stages;
    use crate::stack::test_history::steps;

    const DETECTION_TIME: Duration = Duration::from_secs(2);

    /// The seeds whose last stage silences all nodes, each with its type of fault.
    fn freezes(config: &StackConfig) -> Vec<(u64, FaultType)> {
        let mut freezes = Vec::new();
        for seed in 1..=20 {
            let last = stages(&plan(seed, config, DETECTION_TIME)).pop().unwrap().steps;
            if last.iter().any(|step| step.number > FREEZE_TRIAL) {
                assert_eq!(frozen_nodes(&last, config.nodes, DETECTION_TIME), config.nodes, "{last:?}");
                assert_eq!(last.len(), usize::from(config.nodes), "{last:?}");
                assert!(last[0].duration > DETECTION_TIME * 2, "{last:?}");
                freezes.push((seed, FaultType::of(&last[0].fault).unwrap()));
            }
        }
        freezes
    }

    #[test]
    fn two_default_seeds_end_with_a_freeze() {
        for (nodes, regions) in [(2, 0), (3, 0), (3, 2), (16, 0)] {
            let config =
                StackConfig { nodes, regions, faults: FaultType::all(false), ..StackConfig::default() };
            assert_eq!(freezes(&config), [(2, Pause), (14, HangStack)], "{nodes} nodes, {regions} regions");
        }
    }

    #[test]
    fn a_freeze_obeys_the_selected_faults_and_their_limit() {
        for (faults, max_concurrent_faults, vm, expected) in [
            (vec![Kill, Pause], None, false, Some(Pause)),
            (vec![HangStack], None, false, Some(HangStack)),
            (vec![Kill], None, false, None),
            (vec![Pause], Some(3), false, Some(Pause)),
            (vec![Pause], Some(2), false, None),
            (vec![Pause], None, true, None),
        ] {
            let config =
                StackConfig { nodes: 3, faults, max_concurrent_faults, vm, ..StackConfig::default() };
            let expected = expected.map_or(Vec::new(), |kind| vec![(2, kind), (14, kind)]);
            assert_eq!(freezes(&config), expected, "{:?}, {max_concurrent_faults:?}", config.faults);
        }
    }

    #[test]
    fn nodes_count_as_frozen_if_they_are_silent_together_for_the_detection_time() {
        for (last_step, expected) in [
            ("1s pause n3 for 6s", 3),
            ("5s hang-stack n3 for 6s", 3),
            ("5.1s pause n3 for 6s", 2),
            ("1s pause n3 for 1s", 2),
            ("1s kill n3 for 6s", 2),
        ] {
            let steps = steps(&format!("1s pause n1 for 6s\n1s pause n2 for 6s\n{last_step}"));
            assert_eq!(frozen_nodes(&steps, 3, DETECTION_TIME), expected, "{last_step}");
        }
    }
}
