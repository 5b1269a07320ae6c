//! A checker for the rules of the user heartbeat. It takes the events of all nodes and reports the cluster
//! stack's violations.
//!
//! A node becomes a **member** of a region when it creates a symlink to itself in that region of its own
//! tree. It stays a member until it removes that link or terminates.
//!
//! Most rules follow from one invariant: **any two members of a region have links for each other, and each
//! link was created after its target last booted.** The invariant is checked at every event, and needs
//! neither time limits nor cooperation from the stack. Its violations are classified as [`Violation::LiveEviction`],
//! [`Violation::PrematureJoin`] and [`Violation::StaleLink`].
//!
//! The checker counts each node's boots, and stamps each link with its target's count. A boot or a crash
//! discards the node's own tree. Only two events can then break the invariant:
//!
//! - A node joins. It and every member must already have links for each other. A missing link is `PrematureJoin`.
//!   A link with an old stamp is `StaleLink`, if its target was a member before its last boot.
//! - A member removes a link with a current stamp while the target is a member. This is `LiveEviction`.
//!
//! Liveness goals are checked only on request, one at a time (see [`Checker::expect`]). The goal's conditions
//! are evaluated after each event and timeout. The goal is reached once they have held for
//! `GOAL_SETTLE_TIME`. It is missed if a condition is unmet at or after the deadline.
//!
//! A driver passes in the [`Event`]s of all nodes in one causal order, and collects the violations with
//! [`Checker::poll_verdict`]. The engine does not use this module, because an engine knows
//! only one node.

mod region_model;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use uo2cb_core::{Instant, Name, NodeNum, NodeSet};
use uo2cb_protocol::StackRule;

use self::region_model::Region;

/// An event in the history of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A node booted, which starts a new incarnation.
    Started(NodeNum),
    /// A node crashed or shut down, together with all of its processes.
    Ended(NodeNum),
    /// The cluster stack on a node exited on its own while the node kept running.
    StackEnded(NodeNum),
    /// A link was created.
    Linked(Link),
    /// A link was removed.
    Unlinked(Link),
    /// A snapshot of all links on a node, each given as (region, target node). The driver sends it after a
    /// period in which it could not observe the node's changes.
    Found(NodeNum, Vec<(Name, NodeNum)>),
}

/// A symlink by which node `on` declares that node `of` is up in a region.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Link {
    /// The node whose tree contains the link.
    pub on: NodeNum,
    /// The node that the link points to.
    pub of: NodeNum,
    /// The region that contains the link.
    pub region: Name,
}

/// A violation, with its time and region.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Verdict {
    /// The time of the violation.
    pub at: Instant,
    /// The region in which the violation occurred.
    pub region: Name,
    /// The violated rule and the nodes involved.
    pub breach: Violation,
}

/// A violation of one of the rules.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the variants say what the nodes have done")]
pub enum Violation {
    /// Member `by` removed its link for `of`, although `of` is still a live member.
    LiveEviction { by: NodeNum, of: NodeNum },
    /// When node `came` joined, node `by` had no link for node `of`. One of those two nodes is `came`, and
    /// the other was already a member.
    PrematureJoin { came: NodeNum, by: NodeNum, of: NodeNum },
    /// When node `came` joined, node `by` had a stale link for node `of`. A link is stale if it was created
    /// before `of` last booted. This is a violation only if `of` was a member before that boot.
    StaleLink { came: NodeNum, by: NodeNum, of: NodeNum },
    /// A liveness goal was not reached in time. The list has the unmet conditions.
    Late(LivenessGoal, Vec<UnmetCondition>),
    /// The cluster stack exited on its own while its node was a member.
    StackExit { on: NodeNum },
}

impl Violation {
    /// The violated rule.
    pub fn rule(&self) -> StackRule {
        match self {
            Self::LiveEviction { .. } => StackRule::LiveEviction,
            Self::PrematureJoin { .. } => StackRule::PrematureJoin,
            Self::StaleLink { .. } => StackRule::StaleLink,
            Self::Late(LivenessGoal::Start, _) => StackRule::Start,
            Self::Late(LivenessGoal::Recovery, _) => StackRule::NoConvergence,
            Self::Late(LivenessGoal::Dead(_), _) => StackRule::Dead,
            Self::Late(LivenessGoal::Survivors(_), _) => StackRule::Survivors,
            Self::StackExit { .. } => StackRule::StackExit,
        }
    }

