//! Decides whether a command has handled a failed call correctly.
//!
//! A command that exits with 0 must have done what the control runs did. A command that fails must have undone what
//! it created and changed, but need not bring back what a successful run removes.

use std::collections::{BTreeMap, BTreeSet};

use super::baseline::{Baseline, Expected, Group};
use super::crash_reports::{self, Reports, without_valgrind};
use super::execution::{Execution, Exit, shorten};
use super::expected_text::{Difference, ExpectedText};
use super::fault::{Fault, Persistence};
use super::state::{Entry, Kind};
use super::trial::Trial;

const MAX_LISTED: usize = 3;
/// The statuses with which a shell reports a program that it cannot run, SIGILL, SIGTRAP, SIGABRT, SIGBUS, SIGFPE and
/// SIGSEGV.
const CRASH_STATUSES: [i32; 8] = [126, 127, 132, 133, 134, 135, 136, 139];

/// A kind of finding.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A signal, or the report of a sanitizer, a runtime or a shell.
    Crash,
    /// No exit within the timeout.
    Hang,
    /// Success with another state than in the control runs.
    WrongState,
    /// Another answer on standard output than in the control runs.
    WrongOutput,
    /// Failure after removing or changing something that a successful run keeps.
    Destruction,
    /// Failure with new items, files or processes.
    Leftovers,
    /// Failure with a changed value that a successful run changes too.
    PartialChange,
    /// The user's check command failed.
    CheckCommand,
}

impl Rule {
    /// All rules.
    pub const ALL: [Self; 8] = [
        Self::Crash,
        Self::Hang,
        Self::WrongState,
        Self::WrongOutput,
        Self::Destruction,
        Self::Leftovers,
        Self::PartialChange,
        Self::CheckCommand,
    ];

    /// The name in reports and in `--ignore-rule`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Crash => "crash",
            Self::Hang => "hang",
            Self::WrongState => "wrong-state",
            Self::WrongOutput => "wrong-output",
            Self::Destruction => "destruction",
            Self::Leftovers => "leftovers",
            Self::PartialChange => "partial-change",
            Self::CheckCommand => "check-command",
        }
    }
}

pub(super) struct Finding {
    pub(super) rule: Rule,
    pub(super) text: String,
}

pub(super) fn check_trial(baseline: &Baseline, fault: &Fault, trial: &Trial) -> Vec<Finding> {
    let command = &trial.command;
    let mut findings = Vec::new();
    if let Some(text) = crash(baseline, trial) {
        findings.push(Finding { rule: Rule::Crash, text });
    }

    if command.exit == Exit::Timeout {
        let text = match trial.injected {
            1 => "the command hung".into(),
            count => format!("the command hung, and made the failing call {count} times"),
        };
        findings.push(Finding { rule: Rule::Hang, text });
    } else {
        findings.extend(check_result(baseline, fault, trial));
    }

    if let Some(check) = trial.failed_check() {
        findings.push(Finding {
            rule: Rule::CheckCommand,
            text: format!("the check command {}", check.summary()),
        });
    }
    findings
}

/// Applies the rules about the state and the output of a command that has exited.
fn check_result(baseline: &Baseline, fault: &Fault, trial: &Trial) -> Vec<Finding> {
    let command = &trial.command;
    let mut findings = Vec::new();
    let mut add = |rule, what: &str, details: Vec<String>| {
        if !details.is_empty() {
            let text = format!("the command {}{what}: {}", command.exit.describe(), list(&details, ", "));
            findings.push(Finding { rule, text });
        }
    };

    if command.exit == Exit::Status(0) {
        if !fault.target.misleads() {
            add(Rule::WrongState, ", but the state differs", state_differences(baseline, trial));
            add(
                Rule::WrongOutput,
                ", but its output differs",
                describe_lines(&output_difference(baseline, command)),
            );
        }
    } else {
        let damage = Damage::assess(baseline, fault, trial);
        add(Rule::Destruction, " and damaged what a successful run keeps", damage.destroyed);
        add(Rule::Leftovers, " and left items behind", damage.leftovers);
        add(Rule::PartialChange, " and did not undo its changes", damage.changed);

        let replaced = replaced_output(baseline, fault, command);
        if diagnostics(baseline, &replaced).is_empty() {
            add(Rule::WrongOutput, " and gave an answer instead of an error", describe_lines(&replaced));
        }
    }
    findings
}

