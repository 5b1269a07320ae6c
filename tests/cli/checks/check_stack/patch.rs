//! Patches that turn an example stack into a variant, usually one with a deliberate bug.
//!
//! A patch begins with a description. Each line `@@` then starts a hunk. As in a unified diff, `-` marks a removed
//! line, `+` an added line, and a space a line of context. A hunk has no line numbers, so its old text must occur
//! exactly once in the program.
//!
//! The directory bugs/ has the catalogs that measure the check. patches/ has the variants for single tests.

use std::fs;

const BUGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/checks/check_stack/bugs");

/// Applies the patches in order. Panics if a patch is malformed or does not match.
pub(super) fn apply_patches(program: &str, patches: &[&str]) -> String {
    let mut program = program.to_owned();
    for patch in patches {
        let Some((_description, hunks)) = patch.split_once("\n@@\n") else { panic!("no hunk in:\n{patch}") };
        for hunk in hunks.split("\n@@\n") {
            program = apply_hunk(&program, hunk);
        }
    }
    program
}

fn apply_hunk(program: &str, hunk: &str) -> String {
    let mut old = String::new();
    let mut new = String::new();
    for line in hunk.lines() {
        assert!(line.starts_with([' ', '-', '+']), "malformed line {line:?} in:\n{hunk}");
        let text = format!("{}\n", &line[1..]);
        if !line.starts_with('+') {
            old += &text;
        }
        if !line.starts_with('-') {
            new += &text;
        }
    }

    assert_eq!(program.matches(&old).count(), 1, "occurrences of:\n{old}");
    program.replace(&old, &new)
}

/// Reads the patches in `bugs/EXAMPLE`, sorted by their descriptions.
pub(super) fn read_bugs(example: &str) -> Vec<String> {
    let mut patches = Vec::new();
    for entry in fs::read_dir(format!("{BUGS}/{example}")).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "patch") {
            patches.push(fs::read_to_string(path).unwrap());
        }
    }
    patches.sort();
    patches
}

/// Returns the value of the line `NAME: VALUE` in the description of a patch.
pub(super) fn header_field(patch: &str, name: &str) -> String {
    let value = patch.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.unwrap_or_else(|| panic!("no {name} in:\n{patch}")).to_owned()
}
