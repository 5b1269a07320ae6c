//! Decides when scheduled faults start and heal, and when nodes that are down reboot. The supervisor carries
//! out the resulting steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use uo2cb_fast_clock::unix_now;
use uo2cb_protocol::{Fault, FaultKind, Time};

use crate::rpc::{
    FENCE_ACTION, FIRST_MANUAL_FAULT, Hit, InjectedFault, ScheduledFault, hold_time, is_delegated,
};

#[derive(Debug, PartialEq)]
pub(super) enum Step {
    /// The values are the fault and its number.
    Inject(Fault, usize),
    Heal(Fault, usize),
    Boot(u8),
}

#[derive(Default)]
pub(super) struct FaultSchedule {
    /// The delay before a node that is down is restarted. With `None`, only the end of a fault boots its node.
    reboot_delay: Option<Duration>,
    /// The faults that have not started yet, each with its start time.
    pending: Vec<(Instant, ScheduledFault)>,
    /// The active faults, each with its end time.
    active: Vec<(Instant, ScheduledFault)>,
    /// The earliest restart time of each node that is down.
    reboot_times: BTreeMap<u8, Instant>,
    injected: Vec<InjectedFault>,
    /// The faults in `injected`, by number.
    started: BTreeMap<usize, ScheduledFault>,
    /// The numbers of the injected faults that have had no effect yet.
    ineffective: BTreeSet<usize>,
}

impl FaultSchedule {
    pub(super) fn set_reboot_delay(&mut self, delay: Option<Duration>) {
        self.reboot_delay = delay;
    }

    pub(super) fn add(&mut self, now: Instant, faults: Vec<ScheduledFault>) {
        self.pending.extend(faults.into_iter().map(|scheduled| (now + scheduled.at, scheduled)));
    }

    /// Returns the next step if one is due.
    pub(super) fn next(&mut self, now: Instant, down: &BTreeSet<u8>) -> Option<Step> {
        self.mark_effective(down);
        self.next_heal(now, down)
            .or_else(|| self.next_injection(now, down))
            .or_else(|| self.next_boot(now, down))
    }

    fn next_heal(&mut self, now: Instant, down: &BTreeSet<u8>) -> Option<Step> {
        let is_over = |(end, ScheduledFault { fault, .. }): &(Instant, ScheduledFault)| {
            let is_pause = matches!(fault.kind, FaultKind::Pause | FaultKind::HangStack);
            *end <= now && can_heal(fault, down) || is_pause && is_down(fault, down)
        };
        let at = self.active.iter().position(is_over)?;

        let ScheduledFault { number, fault, duration, .. } = self.active.remove(at).1;
        for injected in self.injected.iter_mut().filter(|injected| injected.number == number) {
            injected.healed = true;
        }

        // If the fault kept a node down, reboot that node immediately. A delayed fence is a kill with a
        // duration of zero. After such a fault, the node waits for the normal reboot delay instead.
        if !duration.is_zero() {
            if let Some(node) = downed_node(&fault) {
                self.reboot_times.insert(node, now);
            }
        }
        Some(Step::Heal(fault, number))
    }

    fn next_injection(&mut self, now: Instant, down: &BTreeSet<u8>) -> Option<Step> {
        while let Some(at) = self.pending.iter().position(|(start, _)| *start <= now) {
            let scheduled = self.pending.remove(at).1;
            let number = scheduled.number;
            let skipped =
                number > 0 && needs_running_node(&scheduled.fault) && is_down(&scheduled.fault, down);
            if number > 0 {
                let time = unix_now(None).into();
                self.started.insert(number, scheduled.clone());
                self.injected.push(InjectedFault {
                    number,
                    time,
                    healed: skipped,
                    skipped,
                    effective: false,
                    hits: Vec::new(),
                });
            }
            if skipped {
                continue;
            }

            let fault = scheduled.fault.clone();
            self.ineffective.insert(number);
            self.active.push((now + scheduled.duration, scheduled));
            self.mark_effective(down);
            return Some(Step::Inject(fault, number));
        }
        None
    }