/// The entries that a failed command has removed and not restored, without violating a rule.
pub(super) fn excused_removals(baseline: &Baseline, fault: &Fault, trial: &Trial) -> Vec<String> {
    if matches!(trial.command.exit, Exit::Status(0) | Exit::Timeout) {
        return Vec::new();
    }
    Damage::assess(baseline, fault, trial)
        .excused_removals
        .iter()
        .map(|path| baseline.generic(path))
        .collect()
}

/// Whether a successful run makes the calls and leaves the state of the control runs. Its output may differ, because
/// it can show the environment or vary by chance.
///
/// A call can be omitted by chance too, so it counts as omitted only if all `repetitions` of the run lack it. They
/// are consumed only as far as necessary.
pub(super) fn has_usual_result(
    baseline: &Baseline,
    trial: &Trial,
    mut repetitions: impl Iterator<Item = Trial>,
) -> bool {
    if !state_differences(baseline, trial).is_empty() {
        return false;
    }

    let mut calls = baseline.calls(trial);
    while !baseline.common_calls.is_subset(&calls) {
        let Some(repetition) = repetitions.next() else { return false };
        calls.extend(baseline.calls(&repetition));
    }
    true
}

pub(super) fn has_usual_output(baseline: &Baseline, trial: &Trial) -> bool {
    output_difference(baseline, &trial.command).is_empty()
}

pub(super) fn list(details: &[String], separator: &str) -> String {
    let listed = details[..details.len().min(MAX_LISTED)].join(separator);
    match details.len().saturating_sub(MAX_LISTED) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// Returns a line of a kind that the control runs print less often.
fn new_line<'a>(found: Reports<'a>, usual: &BTreeMap<&str, Vec<String>>) -> Option<&'a str> {
    found.into_iter().find_map(|(kind, lines)| lines.get(usual.get(kind).map_or(0, Vec::len)).copied())
}

/// Describes output that suggests a crash, if nothing proves one.
pub(super) fn possible_crash(baseline: &Baseline, trial: &Trial) -> Option<String> {
    if crash(baseline, trial).is_some() {
        return None;
    }
    let line = new_line(crash_reports::find_suspicious(trial), &baseline.suspicious_lines)?;
    Some(format!("the command printed {}, which a handled error can print too", quote(line.trim())))
}

fn crash(baseline: &Baseline, trial: &Trial) -> Option<String> {
    let exit = trial.command.exit.describe();
    match (new_line(crash_reports::find(trial), &baseline.crash_reports), trial.command.exit) {
        (Some(line), _) => {
            // Omit the `==PID==` of valgrind and the sanitizers, so that equal reports give equal findings.
            let report =
                line.strip_prefix("==").and_then(|rest| rest.split_once("==")).map_or(line, |parts| parts.1);
            if let Some(exception) = report.strip_prefix("uo2cb: ") {
                return Some(format!("the command {exit}, and its runtime reported {}", quote(exception)));
            }
            Some(format!("the command {exit} and printed {}", quote(report.trim())))
        }
        (None, Exit::Status(status)) if !CRASH_STATUSES.contains(&status) => None,
        (None, Exit::Timeout) => None,
        (None, _) => Some(format!("the command {exit}")),
    }
}

pub(super) fn quote(text: &str) -> String {
    format!("\"{}\"", shorten(text).replace('\n', "\\n"))
}

fn describe_lines(difference: &Difference) -> Vec<String> {
    let Difference { missing, extra } = difference;
    let replaced =
        extra.iter().zip(missing).map(|(new, old)| format!("{} instead of {}", quote(new), quote(old)));
    let lacking = missing.iter().skip(extra.len()).map(|line| format!("no line {}", quote(line)));
    let added = extra.iter().skip(missing.len()).map(|line| format!("an extra line {}", quote(line)));
    replaced.chain(lacking).chain(added).collect()
}

fn describe_value(path: &str, kind: Kind, difference: &Difference) -> String {
    let Difference { missing, extra } = difference;
    match kind {
        Kind::Disk | Kind::Heartbeat => format!("{path} has other data"),
        Kind::Attribute | Kind::Item => {
            format!("{path} is {} instead of {}", quote(&extra.join("\n")), quote(&missing.join("\n")))
        }
        _ => format!(
            "{path} has {}",
            describe_lines(difference).first().map_or("another order", String::as_str)
        ),
    }
}

