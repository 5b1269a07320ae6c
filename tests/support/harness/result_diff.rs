//! Compares the results of running the same operation lists on a kernel and on uo2cb.

use std::collections::BTreeMap;
use std::fmt;

use uo2cb_core::Release;

use crate::op_list::OpList;

/// Maximum number of unexplained differences that the final summary repeats.
const MAX_SUMMARY_ENTRIES: usize = 10;

/// An operation for which the kernel and uo2cb returned different results.
#[derive(Clone, Debug)]
struct Difference {
    list: String,
    /// The line in the list, counted from 1.
    line: usize,
    operation: String,
    kernel: String,
    /// The result from the tree under test.
    ours: String,
}

impl Difference {
    /// Returns a difference if the two results differ, or if both are timeouts.
    fn find(list: &OpList, line: usize, operation: &str, kernel: &str, ours: &str) -> Option<Self> {
        (kernel != ours || timed_out(kernel)).then(|| Self {
            list: list.name.clone(),
            line,
            operation: operation.to_owned(),
            kernel: kernel.to_owned(),
            ours: ours.to_owned(),
        })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { list, line, operation, kernel, ours } = self;
        write!(f, "{list}:{line}: {operation}: kernel {kernel}, ours {ours}")
    }
}

/// An intended difference from the kernel, parsed from one line of the table.
///
/// The format is `OPERATION | KERNEL | OURS | REASON`. The first three fields are patterns with `*` as a
/// wildcard.
#[derive(Clone, Debug)]
struct KnownDifference {
    patterns: [String; 3],
    reason: String,
}

/// The table of known differences.
#[derive(Clone, Debug, Default)]
pub struct Table(Vec<KnownDifference>);

impl Table {
    /// Parses the table of known differences. Skips empty lines and lines that start with `#`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut entries = Vec::new();
        for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let fields: Vec<String> = line.splitn(4, " | ").map(|field| field.trim().to_owned()).collect();
            let [operation, kernel, ours, reason] = <[String; 4]>::try_from(fields)
                .map_err(|_| format!("not `OPERATION | KERNEL | OURS | REASON`: {line}"))?;
            entries.push(KnownDifference { patterns: [operation, kernel, ours], reason });
        }
        Ok(Self(entries))
    }

    /// Keeps the entries that apply to this kernel version. An entry is limited to some versions if its
    /// reason begins with a prefix such as `since 7.2.0: ` or `before 7.2.0: `.
    pub(crate) fn for_kernel(self, kernel: Release) -> Result<Self, String> {
        let mut entries = Vec::new();
        for mut known in self.0 {
            let range = known.reason.split_once(": ").and_then(|(range, reason)| {
                let since = range.strip_prefix("since ");
                let before = range.strip_prefix("before ");
                Some((since.or(before)?.to_owned(), since.is_some(), reason.to_owned()))
            });
            let Some((version, since, reason)) = range else {
                entries.push(known);
                continue;
            };
            let version: Release = version.parse().map_err(|why| format!("{version}: {why}"))?;
            if (kernel >= version) == since {
                known.reason = reason;
                entries.push(known);
            }
        }
        Ok(Self(entries))
    }

    /// Compares a kernel's new results (`live`) with its recorded results, and returns a line for each
    /// change. Ignores a change if both results match a known difference that is marked `not always: `.
    pub fn changes(&self, list: &OpList, recorded: &[String], live: &[String]) -> Vec<String> {
        let varies = |operation: &str, result: &str| {
            self.0.iter().any(|KnownDifference { patterns: [pattern, kernel, ours], reason }| {
                reason.starts_with(NOT_ALWAYS)
                    && matches(pattern, operation)
                    && (matches(kernel, result) || matches(ours, result))
            })
        };
        let change = |(line, operation): (usize, &str)| {
            let recorded = result_at(recorded, line - 1);
            let live = result_at(live, line - 1);
            let agree = recorded == live || varies(operation, &recorded) && varies(operation, &live);
            (!agree || timed_out(&live))
                .then(|| format!("{}:{line}: {operation}: recorded {recorded}, now {live}", list.name))
        };
        list.operations().filter_map(change).collect()
    }

    /// Returns the index of the first matching entry.
    fn find(&self, difference: &Difference) -> Option<usize> {
        let fields = [&difference.operation, &difference.kernel, &difference.ours];
        self.0.iter().position(|known| known.patterns.iter().zip(fields).all(|(p, text)| matches(p, text)))
    }
}

