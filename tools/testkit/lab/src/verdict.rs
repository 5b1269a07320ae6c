//! The verdict of a lab, which `lab status --check` and the Rust and Python interfaces only read.

use uo2cb_protocol::verdict::{Evidence, Verdict};
use uo2cb_protocol::violation_names::stack_violation;
use uo2cb_protocol::{Lab, ObservationGap, Violation};

/// `has_seen_symlinks` tells whether the rules had anything to check. `gaps` describes further reasons why they
/// could not be checked, and `unused_faults` the requested faults that have not taken effect.
pub(crate) fn verdict(
    lab: &Lab,
    has_seen_symlinks: bool,
    gaps: Vec<String>,
    unused_faults: Vec<String>,
    untested: Vec<String>,
) -> Verdict {
    let mut evidence = Evidence::default();
    for Violation { rule, text, time, .. } in &lab.broken {
        evidence.violation(format!("{}: {text} (at {time})", stack_violation(rule)));
    }
    for ObservationGap { from, nodes, to, .. } in &lab.blind {
        let to = to.map_or_else(|| "now".into(), |to| to.to_string());
        let nodes = nodes.join(", ");
        evidence.observation_gap(format!(
            "rules not checked from {from} to {to}: the lab could not observe {nodes}"
        ));
    }
    for why in gaps {
        evidence.observation_gap(why);
    }
    for fault in unused_faults {
        evidence.request(false, || fault);
    }

    if lab.heartbeat_mode != "user" {
        return evidence.verdict("only a lab with --mode user checks the rules");
    }
    for subject in untested {
        evidence.not_tested(subject);
    }
    if has_seen_symlinks {
        evidence.observe("the safety rules of membership");
    }
    evidence
        .verdict("no node has created a symlink to a lab node, so no rule was checked; start the stack first")
}