    fn next_boot(&mut self, now: Instant, down: &BTreeSet<u8>) -> Option<Step> {
        self.reboot_times.retain(|node, _| down.contains(node));
        if let Some(delay) = self.reboot_delay {
            // A delayed fence reports success as soon as its node is down, so it must not hit the next boot.
            self.pending
                .retain(|(_, ScheduledFault { fault, .. })| fault.by.is_none() || !is_down(fault, down));
            for node in down {
                self.reboot_times.entry(*node).or_insert(now + delay);
            }
        }

        let (&node, _) =
            self.reboot_times.iter().find(|(node, at)| **at <= now && !self.keeps_down(**node))?;
        self.reboot_times.remove(&node);
        Some(Step::Boot(node))
    }

    /// Marks the active faults whose nodes are running. A network fault has no effect until then.
    fn mark_effective(&mut self, down: &BTreeSet<u8>) {
        for (_, ScheduledFault { number, fault, .. }) in &self.active {
            let has_effect = || has_effect_at_once(fault) && !is_down(fault, down);
            if self.ineffective.contains(number) && has_effect() {
                self.ineffective.remove(number);
                for injected in self.injected.iter_mut().filter(|injected| injected.number == *number) {
                    injected.effective = true;
                }
            }
        }
    }

    /// Returns the fault of the fence device that a fence request meets now, and marks it as effective.
    pub(super) fn use_fence_device(&mut self) -> Option<Fault> {
        let (_, scheduled) =
            self.active.iter().find(|(_, scheduled)| scheduled.fault.is_of_fence_device())?;
        let ScheduledFault { number, fault, .. } = scheduled.clone();
        self.record_effect(number);
        Some(fault)
    }

    fn injected_mut(&mut self, number: usize) -> Option<&mut InjectedFault> {
        self.injected.iter_mut().rfind(|injected| injected.number == number)
    }

    pub(super) fn record_effect(&mut self, number: usize) {
        self.ineffective.remove(&number);
        if let Some(injected) = self.injected_mut(number) {
            injected.effective = true;
        }
    }

    /// Whether a fault has started, but has had no effect.
    pub(super) fn is_ineffective(&self, number: usize) -> bool {
        self.ineffective.contains(&number)
    }

    /// Removes a fault that has had no effect.
    pub(super) fn forget(&mut self, number: usize) {
        self.active.retain(|(_, scheduled)| scheduled.number != number);
        self.injected.retain(|injected| injected.number != number);
    }

    pub(super) fn started(&self, number: usize) -> Option<&ScheduledFault> {
        self.started.get(&number)
    }

    fn hits(&self, number: usize) -> &[Hit] {
        self.injected
            .iter()
            .rfind(|injected| injected.number == number)
            .map_or(&[], |injected| &injected.hits)
    }

    pub(super) fn has_hit(&self, number: usize, node: u8) -> bool {
        self.hits(number).iter().any(|hit| hit.node == node)
    }

    /// Returns false if the fault has hit that node before.
    pub(super) fn record_hit(&mut self, number: usize, node: u8, time: Time, ended: Option<Time>) -> bool {
        let is_first = !self.has_hit(number, node);
        if let Some(injected) = self.injected_mut(number).filter(|_| is_first) {
            injected.hits.push(Hit { node, time, ended });
        }
        is_first
    }

    pub(super) fn record_end_of_hit(&mut self, number: usize, node: u8, time: Time) {
        let hits = self.injected_mut(number).into_iter().flat_map(|injected| &mut injected.hits);
        for hit in hits.filter(|hit| hit.node == node) {
            hit.ended = Some(time);
        }
    }

    /// The faults of `lab fault` that have not taken effect, including those that have yet to start.
    pub(super) fn unused_manual_faults(&self) -> impl Iterator<Item = &Fault> {
        let unused = self.injected.iter().filter(|injected| !injected.effective && injected.hits.is_empty());
        let started = unused.filter_map(|injected| self.started(injected.number));
        let all = started.chain(self.pending.iter().map(|(_, scheduled)| scheduled));
        all.filter(|scheduled| scheduled.number >= FIRST_MANUAL_FAULT).map(|scheduled| &scheduled.fault)
    }

