//! Buggy cluster stacks. Each is the example stack with a plausible mistake that violates one rule of
//! docs/stacks/writing-a-stack.md. The directory bugs/stack has one patch for each.
//!
//! To add a bug:
//!
//! 1. Write the bug as a patch in `bugs/stack`. `patch.rs` describes the format.
//! 2. In the patch's `Rule:` line, name the rule that the bug violates. In its `Schedule:` line, name the file in
//!    `schedules` whose faults expose the bug. The correct stack must pass that schedule.
//! 3. Raise the expected number of bugs in `violations.rs`. That test applies `patches/no-false-timeouts.patch` before
//!    your patch, so that a busy host gets no healthy node fenced.
//! 4. If a fault must follow a reboot, trigger the fault by an action of the stack. A fixed time is unreliable, because
//!    a reboot can take 15 s on a busy host.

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
