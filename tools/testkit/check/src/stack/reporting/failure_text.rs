//! Describes a failed run on the console.

use uo2cb_protocol::violation_names::stack_violation;
use uo2cb_protocol::{StackRule, Violation};
use uo2cb_sys::escape::escape_path;
use uo2cb_timeline::{RecordedFault, seconds_since};

use super::fence_loop::fence_loops;
use super::guidelines::guideline_lines;
use crate::results::text_format::INDENT;
use crate::stack::outcome::{MountRequest, RequestKind, Run, RunOutcome};

/// The length of a list of faults that is not a short reproducer. The run's files have the others.
const MAX_LISTED_FAULTS: usize = 6;
/// The maximum number of mounts that are listed with a violation.
const MAX_LISTED_MOUNTS: usize = 6;

const MAX_QUOTED_STACKS: usize = 3;
const LAST_OUTPUT: &str = "last output";

/// Formats the first line of a violation, for example `live node evicted [live-eviction]: n1 removed n2 ...`.
pub(crate) fn headline(rule: &str, details: &str) -> String {
    format!("{}: {details}", stack_violation(rule))
}

/// The two lines with which the check announces a failed run. The details follow at the end of the check.
pub(crate) fn failure_lines(violation: &Violation, run: &Run, outcome: &RunOutcome) -> String {
    let headline = headline(&violation.rule, &violation.text);
    let at = seconds_since(outcome.start_time, violation.time.unix());
    format!("FAIL  {headline}\n{INDENT}{}, at {at}, in {}\n", run.name(), escape_path(&run.dir))
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum RunKind {
    Original,
    /// A rerun of the minimizer. If it has few steps, the user needs to see them all.
    Reproducer,
}

/// Lists what has led to `violation`, the violation itself, and its guidelines.
pub(crate) fn explanation(outcome: &RunOutcome, violation: &Violation, kind: RunKind) -> String {
    let mut text = fault_lines(outcome, violation, kind) + &mount_lines(outcome, violation);

    let at = seconds_since(outcome.start_time, violation.time.unix());
    text += &format!("{INDENT}violation at {at}: {}\n", headline(&violation.rule, &violation.text));
    for cause in causes(violation, outcome) {
        let label = if cause.starts_with(LAST_OUTPUT) { "" } else { "cause: " };
        text += &format!("{INDENT}{label}{cause}\n");
    }

    let is_later_loss = |other: &&Violation| *other != violation && other.stack_rule() == StackRule::Data;
    for lost in outcome.violations.iter().filter(is_later_loss) {
        text += &format!("{INDENT}{}\n", headline(&lost.rule, &lost.text));
    }
    let is_busy_leave =
        |request: &MountRequest| request.kind == RequestKind::BusyLeave && request.latency.is_none();
    text + &guideline_lines(&violation.stack_rule(), outcome.requests.iter().any(is_busy_leave), INDENT)
}

/// The faults, fences and mounts that took effect before `violation`.
fn events_before<'a>(outcome: &'a RunOutcome, violation: &Violation) -> Vec<&'a RecordedFault> {
    // The journal may record a step of the saved schedule just after the violation.
    let saved = outcome.steps_before(violation);
    let is_earlier = |fault: &&RecordedFault| {
        fault.from <= violation.time.unix() || saved.iter().any(|step| Some(step.number) == fault.number)
    };
    outcome.recorded.iter().filter(is_earlier).collect()
}

/// Each line has the same text as the label of its bar in the timeline.
fn event_lines(events: &[&RecordedFault], outcome: &RunOutcome) -> String {
    let line =
        |event: &&RecordedFault| format!("{INDENT}{}: {}\n", kind_of(event), event.label(outcome.start_time));
    events.iter().map(line).collect()
}

/// Lists the latest faults and fences since the last recovery, or all those of a short reproducer.
fn fault_lines(outcome: &RunOutcome, violation: &Violation, kind: RunKind) -> String {
    let mut faults = events_before(outcome, violation);
    faults.retain(|fault| fault.mounted_region().is_none());
    let steps = faults.iter().filter(|fault| fault.number.is_some()).count();
    let is_complete = kind == RunKind::Reproducer && steps <= MAX_LISTED_FAULTS;

    let recoveries = outcome.recoveries().map(|time| outcome.start_time + time);
    let recovery = recoveries.filter(|time| *time <= violation.time.unix()).max().unwrap_or_default();
    let (healed, recent): (Vec<_>, Vec<_>) = faults.into_iter().partition(|fault| fault.from < recovery);

    let mut lines = if is_complete { event_lines(&healed, outcome) } else { String::new() };
    if !healed.is_empty() {
        let at = seconds_since(outcome.start_time, recovery);
        lines +=
            &format!("{INDENT}recovery: the cluster had formed again after all earlier faults, at {at}\n");
    }

    let omitted = if is_complete { 0 } else { recent.len().saturating_sub(MAX_LISTED_FAULTS) };
    if omitted > 0 {
        lines += &format!("{INDENT}earlier faults and fences: {omitted}, which the log has\n");
    }
    lines + &event_lines(&recent[omitted..], outcome)
}

/// Lists the latest mounts of the violation's region.
fn mount_lines(outcome: &RunOutcome, violation: &Violation) -> String {
    let mut mounts = events_before(outcome, violation);
    mounts.retain(|mount| mount.mounted_region() == Some(&violation.region));

    let omitted = mounts.len().saturating_sub(MAX_LISTED_MOUNTS);
    let lines = if omitted > 0 { format!("{INDENT}mount: {omitted} earlier\n") } else { String::new() };
    lines + &event_lines(&mounts[omitted..], outcome)
}

