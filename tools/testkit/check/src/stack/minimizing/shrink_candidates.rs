//! Chooses the schedules that the minimizer tries.
//!
//! The [minimizer](super::shrink) works in rounds. Each round reruns subsets of the smallest schedule that has caused
//! the violation, until one of them reproduces it. Every rerun boots a lab, so [`candidate_sets`] starts with guesses
//! that omit many steps at once. The guesses assume that the cause is a few steps close to the *onset*, which is the
//! start of the hung request if there is one, and otherwise the time of the violation.
//!
//! The steps are reduced roughly in this order:
//!
//! 1. *Faults*, which here are all steps other than mounts and delays.
//! 2. *Mounts*. Those in the violation's region and shortly before the onset are the likeliest to be needed.
//! 3. *Delays*, the `slow-call` faults that last for the whole run. They widen races, so reruns fail more reliably.
//!
//! [`race_sets`] and [`delayed_sets`] add or replace a delay, for violations that depend on a race.
//!
//! All counts in this module are heuristics. A wrong guess only costs a rerun.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_lab::actions::is_repeated_delay;
use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::{FaultKind, SERVICE};

use crate::stack::generating::call_faults::{RACY_POINTS, all_delays};
use crate::stack::generating::variants::{on_one_node, staggered};
use crate::stack::schedule::{PERMANENT, shift_to_start};

/// On how many nodes a delay is tried separately.
const MAX_DELAYED_NODES: usize = 3;
/// With at most this many faults, the guesses assume that all are needed, and the mounts are reduced one by one.
const FEW_FAULTS: usize = 2;
/// With at most this many mounts, each is tried alone. It is also the size of the usual guess at the needed mounts.
const FEW_MOUNTS: usize = 3;
/// The smaller and the larger guess at how many of the latest mounts are needed.
const FEWER_MOUNTS: usize = FEW_MOUNTS - 1;
const MORE_MOUNTS: usize = FEW_MOUNTS + 1;
/// Many faults are split into at most this many parts. Each part is tried alone, and omitted.
const FAULT_PARTS: usize = 3;
/// Many mounts are split into at most this many parts. Each part is omitted in turn.
const MOUNT_PARTS: usize = 4;
/// How many faults from the end of the schedule are tried together.
const FAULT_SUFFIX_LENGTHS: [usize; 3] = [2, 3, 5];

/// A schedule of at most this many steps is easy to understand, and quick to run.
pub(crate) const SHORT_SCHEDULE: usize = 5;

type Steps = Vec<ScheduledFault>;

/// What the failed run says about the steps that are likely to be needed.
#[derive(Clone)]
pub(crate) struct Clues {
    /// The region of the violation.
    region: String,
    /// For each step that began before the onset, by number: how long before the onset it last began or ended.
    ages: BTreeMap<usize, Duration>,
    /// The numbers of the steps that began within half the detection time of the onset, before or after it.
    near: BTreeSet<usize>,
}

impl Clues {
    /// Relates each of `steps` to the `onset`, which counts from the start of the schedule.
    pub(crate) fn new(
        steps: &[ScheduledFault],
        region: &str,
        onset: Duration,
        detection_time: Duration,
    ) -> Self {
        let mut ages = BTreeMap::new();
        let mut near = BTreeSet::new();
        for step in steps {
            let since_end = onset.checked_sub(step.at + step.duration);
            let since_start = onset.checked_sub(step.at);
            if let Some(age) = since_end.or(since_start) {
                ages.insert(step.number, age);
            }
            if step.at.abs_diff(onset) <= detection_time / 2 {
                near.insert(step.number);
            }
        }
        Self { region: region.into(), ages, near }
    }

    /// The steps that began before the onset, the most recent one first.
    fn by_age(&self, steps: &[ScheduledFault]) -> Steps {
        let mut early = select(steps, |step| self.ages.contains_key(&step.number));
        early.sort_by_key(|step| self.ages.get(&step.number).copied());
        early
    }
}

fn select(steps: &[ScheduledFault], is_wanted: impl Fn(&ScheduledFault) -> bool) -> Steps {
    steps.iter().filter(|step| is_wanted(step)).cloned().collect()
}