    /// The node that appears to be responsible for the violation.
    pub fn by(&self) -> Option<NodeNum> {
        match self {
            Self::LiveEviction { by, .. } | Self::StaleLink { by, .. } => Some(*by),
            Self::PrematureJoin { came, .. } => Some(*came),
            Self::StackExit { on } => Some(*on),
            Self::Late(_, unmet) => unmet.first().map(|condition| match condition {
                UnmetCondition::Off(on)
                | UnmetCondition::Out(on)
                | UnmetCondition::Missing(on, _)
                | UnmetCondition::Left(on, _) => *on,
            }),
        }
    }

    /// The nodes involved in the violation.
    pub fn nodes(&self) -> NodeSet {
        match self {
            Self::LiveEviction { by, of }
            | Self::PrematureJoin { by, of, .. }
            | Self::StaleLink { by, of, .. } => [*by, *of].into_iter().collect(),
            Self::StackExit { on } => [*on].into_iter().collect(),
            Self::Late(goal, unmet) => {
                let nodes_of = |condition: &UnmetCondition| match condition {
                    UnmetCondition::Off(node) | UnmetCondition::Out(node) => [*node; 2],
                    UnmetCondition::Missing(on, of) | UnmetCondition::Left(on, of) => [*on, *of],
                };
                unmet.iter().flat_map(nodes_of).chain(goal.dead()).collect()
            }
        }
    }
}

/// A liveness goal that a cluster stack must reach in a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LivenessGoal {
    /// After all nodes have started, every node is a member and has linked every other node.
    Start,
    /// The same condition as `Start`, after all faults have healed.
    Recovery,
    /// The given node stays down, and no node has a link for it any more.
    Dead(NodeNum),
    /// The given node stays down, and all other nodes are members and have linked each other.
    Survivors(NodeNum),
}

impl LivenessGoal {
    fn dead(self) -> Option<NodeNum> {
        match self {
            Self::Start | Self::Recovery => None,
            Self::Dead(node) | Self::Survivors(node) => Some(node),
        }
    }
}

/// An unmet condition of a [`LivenessGoal`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum UnmetCondition {
    /// The given node is not running.
    Off(NodeNum),
    /// The given node is not a member.
    Out(NodeNum),
    /// The first node has not linked the second one.
    Missing(NodeNum, NodeNum),
    /// The second node is dead or has left, but the first node still has a link for it.
    Left(NodeNum, NodeNum),
}

/// The nodes that must be members of a region for a goal to be reached.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum RequiredMembers {
    /// All nodes that have ever started.
    All,
    /// These nodes. No member may have a link for any other node.
    Exactly(NodeSet),
}

#[derive(Debug)]
struct PendingGoal {
    goal: LivenessGoal,
    /// The regions whose members are prescribed.
    required: Vec<(Name, RequiredMembers)>,
    /// The links that the other regions must lose. `None` if the other regions are not checked.
    outdated: Option<Vec<Link>>,
    deadline: Instant,
    /// The time since which the goal's conditions have held.
    reached: Option<Instant>,
}

impl PendingGoal {
    /// Returns the first region with unmet conditions, and those conditions.
    fn first_unmet(
        &mut self,
        regions: &BTreeMap<Name, Region>,
        incarnations: &Incarnations,
    ) -> Option<(Name, Vec<UnmetCondition>)> {
        let goal = self.goal;
        if let Some(outdated) = &mut self.outdated {
            outdated.retain(|link| {
                let region = regions.get(&link.region);
                region.is_some_and(|region| region.is_outdated(link.on, link.of, goal.dead(), incarnations))
            });
        }

        for (name, region) in regions {
            let required = self.required.iter().find(|(required, _)| required == name);
            let unmet = match (required, &self.outdated) {
                (Some((_, members)), _) => region.unmet_conditions(goal, *members, incarnations),
                (None, None) => continue,
                (None, Some(_)) if region.is_static(incarnations) => {
                    region.unmet_conditions(goal, RequiredMembers::All, incarnations)
                }
                (None, Some(outdated)) => {
                    let here = outdated.iter().filter(|link| link.region == *name);
                    here.map(|link| UnmetCondition::Left(link.on, link.of)).collect()
                }
            };
            if !unmet.is_empty() {
                return Some((name.clone(), unmet));
            }
        }
        None
    }
}

