//! Recognizes the reports that runtimes, sanitizers and shells print when a program has a bug. They also reveal the
//! crash of a child process, whose exit status the command may have dropped.

use super::execution::Execution;

/// Signs that can be anywhere in a line.
const ANYWHERE: [&str; 26] = [
    "AddressSanitizer:",
    "LeakSanitizer:",
    "MemorySanitizer:",
    "ThreadSanitizer:",
    "Sanitizer:",
    ": runtime error: ",
    "Traceback (most recent call last)",
    "Fatal Python error",
    " panicked at ",
    "[running]:",
    "Exception in thread \"",
    "(node:internal/",
    "PHP Fatal error",
    "Segmentation fault",
    "Bus error",
    "Illegal instruction",
    "Floating point exception",
    "(core dumped)",
    ": Assertion `",
    "double free",
    "free(): ",
    "malloc(): ",
    "munmap_chunk(): ",
    "stack smashing detected",
    "buffer overflow detected",
    "terminate called ",
];
/// Signs in a line that starts with valgrind's `==PID==`.
const VALGRIND: [&str; 7] = [
    "Invalid read",
    "Invalid write",
    "Invalid free",
    "Mismatched free",
    "uninitialised",
    "are definitely lost",
    "Process terminating",
];
/// Signs in a line that names a line of a script, as the messages of shells, Perl and Ruby do.
const SCRIPT: [&str; 24] = [
    "unbound variable",
    "parameter not set",
    ": command not found",
    ": not found",
    "yntax error",
    "ad substitution",
    "operator expected",
    "unexpected operator",
    "argument expected",
    "integer expression expected",
    "integer expected",
    "Illegal number",
    "arithmetic expression",
    "division by 0",
    "ambiguous redirect",
    " Aborted ",
    "Undefined subroutine",
    "Can't locate ",
    "Can't call method",
    "Can't use ",
    "Illegal division by zero",
    "(NameError)",
    "(NoMethodError)",
    "(Errno::",
];

/// Returns each sign of a crash in the output, with the lines that have it.
pub(super) fn find(execution: &Execution) -> Vec<(&'static str, Vec<&str>)> {
    let outputs = [&execution.stderr, &execution.stdout];
    let mut found = Vec::new();
    let mut search = |signs: &[&'static str], is_report: fn(&str) -> bool| {
        for sign in signs.iter().filter(|sign| outputs.iter().any(|output| output.contains(**sign))) {
            let lines = outputs.iter().flat_map(|output| output.lines());
            let reports: Vec<_> = lines.filter(|line| line.contains(sign) && is_report(line)).collect();
            if !reports.is_empty() {
                found.push((*sign, reports));
            }
        }
    };
    search(&ANYWHERE, |_| true);
    search(&VALGRIND, |line| line.starts_with("=="));
    search(&SCRIPT, names_script_line);
    found
}

/// Matches `tool: line 3: ...` of bash, `tool: 3: ...` of dash, `tool:3:in ...` of Ruby and `at tool line 3.` of Perl.
fn names_script_line(line: &str) -> bool {
    let has_number_field = line.split(':').nth(1).is_some_and(|field| field.trim().parse::<u32>().is_ok());
    has_number_field
        || line.split(" line ").skip(1).any(|rest| rest.starts_with(|char: char| char.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::super::execution::Exit;
    use super::*;

    fn is_crash(stderr: &str) -> bool {
        let execution = Execution {
            exit: Exit::Status(1),
            stdout: String::new(),
            stderr: stderr.into(),
            is_truncated: false,
        };
        !find(&execution).is_empty()
    }

    #[test]
    fn reports_differ_from_error_messages() {
        for report in [
            "==7==ERROR: AddressSanitizer: heap-use-after-free on address 0x602000000010",
            "t.c:3:5: runtime error: signed integer overflow",
            "==12== Invalid read of size 1",
            "goroutine 1 [running]:",
            "thread 'main' panicked at src/main.rs:2:5:",
            "Traceback (most recent call last):",
            "Exception in thread \"main\" java.lang.NullPointerException",
            "Undefined subroutine &main::undo called at tool line 4.",
            "./tool: line 4: name: unbound variable",
            "./tool: 4: undo: not found",
        ] {
            assert!(is_crash(report), "{report}");
        }
        for message in [
            "tool: node n1: not found",
            "./tool: 3: echo: echo: I/O error",
            "./tool: line 3: echo: write error: Cannot allocate memory",
            "mkdir: Cannot allocate memory at tool line 4.",
            "tool: Invalid write, Aborted by the kernel",
            "==12== ERROR SUMMARY: 0 errors from 0 contexts",
        ] {
            assert!(!is_crash(message), "{message}");
        }
    }
}