pub(crate) fn is_mount(step: &ScheduledFault) -> bool {
    step.fault.kind == FaultKind::Mount
}

fn is_delay(step: &ScheduledFault) -> bool {
    is_repeated_delay(&step.fault)
}

/// The steps since the last recovery.
fn last_stage(all: &[ScheduledFault]) -> &[ScheduledFault] {
    let last_recovery = all.iter().rposition(|step| step.fault.kind == FaultKind::Recover);
    &all[last_recovery.map_or(0, |index| index + 1)..]
}

/// Returns the short subset of a long schedule that is likeliest to cause the violation: the last steps since the last
/// recovery. There is none if those are many, and some of them are mounts.
pub(crate) fn short_guess(all: &[ScheduledFault]) -> Option<Steps> {
    let stage = last_stage(all);
    let omitted = stage.len().saturating_sub(SHORT_SCHEDULE);
    if all.len() <= SHORT_SCHEDULE || omitted > 0 && stage.iter().any(is_mount) {
        return None;
    }
    Some(shift_to_start(stage[omitted..].to_vec()))
}

/// Returns the proper subsets of `all` to try in one round, the most promising first.
///
/// `reproducers` are the sets of the previous round that reproduced the violation with fewer steps than before.
pub(crate) fn candidate_sets(all: &[ScheduledFault], clues: &Clues, reproducers: &[Steps]) -> Vec<Steps> {
    let groups = StepGroups::new(all, clues);

    // A busy host runs few reruns in parallel, so begin with the large cuts that are likely to keep the cause.
    let mut sets = groups.likely_sets(all, clues, reproducers);
    sets.extend(groups.other_sets());
    sets.retain(|set| set.len() < all.len());

    // Restore the order of the schedule within each set, so that duplicates compare equal.
    let mut distinct = Vec::new();
    for set in sets {
        let set = shift_to_start(select(all, |step| set.contains(step)));
        if !distinct.contains(&set) {
            distinct.push(set);
        }
    }
    distinct
}

/// The steps of a schedule, in the groups from which the candidates are assembled.
struct StepGroups {
    delays: Steps,
    /// The steps that are neither delays nor mounts.
    faults: Steps,
    /// All faults if there are few, or else none.
    likely_faults: Steps,
    /// The faults that began shortly before or after the onset.
    near_faults: Steps,
    mounts: Steps,
    /// The mounts that began before the onset, the most recent one first.
    early_mounts: Steps,
    /// The early mounts of the violation's region.
    local_mounts: Steps,
}

impl StepGroups {
    fn new(all: &[ScheduledFault], clues: &Clues) -> Self {
        let delays = select(all, is_delay);
        let faults = select(all, |step| !is_delay(step) && !is_mount(step));
        let likely_faults = if faults.len() <= FEW_FAULTS { faults.clone() } else { Vec::new() };
        let near_faults = select(&faults, |step| clues.near.contains(&step.number));

        let mounts = select(all, is_mount);
        let early_mounts = clues.by_age(&mounts);
        let local_mounts = select(&early_mounts, |step| step.fault.region.as_ref() == Some(&clues.region));

        Self { delays, faults, likely_faults, near_faults, mounts, early_mounts, local_mounts }
    }

    /// Assembles a candidate from `faults`, `mounts` and all delays.
    fn with_delays(&self, faults: &[ScheduledFault], mounts: &[ScheduledFault]) -> Steps {
        [&self.delays[..], faults, mounts].concat()
    }