fn output_difference(baseline: &Baseline, command: &Execution) -> Difference {
    if baseline.is_stdout_truncated {
        return Difference::default();
    }
    let mut difference = baseline.compare_stdout(&command.stdout);
    if difference.missing.is_empty() {
        difference.extra.retain(|line| !line.is_empty());
    }
    difference
}

/// Whether a successful command has printed all that the control runs print. Any further line may be a remark about a
/// retry, or a wrong answer.
pub(super) fn has_only_added_lines(baseline: &Baseline, command: &Execution) -> bool {
    command.exit == Exit::Status(0) && output_difference(baseline, command).missing.is_empty()
}

/// The lines that a command has printed in place of its usual ones, if it has failed after a failed read and has added
/// nothing to standard error. A status command may have taken the failed read for an answer such as "offline".
fn replaced_output(baseline: &Baseline, fault: &Fault, command: &Execution) -> Difference {
    let has_failed = !matches!(command.exit, Exit::Status(0) | Exit::Timeout);
    if !has_failed || fault.target.call != "read" || fault.target.misleads() || baseline.is_stdout_truncated {
        return Difference::default();
    }

    let difference = baseline.compare_stdout(&command.stdout);
    let reports_error = !baseline.stderr.compare(&without_valgrind(&command.stderr)).extra.is_empty();
    if reports_error || difference.extra.is_empty() || difference.missing.is_empty() {
        return Difference::default();
    }
    difference
}

fn diagnostics(baseline: &Baseline, replaced: &Difference) -> Vec<String> {
    let Difference { missing, extra } = replaced;
    extra.iter().filter(|line| baseline.names.is_diagnostic(line, missing)).cloned().collect()
}

