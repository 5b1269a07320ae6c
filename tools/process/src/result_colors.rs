//! Colors PASS, FAIL and INCONCLUSIVE on a terminal.

use std::io::{self, Write};
use std::process::ExitCode;

use anstream::stream::RawStream;
use anstream::{AutoStream, ColorChoice};
use anstyle::AnsiColor;
use uo2cb_core::escape_control_chars;
use uo2cb_protocol::verdict::Outcome;
use uo2cb_sys::error::CommandError;

use crate::output::print_unescaped;

const COLORS: [(Outcome, AnsiColor); 3] = [
    (Outcome::Pass, AnsiColor::Green),
    (Outcome::Fail, AnsiColor::Red),
    (Outcome::Inconclusive, AnsiColor::Yellow),
];

/// Like [`print_text`](crate::print_text), but colors the result with which a line begins.
pub fn print_results(text: &str) {
    print_unescaped(&colored_for(&io::stdout(), &escape_control_chars(text)));
}

/// Like [`CommandError::report`], but colors the result with which the message begins.
pub fn report_result(error: &CommandError) -> ExitCode {
    let mut out = io::stderr();
    let line = format!("uo2cb: {}\n", colored_for(&out, &error.printable_message()));
    // Ignore a closed standard error, because the exit status still signals a failure.
    let _ = out.write_all(line.as_bytes());
    ExitCode::from(error.code)
}

fn colored_for(stream: &impl RawStream, text: &str) -> String {
    // Scripts read a pipe, even if the environment forces colors.
    if !stream.is_terminal() || AutoStream::choice(stream) == ColorChoice::Never {
        return text.to_owned();
    }
    text.split_inclusive('\n').map(|line| colored_line(line).unwrap_or_else(|| line.to_owned())).collect()
}

fn colored_line(line: &str) -> Option<String> {
    let (word, rest) = line.split_at(line.find([' ', ':'])?);
    let (_, color) = COLORS.iter().find(|(outcome, _)| outcome.to_string() == word)?;
    let style = color.on_default().bold();
    Some(format!("{style}{word}{style:#}{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_result_at_the_start_of_a_line_is_colored() {
        assert_eq!(colored_line("PASS  no FAIL\n").unwrap(), "\x1b[1m\x1b[32mPASS\x1b[0m  no FAIL\n");
        assert_eq!(colored_line("FAIL: n1").unwrap(), "\x1b[1m\x1b[31mFAIL\x1b[0m: n1");
        assert_eq!(colored_line("FAILED to start"), None);
        assert_eq!(colored_line("      stderr: FAIL n1"), None);
    }
}
