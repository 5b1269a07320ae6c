//! A checker for service placement during a fault. It takes resource and node events, and reports violations
//! such as split brain, fencing races and failed failovers.
//!
//! The checker allows no overlap, however short. A correct failover starts a service only after the stop or
//! the fence is confirmed, so instances never overlap, even on a heavily loaded host.
//!
//! The checker tracks the nodes on which each instance is active or promoted. These are its two *roles*.
//!
//! - After each event, it compares each role with the service's limit. Paused nodes do not count. Any time
//!   that passes while a role exceeds its limit is a split brain.
//! - When the fault begins, it records which roles are running, and measures their outages from then on. A
//!   role has not failed over if it is down when the fault heals, or afterwards in the stable cluster.
//! - It records the fences after the fault began. They show a fencing race, a fencing loop, or an isolated
//!   node that fenced the majority.
//!
//! [`Checker::end`] turns these records into violations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_core::{Instant, NodeNum, NodeSet};

/// The placement constraints of a service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Service {
    /// The maximum number of nodes on which the service may be active simultaneously.
    pub most: usize,
    /// The maximum number of nodes on which it may be promoted simultaneously.
    pub promoted: usize,
    /// Whether the cluster is expected to start the service automatically.
    pub expected: bool,
}

/// An instance of a service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Instance {
    /// The index in the list of services.
    pub service: usize,
    /// The instance number if the service's instances are distinguishable from each other, otherwise 0.
    pub number: u32,
}

/// An event in the history of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    /// A node boots, with no services active on it.
    Boots(NodeNum),
    /// A node loses power. The second field is the node that requested the fence, if any.
    Off(NodeNum, Option<NodeNum>),
    /// A node is paused.
    Pauses(NodeNum),
    /// A paused node resumes, together with its active services.
    Resumes(NodeNum),
    /// A start has succeeded.
    Active(NodeNum, Instance),
    /// A stop has succeeded.
    Inactive(NodeNum, Instance),
    /// The instance was promoted.
    Promoted(NodeNum, Instance),
    /// The instance was demoted.
    Demoted(NodeNum, Instance),
    /// The fault begins.
    Fault(Fault),
    /// The time allowed for failover is over, because the fault has healed or a fenced node is allowed to
    /// boot again.
    Healed,
}

/// The properties of a fault that the checker needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Fault {
    /// The node that the fault isolates from all others, if any.
    pub alone: Option<NodeNum>,
    /// Whether the fault recurs each time its node boots, so that repeated fencing is expected.
    pub returns: bool,
}

/// Node `by` fenced node `of`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the fields say it")]
pub struct Fence {
    pub at: Instant,
    pub by: NodeNum,
    pub of: NodeNum,
}

/// A violation. Services are identified by their index in the checker's list of services.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(missing_docs, reason = "the fields say it")]
pub enum Violation {
    /// These services never started.
    Start(Vec<usize>),
    /// Split brain. These services were active, or promoted, on more nodes than allowed. `since` is the start
    /// of the first overlap and `time` is the total duration.
    Twice { services: Vec<usize>, promoted: bool, on: NodeSet, since: Instant, time: Duration },
    /// The isolated node (`by`) fenced other nodes (`of`). This violation ranks as worse than `AllDead`. With
    /// different timing, such a fence can also leave all nodes powered off.
    Minority { by: NodeNum, of: NodeSet },
    /// A fencing race left all nodes powered off at the same time.
    AllDead(Vec<Fence>),
    /// A fencing loop, in which a fenced node rebooted and fenced another node.
    Loop(Vec<Fence>),
    /// No failover. These services ran before the fault. They were down when the fault healed, or after the
    /// cluster had stabilized. `promoted` is true if the missing role is the promoted one. `back` is true if
    /// the services were running in the end.
    Nobody { services: Vec<usize>, promoted: bool, back: bool },
    /// The cluster did not stabilize after the fault.
    Rest,
}

impl Violation {
    /// The time at which the violation occurred, if it has a definite one.
    pub fn at(&self) -> Option<Instant> {
        match self {
            Self::Twice { since, .. } => Some(*since),
            Self::AllDead(fences) | Self::Loop(fences) => fences.last().map(|fence| fence.at),
            Self::Start(_) | Self::Minority { .. } | Self::Nobody { .. } | Self::Rest => None,
        }
    }
}

