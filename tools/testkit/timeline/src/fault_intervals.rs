//! Pairs the fault and heal entries of the logs into faults with a start and an end.

use std::collections::HashMap;
use std::time::Duration;

use uo2cb_protocol as protocol;
use uo2cb_protocol::FaultKind;
use uo2cb_protocol::journal::FaultNames;

use super::legacy_journal;
use super::log_entry::EntryKind;
use super::node_history::History;
use super::time::seconds_since;

/// An injected fault or a fence, from its start until it was healed.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Fault {
    pub(super) text: String,
    /// When the fault was injected.
    pub from: Duration,
    /// `None` if the fault was never healed.
    pub(super) to: Option<Duration>,
    /// The fault in structured form. `None` for hand-written entries and for the journals of version 0.2.0.
    pub(super) details: Option<protocol::Fault>,
    /// The number of the step in a check's schedule.
    pub number: Option<usize>,
}

impl Fault {
    /// Whether this is a fence, that is, a kill by the cluster itself, or a failed request for one.
    pub fn is_fence(&self) -> bool {
        is_fence(&self.text, self.details.as_ref())
    }

    /// Whether the fault names this node.
    pub fn concerns(&self, node: u8) -> bool {
        self.details.as_ref().is_some_and(|fault| fault.concerns(node))
    }

    /// The region, if this is not a fault but a mount or a request of the stack check's workload.
    pub fn mounted_region(&self) -> Option<&str> {
        self.details.as_ref()?.region.as_deref()
    }

    /// Whether this is a join or leave of the stack check that had not finished at the end of the run.
    pub(super) fn is_unfinished_request(&self) -> bool {
        let kind = self.details.as_ref().map(|fault| &fault.kind);
        matches!(kind, Some(FaultKind::UnfinishedJoin | FaultKind::UnfinishedLeave))
    }

    pub(super) fn is_instantaneous(&self) -> bool {
        self.to == Some(self.from)
    }

    /// Describes the fault on the console and in the chart, with its times counted from `zero`.
    pub fn label(&self, zero: Duration) -> String {
        let text = &self.text;
        let from = seconds_since(zero, self.from);
        match self.to {
            _ if self.is_instantaneous() => format!("{text}, at {from}"),
            Some(to) => format!("{text}, {from} to {}", seconds_since(zero, to)),
            None => format!("{text}, {from} to end of run"),
        }
    }
}

pub(super) fn is_fence(text: &str, details: Option<&protocol::Fault>) -> bool {
    match details {
        Some(fault) => {
            fault.by.is_some() || fault.kind == FaultKind::FenceFails && fault.target.node.is_some()
        }
        None => legacy_journal::is_fence(text),
    }
}