    /// Ends the faults of `lab fault` that keep a node down. Call this before the node is booted by hand.
    pub(super) fn end_outages(&mut self, node: u8) {
        self.active.retain(|(_, scheduled)| {
            scheduled.number < FIRST_MANUAL_FAULT || downed_node(&scheduled.fault) != Some(node)
        });
    }

    pub(super) fn has_fault_at_fence(&self, is_after: bool) -> bool {
        self.active_faults().any(|fault| is_at_fence(fault, is_after))
    }

    /// Returns the number and the hold time of the fault that a fence request of the node `by` meets.
    pub(super) fn fault_at_fence(&self, by: u8, is_after: bool) -> Option<(usize, Duration)> {
        let meets = |ScheduledFault { number, fault, .. }: &&ScheduledFault| {
            let is_spent = || match fault.call.as_ref().and_then(|call| call.once) {
                Some(true) => !self.hits(*number).is_empty(),
                _ => self.has_hit(*number, by) && fault.kind != FaultKind::SlowCall,
            };
            is_at_fence(fault, is_after) && fault.target.node.is_none_or(|node| node == by) && !is_spent()
        };
        self.active().find(meets).map(|scheduled| (scheduled.number, hold_time(&scheduled.fault)))
    }

    pub(super) fn end_faults(&mut self, now: Instant, is_selected: impl Fn(&ScheduledFault) -> bool) {
        for (end, scheduled) in &mut self.active {
            if is_selected(scheduled) {
                *end = now;
            }
        }
    }

    /// Returns the time until the next injection, heal or reboot, or zero if one is overdue. Ignores heals
    /// that wait for a node to exit, because the exit wakes the supervisor anyway.
    pub(super) fn due(&self, now: Instant, down: &BTreeSet<u8>) -> Option<Duration> {
        let heals = self.active.iter().filter(|(_, scheduled)| can_heal(&scheduled.fault, down));
        let faults = self.pending.iter().chain(heals).map(|(at, _)| *at);
        let may_boot = |node| !self.keeps_down(node);
        let boots = self.reboot_times.iter().filter(|(node, _)| may_boot(**node));
        faults.chain(boots.map(|(_, at)| *at)).min().map(|at| at.saturating_duration_since(now))
    }

    /// All active faults, in the order in which they started.
    pub(super) fn active(&self) -> impl Iterator<Item = &ScheduledFault> {
        self.active.iter().map(|(_, scheduled)| scheduled)
    }

    pub(super) fn active_faults(&self) -> impl Iterator<Item = &Fault> {
        self.active().map(|scheduled| &scheduled.fault)
    }

    /// Returns the active faults of a check's schedule that have taken effect. Other faults, such as delayed fences, are
    /// left out. They are recognized by a `number` of 0.
    pub(super) fn scheduled(&self) -> impl Iterator<Item = &ScheduledFault> {
        self.active()
            .filter(|scheduled| scheduled.number > 0 && !self.ineffective.contains(&scheduled.number))
    }

    /// The faults of a check's schedule that have started.
    pub(super) fn injected(&self) -> &[InjectedFault] {
        &self.injected
    }

    fn keeps_down(&self, node: u8) -> bool {
        self.active_faults().any(|fault| downed_node(fault) == Some(node))
    }
}

/// A set of scheduled faults, sorted by their numbers. Several faults can have one number.
pub(super) struct FaultSet<'a>(Vec<&'a ScheduledFault>);

impl<'a> FaultSet<'a> {
    pub(super) fn new(faults: impl IntoIterator<Item = &'a ScheduledFault>) -> Self {
        let mut faults = Vec::from_iter(faults);
        faults.sort_by_key(|fault| fault.number);
        Self(faults)
    }

    pub(super) fn contains(&self, fault: &ScheduledFault) -> bool {
        let rest = &self.0[self.0.partition_point(|other| other.number < fault.number)..];
        rest.iter().take_while(|other| other.number == fault.number).any(|other| *other == fault)
    }
}