/// An instance and its role. The flag is true for the promoted role and false for the active role.
type Role = (Instance, bool);

/// Checks the history of one fault scenario.
#[derive(Debug)]
pub struct Checker {
    services: Vec<Service>,
    nodes: usize,
    now: Instant,
    active: BTreeMap<Role, NodeSet>,
    /// The roles that are now running on more nodes than allowed.
    over_limit: BTreeSet<Role>,
    /// The services that are active on a node, but do not work there.
    unavailable: BTreeSet<(NodeNum, usize)>,
    off: NodeSet,
    /// The nodes in `off` that were fenced.
    fenced: NodeSet,
    /// The nodes that have booted after being fenced.
    rebooted: NodeSet,
    /// Whether a node in `rebooted` has fenced another node.
    fencing_loop: bool,
    healed: bool,
    paused: NodeSet,
    /// The services that have been active at any time.
    ever_active: BTreeSet<usize>,
    booted: bool,
    /// The fault, and whether it began before any node booted.
    fault: Option<(Fault, bool)>,
    fences: Vec<Fence>,
    /// Set when a fencing race first leaves all nodes powered off. It lists the fences until then.
    fencing_race: Option<Vec<Fence>>,
    /// The split brains so far. The key is the service's index and whether the role is promoted. The value is
    /// the nodes involved, the start of the first overlap, and the total duration.
    split_brain: BTreeMap<(usize, bool), (NodeSet, Instant, Duration)>,
    /// The start of each role's current outage, or `None` while the role is running. The map has only the
    /// roles that ran before the fault. The key is the service's index and whether the role is promoted.
    down_since: BTreeMap<(usize, bool), Option<Instant>>,
    /// The longest completed outage of each service.
    downtime: BTreeMap<usize, Duration>,
    /// The roles that were down when the fault healed. Each entry is the service's index and whether the role
    /// is promoted.
    not_failed_over: BTreeSet<(usize, bool)>,
}

impl Checker {
    /// Creates a checker for a cluster of `nodes` nodes.
    pub fn new(services: Vec<Service>, nodes: usize) -> Self {
        Self {
            services,
            nodes,
            now: Instant::default(),
            active: BTreeMap::new(),
            over_limit: BTreeSet::new(),
            unavailable: BTreeSet::new(),
            off: NodeSet::default(),
            fenced: NodeSet::default(),
            rebooted: NodeSet::default(),
            fencing_loop: false,
            healed: false,
            paused: NodeSet::default(),
            ever_active: BTreeSet::new(),
            booted: false,
            fault: None,
            fences: Vec::new(),
            fencing_race: None,
            split_brain: BTreeMap::new(),
            down_since: BTreeMap::new(),
            downtime: BTreeMap::new(),
            not_failed_over: BTreeSet::new(),
        }
    }

    /// Processes the next event.
    pub fn handle(&mut self, now: Instant, event: Event) {
        self.advance_to(now);
        match event {
            // A node's last actions may be reported after its power loss. Ignore them.
            Event::Active(node, _) | Event::Promoted(node, _) if self.off.contains(node) => {}
            Event::Boots(node) => self.on_boot(node),
            Event::Off(node, by) => self.on_power_off(now, node, by),
            Event::Pauses(node) => {
                self.paused.insert(node);
            }
            Event::Resumes(node) => {
                self.paused.remove(node);
            }
            Event::Active(node, instance) => {
                self.ever_active.insert(instance.service);
                self.active.entry((instance, false)).or_default().insert(node);
            }
            Event::Inactive(node, instance) => {
                self.remove_role((instance, false), node);
                self.remove_role((instance, true), node);
                self.unavailable.remove(&(node, instance.service));
            }
            Event::Promoted(node, instance) => {
                self.active.entry((instance, true)).or_default().insert(node);
            }
            Event::Demoted(node, instance) => self.remove_role((instance, true), node),
            Event::Fault(fault) => self.on_fault(fault),
            Event::Healed => self.on_healed(),
        }

        match event {
            Event::Active(_, of)
            | Event::Inactive(_, of)
            | Event::Promoted(_, of)
            | Event::Demoted(_, of) => {
                self.update_service(of.service);
            }
            Event::Boots(_)
            | Event::Off(..)
            | Event::Pauses(_)
            | Event::Resumes(_)
            | Event::Fault(_)
            | Event::Healed => {
                for service in 0..self.services.len() {
                    self.update_service(service);
                }
            }
        }
    }

