//! Recognizes the crash reports of runtimes and shells by their format.
//!
//! They reveal the crash of a child whose exit status the command has dropped, and the crash of a program which the
//! `runtime_hooks` have not reached. A word alone never decides, because an error message can contain any word.
//!
//! Without the hooks, this method misses a colored Python traceback. It also reports a crash if a script catches an
//! exception at module level and logs it, because that traceback looks like an uncaught one.
//!
//! dash's message for SIGABRT is a bare `Aborted`. Programs print that word too, so it causes only a note.

use std::collections::{BTreeMap, BTreeSet};

use super::trial::Trial;

/// The lines of the reports in a run's output, by their kind.
pub(super) type Reports<'a> = BTreeMap<&'static str, Vec<&'a str>>;

/// A `*` stands for any text, `%` for a word, and `#` for a number. Each pattern matches a whole line.
const RUNTIME_LINES: &[&str] = &[
    "uo2cb: uncaught exception: *",
    // Sanitizers and Go's race detector
    "*==#==ERROR: AddressSanitizer*",
    "*==#==ERROR: LeakSanitizer*",
    "*==#==ERROR: %Sanitizer*",
    "*WARNING: %Sanitizer: *",
    "*.%:#:#: runtime error: *",
    "WARNING: DATA RACE",
    // valgrind does not count this as an error
    "*==*#== Process terminating with default action of signal *",
    // glibc and libstdc++
    "*:#: *: Assertion `*' failed.",
    "free(): invalid *",
    "free(): corrupted *",
    "free(): * detected *",
    "double free or corruption (*)",
    "malloc(): corrupted *",
    "malloc(): invalid * (*)",
    "malloc(): * detected*",
    "malloc(): * corrupt*",
    "munmap_chunk(): invalid pointer",
    "% stack smashing detected %: *",
    "% buffer overflow detected %: *",
    "terminate called after throwing *",
    "terminate called without an active exception",
    // Rust, Java, Node.js, Python, PHP and Ruby
    "*thread '*'* panicked at *:#:#*",
    "*Exception in thread \"*\" *",
    "Node.js v#.#.#",
    "Fatal Python error: *",
    "Exception ignored in*: <*>",
    "Task exception was never retrieved",
    "PHP Fatal error: *",
    "*:#:in *: * (NameError)",
    "*:#:in *: * (NoMethodError)",
    "*:#:in *: * (Errno::%)",
    // Perl
    "Undefined subroutine &* at * line #*",
    "Can't locate * in @INC *",
    "Can't locate object method \"* at * line #*",
    "Can't call method \"* at * line #*",
    "Can't use * as % % ref* at * line #*",
    "Illegal division by zero at * line #*",
    "syntax error at * line #, *",
    // zsh
    "*:#: command not found: *",
    "*:#: bad substitution",
];
/// What follows `==PID== ` in valgrind's errors. They describe a finding, and decide if `-q` omits the error count.
const VALGRIND_MESSAGES: &[&str] = &[
    "Invalid % of size #",
    "% free() / delete*",
    "*uninitialised *",
    "* are definitely lost in loss record *",
    "Source and destination overlap in *",
];
/// The kind of valgrind's error count. It sorts after the messages, which say more.
const VALGRIND_SUMMARY: &str = "valgrind";
/// valgrind stops counting at this number of different errors.
const MAX_VALGRIND_ERRORS: usize = 1000;
/// What follows `SCRIPT: line N: ` in bash and BusyBox, `SCRIPT: N: ` in dash, or `SCRIPT:N: ` in zsh.
const SHELL_MESSAGES: &[&str] = &[
    "*: command not found",
    "%: not found",
    "%: %: not found",
    "*: unbound variable",
    "*: parameter not set*",
    "*: bad substitution",
    "Bad substitution",
    "*: ambiguous redirect",
    "syntax error near unexpected token *",
    "syntax error: unexpected *",
    "syntax error in conditional expression*",
    "syntax error at or near *",
    "*Syntax error: Bad *",
    "*Syntax error: *expect*",
    "*Syntax error: Unterminated quoted string",
    "* (error token is \"*\")",
    "*arithmetic expression: *: \"*\"",
    "arithmetic syntax error",
    "*: * operator expected",
    "*: unexpected operator",
    "*: argument expected",
    "*: integer expression expected",
    "*: integer expected",
    "*Illegal number: *",
];
/// How shells describe a child that a signal has killed for a bug.
const SIGNAL_NAMES: [&str; 5] =
    ["Segmentation fault", "Bus error", "Illegal instruction", "Floating point exception", "Aborted"];
