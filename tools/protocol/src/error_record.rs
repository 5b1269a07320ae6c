//! How a failed `uo2cb` command describes its error to the program that started it.
//!
//! If [`REQUEST_VAR`] is set, the command prints its usual message and then one line of JSON on standard error.
//! It is a variable and not an option, so that a caller can append any subcommand, and a command can run itself again
//! with the same arguments. A command that rejects its command line, crashes, or passes on the exit status of another
//! program prints no record.

use serde::{Deserialize, Serialize};

/// The environment variable that requests a record. The command does not pass it on to its children.
pub const REQUEST_VAR: &str = "UO2CB_ERROR_RECORD";

/// The error with which a command has failed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ErrorRecord {
    /// The message, without the name of the program.
    pub message: String,
    /// Whether the condition of a wait was still false at the deadline.
    pub timed_out: bool,
    /// Whether an option needs the sandbox, but this host has only the ptrace fallback.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unsupported: bool,
}

/// The key distinguishes a record from JSON that other programs write to the same standard error.
#[derive(Serialize, Deserialize)]
struct RecordLine {
    uo2cb_error: ErrorRecord,
}

impl ErrorRecord {
    /// Formats the record as a line of JSON, including the newline.
    pub fn into_line(self) -> String {
        // This cannot fail, as all keys are strings.
        serde_json::to_string(&RecordLine { uo2cb_error: self }).unwrap_or_default() + "\n"
    }

    /// Separates the standard error of a command into the text for people and the record.
    pub fn split_from(stderr: &[u8]) -> (String, Option<Self>) {
        let mut text = String::new();
        let mut record = None;
        for line in String::from_utf8_lossy(stderr).split_inclusive('\n') {
            match serde_json::from_str(line) {
                Ok(RecordLine { uo2cb_error }) if line.starts_with('{') => record = Some(uo2cb_error),
                _ => text.push_str(line),
            }
        }
        (text, record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_is_separated_from_other_output() {
        let text = "progress\n{\"message\":\"x\"}\n[{}]\nuo2cb: a\nb\n";
        assert_eq!(ErrorRecord::split_from(text.as_bytes()), (text.to_owned(), None));

        let record = ErrorRecord { message: "a\nb".into(), timed_out: true, unsupported: false };
        let line = record.clone().into_line();
        assert_eq!(line, "{\"uo2cb_error\":{\"message\":\"a\\nb\",\"timed_out\":true}}\n");
        let stderr = format!("{text}{line}later");
        assert_eq!(ErrorRecord::split_from(stderr.as_bytes()), (format!("{text}later"), Some(record)));
    }
}