    /// Records whether an active service works on `node`. A service that has failed still counts toward a
    /// split brain until it is stopped, but it no longer counts as available.
    pub fn set_available(&mut self, now: Instant, node: NodeNum, service: usize, available: bool) {
        self.advance_to(now);
        if available {
            self.unavailable.remove(&(node, service));
        } else {
            self.unavailable.insert((node, service));
        }
        self.update_service(service);
    }

    fn on_boot(&mut self, node: NodeNum) {
        self.booted = true;
        self.reset_node(node);
        self.off.remove(node);

        let was_fenced = self.fenced.remove(node);
        if was_fenced {
            self.rebooted.insert(node);
        }
    }

    fn on_power_off(&mut self, now: Instant, node: NodeNum, fenced_by: Option<NodeNum>) {
        self.reset_node(node);
        self.off.insert(node);
        if self.fault.is_none() {
            return;
        }

        if let Some(by) = fenced_by {
            // A node with two power supplies is switched off twice, which counts as one fence.
            if !self.fenced.contains(node) {
                self.fenced.insert(node);
                self.fences.push(Fence { at: now, by, of: node });
                self.fencing_loop |= by != node && self.rebooted.contains(by);
            }
        }

        if self.off.len() == self.nodes && !self.fences.is_empty() && self.fencing_race.is_none() {
            self.fencing_race = Some(self.fences.clone());
        }
    }

    fn on_fault(&mut self, fault: Fault) {
        self.fault = Some((fault, !self.booted));

        let active = self.active.iter().filter(|(_, nodes)| !nodes.is_empty());
        self.down_since =
            active.map(|((instance, promoted), _)| ((instance.service, *promoted), None)).collect();
    }

    fn on_healed(&mut self) {
        let down = self.down_since.iter().filter(|(_, since)| since.is_some());
        self.not_failed_over.extend(down.map(|(role, _)| *role));
        self.healed = true;
    }

    fn remove_role(&mut self, role: Role, node: NodeNum) {
        self.active.entry(role).or_default().remove(node);
    }

    fn reset_node(&mut self, node: NodeNum) {
        for nodes in self.active.values_mut() {
            nodes.remove(node);
        }
        self.unavailable.retain(|(on, _)| *on != node);
        self.paused.remove(node);
    }

    fn unpaused(&self, nodes: &NodeSet) -> NodeSet {
        nodes.iter().filter(|node| !self.paused.contains(*node)).collect()
    }

    /// Adds the elapsed time to each split brain that is in progress.
    fn advance_to(&mut self, now: Instant) {
        let before = std::mem::replace(&mut self.now, now);
        let passed = now.since(before);
        if passed.is_zero() {
            return;
        }

        for role @ (instance, promoted) in &self.over_limit {
            let nodes = self.unpaused(&self.active[role]);
            let new = (NodeSet::EMPTY, before, Duration::ZERO);
            let (on, _, time) = self.split_brain.entry((instance.service, *promoted)).or_insert(new);
            on.extend(&nodes);
            *time += passed;
        }
    }

    /// Compares a service with its limits, and records the start or end of its outage.
    fn update_service(&mut self, service: usize) {
        let Some(limits) = self.services.get(service) else { return };
        let roles = (Instance { service, number: 0 }, false)..=(Instance { service, number: u32::MAX }, true);

        let mut available = [false; 2];
        for (role @ (_, promoted), nodes) in self.active.range(roles) {
            let nodes = self.unpaused(nodes);
            available[usize::from(*promoted)] |=
                nodes.iter().any(|node| !self.unavailable.contains(&(node, service)));

            let limit = if *promoted { limits.promoted } else { limits.most };
            if nodes.len() > limit {
                self.over_limit.insert(*role);
            } else {
                self.over_limit.remove(role);
            }
        }

        for promoted in [false, true] {
            let Some(since) = self.down_since.get_mut(&(service, promoted)) else { continue };
            if !available[usize::from(promoted)] {
                since.get_or_insert(self.now);
            } else if let Some(since) = since.take() {
                let longest = self.downtime.entry(service).or_default();
                *longest = (*longest).max(self.now.since(since));
            }
        }
    }

