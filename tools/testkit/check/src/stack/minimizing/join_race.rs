//! Schedules of two steps that make a joining node win the race against a member's symlink(2).
//!
//! A stack that joins without the members' confirmation violates a rule only if a member happens to be slow. No subset
//! of such a run's steps fails reliably, so the minimizer tries these schedules first.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::{StackRule, Violation};

use crate::stack::config::StackConfig;
use crate::stack::fault_type::FaultType;
use crate::stack::generating::call_faults::peer_link_delay;
use crate::stack::generating::fault_numbers;
use crate::stack::generating::trial::QUICK_REBOOT;
use crate::stack::generating::variants::on_one_node;
use crate::stack::schedule::shift_to_start;

/// The nodes of a violation that a race can explain.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct JoinRace {
    joiner: u8,
    member: u8,
}

impl JoinRace {
    pub(crate) fn of(violation: &Violation) -> Option<Self> {
        let number = |name: &String| name.strip_prefix('n')?.parse().ok();
        let blamed = number(violation.by.as_ref()?)?;
        let other = violation.nodes.iter().filter_map(number).find(|node| *node != blamed)?;

        match violation.stack_rule() {
            StackRule::PrematureJoin => Some(Self { joiner: blamed, member: other }),
            StackRule::StaleLink => Some(Self { joiner: other, member: blamed }),
            _ => None,
        }
    }

    /// Returns each reboot of the joining node together with the member's delay, if the options allow those faults.
    pub(crate) fn sets(self, config: &StackConfig, detection_time: Duration) -> Vec<Vec<ScheduledFault>> {
        if ![FaultType::Kill, FaultType::SlowCall].iter().all(|kind| config.faults.contains(kind)) {
            return Vec::new();
        }

        let delay = on_one_node(&peer_link_delay(detection_time), self.member);
        let reboots = reboots(self.joiner, detection_time);
        reboots.into_iter().map(|reboot| shift_to_start(vec![delay.clone(), reboot])).collect()
    }
}

/// Returns a crash of `node` that lasts until the peers have removed the node, and one that they do not notice.
pub(crate) fn reboots(node: u8, detection_time: Duration) -> Vec<ScheduledFault> {
    let reboot = |(duration, number)| ScheduledFault {
        number: fault_numbers::of_variant(number, node),
        fault: FaultType::Kill.on(node),
        at: Duration::ZERO,
        duration,
    };
    [detection_time * 2, QUICK_REBOOT].into_iter().zip(fault_numbers::FIRST_REBOOT..).map(reboot).collect()
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::make;

    use super::*;
    use crate::stack::generating::numbered_steps::select;
    use crate::stack::schedule_file::format_step;

    const DETECTION_TIME: Duration = Duration::from_secs(4);

    fn race(rule: &StackRule) -> Option<JoinRace> {
        let nodes = vec!["n1".to_owned(), "n3".to_owned()];
        JoinRace::of(&make!(Violation { rule: rule.to_string(), by: Some("n3".to_owned()), nodes }))
    }

    #[test]
    fn only_the_rules_about_joins_have_a_race() {
        assert_eq!(race(&StackRule::PrematureJoin), Some(JoinRace { joiner: 3, member: 1 }));
        assert_eq!(race(&StackRule::StaleLink), Some(JoinRace { joiner: 1, member: 3 }));
        assert_eq!(race(&StackRule::LiveEviction), None);
    }

    #[test]
    fn the_numbers_of_a_race_select_its_steps() {
        let config = StackConfig { nodes: 3, faults: FaultType::all(false), ..StackConfig::default() };

        let sets = JoinRace { joiner: 1, member: 2 }.sets(&config, DETECTION_TIME);

        let lines: Vec<_> = sets.iter().map(|set| Vec::from_iter(set.iter().map(format_step))).collect();
        let delay = "0s slow-call n2 before symlink-peer 1s";
        assert_eq!(lines, [[delay, "0.3s kill n1 for 8s"], [delay, "0.3s kill n1 for 0.1s"]]);
        for set in sets {
            let numbers: Vec<_> = set.iter().map(|step| step.number).collect();
            assert_eq!(select(1, &config, DETECTION_TIME, &numbers).unwrap(), set);
        }
    }

    #[test]
    fn a_race_needs_both_of_its_faults() {
        for kind in [FaultType::Kill, FaultType::SlowCall] {
            let config = StackConfig { nodes: 3, faults: vec![kind], ..StackConfig::default() };
            assert_eq!(JoinRace { joiner: 1, member: 2 }.sets(&config, DETECTION_TIME).len(), 0, "{kind:?}");
        }
    }
}