const TRACEBACK: &str = "Traceback (most recent call last)";
/// The functions in which Python reports an exception of a module, a thread or a `multiprocessing` child.
const PYTHON_ENTRY_POINTS: [&str; 3] = ["_run_module_as_main", "_bootstrap_inner", "_bootstrap"];
/// Text that a crash prints, but that a handled error may print too.
const SUSPICIOUS: [&str; 6] =
    [TRACEBACK, "[running]:", "(node:internal/", "panicked at", "Sanitizer:", "(core dumped)"];

/// Finds the crash reports in the output of the command.
pub(super) fn find(trial: &Trial) -> Reports<'_> {
    let mut reports = Reports::new();
    for output in [&trial.command.stderr, &trial.command.stdout] {
        let lines: Vec<_> = output.lines().collect();
        for (index, line) in lines.iter().enumerate() {
            let is_hooked = |file: &str| trial.hooked_python_files.contains(file);
            if let Some(kind) = classify(line, &lines[index + 1..], is_hooked) {
                // Count each error of a summary. Otherwise an error in the control runs would hide a new error.
                let count = valgrind_summary(line).map_or(1, |(_, errors)| errors.min(MAX_VALGRIND_ERRORS));
                reports.entry(kind).or_default().extend(std::iter::repeat_n(line, count));
            }
        }
    }
    reports
}

/// Finds the lines that suggest a crash without proving it.
pub(super) fn find_suspicious(trial: &Trial) -> Reports<'_> {
    let mut found = Reports::new();
    for line in trial.command.stderr.lines().chain(trial.command.stdout.lines()) {
        if let Some(text) = SUSPICIOUS.into_iter().chain(SIGNAL_NAMES).find(|text| line.contains(text)) {
            found.entry(text).or_default().push(line);
        }
    }
    found
}

/// Returns the kind of the report that starts with `line`.
fn classify(line: &str, following: &[&str], is_hooked: impl Fn(&str) -> bool) -> Option<&'static str> {
    // Every report has several words. This keeps a flood of short lines cheap.
    if !line.contains(' ') {
        return None;
    }
    if line.ends_with("Traceback (most recent call last):") {
        return is_uncaught_in_python(following, is_hooked).then_some(TRACEBACK);
    }
    if is_go_crash(line, following) {
        return Some("goroutine");
    }
    if let Some(name) = SIGNAL_NAMES.into_iter().find(|name| reports_signal(line, name)) {
        return Some(name);
    }
    if let Some(pattern) = RUNTIME_LINES.iter().copied().find(|pattern| matches(pattern, line)) {
        return Some(pattern);
    }
    if let Some((_, errors)) = valgrind_summary(line) {
        return (errors > 0).then_some(VALGRIND_SUMMARY);
    }
    if let Some((pid, message)) = valgrind_message(line) {
        let pattern = VALGRIND_MESSAGES.iter().copied().find(|pattern| matches(pattern, message))?;
        let has_no_errors = following.iter().any(|line| valgrind_summary(line) == Some((pid, 0)));
        return (!has_no_errors).then_some(pattern);
    }

    let message = shell_message(line)?;
    SHELL_MESSAGES.iter().copied().find(|pattern| matches(pattern, message))
}

/// Splits `PREFIX==PID== MESSAGE`, where `delimiter` is `==`. With `--time-stamp=yes`, the time precedes the process ID.
fn split_valgrind_line<'a>(line: &'a str, delimiter: &str) -> Option<(&'a str, u32, &'a str)> {
    line.match_indices(' ').find_map(|(space, _)| {
        let before = line[..space].strip_suffix(delimiter)?;
        let start = before.trim_end_matches(|char: char| char.is_ascii_digit() || ":. ".contains(char));
        let source = before[start.len()..].split_once(' ').filter(|(time, _)| time.contains(':'));
        let pid = source.map_or(&before[start.len()..], |(_, pid)| pid).parse().ok()?;
        Some((start.strip_suffix(delimiter)?, pid, &line[space + 1..]))
    })
}

fn valgrind_message(line: &str) -> Option<(u32, &str)> {
    split_valgrind_line(line, "==").map(|(_, pid, message)| (pid, message))
}