/// Whether a fault needs nothing but running nodes to take effect.
fn has_effect_at_once(fault: &Fault) -> bool {
    let is_on_stack =
        matches!(fault.kind, FaultKind::KillStack | FaultKind::TermStack | FaultKind::HangStack);
    !(is_on_stack || fault.call.is_some() || fault.is_of_fence_device() || is_delegated(fault))
}

fn is_at_fence(fault: &Fault, is_after: bool) -> bool {
    fault.call.as_ref().is_some_and(|call| call.name == FENCE_ACTION && call.after == is_after)
}

/// Whether the fault does nothing, now or later, if its node is down when it starts.
fn needs_running_node(fault: &Fault) -> bool {
    use FaultKind::{Clock, HangStack, Kill, KillStack, Pause, Stop, TermStack};
    matches!(fault.kind, Kill | Stop | Pause | KillStack | TermStack | HangStack | Clock)
}

/// Whether a node that the fault names is down.
fn is_down(fault: &Fault, down: &BTreeSet<u8>) -> bool {
    [fault.target.node, fault.target.other].iter().flatten().any(|node| down.contains(node))
}

/// A kill or stop cannot be healed until its node is down.
fn can_heal(fault: &Fault, down: &BTreeSet<u8>) -> bool {
    downed_node(fault).is_none_or(|node| down.contains(&node))
}

