//! The checker's model of one region: the links on all nodes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::{Incarnations, LivenessGoal, UnmetCondition, Violation};
use crate::ids::NodeNum;

#[derive(Debug, Default)]
pub(super) struct Region {
    /// The links, keyed by (owning node, target node). The value is the incarnation that the target had when
    /// the link was created.
    links: BTreeMap<(NodeNum, NodeNum), u32>,
    /// The incarnation in which each node first became a member.
    first_joined: BTreeMap<NodeNum, u32>,
}

impl Region {
    pub(super) fn is_member(&self, node: NodeNum) -> bool {
        self.links.contains_key(&(node, node))
    }

    pub(super) fn members(&self) -> impl Iterator<Item = NodeNum> {
        self.links.keys().filter(|(on, of)| on == of).map(|(on, _)| *on)
    }

    pub(super) fn link(&mut self, on: NodeNum, of: NodeNum, incarnations: &Incarnations) -> Vec<Violation> {
        self.links.entry((on, of)).or_insert(incarnations.of(of));
        if on != of {
            return Vec::new();
        }
        self.first_joined.entry(on).or_insert(incarnations.of(on));
        let others = self.members().filter(|other| *other != on);
        let pairs = others.flat_map(|other| [(other, on), (on, other)]);
        pairs.filter_map(|(by, of)| self.check_link_on_join(on, by, of, incarnations)).collect()
    }

    /// Checks one link at the moment when a node joins. `came` is the joining node, `by` is the node that
    /// must have the link, and `of` is the link's target. Returns a violation if the link is missing or
    /// stale.
    fn check_link_on_join(
        &self,
        came: NodeNum,
        by: NodeNum,
        of: NodeNum,
        incarnations: &Incarnations,
    ) -> Option<Violation> {
        let Some(linked_incarnation) = self.links.get(&(by, of)) else {
            return Some(Violation::Unknown { came, by, of });
        };
        let current = incarnations.of(of);
        // A link that predates its target's last boot is a violation only if the target was a member before
        // that boot. A node that was never a member has left nothing to recover.
        let was_member = self.first_joined.get(&of).is_some_and(|first| *first < current);
        (*linked_incarnation < current && was_member).then_some(Violation::FormerLife { came, by, of })
    }

    pub(super) fn unlink(&mut self, on: NodeNum, of: NodeNum, incarnations: &Incarnations) -> Vec<Violation> {
        let made = self.links.remove(&(on, of));
        let evicts_live_member =
            made == Some(incarnations.of(of)) && on != of && self.is_member(on) && self.is_member(of);
        if evicts_live_member { Vec::from([Violation::Alive { by: on, of }]) } else { Vec::new() }
    }

    /// Replaces a node's links after a period in which the node could not be observed. It is unknown when the
    /// links were created. So each link is assumed to refer to the current incarnation of its target.
    pub(super) fn replace_links(
        &mut self,
        on: NodeNum,
        all: impl Iterator<Item = NodeNum>,
        incarnations: &Incarnations,
    ) {
        self.forget(on);
        self.links.extend(all.map(|of| ((on, of), incarnations.of(of))));
        if self.is_member(on) {
            self.first_joined.entry(on).or_insert(incarnations.of(on));
        }
    }

    /// Drops the links of a node that has terminated, since its tree no longer exists.
    pub(super) fn forget(&mut self, node: NodeNum) {
        self.links.retain(|(on, _), _| *on != node);
    }

    pub(super) fn unmet_conditions(
        &self,
        goal: LivenessGoal,
        incarnations: &Incarnations,
    ) -> Vec<UnmetCondition> {
        let all = || incarnations.0.keys().copied().filter(|node| goal.dead() != Some(*node));
        let mut unmet = Vec::new();
        match goal {
            LivenessGoal::Dead(dead) => {
                let left = self.links.keys().filter(|(_, of)| *of == dead);
                unmet.extend(left.map(|(on, of)| UnmetCondition::Left(*on, *of)));
            }
            LivenessGoal::Start | LivenessGoal::Rest | LivenessGoal::Survivors(_) => {
                for node in all() {
                    if !incarnations.is_running(node) {
                        unmet.push(UnmetCondition::Off(node));
                    } else if !self.is_member(node) {
                        unmet.push(UnmetCondition::Out(node));
                    } else {
                        let missing = all().filter(|of| !self.links.contains_key(&(node, *of)));
                        unmet.extend(missing.map(|of| UnmetCondition::Missing(node, of)));
                    }
                }
            }
        }
        unmet
    }
}