/// A goal counts as reached once its conditions have held for this long, because a stack may still be about
/// to react to an earlier event.
const GOAL_SETTLE_TIME: Duration = Duration::from_millis(500);

/// Checks the event history of a cluster against the rules of the user heartbeat.
///
/// Call [`handle_timeout`](Self::handle_timeout) at the time that [`poll_timeout`](Self::poll_timeout)
/// returns. Extra calls are harmless.
#[derive(Debug, Default)]
pub struct Checker {
    incarnations: Incarnations,
    regions: BTreeMap<Name, Region>,
    expected: Option<PendingGoal>,
    reached: Option<Instant>,
    verdicts: VecDeque<Verdict>,
}

/// For each node that has started, its boot count and whether it is running.
#[derive(Debug, Default)]
struct Incarnations(BTreeMap<NodeNum, (u32, bool)>);

impl Incarnations {
    fn boot(&mut self, node: NodeNum) {
        let (boot_count, running) = self.0.entry(node).or_default();
        *boot_count += 1;
        *running = true;
    }

    fn stop(&mut self, node: NodeNum) {
        if let Some((_, running)) = self.0.get_mut(&node) {
            *running = false;
        }
    }

    /// The number of a node's current or last incarnation, or 0 if it has never started.
    fn of(&self, node: NodeNum) -> u32 {
        self.0.get(&node).map_or(0, |(boot_count, _)| *boot_count)
    }

    fn is_running(&self, node: NodeNum) -> bool {
        self.0.get(&node).is_some_and(|(_, running)| *running)
    }
}

impl Checker {
    /// Processes the next event. Link events from a node that is not running are ignored.
    pub fn handle(&mut self, now: Instant, event: Event) {
        let verdict = |region: &Name, breach| Verdict { at: now, region: region.clone(), breach };
        match event {
            Event::Started(node) => {
                self.node_down(node);
                self.incarnations.boot(node);
            }
            Event::Ended(node) => self.node_down(node),
            Event::StackEnded(on) => {
                for (name, _) in self.regions.iter().filter(|(_, region)| region.is_member(on)) {
                    self.verdicts.push_back(verdict(name, Violation::StackExit { on }));
                }
            }
            Event::Linked(link) if self.incarnations.is_running(link.on) => {
                let region = self.regions.entry(link.region.clone()).or_default();
                for violation in region.link(link.on, link.of, &self.incarnations) {
                    self.verdicts.push_back(verdict(&link.region, violation));
                }
            }
            Event::Unlinked(link) if self.incarnations.is_running(link.on) => {
                let region = self.regions.entry(link.region.clone()).or_default();
                for violation in region.unlink(link.on, link.of, &self.incarnations) {
                    self.verdicts.push_back(verdict(&link.region, violation));
                }
            }
            Event::Found(node, links) if self.incarnations.is_running(node) => {
                for (name, _) in &links {
                    self.regions.entry(name.clone()).or_default();
                }
                for (name, region) in &mut self.regions {
                    let targets = links.iter().filter(|(region, _)| region == name).map(|(_, node)| *node);
                    region.replace_links(node, targets, &self.incarnations);
                }
            }
            Event::Linked(_) | Event::Unlinked(_) | Event::Found(..) => return,
        }

        self.handle_timeout(now);
    }

    fn node_down(&mut self, node: NodeNum) {
        self.incarnations.stop(node);
        for region in self.regions.values_mut() {
            region.forget(node);
            region.unmount(node);
        }
    }

    /// Records that a running node has mounted a file system in `region`. Until it unmounts or terminates, the node
    /// counts as a member for [`Violation::LiveEviction`], even if it removes its own link.
    pub fn mount(&mut self, node: NodeNum, region: Name) {
        if self.incarnations.is_running(node) {
            self.regions.entry(region).or_default().mount(node);
        }
    }