    /// The guesses with which a round starts, in the order in which they are tried.
    fn likely_sets(&self, all: &[ScheduledFault], clues: &Clues, reproducers: &[Steps]) -> Vec<Steps> {
        let Self { faults, likely_faults, near_faults, early_mounts, local_mounts, .. } = self;
        let last_stage = last_stage(all);
        let is_in_every_reproducer = |step: &ScheduledFault| {
            reproducers.iter().all(|set| set.iter().any(|other| other.number == step.number))
        };

        vec![
            // A trial does not depend on the steps before it, except for the mounts that stay.
            last_stage.to_vec(),
            select(all, |step| last_stage.contains(step) || is_mount(step) && step.duration == PERMANENT),
            // If each of several steps can be omitted, all of them probably can.
            select(all, is_in_every_reproducer),
            // The latest mounts, first in the violation's region and then in any region.
            self.with_delays(likely_faults, &latest(local_mounts, FEW_MOUNTS)),
            self.with_delays(likely_faults, &latest(early_mounts, MORE_MOUNTS)),
            // The latest faults.
            self.with_delays(&latest(&clues.by_age(faults), FEW_FAULTS), local_mounts),
            // A fault can interrupt a request, so it need not precede the onset.
            self.with_delays(near_faults, &latest(local_mounts, 1)),
            self.with_delays(near_faults, &latest(local_mounts, FEW_MOUNTS)),
            // No fault is needed.
            self.with_delays(&[], early_mounts),
            // No other region is needed.
            self.with_delays(faults, local_mounts),
        ]
    }

    /// The less likely sets, the smallest first.
    fn other_sets(&self) -> Vec<Steps> {
        let Self { faults, likely_faults, mounts, early_mounts, local_mounts, .. } = self;
        let mut sets = Vec::new();
        for fewer_faults in fault_subsets(faults) {
            sets.push(self.with_delays(&fewer_faults, local_mounts));
        }

        sets.push(self.with_delays(faults, &[]));
        sets.push(self.with_delays(faults, early_mounts));
        sets.push(self.with_delays(&[], mounts));
        for count in [FEWER_MOUNTS, FEW_MOUNTS, MORE_MOUNTS] {
            sets.push(self.with_delays(likely_faults, &latest(local_mounts, count)));
            sets.push(self.with_delays(likely_faults, &latest(early_mounts, count)));
        }

        // Reduce the mounts further once few faults are left.
        if faults.len() <= FEW_FAULTS {
            for fewer_mounts in mount_subsets(mounts, early_mounts) {
                sets.push(self.with_delays(faults, &fewer_mounts));
            }
            if mounts.is_empty() {
                // Also try without the delays.
                sets.push(faults.clone());
            }
        } else {
            sets.extend(self.sets_for_many_faults());
        }

        sets.sort_by_key(Vec::len);
        sets
    }

    /// Further sets for a schedule that still has more than [`FEW_FAULTS`] faults.
    fn sets_for_many_faults(&self) -> Vec<Steps> {
        let Self { faults, near_faults, early_mounts, local_mounts, .. } = self;
        let mut sets = Vec::new();

        // An earlier fault may have left the state on which the last faults and requests act.
        for earlier in faults.iter().filter(|step| !near_faults.contains(step)) {
            let mut fewer_faults = near_faults.clone();
            fewer_faults.push(earlier.clone());
            sets.push(self.with_delays(&fewer_faults, &latest(local_mounts, MORE_MOUNTS)));
        }
        for count in [FEWER_MOUNTS, MORE_MOUNTS] {
            sets.push(self.with_delays(faults, &latest(local_mounts, count)));
        }

        // The other regions may be needed as well as some faults.
        if local_mounts.len() < early_mounts.len() {
            for part in faults.chunks(faults.len().div_ceil(FAULT_PARTS)) {
                sets.push(self.with_delays(part, early_mounts));
                sets.push(self.with_delays(&select(faults, |step| !part.contains(step)), early_mounts));
            }
        }
        sets
    }
}

/// Returns up to `count` steps of a list that has the most recent one first.
fn latest(by_age: &[ScheduledFault], count: usize) -> Steps {
    by_age.iter().take(count).cloned().collect()
}

/// Returns the [`subsets`] of `faults`, and each fault of the fence device paired with each possible cause of a fence.
fn fault_subsets(faults: &[ScheduledFault]) -> Vec<Steps> {
    let mut sets = subsets(faults);

    // A fault of the fence device matters only together with the reason for the fence.
    for device in faults.iter().filter(|step| step.fault.is_of_fence_device()) {
        let causes = faults.iter().filter(|step| *step != device && step.at <= device.at + device.duration);
        sets.extend(causes.map(|cause| vec![device.clone(), cause.clone()]));
    }
    sets
}

