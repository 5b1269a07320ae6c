//! Stacks and helpers that the tests of the stack check share.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, thread};

use uo2cb::protocol::CheckResult;
use uo2cb_test_support::create_executable;

use super::patch::apply_patches;
use crate::common::labs::{Labs, require_namespaces};
use crate::common::{PYTHON, User, require_file};

/// The number of labs that a test with many cases runs in parallel. .config/nextest.toml has the same number.
pub(super) const PARALLEL_LABS: usize = 4;
/// The example of 0.9.4. The patches apply to it, so that detection rates stay comparable when the example changes.
const EXAMPLE_STACK: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/checks/check_stack/stacks/stack.py");
const SCHEDULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/checks/check_stack/schedules");

/// A patch that makes the example stack declare a silent node dead without fencing it.
pub(crate) const NO_FENCING: &str = include_str!("patches/no-fencing.patch");

/// A patch for both examples that keeps a busy host from causing a fence.
pub(super) const NO_FALSE_TIMEOUTS: &str = include_str!("patches/no-false-timeouts.patch");

/// Removes the lines that a check prints only if it takes long.
pub(super) fn without_progress(errors: &str) -> String {
    errors.split_inclusive('\n').filter(|line| !line.starts_with("progress: ")).collect()
}

pub(super) fn in_parallel<T: Sync>(jobs: usize, items: &[T], work: impl Fn(&T) + Sync) {
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
                    work(item);
                }
            });
        }
    });
}

/// Applies `patches` to the example stack and saves the result as `stack.py`.
pub(super) fn labs_with_example(user: User, patches: &[&str]) -> Labs {
    let labs = Labs::of(user);
    require_file(PYTHON);
    require_namespaces(user);

    let example = fs::read_to_string(EXAMPLE_STACK).unwrap();
    create_executable::script(&labs.path("stack.py"), &apply_patches(&example, patches));
    labs
}

pub(crate) fn patched_example(patches: &[&str]) -> String {
    apply_patches(&fs::read_to_string(EXAMPLE_STACK).unwrap(), patches)
}

pub(super) fn labs_with_shell_stack(script: &str) -> Labs {
    let labs = Labs::with_namespaces(User::Current);
    create_executable::script(&labs.path("stack.sh"), &format!("#!/bin/sh\n{script}\n"));
    labs
}

/// The deadline for a stack that must violate `rule`. It is short only if it must expire.
pub(super) fn timeout_secs(rule: &str) -> u32 {
    if ["alive", "unknown", "former life", "ended", "busy-leave"].contains(&rule) { 120 } else { 5 }
}

/// Replays a file of schedules/, and asserts that `stack` first violates `rule`, or passes if that is `None`.
pub(super) fn assert_replay(
    labs: &Labs,
    stack: &str,
    schedule: &str,
    timeout_secs: u32,
    rule: Option<&str>,
) -> CheckResult {
    fs::copy(format!("{SCHEDULES}/{schedule}.txt"), labs.path(schedule)).unwrap();
    let options = format!("--json --junit tests.xml --replay {schedule} --timeout {timeout_secs}s");
    let (output, _) = labs.expect_exit(&format!("lab check {options} -- ./{stack}"), rule.is_some().into());

    let checked: CheckResult = serde_json::from_str(&output).unwrap();
    assert_eq!(
        checked.broken.first().map(|broken| &*broken.rule),
        rule,
        "{stack} on {schedule}: {checked:?}"
    );
    checked
}