    /// Reverts [`mount`](Self::mount).
    pub fn unmount(&mut self, node: NodeNum, region: &Name) {
        if let Some(region) = self.regions.get_mut(region) {
            region.unmount(node);
        }
    }

    /// Requires that `goal` is reached in `region` within `limit` from now. This replaces any pending goal.
    pub fn expect(&mut self, now: Instant, goal: LivenessGoal, region: Name, limit: Duration) {
        self.start_goal(now, goal, Vec::from([(region, RequiredMembers::All)]), None, limit);
    }

    /// Like [`expect`](Self::expect), but for all regions.
    ///
    /// The cluster stack decides the members of the regions that are not in `required`, and may change them at
    /// any time. There, members must remove the links that they now have for nodes that have left or died. In
    /// addition, a region that all nodes have joined and none has left must keep all nodes.
    pub fn expect_everywhere(
        &mut self,
        now: Instant,
        goal: LivenessGoal,
        required: Vec<(Name, RequiredMembers)>,
        limit: Duration,
    ) {
        let mut outdated = Vec::new();
        for (name, region) in &self.regions {
            let links = region.outdated_links(goal.dead(), &self.incarnations);
            outdated.extend(links.map(|(on, of)| Link { on, of, region: name.clone() }));
        }
        self.start_goal(now, goal, required, Some(outdated), limit);
    }

    fn start_goal(
        &mut self,
        now: Instant,
        goal: LivenessGoal,
        required: Vec<(Name, RequiredMembers)>,
        outdated: Option<Vec<Link>>,
        limit: Duration,
    ) {
        for (name, _) in &required {
            self.regions.entry(name.clone()).or_default();
        }

        self.expected =
            Some(PendingGoal { goal, required, outdated, deadline: now.after(limit), reached: None });
        self.reached = None;
        self.handle_timeout(now);
    }

    /// The regions that have had a member.
    pub fn used_regions(&self) -> impl Iterator<Item = &Name> {
        self.regions.iter().filter(|(_, region)| region.has_had_members()).map(|(name, _)| name)
    }

    /// Extends the deadline of the pending goal by `by`. Use this to compensate for time in which the nodes
    /// were starved of CPU.
    pub fn delay(&mut self, by: Duration) {
        if let Some(expected) = &mut self.expected {
            expected.deadline = expected.deadline.after(by);
        }
    }

    /// The time at which the latest goal was reached, or `None` if that goal is pending or was missed.
    pub fn reached(&self) -> Option<Instant> {
        self.reached
    }

    /// Whether a goal is pending, meaning that it has been neither reached nor missed.
    pub fn expects(&self) -> bool {
        self.expected.is_some()
    }

    /// The members of a region.
    pub fn members(&self, region: &Name) -> NodeSet {
        self.regions.get(region).map(|region| region.members().collect()).unwrap_or_default()
    }

    /// Whether the node is a member of any region.
    pub fn is_in(&self, node: NodeNum) -> bool {
        self.regions.values().any(|region| region.is_member(node))
    }

    /// The time at which to call [`handle_timeout`](Self::handle_timeout), unless an event comes first.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let expected = self.expected.as_ref()?;
        Some(expected.reached.map_or(expected.deadline, |since| since.after(GOAL_SETTLE_TIME)))
    }

    /// Checks whether the pending goal has been reached or has missed its deadline.
    pub fn handle_timeout(&mut self, now: Instant) {
        let Some(pending) = &mut self.expected else { return };
        let Some((region, unmet)) = pending.first_unmet(&self.regions, &self.incarnations) else {
            let since = *pending.reached.get_or_insert(now);
            if now >= since.after(GOAL_SETTLE_TIME) {
                self.expected = None;
                self.reached = Some(since);
            }
            return;
        };

        pending.reached = None;
        if now >= pending.deadline {
            self.verdicts.push_back(Verdict {
                at: now,
                region,
                breach: Violation::Late(pending.goal, unmet),
            });
            self.expected = None;
        }
    }

    /// Returns the next violation, in event order.
    #[must_use]
    pub fn poll_verdict(&mut self) -> Option<Verdict> {
        self.verdicts.pop_front()
    }
}
