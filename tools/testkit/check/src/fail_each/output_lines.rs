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
/// The other words of a duration such as "less than a second" or "1 minute and 5 seconds".
const DURATION_WORDS: &str = "a about almost and few less one over than under";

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
            let mut masked = line.to_owned();
            for duration in durations(line, line.to_ascii_lowercase().find(&word)?).into_iter().rev() {
                masked.replace_range(duration, "*");
            }
            Some(masked)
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

/// The durations in a line that has a timing word at `position`. If none has a unit, that is the first number after the
/// word, or else the last one before it. Otherwise, a number without a unit counts only if it belongs to the word.
fn durations(line: &str, position: usize) -> Vec<Range<usize>> {
    let is_in = |list: &str, word: &str| list.split(' ').any(|listed| listed == word);
    let (mut with_units, mut numbers) = (Vec::<Range<usize>>::new(), Vec::<Range<usize>>::new());
    // The adjacent words so far that can be part of a duration.
    let mut phrase = 0..0;
    let mut start = 0;

    for word in
        line.split(|char: char| char.is_ascii() && !char.is_ascii_alphanumeric() && !"<~.".contains(char))
    {
        let range = start..start + word.trim_end_matches('.').len();
        start += word.len() + 1;
        // ISO 8601 writes PT1M5S.
        let word = line[range.clone()].trim_start_matches(['<', '~']).trim_start_matches("PT").to_lowercase();
        let is_number = word.starts_with(|char: char| char.is_ascii_digit());
        let unit = word.rsplit(|char: char| char.is_ascii_digit()).next().unwrap_or_default();
        let has_unit = is_in(TIME_UNITS, if is_number { unit } else { &word });
        if !is_number && !has_unit && !is_in(DURATION_WORDS, &word) {
            continue;
        }

        let continues = !phrase.is_empty() && matches!(&line[phrase.end..range.start], " " | ":" | ",");
        phrase = if continues { phrase.start..range.end } else { range };
        if has_unit || is_number {
            let found = if has_unit { &mut with_units } else { &mut numbers };
            found.retain(|earlier| earlier.start != phrase.start);
            found.push(phrase.clone());
        }
    }

    // A unit alone may be an ordinary word, as in "the second node took 5" or "elapsed_ms=5".
    with_units
        .retain(|found| line[found.clone()].contains(|char: char| char.is_ascii_digit() || char == ' '));
    if with_units.is_empty() {
        with_units.extend(numbers.iter().find(|number| number.start > position).or(numbers.last()).cloned());
        return with_units;
    }

    let mut found = with_units.clone();
    numbers.retain(|number| with_units.iter().all(|duration| duration.start != number.start));
    found.extend(own_number(line, position, &with_units, &numbers));
    found.sort_by_key(|duration| duration.start);
    found
}

/// Which of the `numbers` the timing word at `position` describes, as in "elapsed: 2 (limit 30 s)" or "2 elapsed of
/// 30 s". Returns `None` if the word describes one of the durations `with_units`.
fn own_number(
    line: &str,
    position: usize,
    with_units: &[Range<usize>],
    numbers: &[Range<usize>],
) -> Option<Range<usize>> {
    let all = || with_units.iter().chain(numbers);
    let is_elapsed = line[position..].starts_with(['e', 'E']);
    let before = all().find(|found| is_elapsed && line.get(found.end..position) == Some(" "));
    let after = all().filter(|found| found.start > position).min_by_key(|found| found.start);
    let gap = after.map_or("", |after| line[position..after.start].trim_start_matches(char::is_alphabetic));

    let is_adjacent = gap.chars().all(|char| " :=".contains(char));
    let is_in_clause =
        !gap.contains([',', ';']) && (before.is_none() || gap.trim_end().ends_with([':', '=']));
    let own = after.filter(|_| is_adjacent || is_in_clause).or(before)?;
    numbers.contains(own).then(|| own.clone())
}

/// Splits a text without splitting a name such as `fail-over.example.com`.
fn tokens(text: &str) -> impl Iterator<Item = &str> {
    let parts = text.split(|char: char| !char.is_alphanumeric() && !"-_.'".contains(char));
    parts.map(|part| part.trim_matches(['.', '\'']))
}
