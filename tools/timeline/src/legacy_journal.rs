//! Compatibility with the journal format of older versions.

use uo2cb_protocol::violation_names::is_stack_rule;
use uo2cb_protocol::{Broken, make};

/// Recovers the rule and the nodes from a text of the form `RULE: details`. Labs of version 0.2.0 recorded a
/// violation only in this form, as a fault that was healed immediately.
pub(super) fn parse_legacy(text: &str) -> Option<Broken> {
    let (rule, _) = text.split_once(": ").filter(|(rule, _)| is_stack_rule(rule))?;
    let is_node = |word: &&str| word.strip_prefix('n').is_some_and(|number| number.parse::<u8>().is_ok());
    // The last clause starts with the node on which the violation happened.
    let clause = text.rsplit(": ").next()?;
    let nodes: Vec<_> = clause.split([' ', ',']).filter(is_node).map(str::to_owned).collect();
    Some(make!(Broken { by: nodes.first().cloned(), nodes, rule: rule.to_owned() }))
}
