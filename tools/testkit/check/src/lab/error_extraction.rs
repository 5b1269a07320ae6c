//! Extracts the last error message and the last lines from a program's output.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use rustix::fs::{FlockOperation, flock};
use uo2cb_sys::escape::shorten;

const ERROR_KEYWORDS: [&str; 10] =
    ["error", "panic", "exception", "fatal", "fail", "cannot", "denied", "not found", "no such", "refused"];

/// A longer message is cut.
const MAX_CHARS: usize = 300;
const LAST_LINES: usize = 3;

/// Returns the last error message in this file, or its last line if it contains no error.
pub(crate) fn last_error_in(path: &Path) -> String {
    find_last_error(&read(path))
}

/// Returns the last distinct lines of this file, and before them its last error message if that is older.
pub(crate) fn last_lines_in(path: &Path) -> String {
    let text = read(path);
    let mut lines = Vec::new();
    for line in text.split(['\n', '\r']).rev().map(|line| shorten(line.trim(), MAX_CHARS)) {
        if lines.len() == LAST_LINES {
            break;
        }
        if !line.is_empty() && !lines.contains(&line) {
            lines.push(line);
        }
    }

    lines.extend(Some(find_last_error(&text)).filter(|error| !error.is_empty() && !lines.contains(error)));
    lines.reverse();
    lines.join(" | ")
}

fn read(path: &Path) -> String {
    let mut output = Vec::new();
    if let Ok(mut file) = File::open(path) {
        // While a `TailFile` drops its old lines, it holds this lock and is briefly empty.
        let _ = flock(&file, FlockOperation::LockShared);
        let _ = file.read_to_end(&mut output);
    }
    String::from_utf8_lossy(&output).into_owned()
}

/// Finds the last error message in `text`. Many programs print a backtrace or a hint after the error. Such
/// lines are skipped because they are indented or contain no error keyword.
fn find_last_error(text: &str) -> String {
    let lines: Vec<_> = text.split(['\n', '\r']).filter(|line| !line.trim().is_empty()).collect();
    let is_unindented = |line: &&str| !line.starts_with(char::is_whitespace);
    let is_error = |line: &&str| {
        let line = line.to_lowercase();
        !line.starts_with("note: ") && ERROR_KEYWORDS.iter().any(|word| line.contains(word))
    };

    // A Python exception can have any name, and is printed after the traceback.
    let python_error = lines.iter().rposition(|line| line.starts_with("Traceback (most recent call last)"));
    let python_error =
        python_error.and_then(|from| Some(from + 1 + lines[from + 1..].iter().position(is_unindented)?));
    let found = python_error.or_else(|| lines.iter().rposition(|line| is_unindented(line) && is_error(line)));
    let Some(index) = found.or(lines.len().checked_sub(1)) else { return String::new() };

    // The first line of a Rust panic has only the location. The message is on the next line.
    let continuation =
        if lines[index].ends_with(':') { lines.get(index + 1).copied().unwrap_or_default() } else { "" };
    let message = format!("{} {}", lines[index].trim(), continuation.trim());
    shorten(message.trim_end(), MAX_CHARS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_error_is_extracted_from_program_output() {
        for (text, found) in [
            ("", ""),
            ("started\nwaiting for n2\n", "waiting for n2"),
            ("1 %\r2 %\r\n", "2 %"),
            (&"\u{e9}".repeat(100_000), &("\u{e9}".repeat(MAX_CHARS) + "...")),
            ("no such cluster\nends\n", "no such cluster"),
            (
                "retry after an error\nTraceback (most recent call last):\n  File \"x\", line 1, in <module>\n    \
                 raise Late(1)\nstack.Late: n2\n",
                "stack.Late: n2",
            ),
            (
                "thread 'main' panicked at src/main.rs:2:5:\nboom\n\
                 note: run with `RUST_BACKTRACE=1` to display an error\n",
                "thread 'main' panicked at src/main.rs:2:5: boom",
            ),
            (
                "panic: boom\n\ngoroutine 1 [running]:\nmain.main()\n\t/x.go:4 +0x1d\nexit status 2\n",
                "panic: boom",
            ),
            (
                "/x.js:1\nthrow new Error(1)\n^\n\nError: 1\n    at Error.x (/x.js:1:7)\n\nNode.js v18.0.0\n",
                "Error: 1",
            ),
        ] {
            assert_eq!(find_last_error(text), found);
        }
    }
}