    /// The longest completed outage of any service.
    pub fn away(&self) -> Duration {
        self.downtime.values().max().copied().unwrap_or_default()
    }

    /// Every active instance, as (node, instance, promoted). A promoted instance is listed twice, once with
    /// `promoted` false and once with it true.
    pub fn active(&self) -> impl Iterator<Item = (NodeNum, Instance, bool)> {
        let all = self.active.iter();
        all.flat_map(|((instance, promoted), nodes)| nodes.iter().map(|node| (node, *instance, *promoted)))
    }

    /// The services that have not been active so far.
    pub fn never(&self) -> impl Iterator<Item = usize> {
        (0..self.services.len()).filter(|service| !self.ever_active.contains(service))
    }

    /// Whether a fencing loop has occurred, in which a fenced node rebooted and fenced another node.
    pub fn goes_on(&self) -> bool {
        self.fencing_loop
    }

    /// Whether fencing has left all nodes powered off at the same time.
    pub fn all_nodes_were_off(&self) -> bool {
        self.fencing_race.is_some()
    }

    /// Finishes the check and returns all violations, the worst first. `stable` is true if the cluster has no
    /// pending actions after the fault.
    pub fn end(mut self, now: Instant, stable: bool) -> Vec<Violation> {
        self.advance_to(now);
        let (fault, before_first_boot) = self.fault.unwrap_or_default();

        let mut violations = self.split_brain_violations();
        violations.extend(self.minority_violation(fault));
        if let Some(fences) = &self.fencing_race {
            violations.push(Violation::AllDead(fences.clone()));
        }
        if self.fencing_loop && !fault.returns {
            violations.push(Violation::Loop(self.fences.clone()));
        }
        if !self.all_nodes_were_off() {
            violations.extend(self.failover_violations(stable));
        }

        // Report the services that never started. If the fault began before the first boot, report them only
        // after it has healed, because the fault may keep them from starting.
        let never: Vec<_> = self.never().filter(|service| self.services[*service].expected).collect();
        if !never.is_empty() && (!before_first_boot || self.healed) {
            violations.push(Violation::Start(never));
        }
        if !stable {
            violations.push(Violation::Rest);
        }
        violations
    }

    /// Services that overlapped in the same role and on the same nodes make up one violation.
    fn split_brain_violations(&self) -> Vec<Violation> {
        struct Overlap {
            services: Vec<usize>,
            promoted: bool,
            on: NodeSet,
            since: Instant,
            time: Duration,
        }

        let mut overlaps = Vec::<Overlap>::new();
        for (&(service, promoted), &(on, since, time)) in &self.split_brain {
            match overlaps.iter_mut().find(|overlap| overlap.promoted == promoted && overlap.on == on) {
                Some(overlap) => {
                    overlap.services.push(service);
                    overlap.since = overlap.since.min(since);
                    overlap.time = overlap.time.max(time);
                }
                None => overlaps.push(Overlap { services: [service].into(), promoted, on, since, time }),
            }
        }

        let violation = |Overlap { services, promoted, on, since, time }| Violation::Twice {
            services,
            promoted,
            on,
            since,
            time,
        };
        overlaps.into_iter().map(violation).collect()
    }

    /// Checks whether the isolated node fenced other nodes. A cluster of two nodes has no minority.
    fn minority_violation(&self, fault: Fault) -> Option<Violation> {
        let by = fault.alone?;
        if self.nodes <= 2 {
            return None;
        }

        let fences = self.fences.iter().filter(|fence| fence.by == by && fence.of != by);
        let of: NodeSet = fences.map(|fence| fence.of).collect();
        (!of.is_empty()).then_some(Violation::Minority { by, of })
    }

