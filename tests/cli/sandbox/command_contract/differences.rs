//! Reads `differences.txt`.

use std::collections::BTreeSet;

fn listed(launchers: &[&str]) -> Vec<&'static str> {
    let mut differences = Vec::new();
    for line in
        include_str!("differences.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let [launcher, difference, _reason] = line.split(" | ").collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        if launcher == "all" || launchers.contains(&launcher) {
            differences.push(difference);
        }
    }
    differences
}

/// The names of the cases that must differ.
pub(super) fn cases(launchers: &[&str]) -> BTreeSet<&'static str> {
    listed(launchers).into_iter().filter(|difference| !difference.starts_with('$')).collect()
}

/// Compares two outputs of `env -0`. A failure shows only names, because values can be secrets.
#[track_caller]
pub(super) fn assert_same_environment(launchers: &[&str], direct: &str, found: &str) {
    let [direct, found] = [direct, found].map(|all| all.split_terminator('\0').collect::<BTreeSet<_>>());
    assert!(!direct.is_empty());
    let mut names: Vec<_> =
        direct.symmetric_difference(&found).filter_map(|one| one.split('=').next()).collect();

    for word in listed(launchers).into_iter().flat_map(str::split_whitespace) {
        let Some(pattern) = word.strip_prefix('$') else { continue };
        names.retain(|name| match pattern.strip_suffix('*') {
            Some(prefix) => !name.starts_with(prefix),
            None => *name != pattern,
        });
    }
    assert!(names.is_empty(), "these variables differ: {names:?}");
}
