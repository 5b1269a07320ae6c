//! What the control runs have in common.
//!
//! A name that differs between them, such as a UUID, is replaced with `*`. The result is a *generic path*, which
//! means the same in every run. Entries that share one are compared as a group.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use super::crash_reports::{self, without_valgrind};
use super::expected_text::{Difference, ExpectedText};
use super::output_lines::Names;
use super::state::{Kind, State};
use super::trial::Trial;

/// The entries of one state that have the same generic path.
#[derive(PartialEq)]
pub(super) struct Group {
    pub(super) kind: Kind,
    pub(super) count: usize,
    /// The entries' texts, each on its own lines.
    pub(super) text: String,
}

/// What a successful run leaves at a generic path.
pub(super) struct Expected {
    pub(super) kind: Kind,
    /// The number of entries, or `None` if it varies.
    pub(super) count: Option<usize>,
    pub(super) text: ExpectedText,
    /// Whether the command changes nothing here.
    pub(super) is_untouched: bool,
}

pub(super) struct Baseline {
    /// The generic paths of the directories that have varying names, each with the names that do not vary.
    fixed_names: BTreeMap<String, BTreeSet<String>>,
    /// Also has the entries that a successful run removes, with a count of 0.
    pub(super) expected: BTreeMap<String, Expected>,
    /// The [calls](Self::calls) that every control run makes.
    pub(super) common_calls: BTreeSet<(String, String)>,
    stdout: ExpectedText,
    pub(super) stderr: ExpectedText,
    pub(super) is_stdout_truncated: bool,
    pub(super) names: Names,
    /// The most crash reports of each kind that a run without a fault prints.
    pub(super) crash_reports: BTreeMap<&'static str, Vec<String>>,
    /// The same for text that only suggests a crash.
    pub(super) suspicious_lines: BTreeMap<&'static str, Vec<String>>,
}

impl Baseline {
    pub(super) fn new(controls: &[Trial], command: &[OsString]) -> Self {
        let commands: Vec<_> = controls.iter().map(|control| &control.command).collect();
        let names = Names::new(controls, command);
        let stdouts: Vec<_> =
            commands.iter().map(|run| names.without_durations(&without_valgrind(&run.stdout))).collect();
        let stderrs: Vec<_> = commands.iter().map(|run| without_valgrind(&run.stderr)).collect();

        let mut baseline = Self {
            fixed_names: BTreeMap::new(),
            expected: BTreeMap::new(),
            common_calls: BTreeSet::new(),
            stdout: ExpectedText::learn(&stdouts),
            stderr: ExpectedText::learn(&stderrs),
            is_stdout_truncated: commands.iter().any(|run| run.is_truncated),
            names,
            crash_reports: most_lines(controls.iter().flat_map(crash_reports::find)),
            suspicious_lines: most_lines(controls.iter().flat_map(crash_reports::find_suspicious)),
        };
        baseline.learn_names(controls);
        baseline.learn_states(controls);

        let calls = controls.iter().map(|control| baseline.calls(control));
        baseline.common_calls = calls.reduce(|common, calls| &common & &calls).unwrap_or_default();
        baseline
    }

    pub(super) fn compare_stdout(&self, stdout: &str) -> Difference {
        self.stdout.compare(&self.names.without_durations(&without_valgrind(stdout)))
    }

    /// The name and the generic path of each call of a run.
    pub(super) fn calls(&self, trial: &Trial) -> BTreeSet<(String, String)> {
        trial.calls.iter().map(|call| (call.call.clone(), self.generic(&call.path))).collect()
    }