    /// The roles that did not fail over, grouped by role and by whether they were running in the end.
    fn failover_violations(&self, stable: bool) -> impl Iterator<Item = Violation> {
        let mut groups = BTreeMap::<(bool, bool), Vec<usize>>::new();
        for (&(service, promoted), down_since) in &self.down_since {
            let back = down_since.is_none();
            let stayed_down = self.healed && stable && !back;
            if stayed_down || self.not_failed_over.contains(&(service, promoted)) {
                groups.entry((promoted, back)).or_default().push(service);
            }
        }
        groups.into_iter().map(|((promoted, back), services)| Violation::Nobody { services, promoted, back })
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn node(num: u8) -> NodeNum {
        NodeNum::new(num.into()).unwrap()
    }

    fn at_secs(secs: u64) -> Instant {
        Instant::at(Duration::from_secs(secs))
    }

    const DATA: Instance = Instance { service: 0, number: 0 };
    const SINGLETON: Service = Service { most: 1, promoted: 0, expected: true };

    /// Returns the violations for these events, which occur one second apart. The run ends 60 s after the
    /// last event.
    fn violations(nodes: usize, events: &[Event]) -> Vec<Violation> {
        let mut checker = Checker::new(vec![SINGLETON], nodes);
        (0..).zip(events).for_each(|(second, event)| checker.handle(at_secs(second), *event));
        checker.end(at_secs(events.len() as u64 + 59), true)
    }

    #[test]
    fn service_active_on_two_nodes_is_split_brain() {
        let [one, two] = [1, 2].map(node);
        let fault = Event::Fault(Fault { alone: Some(one), returns: false });
        let up = Event::Active(one, DATA);
        let over = Event::Active(two, DATA);
        let off = Event::Off(one, Some(two));

        assert_eq!(violations(2, &[up, fault, off, over, Event::Healed]), []);
        assert_eq!(violations(2, &[up, fault, Event::Inactive(one, DATA), over, Event::Healed]), []);

        let on: NodeSet = [one, two].into_iter().collect();
        let split_brain = |since, seconds| Violation::Twice {
            services: vec![0],
            promoted: false,
            on,
            since: at_secs(since),
            time: Duration::from_secs(seconds),
        };
        assert_eq!(violations(2, &[up, fault, over, off, Event::Healed]), [split_brain(2, 1)]);

        // A service on a paused node does not count as active until the node resumes.
        let pause = [
            up,
            fault,
            Event::Pauses(one),
            over,
            Event::Healed,
            Event::Resumes(one),
            Event::Inactive(one, DATA),
        ];
        assert_eq!(violations(2, &pause), [split_brain(5, 1)]);

        // A start or promotion that is reported after the node has lost power is ignored.
        assert_eq!(violations(2, &[up, fault, off, up, Event::Promoted(one, DATA), over, Event::Healed]), []);
        let fenced = [up, fault, Event::Pauses(one), off, over, Event::Healed];
        assert_eq!(violations(2, &fenced), []);
    }

    #[test]
    fn detects_fencing_race_minority_fence_and_fencing_loop() {
        let [one, two, three] = [1, 2, 3].map(node);
        let fault = Event::Fault(Fault { alone: Some(one), returns: false });
        let up = Event::Active(one, DATA);

        let race = [
            up,
            fault,
            Event::Off(one, Some(two)),
            Event::Off(two, Some(one)),
            Event::Boots(one),
            up,
            Event::Healed,
        ];
        let found = violations(2, &race);
        assert!(matches!(&found[..], [Violation::AllDead(fences)] if fences.len() == 2), "{found:?}");

        let alone = [up, fault, Event::Off(three, Some(one)), Event::Boots(three), Event::Healed];
        assert_eq!(
            violations(3, &alone),
            [Violation::Minority { by: one, of: [three].into_iter().collect() }]
        );

        let rest = [Event::Boots(one), Event::Healed, Event::Healed, Event::Healed];
        let again = [
            &[up, fault, Event::Off(one, Some(two)), Event::Active(two, DATA)][..],
            &rest,
            &[Event::Off(two, Some(one))],
        ];
        let found = violations(2, &again.concat());
        let [Violation::Loop(fences), Violation::Nobody { back: false, .. }] = &found[..] else {
            panic!("expected a fencing loop and no failover: {found:?}");
        };
        assert_eq!(fences.len(), 2, "{fences:?}");
    }

    #[test]
    fn minority_fence_is_reported_before_fencing_race() {
        let [one, two, three] = [1, 2, 3].map(node);
        let fault = Event::Fault(Fault { alone: Some(one), returns: false });
        let fences = [(two, one), (three, one), (one, two)].map(|(of, by)| Event::Off(of, Some(by)));
        let all = violations(3, &[&[Event::Active(one, DATA), fault][..], &fences].concat());
        assert!(matches!(&all[..], [Violation::Minority { .. }, Violation::AllDead(_)]), "{all:?}");
    }

    #[test]
    fn two_power_supplies_are_one_fence() {
        let [one, two] = [1, 2].map(node);
        let fault = Event::Fault(Fault::default());
        let off = Event::Off(one, Some(two));
        let first = [Event::Active(two, DATA), fault, off];
        let later = [Event::Resumes(two); 6];
        assert_eq!(violations(2, &[&first[..], &later, &[off]].concat()), []);
        let again = violations(2, &[&first[..], &later, &[Event::Boots(one), off]].concat());
        assert_eq!(again, [], "a node that is fenced twice, but fences no node itself, is not in a loop");
    }

    #[test]
    fn expected_services_must_run_in_the_end() {
        let [one, two] = [1, 2].map(node);
        let fault = Event::Fault(Fault::default());
        assert_eq!(violations(2, &[fault, Event::Boots(one), Event::Healed]), [Violation::Start(vec![0])]);
        let failover = [Event::Active(one, DATA), fault, Event::Off(one, None), Event::Active(two, DATA)];
        assert_eq!(
            violations(2, &[&failover[..], &[Event::Healed, Event::Inactive(two, DATA)]].concat()),
            [Violation::Nobody { services: vec![0], promoted: false, back: false }]
        );
    }

    #[test]
    fn split_brain_is_reported_before_a_service_that_never_started() {
        let mut checker = Checker::new(vec![SINGLETON; 2], 2);
        [1, 2].into_iter().for_each(|on| checker.handle(Instant::default(), Event::Active(node(on), DATA)));
        let all = checker.end(at_secs(1), true);
        assert!(matches!(&all[..], [Violation::Twice { .. }, Violation::Start(_)]), "{all:?}");
    }

    #[test]
    fn failed_service_is_unavailable_but_still_active() {
        let after_failure = |event| {
            let mut checker = Checker::new(vec![SINGLETON], 2);
            checker.handle(at_secs(0), Event::Active(node(1), DATA));
            checker.handle(at_secs(1), Event::Fault(Fault::default()));
            checker.set_available(at_secs(2), node(1), 0, false);
            checker.handle(at_secs(3), event);
            checker.end(at_secs(4), true)
        };
        assert!(matches!(after_failure(Event::Healed)[..], [Violation::Nobody { back: false, .. }]));
        assert!(matches!(after_failure(Event::Active(node(2), DATA))[..], [Violation::Twice { .. }]));
    }

    #[test]
    fn a_service_must_run_somewhere() {
        let one = node(1);
        let up = Event::Active(one, DATA);
        let fault = Event::Fault(Fault::default());
        assert_eq!(violations(2, &[Event::Boots(one), fault]), [Violation::Start(vec![0])]);
        assert_eq!(violations(2, &[fault, Event::Boots(one)]), [], "the fault preceded the first boot");
        let no_failover = |back| Violation::Nobody { services: vec![0], promoted: false, back };
        assert_eq!(violations(2, &[up, fault, Event::Off(one, None), Event::Healed]), [no_failover(false)]);
        let other = Event::Active(node(2), DATA);
        assert_eq!(
            violations(2, &[up, fault, Event::Off(one, None), Event::Healed, other]),
            [no_failover(true)]
        );
        assert_eq!(violations(2, &[up, fault, Event::Off(one, None), other, Event::Healed]), []);
    }
}
