//! The design guidelines of docs/stacks/writing-a-stack.md to which a violation of the stack check points.

use uo2cb_protocol::StackRule;

const FENCE_FIRST: &str = "Remove a node only after it has left or been fenced";
const QUORUM: &str = "Remove other nodes only while you have quorum";
const REBOOT: &str = "Mark a rebooted node as down, then as up";
const LINK_FIRST: &str = "Link a node everywhere before it mounts";
const UNUSED_REGION: &str = "Check that a region is unused before removing its symlinks";
const RESTART: &str = "Keep existing symlinks when the stack restarts";
const LOST_MEMBERSHIP: &str = "Fence the node if it loses its membership while mounted";
const RECONCILE: &str = "Make operations idempotent, and reconcile periodically";
const LEASE: &str = "Replace an expired lease";
const SURVIVORS: &str = "Continue without a dead node";
const BOOT: &str = "Give a rebooted node the time to join";
const HEARTBEATS: &str = "Keep sending heartbeats while a call blocks";

/// The headings of the guidelines whose neglect most often violates `rule`.
fn headings(rule: &StackRule) -> &'static [&'static str] {
    match rule {
        StackRule::LiveEviction | StackRule::Data => &[FENCE_FIRST],
        StackRule::Minority => &[QUORUM],
        StackRule::StaleLink => &[REBOOT, LINK_FIRST],
        StackRule::PrematureJoin | StackRule::Start => &[LINK_FIRST],
        StackRule::BusyLeave => &[UNUSED_REGION],
        StackRule::StackExit => &[RESTART],
        StackRule::Dead => &[RECONCILE, LEASE],
        StackRule::NoConvergence | StackRule::Left | StackRule::Join | StackRule::Leave => &[RECONCILE],
        StackRule::Survivors => &[SURVIVORS],
        StackRule::NeedlessFence => &[HEARTBEATS],
        StackRule::FenceLoop => &[BOOT],
        // The stack is not at fault for a kernel crash.
        _ => &[],
    }
}

/// Returns a line for each guideline of `rule`. `was_asked_to_leave` tells whether the run had a leave of a region in use.
pub(crate) fn guideline_lines(rule: &StackRule, was_asked_to_leave: bool, indent: &str) -> String {
    // The other case of this rule is a node that has linked itself again.
    let is_relink = *rule == StackRule::BusyLeave && !was_asked_to_leave;
    let headings = if is_relink { &[RESTART, LOST_MEMBERSHIP] } else { headings(rule) };
    let line = |heading| format!("{indent}guideline: \"{heading}\" (uo2cb help writing-a-stack)\n");
    headings.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::violation_names::STACK;

    use super::*;

    #[test]
    fn each_rule_points_to_guidelines_that_name_it() {
        let manual = include_str!("../../../../../../docs/stacks/writing-a-stack.md");
        for rule in STACK {
            let headings = headings(&rule.key.into());
            assert_eq!(headings.is_empty(), rule.name == "kernel-crash", "{}", rule.name);

            for heading in headings {
                let section =
                    manual.split("\n### ").find(|section| section.starts_with(&format!("{heading}\n")));
                let section = section.unwrap_or_else(|| panic!("the manual lacks {heading}"));
                assert!(
                    section.contains(&format!("`{}`", rule.name)),
                    "{heading} does not name {}",
                    rule.name
                );
            }
        }
    }
}
