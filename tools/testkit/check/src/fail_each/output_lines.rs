//! Finds the durations on a command's standard output, and the error message of a command that has failed.
//!
//! Only the words of a line can tell. The user's names are not among them, so that a cluster may be called `error`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::ops::Range;

use super::state::Kind;
use super::trial::Trial;

const DIAGNOSTIC_WORDS: &str = "again attempt attempted attempting attempts can't cannot couldn't errno error errors \
    fail failed failing fails failure failures retried retries retry retrying unable unknown warn warning warnings";
const TIMING_WORDS: [&str; 2] = ["took", "elapsed"];
const TIME_UNITS: &str =
    "ns us µs ms s sec secs second seconds millisecond milliseconds m min minute minutes";

/// The names of the items in the trees, and those among the command's arguments.
pub(super) struct Names(BTreeSet<String>);

impl Names {
    pub(super) fn new(controls: &[Trial], command: &[OsString]) -> Self {
        let mut names = BTreeSet::new();
        for control in controls {
            for (path, entry) in control.before.iter().chain(&control.after) {
                if entry.kind == Kind::Item {
                    names.extend(tokens(path).map(str::to_owned));
                }
            }
            for call in control.calls.iter().filter(|call| call.call == "mkdir") {
                names.extend(tokens(&call.path).map(str::to_owned));
            }
        }
        // Only a compound such as `fail-over.sh` is surely a name. A plain word may be an option's value.
        for argument in command.iter().filter_map(|argument| argument.to_str()) {
            let compounds = tokens(argument).filter(|token| token.contains(['-', '_', '.']));
            names.extend(compounds.map(str::to_owned));
        }
        Self(names)
    }

    /// Whether `line` reports a problem. The words of the `replaced` lines, such as the label in `failed nodes: 0`, do
    /// not count.
    pub(super) fn is_diagnostic(&self, line: &str, replaced: &[String]) -> bool {
        let words = self.words(line, replaced);
        let is_listed = |word: &String| DIAGNOSTIC_WORDS.split(' ').any(|listed| listed == word);
        words.iter().any(is_listed) || words.windows(2).any(|pair| pair == ["could", "not"])
    }

    /// Replaces each reported duration with `*`. A retry may change it, although the control runs agree.
    pub(super) fn without_durations(&self, output: &str) -> String {
        let mask = |line: &str| {
            let word =
                self.words(line, &[]).into_iter().find(|word| TIMING_WORDS.contains(&word.as_str()))?;
            let duration = duration_near(line, line.to_ascii_lowercase().find(&word)?)?;
            Some(format!("{}*{}", &line[..duration.start], &line[duration.end..]))
        };
        output.lines().map(|line| mask(line).unwrap_or_else(|| line.into()) + "\n").collect()
    }

    /// The words of `line` in lower case, without the first occurrence of each name and each token of `replaced`.
    fn words(&self, line: &str, replaced: &[String]) -> Vec<String> {
        let mut excluded: BTreeSet<_> = self.0.iter().chain(replaced).flat_map(|text| tokens(text)).collect();
        let mut words = Vec::new();
        for token in tokens(line) {
            if excluded.remove(token) {
                continue;
            }
            // The name of an exception, such as OSError, counts as "error".
            let token = token.replace("Error", " error").to_lowercase();
            words.extend(token.split(|char: char| !char.is_alphabetic() && char != '\'').map(str::to_owned));
        }
        words
    }
}

/// The first duration after `position`, or else the last one before it. It consists of numbers and their units.
fn duration_near(line: &str, position: usize) -> Option<Range<usize>> {
    let mut durations = Vec::<Range<usize>>::new();
    let mut start = 0;
    for word in line.split(|char: char| char.is_ascii() && !char.is_ascii_alphanumeric() && char != '.') {
        let end = start + word.len();
        let is_number = word.starts_with(|char: char| char.is_ascii_digit());
        let is_unit = TIME_UNITS.split(' ').any(|unit| unit == word.trim_end_matches('.'));
        match durations.last_mut() {
            Some(last) if (is_number || is_unit) && matches!(&line[last.end..start], " " | ":" | ",") => {
                last.end = end
            }
            _ if is_number => durations.push(start..end),
            _ => {}
        }
        start = end + 1;
    }
    durations.iter().find(|duration| duration.start > position).or(durations.last()).cloned()
}

/// Splits a text without splitting a name such as `fail-over.example.com`.
fn tokens(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|char: char| !char.is_alphanumeric() && !"-_.'".contains(char));
    parts.map(|part| part.trim_matches(['.', '\'']))
}