/// Returns the part of `output` that the command itself has printed.
pub(super) fn without_valgrind(output: &str) -> String {
    let pids: BTreeSet<_> = output.lines().filter_map(valgrind_message).map(|(pid, _)| pid).collect();
    let mut own = String::new();
    for line in output.lines() {
        let verbose = split_valgrind_line(line, "--").filter(|(_, pid, _)| pids.contains(pid));
        match split_valgrind_line(line, "==").or(verbose) {
            None => own.extend([line, "\n"]),
            // valgrind's summary starts with an empty message, which continues the command's unterminated last line.
            Some((prefix, _, "")) if !prefix.is_empty() => own.extend([prefix, "\n"]),
            Some(_) => {}
        }
    }
    own
}

/// Returns the process ID and the number of different errors, which valgrind calls contexts.
fn valgrind_summary(line: &str) -> Option<(u32, usize)> {
    let (pid, message) = valgrind_message(line)?;
    let (_, contexts) = message.strip_prefix("ERROR SUMMARY: ")?.split_once(" errors from ")?;
    Some((pid, contexts.split(' ').next()?.parse().ok()?))
}

/// A traceback starts at the frame that caught the exception. An uncaught one looks the same as one that was caught
/// outside any function. If the hook was loaded, it has reported the first kind itself.
fn is_uncaught_in_python(frames: &[&str], is_hooked: impl Fn(&str) -> bool) -> bool {
    let Some((_, frame)) = frames.first().and_then(|frame| frame.split_once("  File \"")) else {
        return false;
    };
    let Some((file, position)) = frame.rsplit_once("\", line ") else { return false };
    match position.split_once(", in ") {
        Some((_, "<module>")) => !is_hooked(file),
        Some((_, function)) => PYTHON_ENTRY_POINTS.contains(&function),
        None => false,
    }
}

/// The runtime prints the cause, an empty line and the goroutines. A stack that a program logs lacks the empty line, or
/// starts in `debug.Stack`.
fn is_go_crash(line: &str, following: &[&str]) -> bool {
    if !["panic: *", "fatal error: *", "SIG%: *"].iter().any(|cause| matches(cause, line)) {
        return false;
    }
    let stack = following.windows(3).find(|lines| matches("goroutine # *[*]:", lines[1]));
    stack.is_some_and(|lines| lines[0].is_empty() && !lines[2].starts_with("runtime/debug.Stack"))
}

/// bash prints the script's line and the child's process ID. dash prints only the signal's name.
fn reports_signal(line: &str, name: &str) -> bool {
    if !line.contains(name) {
        return false;
    }
    // Programs print "Aborted" too.
    if line.strip_prefix(name) == Some(" (core dumped)") || (line == name && name != "Aborted") {
        return true;
    }
    // The later commands of a pipeline are on indented lines.
    let message = shell_message(line).or(line.strip_prefix(' '));
    message.is_some_and(|message| matches(&format!("# {name}*"), message.trim_start()))
}

/// Returns what follows the position in a shell's message.
fn shell_message(line: &str) -> Option<&str> {
    let is_number = |text| matches("#", text);
    if let Some((_, rest)) = line.split_once(": line ") {
        let (number, message) = rest.split_once(": ")?;
        return is_number(number).then_some(message);
    }

    let (_, rest) = line.split_once(':')?;
    let (number, message) = rest.split_once(": ")?;
    // Without a space, the position may also come from a logger, so only zsh's own wording counts.
    match number.strip_prefix(' ') {
        Some(number) => is_number(number).then_some(message),
        None => (is_number(number) && message.ends_with(": parameter not set")).then_some(message),
    }
}

