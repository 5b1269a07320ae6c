//! Buggy cluster stacks. Each is the example stack with a plausible mistake that violates one rule of
//! docs/stacks/writing-a-stack.md. The directory bugs/stack has one patch for each.

use super::patch::{header_field, read_bugs};

/// A variant of the example stack with one bug.
#[derive(Debug)]
pub(super) struct BuggyStack {
    pub name: String,
    /// The guideline that the stack ignores, as worded in docs/stacks/writing-a-stack.md.
    pub guideline: String,
    /// The rule that the stack violates first on its schedule.
    pub rule: String,
    /// The name of the file in schedules/ that exposes the bug.
    pub schedule: String,
    /// The difference from the example.
    pub patch: String,
}

pub(super) fn all() -> Vec<BuggyStack> {
    let parse = |patch: String| BuggyStack {
        name: header_field(&patch, "Bug"),
        guideline: header_field(&patch, "Guideline"),
        rule: header_field(&patch, "Rule"),
        schedule: header_field(&patch, "Schedule"),
        patch,
    };
    read_bugs("stack").into_iter().map(parse).collect()
}
