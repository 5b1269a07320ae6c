//! Formats the checker's verdicts as human-readable text.

use uo2cb_core::NodeSet;
use uo2cb_protocol::StackRule;

use crate::checker::{LivenessGoal, UnmetCondition, Verdict, Violation};

const MAX_LISTED_CONDITIONS: usize = 3;

/// The value of the JSON key `rule`.
pub(super) fn rule_key(violation: &Violation) -> String {
    if is_about_former_members(violation) {
        StackRule::Left.to_string()
    } else {
        violation.rule().to_string()
    }
}

/// Whether the cluster has recovered, except that members keep symlinks for nodes that are none.
fn is_about_former_members(violation: &Violation) -> bool {
    let Violation::Late(LivenessGoal::Recovery | LivenessGoal::Survivors(_), unmet) = violation else {
        return false;
    };
    unmet.iter().all(|condition| matches!(condition, UnmetCondition::Left(..)))
}

/// Describes a violation as a lowercase clause without a final period. `members` are those of its region.
pub(super) fn describe_violation(verdict: &Verdict, members: NodeSet) -> String {
    let region = &verdict.region;
    match &verdict.breach {
        Violation::LiveEviction { by, of } if !members.contains(*of) => {
            format!(
                "n{by} removed n{of} from region {region}, which n{of} had left with its file system mounted"
            )
        }
        Violation::LiveEviction { by, of } if !members.contains(*by) => {
            format!(
                "n{by} left region {region} with its file system mounted, and then removed live member n{of}"
            )
        }
        Violation::LiveEviction { by, of } => {
            format!("n{by} removed n{of} from region {region} while n{of} was still a live member")
        }
        Violation::PrematureJoin { came, by, of } if came == of => {
            format!("n{came} joined region {region} before n{by} had a symlink to it")
        }
        Violation::PrematureJoin { came, of, .. } => {
            format!("n{came} joined region {region} without a symlink to member n{of}")
        }
        Violation::StaleLink { came, by, of } if came == of => {
            format!(
                "n{came} rejoined region {region} while n{by} still had a symlink from before n{came} rebooted"
            )
        }
        Violation::StaleLink { came, of, .. } => {
            format!("n{came} joined region {region} with a symlink to n{of} from before n{of} rebooted")
        }
        Violation::Late(aim, unmet) => {
            let summary = if is_about_former_members(&verdict.breach) {
                "timed out waiting for the removal of a node that is not a member".to_owned()
            } else {
                describe_missed_goal(aim)
            };

            let listed = unmet.iter().take(MAX_LISTED_CONDITIONS);
            let unmet: Vec<_> =
                listed.map(|condition| describe_condition(condition, &region.to_string())).collect();
            format!("{summary} ({})", unmet.join(", "))
        }
        Violation::StackExit { on } => {
            format!("the stack on n{on} exited while the node was a member of region {region}")
        }
    }
}

fn describe_missed_goal(goal: &LivenessGoal) -> String {
    match goal {
        LivenessGoal::Start => "timed out waiting for all nodes to join".to_owned(),
        LivenessGoal::Recovery => "timed out waiting for all nodes to rejoin after the last fault".to_owned(),
        LivenessGoal::Dead(node) => format!("timed out waiting for the removal of dead node n{node}"),
        LivenessGoal::Survivors(node) => {
            format!("timed out waiting for the survivors to continue without n{node}")
        }
    }
}

fn describe_condition(condition: &UnmetCondition, region: &str) -> String {
    match condition {
        UnmetCondition::Off(node) => format!("n{node} is not running"),
        UnmetCondition::Out(node) => format!("n{node} is not a member of region {region}"),
        UnmetCondition::Missing(on, of) => {
            format!("n{on} has no symlink to n{of} in region {region}")
        }
        UnmetCondition::Left(on, of) => {
            format!("n{on} still has a symlink to n{of} in region {region}")
        }
    }
}