fn matches(pattern: &str, line: &str) -> bool {
    // Most lines can be rejected without the slower search below.
    if !pattern.split(['*', '%', '#']).all(|literal| line.contains(literal)) {
        return false;
    }

    // Whether the pattern so far can match the first `end` bytes, for each `end`.
    let mut reached = vec![false; line.len() + 1];
    reached[0] = true;
    for symbol in pattern.bytes() {
        let before = reached.clone();
        reached[0] &= symbol == b'*';
        for (index, byte) in line.bytes().enumerate() {
            reached[index + 1] = match symbol {
                b'*' => before[index + 1] || reached[index],
                b'%' => byte != b' ' && (before[index] || reached[index]),
                b'#' => byte.is_ascii_digit() && (before[index] || reached[index]),
                _ => byte == symbol && before[index],
            };
        }
    }
    reached[line.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_crash(output: &str) -> bool {
        let lines: Vec<_> = output.lines().collect();
        classify(lines[0], &lines[1..], |file| file == "hooked.py").is_some()
    }

    #[test]
    fn reports_are_crashes() {
        for report in [
            "==7==ERROR: AddressSanitizer: heap-use-after-free on address 0x602000000010",
            "==7==WARNING: MemorySanitizer: use-of-uninitialized-value",
            "WARNING: ThreadSanitizer: data race (pid=7)",
            "t.c:3:5: runtime error: signed integer overflow",
            "==12== Invalid read of size 1",
            "== tool == ==12== Invalid read of size 1",
            "==00:00:00:01.250 12== Invalid read of size 1",
            "==12== Invalid read of size 1\n==13== ERROR SUMMARY: 0 errors from 0 contexts",
            "==12== ERROR SUMMARY: 3 errors from 1 contexts (suppressed: 0 from 0)",
            "==00:00:00:01.250 12== ERROR SUMMARY: 1 errors from 1 contexts (suppressed: 0 from 0)",
            "==12== Mismatched free() / delete / delete []",
            "==12== Conditional jump or move depends on uninitialised value(s)",
            "==12== 8 bytes in 1 blocks are definitely lost in loss record 1 of 1",
            "tool: t.c:3: main: Assertion `fd >= 0' failed.",
            "free(): double free detected in tcache 2",
            "malloc(): unaligned tcache chunk detected",
            "*** stack smashing detected ***: terminated",
            "terminate called after throwing an instance of 'int'",
            "panic: no cluster\n\ngoroutine 1 [running]:\nmain.main()",
            "fatal error: all goroutines are asleep - deadlock!\n\ngoroutine 1 gp=0x1 m=nil [select]:\nmain.main()",
            "thread 'main' panicked at src/main.rs:2:5:",
            "thread 'main' (71) panicked at src/main.rs:2:5:",
            "thread 'main' panicked at 'no cluster', src/main.rs:2:5",
            "Traceback (most recent call last):\n  File \"tool.py\", line 1, in <module>",
            "Traceback (most recent call last):\n  File \"threading.py\", line 9, in _bootstrap_inner",
            "Exception in thread \"main\" java.lang.NullPointerException",
            "PHP Fatal error:  Uncaught Error: Call to undefined function undo()",
            "tool.rb:3:in `<main>': undefined method `x' for nil:NilClass (NoMethodError)",
            "Undefined subroutine &main::undo called at tool line 4.",
            "Can't use an undefined value as an ARRAY reference at tool line 4, <F> line 1.",
            "Can't use string (\"1\") as a HASH ref while \"strict refs\" in use at tool line 4.",
            "./tool: line 4: name: unbound variable",
            "./tool: line 4: [: =: unary operator expected",
            "./tool: line 4: 1 / 0: division by 0 (error token is \"0\")",
            "./tool: line 4:    71 Aborted                 ./child",
            "        72 Segmentation fault      | ./child",
            "./my tool: 4: undo: not found",
            "./tool: 4: eval: undo: not found",
            "./tool: 4: [: Illegal number: ",
            "./tool: 4: Syntax error: \"fi\" unexpected",
            "tool:4: command not found: undo",
            "tool:4: name: parameter not set",
            "Segmentation fault",
            "Aborted (core dumped)",
        ] {
            assert!(is_crash(report), "{report}");
        }
    }

    #[test]
    fn error_messages_are_not() {
        for message in [
            "tool: node n1: not found",
            "15:56:34 cluster c: not found",
            "15:56:34: c: not found",
            "15:56:34: runtime error: no cluster",
            "tool.go:42: c: not found",
            "tool: 12: cluster c: not found",
            "cluster.conf: line 3: syntax error",
            "./tool: 3: echo: echo: I/O error",
            "./tool: line 3: echo: write error: Cannot allocate memory",
            "mkdir: Cannot allocate memory at tool line 4.",
            "Can't use cluster c at tool line 4.",
            "Can't locate node n1 at tool line 4.",
            "tool: Invalid write, Aborted by the kernel",
            "tool: runtime error: Bus error, avoided a double free",
            "malloc(): Cannot allocate memory",
            "Aborted",
            "==12== ERROR SUMMARY: 0 errors from 0 contexts",
            "==12== 8 bytes are definitely lost in loss record 1\n==12== ERROR SUMMARY: 0 errors from 0 contexts",
            "panic: recovered\ngoroutine 1 [running]:\nmain.main()",
            "panic: recovered\n\ngoroutine 1 [running]:\nruntime/debug.Stack()",
            "Traceback (most recent call last):\n  File \"tool.py\", line 1, in main",
            "Traceback (most recent call last):\n  File \"hooked.py\", line 1, in <module>",
        ] {
            assert!(!is_crash(message), "{message}");
        }
    }
}
