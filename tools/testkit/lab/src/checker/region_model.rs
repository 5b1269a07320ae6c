//! The checker's model of one region: the links on all nodes.

use std::collections::BTreeMap;

use uo2cb_core::{NodeNum, NodeSet};

use super::{Incarnations, LivenessGoal, RequiredMembers, UnmetCondition, Violation};

#[derive(Debug, Default)]
pub(super) struct Region {
    /// The links, keyed by (owning node, target node). The value is the incarnation that the target had when
    /// the link was created.
    links: BTreeMap<(NodeNum, NodeNum), u32>,
    /// The incarnation in which each node first became a member.
    first_joined: BTreeMap<NodeNum, u32>,
    /// Whether a node has ever removed its own link.
    has_been_left: bool,
    /// The nodes that have a file system mounted in this region.
    mounted: NodeSet,
}

impl Region {
    pub(super) fn is_member(&self, node: NodeNum) -> bool {
        self.links.contains_key(&(node, node))
    }

    /// Whether the node may write to the volume. A mounted file system does so even without the node's own link.
    fn is_writer(&self, node: NodeNum) -> bool {
        self.is_member(node) || self.mounted.contains(node)
    }

    pub(super) fn mount(&mut self, node: NodeNum) {
        self.mounted.insert(node);
    }

    pub(super) fn unmount(&mut self, node: NodeNum) {
        self.mounted.remove(node);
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
            return Some(Violation::PrematureJoin { came, by, of });
        };

        let current = incarnations.of(of);
        // A link that predates its target's last boot is a violation only if the target was a member before
        // that boot. A node that was never a member has left nothing to recover.
        let was_member = self.first_joined.get(&of).is_some_and(|first| *first < current);
        (*linked_incarnation < current && was_member).then_some(Violation::StaleLink { came, by, of })
    }

    pub(super) fn unlink(&mut self, on: NodeNum, of: NodeNum, incarnations: &Incarnations) -> Vec<Violation> {
        let linked_incarnation = self.links.remove(&(on, of));
        self.has_been_left |= on == of;

        let evicts_live_member = linked_incarnation == Some(incarnations.of(of))
            && on != of
            && self.is_writer(on)
            && self.is_writer(of);
        if evicts_live_member { Vec::from([Violation::LiveEviction { by: on, of }]) } else { Vec::new() }
    }

    /// Replaces a node's links after a period in which the node could not be observed. It is unknown when the
    /// links were created. So each link is assumed to refer to the current incarnation of its target.
    pub(super) fn replace_links(
        &mut self,
        on: NodeNum,
        targets: impl Iterator<Item = NodeNum>,
        incarnations: &Incarnations,
    ) {
        self.forget(on);
        self.links.extend(targets.map(|of| ((on, of), incarnations.of(of))));
        if self.is_member(on) {
            self.first_joined.entry(on).or_insert(incarnations.of(on));
        }
    }

    /// Drops the links of a node that has terminated, since its tree no longer exists.
    pub(super) fn forget(&mut self, node: NodeNum) {
        self.links.retain(|(on, _), _| *on != node);
    }

    pub(super) fn has_had_members(&self) -> bool {
        !self.first_joined.is_empty()
    }

    /// Whether all nodes have joined and none has left, other than by going down.
    pub(super) fn is_static(&self, incarnations: &Incarnations) -> bool {
        !self.has_been_left && incarnations.0.keys().all(|node| self.first_joined.contains_key(node))
    }

    /// Whether the member `on` has a link for a node that is down, or that was a member and is none now. The
    /// node `dead` counts as down, because its exit may not have been observed yet.
    pub(super) fn is_outdated(
        &self,
        on: NodeNum,
        of: NodeNum,
        dead: Option<NodeNum>,
        incarnations: &Incarnations,
    ) -> bool {
        let is_down = dead == Some(of) || !incarnations.is_running(of);
        let has_left = self.first_joined.contains_key(&of) && !self.is_member(of);
        on != of && self.is_member(on) && self.links.contains_key(&(on, of)) && (is_down || has_left)
    }

    pub(super) fn outdated_links(
        &self,
        dead: Option<NodeNum>,
        incarnations: &Incarnations,
    ) -> impl Iterator<Item = (NodeNum, NodeNum)> {
        self.links.keys().copied().filter(move |(on, of)| self.is_outdated(*on, *of, dead, incarnations))
    }

    pub(super) fn unmet_conditions(
        &self,
        goal: LivenessGoal,
        required: RequiredMembers,
        incarnations: &Incarnations,
    ) -> Vec<UnmetCondition> {
        let (is_exact, nodes) = match required {
            RequiredMembers::All => (false, incarnations.0.keys().copied().collect()),
            RequiredMembers::Exactly(nodes) => (true, nodes),
        };
        let nodes: Vec<_> = nodes.iter().filter(|node| goal.dead() != Some(*node)).collect();
        let left = |(on, of): &(NodeNum, NodeNum)| UnmetCondition::Left(*on, *of);

        if let LivenessGoal::Dead(dead) = goal {
            let remains = |(on, of): &&(NodeNum, NodeNum)| *of == dead && (!is_exact || self.is_member(*on));
            return self.links.keys().filter(remains).map(left).collect();
        }

        let mut unmet = Vec::new();
        for node in nodes.iter().copied() {
            if !incarnations.is_running(node) {
                unmet.push(UnmetCondition::Off(node));
            } else if !self.is_member(node) {
                unmet.push(UnmetCondition::Out(node));
            } else {
                let missing = nodes.iter().filter(|of| !self.links.contains_key(&(node, **of)));
                unmet.extend(missing.map(|of| UnmetCondition::Missing(node, *of)));
            }
        }

        if is_exact {
            let is_extra = |(on, of): &&(NodeNum, NodeNum)| self.is_member(*on) && !nodes.contains(of);
            unmet.extend(self.links.keys().filter(is_extra).map(left));
        }
        unmet
    }
}