/// The lines that would violate `wrong-output`, if their words did not suggest an error message.
pub(super) fn presumed_error_messages(
    baseline: &Baseline,
    fault: &Fault,
    command: &Execution,
) -> Vec<String> {
    diagnostics(baseline, &replaced_output(baseline, fault, command))
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// Whether `path` is `dir` or lies below it.
fn is_within(path: &str, dir: &str) -> bool {
    path.strip_prefix(dir).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn state_differences(baseline: &Baseline, trial: &Trial) -> Vec<String> {
    let actual = baseline.groups(&trial.after);
    let count_of = |path: &str| actual.get(path).map_or(0, |group| group.count);
    let wanted_count = |path: &str| baseline.expected.get(path).map_or(Some(0), |expected| expected.count);

    let mut found = Vec::new();
    for path in actual.keys().chain(baseline.expected.keys()).collect::<BTreeSet<_>>() {
        let Some(wanted) = wanted_count(path) else { continue };
        // A missing or extra directory stands for its contents.
        if wanted_count(parent(path)) != Some(count_of(parent(path))) {
            continue;
        }

        let group = actual.get(path);
        let expected = baseline.expected.get(path);
        let kind = group.map(|group| group.kind).or(expected.map(|expected| expected.kind));
        if count_of(path) != wanted {
            found.push(match kind {
                Some(kind @ (Kind::Disk | Kind::Heartbeat)) => {
                    describe_value(path, kind, &Difference::default())
                }
                _ if count_of(path) < wanted => format!("{path} is missing"),
                _ => format!("{path} is extra"),
            });
        } else if let Some((group, expected)) = group.zip(expected) {
            let difference = expected.text.compare(&group.text);
            if !difference.is_empty() {
                found.push(describe_value(path, group.kind, &difference));
            }
        }
    }
    found
}

/// What a failed command has changed, compared with the start of the same run.
#[derive(Default)]
struct Damage {
    destroyed: Vec<String>,
    leftovers: Vec<String>,
    changed: Vec<String>,
    /// The topmost entries that are gone, but that an exemption covers.
    excused_removals: Vec<String>,
}

impl Damage {
    fn assess(baseline: &Baseline, fault: &Fault, trial: &Trial) -> Self {
        let excuses = Excuses::new(fault, trial);
        let groups_before = baseline.groups(&trial.before);
        let mut damage = Self::default();
        // The topmost new or removed directories, which stand for their contents.
        let mut reported: Vec<&str> = Vec::new();

        for path in trial.before.keys().chain(trial.after.keys()).collect::<BTreeSet<_>>() {
            let Some(change) = Change::at(path, baseline, trial, &groups_before) else { continue };
            if reported.iter().any(|dir| is_within(path, dir)) {
                continue;
            }

            // The manual lists these exemptions under the same names.
            let is_exempt = excuses.is_failed_removal(path)
                || excuses.is_failed_restore(path)
                || change.is_failed_cleanup(&excuses)
                || change.is_early_removal()
                || change.is_lock_file()
                || change.is_volatile_data();
            if is_exempt {
                let is_removed = change.after.is_none() && change.kind != Kind::Attribute;
                let is_named = damage.excused_removals.iter().any(|dir| is_within(path, dir));
                if is_removed && !is_named {
                    damage.excused_removals.push(path.clone());
                }
                continue;
            }

            let Change { kind, before, after, .. } = change;
            match (kind, before, after) {
                (Kind::Disk | Kind::Heartbeat, ..) | (_, Some(_), Some(_)) => {
                    let [old, new] = [before, after].map(|entry| entry.map_or("", |entry| &entry.text));
                    let text = describe_value(path, kind, &ExpectedText::learn(&[old]).compare(new));
                    if change.is_untouched_by_success() {
                        damage.destroyed.push(text);
                    } else {
                        damage.changed.push(text);
                    }
                }
                // An attribute comes and goes with its directory.
                (Kind::Attribute, ..) => {}
                (_, None, _) => {
                    damage.leftovers.push(path.clone());
                    reported.push(path);
                }
                (_, _, None) => {
                    damage.destroyed.push(format!("{path} is gone"));
                    reported.push(path);
                }
            }
        }
        damage
    }
}

/// An entry that a failed command has created, changed or removed.
struct Change<'a> {
    kind: Kind,
    before: Option<&'a Entry>,
    after: Option<&'a Entry>,
    /// What a successful run leaves at the entry's generic path.
    expected: Option<&'a Expected>,
    /// The number of entries at that path, at the start of the run and after a success.
    count_before: usize,
    count_after_success: usize,
}

impl<'a> Change<'a> {
    /// Returns `None` if the entry is unchanged, or if the control runs disagree on whether it exists.
    fn at(
        path: &str,
        baseline: &'a Baseline,
        trial: &'a Trial,
        groups_before: &BTreeMap<String, Group>,
    ) -> Option<Self> {
        let before = trial.before.get(path);
        let after = trial.after.get(path);
        if before.map(|entry| &entry.text) == after.map(|entry| &entry.text) {
            return None;
        }

        let generic = baseline.generic(path);
        let expected = baseline.expected.get(&generic);
        Some(Self {
            kind: before.or(after)?.kind,
            before,
            after,
            expected,
            count_before: groups_before.get(&generic).map_or(0, |group| group.count),
            count_after_success: expected.map_or(Some(0), |expected| expected.count)?,
        })
    }

    fn is_untouched_by_success(&self) -> bool {
        self.expected.is_none_or(|expected| expected.is_untouched)
    }

    fn varies(&self) -> bool {
        self.expected.is_some_and(|expected| expected.text.varies())
    }

    fn matches_success(&self, entry: Option<&Entry>) -> bool {
        let count = self.count_after_success;
        match (entry, self.expected) {
            (Some(entry), Some(expected)) => {
                count > 0 && (count > 1 || expected.text.compare(&entry.text).is_empty())
            }
            (entry, _) => entry.is_none() && count == 0,
        }
    }

    /// The command has done its job, and failed only to undo a temporary change.
    fn is_failed_cleanup(&self, excuses: &Excuses<'_>) -> bool {
        excuses.cleanup_failed && self.matches_success(self.after)
    }

    /// The command has removed, or begun to dismantle, something that a successful run removes.
    fn is_early_removal(&self) -> bool {
        let is_removed_by_success = self.count_after_success < self.count_before;
        match (self.kind, self.before, self.after) {
            (Kind::Disk | Kind::Heartbeat, ..) => false,
            (Kind::Attribute | Kind::Item | Kind::Auxiliary, Some(_), _) | (_, Some(_), None) => {
                is_removed_by_success
            }
            _ => false,
        }
    }

    /// A successful run leaves this entry too. A file for flock(2) is empty, or holds a process ID.
    fn is_lock_file(&self) -> bool {
        let is_left_by_success = self.count_after_success > 0;
        match (self.kind, self.before, self.after) {
            (Kind::Auxiliary, Some(_), Some(_)) => self.matches_success(self.after),
            (Kind::Auxiliary, None, _) => is_left_by_success,
            (Kind::File, None, Some(file)) => is_left_by_success && (file.text.is_empty() || self.varies()),
            _ => false,
        }
    }

    /// Data such as a heartbeat block or a PID file has no value to which it could be restored.
    fn is_volatile_data(&self) -> bool {
        // Even in a file with a time or a process ID, the other words can show that the command has changed it.
        let has_progressed = self.kind == Kind::File
            && self.before.is_some_and(|entry| !entry.text.is_empty())
            && self.matches_success(self.after)
            && !self.matches_success(self.before);

        match (self.kind, self.before, self.after) {
            // The node writes here by itself, even if the control runs were too short to show it.
            (Kind::Heartbeat, ..) => self.varies(),
            (Kind::Disk, ..) | (Kind::File | Kind::Auxiliary, Some(_), Some(_)) => {
                self.varies() && !self.is_untouched_by_success() && !has_progressed
            }
            _ => false,
        }
    }
}

/// What the fault itself has kept the command from undoing.
#[derive(Default)]
struct Excuses<'a> {
    /// Items that could not be removed. Their directories must stay too.
    unremovable: Vec<&'a str>,
    /// Entries that could not be restored, with their contents.
    unrestorable: Vec<&'a str>,
    /// The command could not undo a temporary change, so it may have completed its job otherwise.
    cleanup_failed: bool,
    /// The nodes to which an unremovable symlink points.
    linked_nodes: Vec<String>,
}

