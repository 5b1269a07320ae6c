//! Variants of delays and mounts that decide a race between nodes. No seed generates them. The minimizer tries them
//! when a reproducer is unreliable, and `--only-faults` selects them by number.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::FaultKind;

use super::fault_numbers;

/// Returns the variants of all entries of `faults`.
pub(crate) fn all(faults: &[ScheduledFault], nodes: u8, detection_time: Duration) -> Vec<ScheduledFault> {
    let mut variants = Vec::new();
    for step in faults {
        match step.fault.kind {
            FaultKind::SlowCall => variants.extend((1..=nodes).map(|node| on_one_node(step, node))),
            FaultKind::Mount => variants.push(staggered(step, detection_time)),
            _ => {}
        }
    }
    variants
}

/// Limits a `slow-call` fault to `node`, which then loses every race against a peer that makes the same call.
pub(crate) fn on_one_node(delay: &ScheduledFault, node: u8) -> ScheduledFault {
    let mut variant = delay.clone();
    variant.number = fault_numbers::of_variant(delay.number, node);
    variant.fault.target.node = Some(node);
    variant
}

/// Postpones a mount in proportion to its node's number. Simultaneous requests then reach the stacks in a fixed
/// order, instead of the order in which the helpers happen to start. Other entries are returned unchanged.
pub(crate) fn staggered(step: &ScheduledFault, detection_time: Duration) -> ScheduledFault {
    let mut variant = step.clone();
    if let (FaultKind::Mount, Some(node)) = (&step.fault.kind, step.fault.target.node) {
        variant.number = fault_numbers::of_variant(step.number, node);
        variant.at += detection_time / 8 * u32::from(node - 1);
    }
    variant
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use uo2cb_sys::random::Random;

    use super::super::{call_faults, mount_generator};
    use super::*;

    const DETECTION_TIME: Duration = Duration::from_secs(2);

    #[test]
    fn variants_have_numbers_of_their_own() {
        let mut faults = call_faults::all_delays(DETECTION_TIME);
        faults.extend(mount_generator::mounts(&mut Random(1), 254, 16, Duration::from_secs(12), &[]));
        faults.extend(all(&faults, 254, DETECTION_TIME));

        let numbers: BTreeSet<_> = faults.iter().map(|step| step.number).collect();
        assert_eq!(numbers.len(), faults.len());
    }

    #[test]
    fn a_delay_on_one_node_has_no_rules_for_the_others() {
        let delay = on_one_node(&call_faults::all_delays(DETECTION_TIME)[1], 2);
        let armed = [1, 2, 3].map(|node| uo2cb_lab::actions::rule(&delay.fault, node).is_some());
        assert_eq!(armed, [false, true, false]);
    }

    #[test]
    fn simultaneous_mounts_are_ordered_by_node() {
        let mounts = mount_generator::mounts(&mut Random(1), 3, 3, Duration::from_secs(12), &[]);
        for mount in mounts {
            let variant = staggered(&mount, DETECTION_TIME);
            let lag = [0, 250, 500][usize::from(mount.fault.target.node.unwrap()) - 1];

            assert_eq!(variant.at - mount.at, Duration::from_millis(lag), "the lag of {mount:?}");
            assert_eq!(variant.duration, mount.duration, "the duration of {mount:?}");
        }
    }
}