/// Whether `text` matches `pattern`, in which `*` matches any sequence of characters.
pub fn matches(pattern: &str, text: &str) -> bool {
    let Some((head, mut rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(head) else { return false };
    while let Some((part, after)) = rest.split_once('*') {
        let Some(at) = text.find(part) else { return false };
        text = &text[at + part.len()..];
        rest = after;
    }
    text.ends_with(rest)
}

/// Whether the result is a timeout of the probe's `until` or `waits` operation.
fn timed_out(result: &str) -> bool {
    ["late: ", "never: "].iter().any(|start| result.starts_with(start))
}

fn result_at(results: &[String], at: usize) -> String {
    results.get(at).cloned().unwrap_or_else(|| "no answer".to_owned())
}

/// In the list of known differences, this prefix marks a difference that occurs only in some runs.
const NOT_ALWAYS: &str = "not always: ";

/// The number of compared results for one tree.
#[derive(Clone, Debug, Default)]
struct TreeCounts {
    identical: usize,
    all: usize,
}

/// The accumulated results of a comparison.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    total: usize,
    trees: BTreeMap<&'static str, TreeCounts>,
    /// How often each entry of the table has matched, by index.
    known: BTreeMap<usize, usize>,
    unknown: Vec<Difference>,
}

impl Report {
    /// Compares the results of one list and adds them to the report.
    pub(crate) fn add(
        &mut self,
        tree: &'static str,
        table: &Table,
        list: &OpList,
        kernel: &[String],
        ours: &[String],
    ) {
        for (at, (line, operation)) in list.operations().enumerate() {
            self.total += 1;
            let TreeCounts { identical, all } = self.trees.entry(tree).or_default();
            *all += 1;
            let found = Difference::find(list, line, operation, &result_at(kernel, at), &result_at(ours, at));
            let Some(difference) = found else {
                *identical += 1;
                continue;
            };
            match table.find(&difference) {
                Some(entry) => *self.known.entry(entry).or_default() += 1,
                None => self.unknown.push(difference),
            }
        }
    }

    /// Adds the results of another report that used the same table.
    pub(crate) fn merge(&mut self, other: Self) {
        self.total += other.total;
        for (tree, TreeCounts { identical, all }) in other.trees {
            let counts = self.trees.entry(tree).or_default();
            counts.identical += identical;
            counts.all += all;
        }
        for (entry, count) in other.known {
            *self.known.entry(entry).or_default() += count;
        }
        self.unknown.extend(other.unknown);
    }

    /// The differences that are not in the table.
    pub(crate) fn unexplained(&self) -> Vec<String> {
        self.unknown.iter().map(Difference::to_string).collect()
    }

    /// Prints the differences, the counts and the failures. Returns true if every difference is in the table
    /// and, if `is_complete` is set, every table entry was matched.
    pub(crate) fn conclude(&self, table: &Table, is_complete: bool) -> bool {
        for difference in &self.unknown {
            println!("{difference}");
        }
        let mut failed: Vec<String> =
            self.unknown.iter().take(MAX_SUMMARY_ENTRIES).map(Difference::to_string).collect();
        let more = self.unknown.len().saturating_sub(MAX_SUMMARY_ENTRIES);
        if more > 0 {
            failed.push(format!("{more} more differences"));
        }

        for (at, known) in table.0.iter().enumerate() {
            let pattern = known.patterns.join(" | ");
            match self.known.get(&at) {
                Some(count) => println!("known, {count} times: {pattern}: {}", known.reason),
                None if !is_complete || known.reason.starts_with(NOT_ALWAYS) => (),
                None => failed.push(format!("this entry of the table matches nothing: {pattern}")),
            }
        }

        for (tree, TreeCounts { identical, all }) in &self.trees {
            println!("{tree}: identical {identical} of {all}");
        }
        let known: usize = self.known.values().sum();
        println!("known differences: {known}, others: {}", self.unknown.len());
        println!("identical {} of {}", self.total - known - self.unknown.len(), self.total);

        for line in &failed {
            println!("failed: {line}");
        }
        failed.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_texts() {
        assert!(matches("put * %", "put cluster/c1/mode %"));
        assert!(matches("*", ""));
        assert!(matches("a*c*e", "abcde"));
        assert!(!matches("a*c", "abcd"));
        assert!(!matches("ok", "ok 1"));
    }

    #[test]
    fn differences_are_classified_as_known_or_unknown() {
        let list = OpList { name: "l".to_owned(), text: "read 1 0\nstat .\nstat x\n".to_owned() };
        let kernel = ["EFAULT", "ok", "ok"].map(str::to_owned);
        let ours = ["ok %", "ok", "EPERM"].map(str::to_owned);
        let table = Table::parse("# comment\nread * 0 | EFAULT | ok % | empty reads\n").unwrap();
        let mut report = Report::default();
        report.add("o2cb", &table, &list, &kernel, &ours);
        assert_eq!((report.total, report.known.len(), report.unknown.len()), (3, 1, 1));
        assert_eq!(report.unknown[0].line, 3);
        assert!(!report.conclude(&table, true));
    }

    #[test]
    fn only_results_known_to_vary_may_differ_from_a_recording() {
        let list = OpList { name: "l".to_owned(), text: "a\nb\nb\nc\n".to_owned() };
        let table = Table::parse("a | 1 | 2 | fixed\nb | 1 | 2 | not always: varies").unwrap();
        let recorded = ["1", "1", "1", "late: 1"];
        let live = ["2", "2", "3", "late: 1"];
        assert_eq!(
            table.changes(&list, &recorded.map(str::to_owned), &live.map(str::to_owned)),
            [
                "l:1: a: recorded 1, now 2",
                "l:3: b: recorded 1, now 3",
                "l:4: c: recorded late: 1, now late: 1"
            ]
        );
    }

    #[test]
    fn two_timeouts_are_not_identical_results() {
        let list = OpList { name: "l".to_owned(), text: "until cat x = ok\n".to_owned() };
        let results = ["late: ENOENT".to_owned()];
        let mut report = Report::default();
        report.add("o2cb", &Table::default(), &list, &results, &results);
        assert!(!report.conclude(&Table::default(), true));
    }

    #[test]
    fn an_entry_without_a_match_is_an_error() {
        let table = Table::parse("a | b | c | d").unwrap();
        assert!(!Report::default().conclude(&table, true));
        assert!(Table::parse("a | b | c").is_err());
    }
}
