//! Faults that are aimed at the stack's calls on the tree. They are tied to a step of the protocol instead of a
//! time, so they hit windows of a few milliseconds, and hit them again in a re-run.

use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_node::CallFault;
use uo2cb_protocol::{Fault, FaultKind, LinkSet, TreeCall, make};
use uo2cb_sys::random::Random;

use super::fault_numbers::{FIRST_CRASH, FIRST_DELAY};
use super::schedule::PERMANENT;

/// The steps of the protocol: the call, whether its symlink is the node's own, and whether the fault follows the
/// call. The order determines the fault numbers.
const STEPS: [(&str, Option<bool>, bool); 10] = [
    ("unlink", Some(true), false),
    ("symlink", Some(false), false),
    ("symlink", Some(true), false),
    ("unlink", Some(false), false),
    ("symlink", Some(true), true),
    ("symlink", Some(false), true),
    ("unlink", Some(true), true),
    ("unlink", Some(false), true),
    ("mkdir", None, false),
    ("rmdir", None, false),
];
/// This many steps at the start of [`STEPS`] hide most races.
pub(super) const RACY_STEPS: usize = 4;
/// The step that each seed delays, as an index into [`STEPS`]. The [`RACY_STEPS`] come twice. A run delays
/// only one step, because delays on both sides of a race would cancel out.
const DELAYED_STEPS: [usize; 14] = [8, 0, 1, 2, 3, 4, 5, 6, 7, 0, 1, 2, 3, 9];

fn tree_call(step: usize) -> Option<TreeCall> {
    let (name, own, after) = STEPS[step];
    Some(make!(TreeCall { after, name: name.to_owned(), own }))
}

/// Returns a `slow-call` fault for each step. They last for the whole run.
pub(super) fn all_delays(detection_time: Duration) -> Vec<ScheduledFault> {
    let ms = Some((detection_time.as_millis() as u64 / 4).min(2_000));
    let delay = |(step, number)| ScheduledFault {
        number,
        fault: make!(Fault { kind: FaultKind::SlowCall, call: tree_call(step), ms }),
        at: Duration::ZERO,
        duration: PERMANENT,
    };
    (0..STEPS.len()).zip(FIRST_DELAY..).map(delay).collect()
}

/// Returns the `slow-call` fault of a seed.
pub(super) fn delay(seed: u64, detection_time: Duration) -> ScheduledFault {
    all_delays(detection_time).swap_remove(DELAYED_STEPS[(seed % DELAYED_STEPS.len() as u64) as usize])
}

/// Returns two `crash-at-call` faults. Each hits the first matching call after its start.
pub(super) fn crashes(random: &mut Random, nodes: u8, length: Duration) -> Vec<ScheduledFault> {
    let crash = |(index, number): (u32, usize)| {
        let cables = make!(LinkSet { node: Some(1 + random.below(nodes.into()) as u8) });
        let call = tree_call(random.below(8) as usize);
        ScheduledFault {
            number,
            fault: make!(Fault { kind: FaultKind::CrashAtCall, cables, call }),
            at: length * (40 * index + random.below(30) as u32) / 100,
            duration: PERMANENT,
        }
    };
    (0..2).zip(FIRST_CRASH..).map(crash).collect()
}

/// Returns the rules that implement `fault` on `node`. For a crash, they block the caller until the node is
/// killed.
pub(super) fn rules(fault: &Fault, node: u8, nodes: u8) -> Vec<CallFault> {
    let Some(TreeCall { after, name, own, .. }) = &fault.call else { return Vec::new() };
    if fault.cables.node.is_some_and(|target| target != node) {
        return Vec::new();
    }

    let effect = if *after { "delay-after" } else { "delay" };
    let time = fault.ms.map_or_else(|| "1h".into(), |ms| format!("{ms}ms"));
    let paths = match own {
        None => vec!["heartbeat/*".to_owned()],
        Some(own) => {
            let targets = (1..=nodes).filter(|target| (*target == node) == *own);
            targets.map(|target| format!("heartbeat/*/n{target}")).collect()
        }
    };
    paths.iter().filter_map(|path| format!("{name}:{path}={effect}:{time}").parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_becomes_rules_for_its_symlinks() {
        let delays = all_delays(Duration::from_secs(2));
        let texts = |fault: &Fault, node| -> Vec<_> {
            rules(fault, node, 3).iter().map(ToString::to_string).collect()
        };
        assert_eq!(texts(&delays[0].fault, 2), ["unlink:heartbeat/*/n2=delay:500ms"]);
        assert_eq!(
            texts(&delays[5].fault, 2),
            ["symlink:heartbeat/*/n1=delay-after:500ms", "symlink:heartbeat/*/n3=delay-after:500ms"]
        );
        assert_eq!(texts(&delays[8].fault, 1), ["mkdir:heartbeat/*=delay:500ms"]);

        for crash in crashes(&mut Random(1), 3, Duration::from_secs(12)) {
            let armed: Vec<_> = (1..=3).filter(|node| !texts(&crash.fault, *node).is_empty()).collect();
            assert_eq!(armed, Vec::from_iter(crash.fault.cables.node));
        }
    }

    #[test]
    fn the_default_seeds_delay_every_step() {
        let numbers: std::collections::BTreeSet<_> =
            (1..=20).map(|seed| delay(seed, Duration::ZERO).number).collect();
        assert_eq!(numbers.len(), STEPS.len());
    }
}