/// Returns the subsets of `mounts` to try, starting with those that omit a single mount.
///
/// `by_age` are the mounts that began before the onset, the most recent one first.
fn mount_subsets(mounts: &[ScheduledFault], by_age: &[ScheduledFault]) -> Vec<Steps> {
    let mut sets: Vec<_> = mounts.iter().map(|omitted| select(mounts, |step| step != omitted)).collect();
    if mounts.len() <= FEW_MOUNTS {
        sets.extend(mounts.iter().map(|mount| vec![mount.clone()]));
        return sets;
    }

    // Keep the latest mount, the latest third, or the latest two thirds.
    sets.extend(by_age.first().map(|mount| vec![mount.clone()]));
    sets.extend([1, 2].map(|thirds| by_age[..by_age.len() * thirds / 3].to_vec()));

    for omitted in mounts.chunks(mounts.len().div_ceil(MOUNT_PARTS)) {
        sets.push(select(mounts, |step| !omitted.contains(step)));
    }

    // Keep one node, omit one node, or omit one region.
    for mount in mounts {
        let is_same_node = |step: &ScheduledFault| step.fault.target == mount.fault.target;
        sets.push(select(mounts, is_same_node));
        sets.push(select(mounts, |step| !is_same_node(step)));
        sets.push(select(mounts, |step| step.fault.region != mount.fault.region));
    }
    sets
}

/// Returns the subsets of `faults` to try. Small subsets come first, because most violations need at most one
/// fault. Later faults are preferred because they are the likelier cause.
fn subsets(faults: &[ScheduledFault]) -> Vec<Vec<ScheduledFault>> {
    let count = faults.len();
    let mut sets = vec![Vec::new()];
    sets.extend(faults.iter().rev().map(|fault| vec![fault.clone()]));
    for length in FAULT_SUFFIX_LENGTHS {
        if length < count {
            sets.push(faults[count - length..].to_vec());
        }
    }

    // Omit each fault in turn. With two faults, that would repeat the single faults above.
    if count > 2 {
        for omitted in 0..count {
            sets.push([&faults[..omitted], &faults[omitted + 1..]].concat());
        }
    }

    sets.retain(|set| set.len() < count);
    sets.sort_by_key(Vec::len);
    sets.dedup();
    sets
}

/// Returns the last mounts before the onset with each delay that widens a common race. If the failed run has won such
/// a race by chance, no subset of its steps is likely to fail again.
pub(crate) fn race_sets(all: &[ScheduledFault], clues: &Clues, detection_time: Duration) -> Vec<Steps> {
    let mut latest = clues.by_age(&select(all, |step| step.fault.region.as_ref() == Some(&clues.region)));
    latest.truncate(FEW_MOUNTS);
    if latest.is_empty() || latest.len() + 1 >= all.len() {
        return Vec::new();
    }

    let mounts = shift_to_start(select(all, |step| latest.contains(step)));
    let delays = all_delays(detection_time).into_iter().take(RACY_POINTS);
    delays.map(|delay| [&[delay], &mounts[..]].concat()).collect()
}

/// Returns `steps` with other `slow-call` faults. The sets that leave the least to chance come first: they delay
/// only one node, and have no simultaneous mounts.
pub(crate) fn delayed_sets(steps: &[ScheduledFault], detection_time: Duration) -> Vec<Vec<ScheduledFault>> {
    let delays = all_delays(detection_time);
    let undelayed = select(steps, |step| !is_delay(step));
    let in_order = shift_to_start(undelayed.iter().map(|step| staggered(step, detection_time)).collect());
    let mut nodes: BTreeSet<_> = undelayed.iter().filter_map(|step| step.fault.target.node).collect();
    nodes.remove(&SERVICE);

    let mut sets = Vec::new();
    for (point, delay) in delays.iter().enumerate() {
        if point < RACY_POINTS || steps.contains(delay) {
            for &node in nodes.iter().take(MAX_DELAYED_NODES) {
                sets.push([&[on_one_node(delay, node)], &in_order[..]].concat());
            }
        }
    }
    for delay in delays.into_iter().filter(|delay| !steps.contains(delay)) {
        sets.push([&[delay], &undelayed[..]].concat());
    }
    sets
}