/// The node that stays down while `fault` is active, if any.
fn downed_node(fault: &Fault) -> Option<u8> {
    match fault.kind {
        FaultKind::Kill | FaultKind::Stop => fault.target.node,
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::{FaultTarget, make};

    use super::*;

    #[test]
    fn an_overdue_step_is_due_at_once_unless_it_is_blocked() {
        let mut schedule = FaultSchedule::default();
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let at = |seconds| start + second * seconds;
        let up = BTreeSet::new();
        let down = BTreeSet::from([2]);
        let kill = make!(Fault { kind: FaultKind::Kill, target: make!(FaultTarget { node: Some(2) }) });
        let scheduled = ScheduledFault { number: 1, fault: kill.clone(), at: second, duration: second };
        schedule.add(start, vec![scheduled]);

        assert_eq!(schedule.due(at(2), &up), Some(Duration::ZERO), "the injection");
        assert_eq!(schedule.next(at(2), &up), Some(Step::Inject(kill.clone(), 1)));

        assert_eq!(schedule.due(at(4), &up), None, "the supervisor must not spin while the node exits");
        assert_eq!(schedule.due(at(4), &down), Some(Duration::ZERO), "the heal");
        assert_eq!(schedule.next(at(4), &down), Some(Step::Heal(kill, 1)));
        assert_eq!(schedule.due(at(5), &down), Some(Duration::ZERO), "the reboot");
        assert_eq!(schedule.next(at(5), &down), Some(Step::Boot(2)));
        assert_eq!(schedule.due(at(6), &up), None);
    }

    #[test]
    fn a_fault_on_a_node_that_is_down_has_no_effect() {
        let mut schedule = FaultSchedule::default();
        let start = Instant::now();
        let scheduled = |number, kind| {
            let fault = make!(Fault { kind, target: make!(FaultTarget { node: Some(2) }) });
            ScheduledFault { number, fault, at: Duration::ZERO, duration: Duration::from_secs(9) }
        };
        let partition = scheduled(3, FaultKind::Partition);
        schedule.add(
            start,
            vec![scheduled(1, FaultKind::Pause), scheduled(2, FaultKind::KillStack), partition.clone()],
        );

        assert_eq!(
            schedule.next(start, &BTreeSet::from([2])),
            Some(Step::Inject(partition.fault.clone(), 3))
        );
        let skipped: Vec<_> = schedule.injected().iter().map(|fault| fault.skipped).collect();
        assert_eq!((skipped, schedule.scheduled().count()), (vec![true, true, false], 0));

        assert_eq!(schedule.next(start, &BTreeSet::new()), None);
        assert!(schedule.scheduled().eq([&partition]), "the partition affects the restarted node");
    }

    #[test]
    fn a_node_reboots_when_no_fault_keeps_it_down() {
        let mut schedule = FaultSchedule::default();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let scheduled = |number, kind, at, duration| {
            let fault = make!(Fault { kind, target: make!(FaultTarget { node: Some(2) }) });
            let at = Duration::from_millis(at);
            let duration = Duration::from_millis(duration);
            ScheduledFault { number, fault, at, duration }
        };
        let kill = scheduled(1, FaultKind::Kill, 10, 100);
        let stop = scheduled(2, FaultKind::Stop, 50, 200);
        let up = BTreeSet::new();
        let down = BTreeSet::from([2]);

        schedule.add(start, vec![kill.clone(), stop.clone()]);
        assert_eq!(schedule.next(start, &down), None);
        assert_eq!(schedule.due(start, &down), Some(Duration::from_millis(10)));

        schedule.set_reboot_delay(Some(Duration::from_millis(40)));
        assert_eq!(schedule.next(at(10), &up), Some(Step::Inject(kill.fault.clone(), 1)));
        assert_eq!(schedule.next(at(60), &up), Some(Step::Inject(stop.fault.clone(), 2)));

        assert_eq!(schedule.next(at(110), &up), None, "the node has not exited yet");
        assert_eq!(schedule.next(at(115), &down), Some(Step::Heal(kill.fault, 1)));
        assert_eq!(schedule.next(at(200), &down), None, "the other fault is still active");
        assert_eq!(schedule.due(at(200), &down), Some(Duration::from_millis(60)));

        assert_eq!(schedule.next(at(260), &down), Some(Step::Heal(stop.fault, 2)));
        assert_eq!(schedule.next(at(260), &down), Some(Step::Boot(2)));
        assert!(schedule.injected().iter().all(|injected| injected.healed));

        // The node is killed outside the schedule, so the reboot delay applies.
        assert_eq!(schedule.next(at(300), &down), None);
        assert_eq!(schedule.next(at(339), &down), None);
        assert_eq!(schedule.next(at(340), &down), Some(Step::Boot(2)));
    }

    #[test]
    fn a_pause_ends_when_its_node_goes_down() {
        for (kind, ends) in
            [(FaultKind::Pause, true), (FaultKind::HangStack, true), (FaultKind::Partition, false)]
        {
            let mut schedule = FaultSchedule::default();
            let now = Instant::now();
            let fault = make!(Fault { kind, target: make!(FaultTarget { node: Some(2) }) });
            let duration = Duration::from_secs(9);
            schedule.add(
                now,
                vec![ScheduledFault { number: 1, fault: fault.clone(), at: Duration::ZERO, duration }],
            );

            assert_eq!(schedule.next(now, &BTreeSet::new()), Some(Step::Inject(fault.clone(), 1)));
            assert_eq!(schedule.next(now, &BTreeSet::from([1])), None);
            assert_eq!(schedule.next(now, &BTreeSet::from([2])), ends.then_some(Step::Heal(fault, 1)));
        }
    }

    #[test]
    fn a_completed_fence_does_not_kill_the_rebooted_node() {
        // A kill that no node has requested is a step of the schedule.
        for (by, rebooted, is_killed) in [(Some(1), 2, false), (Some(1), 1, true), (None, 2, true)] {
            let mut schedule = FaultSchedule::default();
            schedule.set_reboot_delay(Some(Duration::ZERO));
            let now = Instant::now();
            let at = Duration::from_secs(9);
            let fault =
                make!(Fault { kind: FaultKind::Kill, by, target: make!(FaultTarget { node: Some(2) }) });
            schedule.add(
                now,
                vec![ScheduledFault { number: 0, fault: fault.clone(), at, duration: Duration::ZERO }],
            );

            assert_eq!(schedule.next(now, &BTreeSet::from([rebooted])), Some(Step::Boot(rebooted)));
            assert_eq!(
                schedule.next(now + at, &BTreeSet::new()),
                is_killed.then_some(Step::Inject(fault, 0))
            );
        }
    }
}
