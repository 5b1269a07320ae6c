//! Runs several shell scripts in one sandbox, and compares the output of each with the value beside it.

use std::process::Command;

use super::{collapse_whitespace, expect_exit};

/// The ASCII record separator. It follows the output of each script and precedes its exit status.
pub const SEPARATOR: char = '\u{1e}';

/// Runs shell scripts in sequence in one sandbox. Returns the output of each, and whether it succeeded.
#[track_caller]
pub fn run_scripts<'a>(mut command: Command, scripts: impl Iterator<Item = &'a str>) -> Vec<(String, bool)> {
    let scripts: Vec<_> = scripts.map(|script| format!("( {script}\n)\nprintf '\\036%d\\n' $?\n")).collect();
    let script = format!("exec 2>&1 </dev/null\n{}", scripts.concat());
    let (out, err) = expect_exit(command.args(["--", "sh", "-c", &script]), 0);

    let mut rest = out.as_str();
    let mut results = Vec::new();
    while let Some((printed, after_separator)) = rest.split_once(SEPARATOR) {
        let (status, next) = after_separator.split_once('\n').unwrap();
        results.push((printed.to_owned(), status == "0"));
        rest = next;
    }

    assert_eq!(results.len(), scripts.len(), "{out}{err}");
    results
}

/// Splits `SCRIPT => OUTPUT` rows. Panics on any other line that is not blank.
#[track_caller]
pub fn parse_table(table: &str) -> Vec<(&str, &str)> {
    let mut rows = Vec::new();
    for line in table.lines().filter(|line| !line.trim().is_empty()) {
        let Some(row) = line.split_once(" => ") else {
            panic!("this row is not `SCRIPT => OUTPUT`: {line}");
        };
        rows.push(row);
    }
    rows
}

/// Compares the output of each row's script with the expected one, ignoring white space.
#[track_caller]
pub fn assert_outputs(rows: &[(&str, &str)], outputs: impl Iterator<Item = impl AsRef<str>>) {
    for ((script, expected), output) in rows.iter().zip(outputs) {
        assert_eq!(collapse_whitespace(output.as_ref()), *expected, "{script}");
    }
}

/// Runs the script of each row in one sandbox, and checks its output.
#[track_caller]
pub fn check_rows(command: Command, rows: &[(&str, &str)]) {
    let results = run_scripts(command, rows.iter().map(|(script, _)| *script));
    assert_outputs(rows, results.iter().map(|(output, _)| output));
}

/// Like [`check_rows`], but each script must also succeed under `set -e`.
#[track_caller]
pub fn check_successful_rows(command: Command, rows: &[(&str, &str)]) {
    let scripts: Vec<_> = rows.iter().map(|(script, _)| format!("set -e; {script}")).collect();
    let results = run_scripts(command, scripts.iter().map(String::as_str));

    for (script, (output, succeeded)) in scripts.iter().zip(&results) {
        assert!(succeeded, "`{script}` failed: {output}");
    }
    assert_outputs(rows, results.iter().map(|(output, _)| output));
}

#[track_caller]
pub fn check_table(command: Command, table: &str) {
    check_rows(command, &parse_table(table));
}

#[test]
#[should_panic = "this row is not `SCRIPT => OUTPUT`: id -u =>0"]
fn a_malformed_row_is_rejected() {
    parse_table("\nhostname => n1\nid -u =>0\n");
}
