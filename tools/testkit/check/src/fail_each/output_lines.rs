//! Tells a command's results on standard output from its remarks about errors and durations.
//!
//! Only the words of a line can tell. The user's names are not among them, so that a cluster may be called `error`.

use std::collections::BTreeSet;
use std::ffi::OsString;

use super::state::Kind;
use super::trial::Trial;

const DIAGNOSTIC_WORDS: &str = "again attempt attempted attempting attempts can't cannot couldn't errno error errors \
    fail failed failing fails failure failures retried retries retry retrying unable unknown warn warning warnings";
const TIMING_WORDS: [&str; 2] = ["took", "elapsed"];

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

    /// Whether `line` reports a duration, which a retry may change.
    pub(super) fn is_timing(&self, line: &str) -> bool {
        self.words(line, &[]).iter().any(|word| TIMING_WORDS.contains(&word.as_str()))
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

/// Splits a text without splitting a name such as `fail-over.example.com`.
fn tokens(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|char: char| !char.is_alphanumeric() && !"-_.'".contains(char));
    parts.map(|part| part.trim_matches(['.', '\'']))
}