#[cfg(test)]
mod tests {
    use uo2cb_sys::random::Random;

    use super::*;
    use crate::stack::config::StackConfig;
    use crate::stack::fault_type::FaultType;
    use crate::stack::generating::generator::{basic_faults, plan};

    #[test]
    fn candidate_subsets_are_ordered_smallest_first() {
        let faults = basic_faults(1, 3, &FaultType::ALL, usize::MAX, Duration::from_secs(2));
        let parts = |count: usize| -> Vec<Vec<usize>> {
            let numbers = |set: Vec<ScheduledFault>| set.iter().map(|fault| fault.number).collect();
            subsets(&faults[..count]).into_iter().map(numbers).collect()
        };

        assert_eq!(parts(0).len(), 0);
        assert_eq!(parts(2), [vec![], vec![2], vec![1]]);
        assert_eq!(parts(3), [vec![], vec![3], vec![2], vec![1], vec![2, 3], vec![1, 3], vec![1, 2]]);
        assert_eq!(parts(6)[7..9], [vec![5, 6], vec![4, 5, 6]]);
        assert_eq!(parts(6).len(), 1 + 6 + 2 + 6);
    }

    #[test]
    fn the_last_mounts_are_tried_with_each_racy_delay() {
        let detection_time = Duration::from_secs(2);
        let config =
            StackConfig { nodes: 3, regions: 1, faults: FaultType::all(false), ..StackConfig::default() };
        let steps = plan(1, &config, detection_time);
        let hung = select(&steps, is_mount).pop().unwrap();

        let sets = race_sets(&steps, &Clues::new(&steps, "V1", hung.at, detection_time), detection_time);
        let delays: BTreeSet<_> = sets.iter().map(|set| select(set, is_delay)[0].number).collect();
        assert_eq!(delays.len(), RACY_POINTS);
        for set in sets {
            assert_eq!(set.len(), 1 + FEW_MOUNTS, "{set:?}");
            assert!(set.iter().any(|step| step.number == hung.number), "the hung mount is not in {set:?}");
        }
    }

    /// Any two mounts and a fault may be the cause. The hang is noticed only after the whole schedule.
    #[test]
    fn a_small_cause_is_isolated_in_a_few_rounds() {
        let config =
            StackConfig { nodes: 3, regions: 3, faults: FaultType::all(false), ..StackConfig::default() };
        for seed in 1..=100 {
            let mut steps = plan(seed, &config, Duration::from_secs(2));
            let mut random = Random(seed);
            let mounts = select(&steps, is_mount);
            let hung = random.pick(&mounts).clone();
            let earlier = select(&steps, |step| step.at <= hung.at);
            let cause =
                [hung.number, random.pick(&select(&earlier, is_mount)).number, random.pick(&earlier).number];
            let clues =
                Clues::new(&steps, hung.fault.region.as_ref().unwrap(), hung.at, Duration::from_secs(2));

            let mut failed = Vec::new();
            for _ in 0..8 {
                let fails =
                    |set: &Steps| cause.iter().all(|number| set.iter().any(|step| step.number == *number));
                failed = candidate_sets(&steps, &clues, &failed).into_iter().filter(fails).collect();
                steps = failed.iter().min_by_key(|set| set.len()).cloned().unwrap_or(steps);
            }
            assert!(steps.len() <= 5, "seed {seed}: {} steps are left", steps.len());
        }
    }

    #[test]
    fn no_delay_is_tried_on_the_service() {
        let steps = crate::stack::test_history::steps("0s kill service for 1s\n0s kill n1 for 1s");

        let delays = select(&delayed_sets(&steps, Duration::from_secs(2)).concat(), is_delay);

        let nodes: BTreeSet<_> = delays.iter().filter_map(|step| step.fault.target.node).collect();
        assert_eq!(nodes, [1].into());
    }
}