/// What a fault does to the node with the given name.
pub(super) enum Effect<'a> {
    Off(&'a str),
    Paused(&'a str),
    Other,
}

fn effect<'a>(text: &'a str, details: Option<&protocol::Fault>, names: Option<&'a FaultNames>) -> Effect<'a> {
    let Some(fault) = details else { return legacy_journal::parse_effect(text) };
    match (&fault.kind, names) {
        (FaultKind::Kill | FaultKind::Stop, Some(names)) => Effect::Off(&names.node),
        (FaultKind::Pause, Some(names)) => Effect::Paused(&names.node),
        _ => Effect::Other,
    }
}

/// Describes the healing of a fault, for example `n2 started`.
pub(super) fn heal_text(text: &str, details: Option<&protocol::Fault>, names: Option<&FaultNames>) -> String {
    match effect(text, details, names) {
        Effect::Off(node) => format!("{node} started"),
        Effect::Paused(node) => format!("{node} resumed"),
        Effect::Other => format!("fault healed: {text}"),
    }
}

/// Closes the open spans of each killed node at the time of the kill. A killed node cannot log their end
/// itself.
pub(super) fn close_spans_of_killed_nodes(logs: &mut [History]) {
    let mut kills = Vec::new();
    for event in logs.iter().flat_map(|log| &log.events) {
        let EntryKind::Fault { healed: false, details, names, .. } = &event.kind else { continue };
        if is_stop(details.as_deref()) {
            continue;
        }
        if let Effect::Off(node) = effect(&event.text, details.as_deref(), names.as_ref()) {
            kills.push((event.at, node.to_owned(), event.text.clone()));
        }
    }

    for (at, name, text) in kills {
        for log in logs.iter_mut().filter(|log| log.is_written_by(&name)) {
            log.record_kill(at, &text);
        }
    }
}

/// Whether the fault is a clean shutdown. Unlike a killed node, a stopped node logs its own exit.
fn is_stop(details: Option<&protocol::Fault>) -> bool {
    details.is_some_and(|fault| fault.kind == FaultKind::Stop)
}

/// Returns the faults of all logs in chronological order, and the texts of the heal entries that match no
/// fault.
pub(super) fn faults(logs: &[History]) -> (Vec<Fault>, Vec<String>) {
    let mut events: Vec<_> = logs.iter().flat_map(|log| &log.events).collect();
    events.sort_by_key(|event| event.at);

    let mut faults = Vec::<Fault>::new();
    let mut unmatched = Vec::new();
    // These map a fault number and a name to indexes into `faults`. A heal entry ends the latest active fault with
    // exactly its name, because `n1 -> n2` and `n1 <-> n2` are two faults. Without one, a similar name is enough.
    let mut by_name = HashMap::<_, Vec<usize>>::new();
    let mut by_similar_name = HashMap::<_, Vec<usize>>::new();
    let mut outages = Vec::new();
    for event in events {
        let EntryKind::Fault { healed, details, names, number } = &event.kind else { continue };
        let same = by_name.entry((*number, &event.text)).or_default();
        let similar =
            by_similar_name.entry((*number, normalize_name(&event.text).collect::<String>())).or_default();
        let text = event.text.clone();
        if !healed {
            if let Effect::Off(node) = effect(&event.text, details.as_deref(), names.as_ref()) {
                outages.push((faults.len(), node));
            }
            same.push(faults.len());
            similar.push(faults.len());
            let details = details.as_deref().cloned();
            faults.push(Fault { text, from: event.at, to: None, details, number: *number });
        } else if let Some(index) = pop_active(same, &faults).or_else(|| pop_active(similar, &faults)) {
            faults[index].to = Some(event.at);
        } else {
            unmatched.push(text);
        }
    }

    // The timeline of a check keeps the journal's times, because the check has printed them.
    if logs.iter().all(|log| log.time_zero.is_none()) {
        for (index, node) in outages {
            end_at_boot(&mut faults[index], node, logs);
        }
    }
    (faults, unmatched)
}

/// Removes and returns the last of `indexes` whose fault is not yet healed.
fn pop_active(indexes: &mut Vec<usize>, faults: &[Fault]) -> Option<usize> {
    while let Some(index) = indexes.pop() {
        if faults[index].to.is_none() {
            return Some(index);
        }
    }
    None
}

/// Ends the outage of `node` at its boot. A lab writes the heal entry only when the node's regions are steady, and
/// other nodes see the node as up before that.
fn end_at_boot(outage: &mut Fault, node: &str, logs: &[History]) {
    let events = logs.iter().filter(|log| log.is_written_by(node)).flat_map(|log| &log.events);
    let boots = events.filter(|event| event.kind == EntryKind::DaemonStarted).map(|event| event.at);
    let last_boot = boots.filter(|at| *at > outage.from && outage.to.is_none_or(|to| *at < to)).max();
    outage.to = last_boot.or(outage.to);
}

/// Keeps only letters and digits, and converts them to lower case. Hand-written entries for the same fault
/// may differ in case, spacing and punctuation.
fn normalize_name(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase)
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::{FaultTarget, make};

    use super::*;

    #[test]
    fn a_heal_ends_the_fault_with_exactly_its_name() {
        for (first, second) in [("partition n1 -> n2", "partition n1 <-> n2"), ("loss 1.5%", "loss 15%")] {
            let mut log = History::new("faults");
            for (at, healed, text) in
                [(1, false, first), (2, false, second), (3, true, first), (4, true, first)]
            {
                let kind = EntryKind::Fault { healed, details: None, names: None, number: None };
                log.add_at(Duration::from_secs(at), text, kind);
            }
            log.finish();

            let ends: Vec<_> = faults(&[log]).0.iter().map(|fault| fault.to.map(|to| to.as_secs())).collect();
            assert_eq!(ends, [Some(3), Some(4)], "{first}");
        }
    }

    #[test]
    fn a_fault_ends_when_it_is_healed() {
        let mut log = History::new("faults");
        for (second, healed, text) in [
            (1, false, "n2's cable pulled"),
            (2, false, "disk slow"),
            (3, true, "N2\u{2019}s  cable\u{a0}pulled"),
            (4, true, "disc slow"),
        ] {
            let kind = EntryKind::Fault { healed, details: None, names: None, number: None };
            log.add_at(Duration::from_secs(second), text, kind);
        }
        log.finish();

        let (faults, unmatched) = faults(&[log]);
        let ends: Vec<_> = faults.iter().map(|fault| fault.to.map(|to| to.as_secs())).collect();
        assert_eq!(ends, [Some(3), None]);
        assert_eq!(unmatched, ["disc slow"]);

        for (text, expected) in [
            ("n2 killed", "n2 started"),
            ("n2 killed by n1", "n2 started"),
            ("n2 paused", "n2 resumed"),
            ("cable pulled", "fault healed: cable pulled"),
        ] {
            assert_eq!(heal_text(text, None, None), expected);
        }

        let stop =
            make!(protocol::Fault { kind: FaultKind::Stop, target: make!(FaultTarget { node: Some(2) }) });
        let names = legacy_journal::parse_names("n2 shut down", &stop);
        assert_eq!(heal_text("any wording", Some(&stop), names.as_ref()), "n2 started");
    }
}
