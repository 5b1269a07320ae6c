//! Generates the workload of `--regions`: the periods in which each node has each region mounted.
//!
//! Each period is one entry of the schedule, so it can be omitted like a fault.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::{Fault, FaultKind, FaultTarget, MountProbe, make};
use uo2cb_sys::random::Random;

use super::fault_numbers::FIRST_MOUNT;
use crate::stack::schedule::PERMANENT;

/// Successive mounts get these extra requests.
const PROBES: [Option<MountProbe>; 4] =
    [Some(MountProbe::BusyLeave), None, Some(MountProbe::BusyLeave), Some(MountProbe::RepeatedJoin)];
/// The number of moments at which nodes mount or unmount, apart from those that accompany a fault.
const BURSTS: u32 = 14;
/// The minimum time between two requests to one node for one region.
const MIN_GAP: Duration = Duration::from_millis(20);
/// When the mounts at the start of a run begin.
const INITIAL_MOUNT_TIME: Duration = Duration::from_millis(100);
/// The bound on the random offset between two events that are meant to overlap.
const MAX_OVERLAP_OFFSET_MS: u64 = 200;
/// The bound on the time from a fault to a request that is meant to precede its detection.
const MAX_UNDETECTED_MS: u64 = 500;

pub(crate) fn region_name(index: u8) -> String {
    format!("V{index}")
}

/// Returns the mounts of a run, ordered by start time. Some requests coincide with each other or with `faults`.
pub(crate) fn mounts(
    random: &mut Random,
    nodes: u8,
    regions: u8,
    length: Duration,
    faults: &[ScheduledFault],
) -> Vec<ScheduledFault> {
    let mut toggles = Toggles::default();

    // Each node starts with about two thirds of the regions mounted.
    for region in 1..=regions {
        for node in 1..=nodes {
            if random.below(3) > 0 {
                toggles.add(region, node, INITIAL_MOUNT_TIME);
            }
        }
    }

    for burst in 1..=BURSTS {
        let at = length * burst / BURSTS;
        let region = pick(random, regions);
        toggles.add_burst(random, nodes, region, at);
    }

    // About half of the faults coincide with a request.
    for fault in faults {
        let region = pick(random, regions);
        let node = fault.fault.target.node.unwrap_or(1);
        match random.below(4) {
            // The fault interrupts the node's own request.
            0 => toggles.add(region, node, fault.at.saturating_sub(up_to(random, MAX_OVERLAP_OFFSET_MS))),
            // Another node's request meets the fault before the stack has detected it.
            1 => toggles.add(region, 1 + node % nodes, fault.at + up_to(random, MAX_UNDETECTED_MS)),
            _ => {}
        }
    }

    toggles.into_mounts()
}

/// Draws a number from 1 to `count`.
fn pick(random: &mut Random, count: u8) -> u8 {
    1 + random.below(count.into()) as u8
}

/// Draws a duration of less than `ms` milliseconds.
fn up_to(random: &mut Random, ms: u64) -> Duration {
    Duration::from_millis(random.below(ms))
}

/// The times at which each node toggles between mounted and unmounted, by region and node.
#[derive(Default)]
struct Toggles(BTreeMap<(u8, u8), Vec<Duration>>);

impl Toggles {
    fn add(&mut self, region: u8, node: u8, at: Duration) {
        self.0.entry((region, node)).or_default().push(at);
    }

    /// Makes up to four nodes toggle `region` at about the same time.
    fn add_burst(&mut self, random: &mut Random, nodes: u8, region: u8, at: Duration) {
        let first = pick(random, nodes);
        self.add(region, first, at);

        let other_nodes = match random.below(5) {
            // The node acts alone.
            0 => 0,
            // The node changes its mind, possibly before the first request has finished.
            1 => {
                self.add(region, first, at + MIN_GAP + up_to(random, MAX_OVERLAP_OFFSET_MS));
                0
            }
            // It races with one other node.
            2 | 3 => 1,
            // It races with up to three.
            _ => (nodes - 1).min(3),
        };

        for offset in 0..other_nodes {
            let lag =
                if random.below(2) == 0 { Duration::ZERO } else { up_to(random, MAX_OVERLAP_OFFSET_MS) };
            self.add(region, 1 + (first + offset) % nodes, at + lag);
        }
    }

    /// Turns each pair of toggles into a mount, and numbers the mounts by their start times.
    fn into_mounts(self) -> Vec<ScheduledFault> {
        let mut mounts = Vec::new();
        for ((region, node), mut times) in self.0 {
            times.sort();
            times.dedup_by(|later, earlier| *later < *earlier + MIN_GAP);
            for period in times.chunks(2) {
                let target = make!(FaultTarget { node: Some(node) });
                let fault =
                    make!(Fault { kind: FaultKind::Mount, target, region: Some(region_name(region)) });
                let duration = period.get(1).map_or(PERMANENT, |end| *end - period[0]);
                mounts.push(ScheduledFault { number: 0, fault, at: period[0], duration });
            }
        }

        mounts.sort_by_key(|mount| mount.at);
        for (index, mount) in mounts.iter_mut().enumerate() {
            mount.number = FIRST_MOUNT + index;
            mount.fault.probe = PROBES[index % PROBES.len()].clone();
        }
        mounts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_of_one_node_never_overlap_but_those_of_several_coincide() {
        for seed in 0..100 {
            let all = mounts(&mut Random(seed), 3, 3, Duration::from_secs(12), &[]);
            let mut coincide = false;
            for (index, earlier) in all.iter().enumerate() {
                for later in &all[index + 1..] {
                    assert!(
                        earlier.fault.to_string() != later.fault.to_string()
                            || earlier.at + earlier.duration < later.at,
                        "seed {seed}"
                    );
                    coincide |= earlier.at == later.at;
                }
            }
            assert!(coincide, "seed {seed}");
            assert!(all.iter().any(|mount| mount.duration != PERMANENT), "seed {seed}");
        }
    }
}
