//! Notices a fence that the final kill has overtaken.
//!
//! A stack may answer a freeze by fencing its own node, and may take any time to stop its services first. If that fence
//! follows the final kill, two nodes are down together, and a correct stack need not continue. A stack that ignores
//! its expired lease keeps all survivors running, so it still has to meet the goals.

use std::collections::BTreeMap;

use uo2cb_lab::rpc::LabSnapshot;

#[derive(Default)]
pub(super) struct FreezeWatch {
    has_frozen_majority: bool,
    /// The process of each survivor at the final kill, or `None` if it had just gone down. Empty without a freeze.
    survivors: BTreeMap<u8, Option<u32>>,
}

impl FreezeWatch {
    pub(super) fn record_freeze(&mut self) {
        self.has_frozen_majority = true;
    }

    pub(super) fn start_final_kill(
        &mut self,
        snapshot: &LabSnapshot,
        nodes: impl Iterator<Item = u8>,
        target: u8,
    ) {
        if !self.has_frozen_majority {
            return;
        }
        for node in nodes.filter(|node| *node != target) {
            self.survivors.insert(node, snapshot.running.get(&node).copied());
        }
    }

    pub(super) fn has_lost_a_survivor(&self, snapshot: &LabSnapshot) -> bool {
        self.survivors.iter().any(|(node, pid)| pid.is_none() || snapshot.running.get(node) != pid.as_ref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_lost_a_survivor(has_freeze: bool, at_kill: &[(u8, u32)], later: &[(u8, u32)]) -> bool {
        let snapshot = |running: &[(u8, u32)]| LabSnapshot {
            running: running.iter().copied().collect(),
            ..LabSnapshot::default()
        };
        let mut watch = FreezeWatch::default();
        if has_freeze {
            watch.record_freeze();
        }

        watch.start_final_kill(&snapshot(at_kill), 1..=2, 2);
        watch.has_lost_a_survivor(&snapshot(later))
    }

    #[test]
    fn only_a_freeze_explains_the_loss_of_a_survivor() {
        let both = &[(1, 10), (2, 20)];

        assert!(has_lost_a_survivor(true, both, &[]), "n1 is down");
        assert!(has_lost_a_survivor(true, both, &[(1, 11)]), "n1 has rebooted");
        assert!(has_lost_a_survivor(true, &[(2, 20)], &[]), "n1 went down just before the kill");
        assert!(!has_lost_a_survivor(true, both, &[(1, 10)]), "only the target is down");
        assert!(!has_lost_a_survivor(false, both, &[]), "there was no freeze");
    }
}