impl<'a> Excuses<'a> {
    fn new(fault: &Fault, trial: &'a Trial) -> Self {
        let mut excuses = Self::default();
        let is_rollback_failed = fault.persistence == Persistence::Lasting && trial.injected > 1;

        for path in fault.failed_paths(trial).into_iter().collect::<BTreeSet<_>>() {
            match &*fault.target.call {
                call @ ("rmdir" | "unlink") => {
                    excuses.unremovable.push(path);
                    excuses.cleanup_failed |= !trial.before.contains_key(path);
                    if call == "unlink" {
                        excuses.add_linked_node(path, trial);
                    }
                }
                "write" => {
                    excuses.add_write(path, trial);

                    let dir = parent(path);
                    let is_recreated =
                        trial.calls.iter().any(|call| call.call == "rmdir" && call.path == dir);
                    if is_rollback_failed && is_recreated && trial.before.contains_key(dir) {
                        excuses.unrestorable.push(dir);
                    }
                }
                "mkdir" | "symlink" if is_rollback_failed => excuses.unrestorable.push(path),
                _ => {}
            }
        }
        excuses
    }

    fn add_linked_node(&mut self, symlink: &str, trial: &Trial) {
        let Some(link) = trial.after.get(symlink) else { return };
        let cluster = parent(parent(parent(symlink)));
        self.linked_nodes.push(format!("{cluster}/node/{}", link.text));
    }

    fn add_write(&mut self, path: &'a str, trial: &Trial) {
        let writes: Vec<_> =
            trial.calls.iter().filter(|call| call.call == "write" && call.path == path).collect();
        let Some(failed) = writes.iter().rposition(|write| write.injected.is_some()) else { return };
        let value = &writes[failed].value;

        // A buffered file repeats a failed write when it is closed. Another value, or a write after other calls, is
        // the command's own doing.
        let from_failure = trial.calls.iter().skip_while(|call| !std::ptr::eq(*call, writes[failed]));
        let repetitions = from_failure.take_while(|call| call.path == path && call.value == *value);
        if repetitions.count() >= writes.len() - failed {
            self.unrestorable.push(path);
        }

        let old_value = trial.before.get(path).map(|entry| entry.text.as_str());
        self.cleanup_failed |=
            writes[0].injected.is_none() && value.as_deref().map(str::trim_end) == old_value;
    }

    /// The fault has hit the call that would have removed `path`, or something that keeps `path` in use.
    fn is_failed_removal(&self, path: &str) -> bool {
        self.linked_nodes.iter().any(|node| node == path)
            || self.unremovable.iter().any(|item| is_within(item, path))
    }

    /// The fault has hit the call that would have restored `path`.
    fn is_failed_restore(&self, path: &str) -> bool {
        self.unrestorable.iter().any(|entry| is_within(path, entry))
    }
}
