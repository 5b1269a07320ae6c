//! Compatibility with the journal format of older versions.

use uo2cb_protocol::journal::FaultNames;
use uo2cb_protocol::violation_names::is_stack_rule;
use uo2cb_protocol::{Fault, FaultKind, Violation, make};

use super::fault_intervals::Effect;

/// Recovers the rule and the nodes from a text of the form `RULE: details`. Labs of version 0.2.0 recorded a
/// violation only in this form, as a fault that was healed immediately.
pub(super) fn parse_legacy(text: &str) -> Option<Violation> {
    let (rule, _) = text.split_once(": ").filter(|(rule, _)| is_stack_rule(rule))?;
    let is_node = |word: &&str| word.strip_prefix('n').is_some_and(|number| number.parse::<u8>().is_ok());
    // The last clause starts with the node on which the violation happened.
    let clause = text.rsplit(": ").next()?;
    let nodes: Vec<_> = clause.split([' ', ',']).filter(is_node).map(str::to_owned).collect();
    Some(make!(Violation { by: nodes.first().cloned(), nodes, rule: rule.to_owned() }))
}

/// Recovers the names of the nodes from a text such as `b killed by a` or `cut b <-> all`. Labs up to version
/// 0.4.0 recorded the names only in the text.
pub(super) fn parse_names(text: &str, fault: &Fault) -> Option<FaultNames> {
    let mut words = text.split(' ');
    let node = match fault.kind {
        FaultKind::Kill | FaultKind::Stop | FaultKind::Pause => words.next()?,
        FaultKind::Partition if fault.target.node.is_some() => words.nth(1)?,
        _ => return None,
    };
    let by = fault.by.and(words.next_back());
    Some(FaultNames { node: node.into(), by: by.map(str::to_owned) })
}

/// Whether a text has the form `n2 killed by n1`. Journals of version 0.2.0 and hand-written entries describe a
/// fault only as text.
pub(super) fn is_fence(text: &str) -> bool {
    text.split_once(" killed by n").is_some_and(|(_, number)| number.parse::<u8>().is_ok())
}

/// Recovers the effect from a text such as `n2 killed by n1` or `n2 paused`, for the same entries as
/// [`is_fence`].
pub(super) fn parse_effect(text: &str) -> Effect<'_> {
    if let Some((node, rest)) = text.split_once(" killed") {
        if rest.is_empty() || rest.starts_with(" by ") {
            return Effect::Off(node);
        }
    }
    text.strip_suffix(" paused").map_or(Effect::Other, Effect::Paused)
}
