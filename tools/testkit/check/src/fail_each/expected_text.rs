//! Learns from the control runs which parts of a text are fixed, and compares another text with them.

use std::collections::BTreeMap;

/// The characters between the words of a line.
const SEPARATORS: &str = " \t,;=\"'/()[]{}";

/// The lines that a text must have, in any order.
pub(super) struct ExpectedText {
    /// The lines that all samples have, and how often.
    fixed: BTreeMap<String, usize>,
    /// The other lines, as words of which `None` stands for any. `None` if even their number varies.
    varying: Option<Vec<Vec<Option<String>>>>,
}

#[derive(Default)]
pub(super) struct Difference {
    pub(super) missing: Vec<String>,
    pub(super) extra: Vec<String>,
}

impl Difference {
    pub(super) fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.extra.is_empty()
    }
}

impl ExpectedText {
    pub(super) fn learn(samples: &[impl AsRef<str>]) -> Self {
        let counts: Vec<_> = samples.iter().map(|sample| count_lines(sample.as_ref())).collect();
        let mut fixed = BTreeMap::new();
        for line in counts[0].keys() {
            if let Some(count @ 1..) = counts.iter().map(|count| count.get(line).copied().unwrap_or(0)).min()
            {
                fixed.insert((*line).to_owned(), count);
            }
        }

        let rests: Vec<_> =
            samples.iter().map(|sample| subtract(sample.as_ref(), &mut fixed.clone())).collect();
        let is_aligned = rests.iter().all(|rest| rest.len() == rests[0].len());
        let pattern_at =
            |index: usize| common_words(&rests.iter().map(|rest| words(rest[index])).collect::<Vec<_>>());
        Self { varying: is_aligned.then(|| (0..rests[0].len()).map(pattern_at).collect()), fixed }
    }

    pub(super) fn varies(&self) -> bool {
        self.varying.as_ref().is_none_or(|lines| !lines.is_empty())
    }

    pub(super) fn compare(&self, text: &str) -> Difference {
        let mut unseen = self.fixed.clone();
        let mut extra = subtract(text, &mut unseen);
        let mut missing: Vec<_> =
            unseen.into_iter().filter(|(_, count)| *count > 0).map(|(line, _)| line).collect();

        let Some(patterns) = &self.varying else { return Difference { missing, extra: Vec::new() } };
        for pattern in patterns {
            match extra.iter().position(|line| matches(pattern, &words(line))) {
                Some(index) => drop(extra.remove(index)),
                None => {
                    let words: Vec<_> = pattern.iter().map(|word| word.as_deref().unwrap_or("*")).collect();
                    missing.push(words.join(" "));
                }
            }
        }
        Difference { missing, extra: extra.into_iter().map(str::to_owned).collect() }
    }
}

fn count_lines(text: &str) -> BTreeMap<&str, usize> {
    let mut counts = BTreeMap::new();
    for line in text.lines() {
        *counts.entry(line).or_default() += 1;
    }
    counts
}

/// Counts the lines of `text` off in `counts`, and returns those that are left over.
fn subtract<'a>(text: &'a str, counts: &mut BTreeMap<String, usize>) -> Vec<&'a str> {
    let mut rest = Vec::new();
    for line in text.lines() {
        match counts.get_mut(line) {
            Some(count @ 1..) => *count -= 1,
            _ => rest.push(line),
        }
    }
    rest
}

fn words(line: &str) -> Vec<&str> {
    line.split(|char| SEPARATORS.contains(char)).filter(|word| !word.is_empty()).collect()
}

/// An empty pattern stands for any line.
fn common_words(lines: &[Vec<&str>]) -> Vec<Option<String>> {
    if lines.iter().any(|line| line.len() != lines[0].len()) {
        return Vec::new();
    }
    let common = |(index, word): (usize, &&str)| {
        lines.iter().all(|line| line[index] == *word).then(|| (*word).to_owned())
    };
    lines[0].iter().enumerate().map(common).collect()
}

fn matches(pattern: &[Option<String>], words: &[&str]) -> bool {
    let is_equal =
        |(wanted, word): (&Option<String>, &&str)| wanted.as_deref().is_none_or(|wanted| wanted == *word);
    pattern.is_empty() || (pattern.len() == words.len() && pattern.iter().zip(words).all(is_equal))
}