/// The label of a line in a report. Only the steps of the schedule are faults, so that their count matches the list.
fn kind_of(fault: &RecordedFault) -> &'static str {
    match fault.number {
        _ if fault.mounted_region().is_some() => "mount",
        _ if fault.is_fence() => "fence",
        Some(_) => "fault",
        // The final kill, or the effect of `crash-at-call`.
        None => "crash",
    }
}

/// Describes the fence loops that precede `violation`. Without one, describes how the stack exited on each node that
/// the violation names, if that can explain it. Otherwise, a missed deadline gets the stacks' last output.
pub(crate) fn causes(violation: &Violation, outcome: &RunOutcome) -> Vec<String> {
    use StackRule::{Dead, FenceLoop, Join, Leave, Left, NoConvergence, StackExit, Start, Survivors};

    let rule = violation.stack_rule();
    let loops = fence_loops(outcome, violation.time);
    if !loops.is_empty() && rule != FenceLoop {
        return loops;
    }

    let is_named = |node: &u8| violation.nodes.contains(&format!("n{node}"));
    let exits = outcome.exits.iter().filter(|(node, _)| is_named(node));
    let exits: Vec<_> = exits
        .map(|(node, exits)| format!("the stack on n{node} {exits}; {}", last_output(outcome, [*node])))
        .collect();
    if !exits.is_empty() && matches!(rule, Start | NoConvergence | StackExit) {
        return exits;
    }
    if !matches!(rule, Start | NoConvergence | Dead | Survivors | Left | Join | Leave | FenceLoop) {
        return Vec::new();
    }

    // The node that holds the others up need not be among the named ones.
    let mut outputs: Vec<_> = outcome.last_lines.iter().filter(|(_, line)| !line.is_empty()).collect();
    outputs.sort_by_key(|(node, _)| !is_named(node));
    let quote = |(node, line)| format!("{LAST_OUTPUT} of the stack on n{node}: {line}");
    outputs.into_iter().take(MAX_QUOTED_STACKS).map(quote).collect()
}

/// Quotes the last error of the first node in `nodes` whose stack has printed anything.
fn last_output(outcome: &RunOutcome, nodes: impl IntoIterator<Item = u8>) -> String {
    let mut lines = nodes.into_iter().filter_map(|node| outcome.last_errors.get(&node));
    let line = lines.find(|line| !line.is_empty());
    line.map_or_else(|| "the stack printed nothing".into(), |line| format!("stack output: {line}"))
}

/// Explains in one line why the cluster did not form.
pub(crate) fn startup_failure(violation: &Violation, run: &Run, outcome: &RunOutcome, nodes: u8) -> String {
    let mut headline = headline(&violation.rule, &violation.text);
    if let Some(step) = run.renumbering() {
        headline += &format!(" ({})", step.fault);
    }
    if let Some(fence_loop) = fence_loops(outcome, violation.time).first() {
        return format!("{headline}; {fence_loop}");
    }

    // Report the node whose stack exited most often. The other nodes are probably just waiting for it.
    match outcome.exits.iter().max_by_key(|(_, exits)| exits.count) {
        Some((node, exits)) => {
            format!("the stack on n{node} {exits}; {headline}; {}", last_output(outcome, [*node]))
        }
        None if outcome.links == 0 => {
            let hint =
                "a stack that joins only on request needs --regions, or the line `regions N` in a schedule";
            format!("{headline}; {}; {hint}", last_output(outcome, (1..=nodes).rev()))
        }
        None => format!("{headline}; {}", last_output(outcome, (1..=nodes).rev())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::test_history::{fence, history, steps, violation};

    #[test]
    fn a_fence_loop_is_reported_with_its_fences() {
        let cause = |fences: &[(u8, u64)]| {
            let mut outcome = history(&steps("0s mount n3 V1 for 9s\n0s pause n1 for 9s\n1s kill n3 for 2s"));
            outcome.fences =
                fences.iter().map(|&(by, at)| fence(by, 3, at)).chain([fence(1, 2, 5_000)]).collect();
            let text = explanation(&outcome, &violation(&StackRule::NoConvergence, 9_000), RunKind::Original);
            String::from_iter(text.lines().filter_map(|line| line.trim().strip_prefix("cause: fence loop: ")))
        };

        assert_eq!(cause(&[(3, 2_999), (3, 4_000), (3, 5_000), (3, 9_001)]), "");
        assert_eq!(
            cause(&[(3, 3_000), (1, 4_000), (3, 5_000), (3, 9_000)]),
            "n3 fenced itself after each of 3 boots, at 3.0 s, 5.0 s, 9.0 s"
        );
        assert_eq!(
            cause(&[(3, 3_000), (1, 4_000), (3, 5_000)]),
            "n3 was fenced after each of 3 boots, at 3.0 s by n3, 4.0 s by n1, 5.0 s by n3"
        );

        assert_eq!(cause(&[(1, 4_000), (2, 4_000), (4, 4_000)]), "", "three peers have fenced one boot");

        let six_fences = cause(&[4, 5, 6, 7, 8, 9].map(|second| (3, second * 1_000)));
        assert!(six_fences.ends_with(" s"), "a list of six fences is cut: {six_fences}");
        let seven_fences = cause(&[3, 4, 5, 6, 7, 8, 9].map(|second| (3, second * 1_000)));
        assert!(seven_fences.ends_with(" s, ..."), "a list of seven fences is not cut: {seven_fences}");
    }
}
