//! The display names of violations. The stack check, the Pacemaker check, `lab status` and the timeline use
//! them.
//!
//! Each rule has a rule name, such as `alive`, and a display name, such as "live node evicted". Rule names
//! are part of the command line and the JSON output, so they never change. Display names are only for people.

/// The names of the rules of the stack check. `violation_name` maps each rule name to a display name.
pub const STACK_RULES: [&str; 10] =
    ["alive", "data", "dead", "ended", "former life", "kernel", "rest", "start", "survivors", "unknown"];

const PACEMAKER: [(&str, &str); 9] = [
    ("all-dead", "fencing race"),
    ("loop", "fencing loop"),
    ("minority", "minority fenced the majority"),
    ("nobody", "no failover"),
    ("rest", "cluster did not stabilize"),
    ("start", "resource did not start"),
    ("twice", "split brain"),
    ("unfenced", "DLM without fencing"),
    ("wrong-node", "wrong node may be fenced"),
];

/// Names a violation of the stack check, for example `live node evicted [alive]`.
pub fn stack_violation(rule: &str) -> String {
    // Fall back on the Pacemaker check's names, because `lab status` and `uo2cb timeline` can also be used on
    // the lab of a Pacemaker check.
    if STACK_RULES.contains(&rule) {
        format!("{} [{rule}]", violation_name(rule))
    } else {
        pacemaker_violation(rule)
    }
}

/// Names a violation of the Pacemaker check, for example `split brain [twice]`.
pub fn pacemaker_violation(rule: &str) -> String {
    // A newer version may have reported a rule that is not in the table.
    let name = PACEMAKER.iter().find(|(known, _)| *known == rule).map_or("violation", |(_, name)| name);
    format!("{name} [{rule}]")
}

/// Returns the display name for a violation of `rule`, which is one of the rules of the stack check.
#[must_use]
pub fn violation_name(rule: &str) -> &'static str {
    match rule {
        "alive" => "live node evicted",
        "unknown" => "premature join",
        "former life" => "stale link",
        "start" => "cluster did not form",
        "rest" => "no convergence after recovery",
        "dead" => "dead node not removed",
        "survivors" => "survivors did not continue",
        "ended" => "stack exited",
        "kernel" => "kernel crash",
        "data" => "data loss",
        _ => "violation",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_check_has_its_own_names() {
        assert_eq!(stack_violation("start"), "cluster did not form [start]");
        assert_eq!(pacemaker_violation("start"), "resource did not start [start]");
        assert_eq!(stack_violation("twice"), "split brain [twice]");
        assert!(STACK_RULES.iter().all(|rule| !stack_violation(rule).starts_with("violation")));
        assert_eq!(stack_violation("new"), "violation [new]");
    }
}