    /// Works from the root down, because a directory's generic path depends on the levels above it.
    fn learn_names(&mut self, controls: &[Trial]) {
        for depth in 1.. {
            let mut names = BTreeMap::<String, Vec<BTreeSet<&str>>>::new();
            let mut is_deepest = true;
            for (index, control) in controls.iter().enumerate() {
                let entries = control.before.iter().chain(&control.after);
                let paths = entries.filter(|(_, entry)| entry.kind.has_path()).map(|(path, _)| path);
                for path in paths.chain(control.calls.iter().map(|call| &call.path)) {
                    let slashes = path.matches('/').count();
                    is_deepest &= slashes <= depth;
                    if slashes != depth {
                        continue;
                    }

                    if let Some((dir, name)) = path.rsplit_once('/') {
                        let empty = || vec![BTreeSet::new(); controls.len()];
                        names.entry(self.generic(dir)).or_insert_with(empty)[index].insert(name);
                    }
                }
            }

            for (dir, names) in names {
                let is_fixed = |name: &&str| names.iter().all(|of_control| of_control.contains(name));
                // A name that merely comes and goes has no counterpart in the other runs.
                let has_varying = |of_control: &&BTreeSet<&str>| !of_control.iter().all(is_fixed);
                if names.iter().filter(has_varying).count() > 1 {
                    self.fixed_names
                        .insert(dir, names[0].iter().copied().filter(is_fixed).map(str::to_owned).collect());
                }
            }
            if is_deepest {
                return;
            }
        }
    }

    fn learn_states(&mut self, controls: &[Trial]) {
        let before: Vec<_> = controls.iter().map(|control| self.groups(&control.before)).collect();
        let after: Vec<_> = controls.iter().map(|control| self.groups(&control.after)).collect();

        for (path, group) in after.iter().chain(&before).flatten() {
            if self.expected.contains_key(path) {
                continue;
            }

            let groups: Vec<_> = after.iter().map(|state| state.get(path)).collect();
            let counts: Vec<_> = groups.iter().map(|group| group.map_or(0, |group| group.count)).collect();
            let texts: Vec<_> = groups.iter().map(|group| group.map_or("", |group| &group.text)).collect();
            let expected = Expected {
                kind: group.kind,
                count: counts.iter().all(|count| *count == counts[0]).then_some(counts[0]),
                text: ExpectedText::learn(&texts),
                is_untouched: before.iter().zip(&groups).all(|(before, after)| before.get(path) == *after),
            };
            self.expected.insert(path.clone(), expected);
        }
    }

    pub(super) fn generic(&self, path: &str) -> String {
        let mut names = path.split('/');
        let mut generic = names.next().unwrap_or_default().to_owned();
        for name in names {
            let varies = self.fixed_names.get(&generic).is_some_and(|fixed| !fixed.contains(name));
            generic.push('/');
            generic.push_str(if varies { "*" } else { name });
        }
        generic
    }

    pub(super) fn groups(&self, state: &State) -> BTreeMap<String, Group> {
        let mut groups = BTreeMap::new();
        for (path, entry) in state {
            let empty = Group { kind: entry.kind, count: 0, text: String::new() };
            let group = groups.entry(self.generic(path)).or_insert(empty);
            if group.count > 0 && !entry.text.is_empty() && !group.text.is_empty() {
                group.text.push('\n');
            }
            group.count += 1;
            group.text += &entry.text;
        }
        groups
    }

    /// Describes what differs between the control runs.
    pub(super) fn varying(&self) -> Vec<String> {
        let varies = |expected: &Expected| expected.count.is_none() || expected.text.varies();
        let mut varying: Vec<_> = self.fixed_names.keys().map(|dir| format!("{dir}/*")).collect();
        varying.extend(self.stdout.varies().then(|| "standard output".into()));
        varying.extend(self.expected.iter().filter(|(_, one)| varies(one)).map(|(path, _)| path.clone()));
        varying
    }
}

/// Keeps the longest list of each kind.
fn most_lines<'a>(
    lists: impl Iterator<Item = (&'static str, Vec<&'a str>)>,
) -> BTreeMap<&'static str, Vec<String>> {
    let mut most = BTreeMap::<_, Vec<String>>::new();
    for (kind, lines) in lists {
        if lines.len() > most.get(kind).map_or(0, Vec::len) {
            most.insert(kind, lines.into_iter().map(str::to_owned).collect());
        }
    }
    most
}
