//! Collects the results of all runs of a stack check and formats them for the console, JSON and JUnit.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_process::plural;
use uo2cb_protocol::verdict::Evidence;
use uo2cb_protocol::violation_names::STACK;
use uo2cb_protocol::{CheckResult, CheckViolation, Hint, Latency, Reproducer, StackRule, Violation, make};
use uo2cb_sys::escape::escape_path;
use uo2cb_timeline::seconds_since;

use super::coverage::{Exercised, Requested};
use super::failure_text::{causes, failure_lines};
use super::violated_rules::ViolatedRules;
use crate::results::junit::TestCase;
use crate::results::summary::Summary;
use crate::results::text_format::{INDENT, format_elapsed};
use crate::stack::outcome::{RequestKind, Run, RunOutcome};
use crate::stack::schedule::PERMANENT;

const NETWORK_UNTESTED: &str = "network faults, because the nodes had no network namespaces";

/// What the stack has done in all runs.
#[derive(Default)]
struct Activity {
    /// The number of symlinks created.
    links: usize,
    /// The number of symlinks removed.
    unlinks: usize,
    fences: usize,
    /// The number of calls that a slow file system has delayed.
    delayed_calls: usize,
}

impl Activity {
    fn add(&mut self, outcome: &RunOutcome) {
        self.links += outcome.links;
        self.unlinks += outcome.unlinks;
        // Several peers may fence one boot.
        self.fences +=
            BTreeSet::from_iter(outcome.fences.iter().map(|fence| (fence.node, fence.booted))).len();
        self.delayed_calls += outcome.delayed_calls;
    }
}

pub(crate) struct Report {
    start_time: Instant,
    nodes: u8,
    faults: usize,
    /// The stack's failure detection time, if known. `long_faults` counts the faults that lasted longer.
    pub(crate) detection_time: Option<Duration>,
    long_faults: usize,
    activity: Activity,
    pub(crate) requested: Requested,
    pub(crate) exercised: Exercised,
    /// The highest [`RunOutcome::longest_idle_time`] so far.
    pub(crate) longest_idle_time: Duration,
    /// The regions that had a member.
    regions: BTreeSet<String>,
    runs: Vec<TestCase>,
    /// The first violation of each failed run.
    violations: Vec<CheckViolation>,
    hints: Vec<Hint>,
    /// The directory of the first run that has fenced a healthy node, the fence, and the number of such fences.
    healthy_fence: Option<(String, Hint, usize)>,
    /// The lines of the warnings about fence loops and crashes.
    warning_lines: String,
    /// The seeds of the runs with a [late fence](RunOutcome::has_late_fence).
    late_fences: BTreeSet<u64>,
    /// Whether the cluster formed in at least one run.
    pub(crate) started: bool,
    /// Whether this host could not inject network faults.
    pub(crate) lacks_network_faults: bool,
    /// The kinds of fault that the user has asked for, but no run could have.
    pub(crate) unavailable: Vec<String>,
    pub(crate) ignored_rules: Vec<StackRule>,
    pub(crate) violated_rules: ViolatedRules,
}

impl Report {
    pub(crate) fn new(nodes: u8) -> Self {
        Self {
            nodes,
            start_time: Instant::now(),
            faults: 0,
            detection_time: None,
            long_faults: 0,
            activity: Activity::default(),
            requested: Requested::default(),
            exercised: Exercised::default(),
            longest_idle_time: Duration::ZERO,
            regions: BTreeSet::new(),
            runs: Vec::new(),
            violations: Vec::new(),
            hints: Vec::new(),
            healthy_fence: None,
            warning_lines: String::new(),
            late_fences: BTreeSet::new(),
            started: false,
            lacks_network_faults: false,
            unavailable: Vec::new(),
            ignored_rules: Vec::new(),
            violated_rules: ViolatedRules::default(),
        }
    }

    /// Adds a run. If it failed, returns its console lines and its first violation.
    pub(crate) fn add(&mut self, run: &Run, outcome: &RunOutcome) -> Option<(String, CheckViolation)> {
        self.add_totals(run, outcome);

        let describe = |first| (failure_lines(first, run, outcome), violation_record(first, run, outcome));
        let failure = outcome.violations.first().map(describe);

        let violations: Vec<_> = failure.iter().map(|(_, record)| record.clone()).collect();
        let evidence = self.evidence_of(outcome);
        self.runs.push(TestCase::of_lab_run(run.name(), outcome.duration, evidence, &violations));
        self.violations.extend(violations);
        failure
    }

    fn add_totals(&mut self, run: &Run, outcome: &RunOutcome) {
        self.started |= outcome.started;
        self.faults += outcome.real_faults().count();
        self.exercised.add(outcome, self.nodes);
        self.longest_idle_time = self.longest_idle_time.max(outcome.longest_idle_time);
        self.regions.extend(outcome.regions.iter().cloned());
        if outcome.has_late_fence {
            self.late_fences.insert(run.seed);
        }

        let is_longer = |step: &&ScheduledFault| {
            step.duration != PERMANENT
                && !step.fault.is_of_fence_device()
                && self.detection_time.is_some_and(|time| outcome.actual_duration(step, self.nodes) > time)
        };
        self.long_faults += outcome.real_faults().filter(is_longer).count();
        self.activity.add(outcome);
        self.add_warnings(&escape_path(&run.dir), run.seed, outcome);
    }

    /// `place` is the run's directory, or describes a run whose files are not kept.
    pub(crate) fn add_warnings(&mut self, place: &str, seed: u64, outcome: &RunOutcome) {
        let hint = |at: &Duration, text| make!(Hint { at_ms: at.as_millis() as u64, seed, text });
        for (at, text) in outcome.healthy_fence_warnings() {
            let hint = hint(&at, text);
            self.healthy_fence.get_or_insert_with(|| (place.into(), hint.clone(), 0)).2 += 1;
            self.hints.push(hint);
        }
        for (at, text) in outcome.fence_loop.iter().chain(&outcome.early_crashes) {
            self.warning_lines += &format!("warning: {place}: {text}\n");
            self.hints.push(hint(at, text.clone()));
        }
    }

    /// What a run has checked.
    fn evidence_of(&self, outcome: &RunOutcome) -> Evidence {
        let mut evidence = Evidence::default();
        if outcome.started {
            let limit = if self.ignored_rules.is_empty() { "" } else { ", except the ignored ones" };
            evidence.observe(format!("the safety and liveness rules of membership{limit}"));
        }
        if outcome.completed(RequestKind::Leave).next().is_some() {
            evidence.observe("joins and leaves");
        }
        evidence
    }

    pub(crate) fn set_reproducer(&mut self, run: &Run, record: Reproducer) {
        let folder = escape_path(&run.dir);
        if let Some(violation) = self.violations.iter_mut().find(|violation| violation.folder == folder) {
            violation.enough = Some(record);
        }
    }

    pub(crate) fn finished_runs(&self) -> u64 {
        self.runs.len() as u64
    }

    pub(crate) fn progress(&self, total: u64) -> String {
        format!(
            "{} of {} done, {} failed",
            self.runs.len(),
            plural(total as usize, "run"),
            self.violations.len()
        )
    }

    fn totals(&self) -> String {
        let time = format_elapsed(self.start_time);
        format!("{} ({}, {time})", plural(self.runs.len(), "run"), plural(self.faults, "fault"))
    }

    fn region_summary(&self) -> String {
        let names: Vec<_> = self.regions.iter().map(String::as_str).collect();
        let names = if names.is_empty() { "none".into() } else { names.join(", ") };
        let joins = self.exercised.count(RequestKind::Join);
        let leaves = self.exercised.count(RequestKind::Leave);
        if joins == 0 {
            return format!("regions checked: {names}\n");
        }

        let mut text =
            format!("regions checked: {names} ({}, {})\n", plural(joins, "join"), plural(leaves, "leave"));
        for kind in [RequestKind::Join, RequestKind::Leave] {
            if let Some(Latency { median_ms, max_ms, .. }) = self.exercised.latency(kind) {
                text += &format!("{} latency: median {median_ms} ms, maximum {max_ms} ms\n", kind.action());
            }
        }
        text
    }

    /// Summarizes the stack's activity, so that the user can see if a stack passed only because it did
    /// nothing.
    fn activity_summary(&self) -> String {
        let Activity { links, unlinks, fences, delayed_calls } = self.activity;
        let links = plural(links, "symlink");
        let fences = plural(fences, "node");
        let delayed_calls = plural(delayed_calls, "call");
        let mut text = format!(
            "stack activity: {links} created, {unlinks} removed, {fences} fenced, \
             {delayed_calls} delayed by a slow file system\n"
        );

        if let Some(time) = self.detection_time {
            let time = time.as_secs_f64();
            let longer = self.long_faults;
            let faults = plural(self.faults, "fault");
            text += &format!("failure detection time: {time:.1} s ({longer} of {faults} lasted longer)\n");
        }
        text
    }

    /// Formats a warning for suspicious behavior that violates no rule. It shows the first case and counts
    /// the others.
    fn warning(&self) -> Option<String> {
        let (dir, first, count) = self.healthy_fence.as_ref()?;
        let at = seconds_since(Duration::ZERO, Duration::from_millis(first.at_ms));
        let more = match count - 1 {
            0 => String::new(),
            more => format!("; {}", plural(more, "similar case")),
        };
        let meaning = "such a fence loses availability, not data, so it alone does not fail the check";
        Some(format!("warning: {} (in {dir}, at {at}{more})\n{INDENT}{meaning}\n", first.text))
    }

    /// What the host or the user has excluded from the check.
    fn exclusions(&self) -> Vec<String> {
        let mut exclusions = Vec::new();
        if self.lacks_network_faults {
            exclusions.push(NETWORK_UNTESTED.into());
        }
        for rule in STACK.iter().filter(|rule| self.ignored_rules.contains(&rule.key.into())) {
            exclusions.push(format!("the rule {}, which was ignored", rule.name));
        }
        exclusions
    }

    fn json(&self) -> CheckResult {
        let Activity { links, unlinks, fences, delayed_calls } = self.activity;
        make!(CheckResult {
            actions: self.exercised.action_coverage(&self.requested),
            broken: self.violations.clone(),
            faults: self.faults,
            fences,
            hints: self.hints.clone(),
            links,
            longer: self.long_faults,
            ms: self.start_time.elapsed().as_millis() as u64,
            notice_ms: self.detection_time.map(|time| time.as_millis() as u64),
            joins: Some(self.exercised.count(RequestKind::Join)).filter(|joins| *joins > 0),
            join_latency: self.exercised.latency(RequestKind::Join),
            leaves: Some(self.exercised.count(RequestKind::Leave)).filter(|leaves| *leaves > 0),
            leave_latency: self.exercised.latency(RequestKind::Leave),
            regions: Some(self.regions.clone()),
            runs: self.runs.len(),
            unlinks,
            untested: Some(self.exclusions()).filter(|exclusions| !exclusions.is_empty()),
            waited: delayed_calls,
        })
    }

    pub(crate) fn summary(&self) -> Summary {
        let mut notes =
            self.warning_lines.clone() + &self.warning().unwrap_or_default() + &self.region_summary();
        let mut totals = self.totals();
        // A violation ends its run early, so the figures of a failed check say little about the stack.
        if self.violations.is_empty() {
            notes += &self.exercised.action_summary(&self.requested, self.runs.len());
            notes += &self.activity_summary();
        } else {
            notes += &self.violated_rules.text(self.runs.len());
            totals += &format!(": {}", self.violated_rules.names());
        }

        let mut evidence = Evidence::default();
        for exclusion in self.exclusions() {
            evidence.not_tested(exclusion);
        }
        // A violation ends its run early, and is a result by itself.
        if self.violations.is_empty() && !self.runs.is_empty() {
            self.exercised.require(&self.requested, &mut evidence);
            self.exercised.list_untested(&self.requested, &mut evidence);
            for seed in &self.late_fences {
                evidence.not_tested(format!(
                    "the survivors of the final crash in seed {seed}, because one of them was fenced late after a freeze"
                ));
            }
        }

        let mut tests = self.runs.clone();
        for test in &mut tests {
            test.details += &self.violated_rules.block(&test.failure_type, self.runs.len());
        }

        Summary {
            json: self.json(),
            tests,
            evidence,
            // A check without a finished run has tested nothing anyway.
            unavailable: if self.runs.is_empty() { Vec::new() } else { self.unavailable.clone() },
            notes,
            totals,
        }
    }
}

/// The entry of a violation in the JSON output.
fn violation_record(violation: &Violation, run: &Run, outcome: &RunOutcome) -> CheckViolation {
    let offset = violation.time.unix().saturating_sub(outcome.start_time);
    let Violation { nodes, region, rule, text, .. } = violation.clone();
    make!(CheckViolation {
        at_ms: offset.as_millis() as u64,
        folder: escape_path(&run.dir),
        nodes,
        region,
        rule,
        seed: run.seed,
        text,
        why: Some(causes(violation, outcome)).filter(|causes| !causes.is_empty()),
    })
}

pub(crate) fn pass_line(run: &Run, outcome: &RunOutcome) -> String {
    let faults = plural(outcome.real_faults().count(), "fault");
    let warnings = match outcome.warnings().count() {
        0 => String::new(),
        count => format!("; {}", plural(count, "warning")),
    };
    format!("PASS  seed {} ({faults}, {} s){warnings}\n", run.seed, outcome.duration.as_secs())
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::verdict::Outcome;

    use super::*;
    use crate::stack::fault_type::FaultType;
    use crate::stack::test_history::{fence, history, ms, steps, violation};

    #[test]
    fn junit_report_lists_passes_failures_and_errors() {
        let mut report = Report::new(3);
        let run = |seed| Run { seed, dir: "a&b".into(), ..Run::default() };

        let passed =
            RunOutcome { duration: Duration::from_millis(21_340), started: true, ..RunOutcome::default() };
        assert_eq!(report.add(&run(1), &passed), None);

        let violations = vec![make!(Violation {
            nodes: vec!["n2".to_owned()],
            rule: "ended".to_owned(),
            text: "the stack on n2 exited".to_owned(),
        })];
        let failed = RunOutcome { violations, ..RunOutcome::default() };
        let (text, _) = report.add(&run(2), &failed).unwrap();
        assert!(
            text.starts_with("FAIL  stack exited [stack-exit]: the stack on n2 exited\n      seed 2, at "),
            "{text}"
        );

        assert_eq!(text.lines().count(), 2, "{text}");

        let junit = report.summary().junit(None);
        assert!(junit.contains("tests=\"2\" failures=\"1\""), "{junit}");
        assert!(junit.contains("name=\"seed 1\" time=\"21.3\"></testcase>"), "{junit}");
        assert!(
            junit.contains("<failure type=\"ended\" message=\"stack exited [stack-exit]: the stack on n2"),
            "{junit}"
        );
        assert!(junit.contains("timeline: a&amp;b/timeline.html"), "{junit}");

        let junit = report.summary().junit(Some("no <lab>"));
        assert!(junit.contains("tests=\"3\" failures=\"1\" errors=\"1\""), "{junit}");
        assert!(junit.contains("<error message=\"no &lt;lab&gt;\"/>"), "{junit}");

        assert_eq!(report.json().broken[0].nodes, ["n2"]);
    }

    fn summary_of(requested: Requested, outcome: &RunOutcome) -> Summary {
        let mut report = Report { requested, detection_time: Some(ms(2_000)), ..Report::new(3) };
        report.add(&Run::default(), outcome);
        report.summary()
    }

    #[test]
    fn a_step_without_effect_does_not_pass() {
        let steps = steps("0s fence-fails for 1ms");
        for (effective, expected) in [(&steps[..], Outcome::Pass), (&[], Outcome::Inconclusive)] {
            let requested = Requested { steps: Some(steps.clone()), ..Requested::default() };
            let mut evidence = summary_of(requested, &history(effective)).evidence;
            evidence.observe("runs");
            assert_eq!(evidence.verdict("").result(), expected);
        }
    }

    #[test]
    fn a_restart_that_was_cut_short_is_not_tested() {
        let steps = steps("0s kill-stack n1");
        let outcome = RunOutcome { unfinished_restarts: [steps[0].number].into(), ..history(&steps) };
        let untested = |requested| summary_of(requested, &outcome).evidence.verdict("").untested().join("\n");

        let replayed = untested(Requested { steps: Some(steps.clone()), ..Requested::default() });
        assert!(replayed.contains("the restart after `0s kill-stack n1`"), "{replayed}");
        let generated = untested(Requested { types: vec![FaultType::KillStack], ..Requested::default() });
        assert!(generated.contains("never triggered: kill-stack"), "{generated}");
    }

    #[test]
    fn a_replaced_loss_is_not_counted_as_lasting() {
        for (last_step, longer, is_replaced) in
            [("2s loss n2", 0, true), ("2.001s loss n2", 1, true), ("2s loss n1", 1, false)]
        {
            let steps =
                steps(&format!("0s loss n3 10% for 5s\n0.2s loss n1 1% for 1s\n{last_step} 1% for 1s"));
            let summary = summary_of(
                Requested { steps: Some(steps.clone()), ..Requested::default() },
                &history(&steps),
            );
            assert!(summary.notes.contains(&format!("({longer} of 3 faults lasted")), "{}", summary.notes);

            let untested = summary.evidence.verdict("").untested().join("\n");
            assert_eq!(
                untested.contains("`0s loss n3 10% for 5s`, because later steps replaced it"),
                is_replaced
            );
        }
    }

    #[test]
    fn the_result_counts_the_combinations_and_lists_the_others() {
        let requested = Requested { effects: vec![FaultType::CrashAtCall], ..Requested::default() };
        let outcome = history(&steps("0s crash-at-call n1 after symlink-own"));
        let actions = summary_of(requested, &outcome).json.actions.unwrap();

        assert_eq!(actions.exercised, 1);
        assert_eq!(actions.not_exercised.len(), 55);
        assert!(!actions.not_exercised.contains(&"crash-at-call after symlink-own".into()));
    }

    #[test]
    fn only_a_pass_explains_the_missing_combinations() {
        let notes = |outcome: &RunOutcome, runs| {
            let requested = Requested { effects: vec![FaultType::CrashAtCall], ..Requested::default() };
            let mut report = Report { requested, ..Report::new(3) };
            for _ in 0..runs {
                report.add(&Run::default(), outcome);
            }
            report.summary().notes
        };
        let mut outcome = history(&steps("0s crash-at-call n1 after symlink-own"));

        assert!(notes(&outcome, 1).contains(" exercised; 20 runs try them all\n"));
        assert!(
            notes(&outcome, 20).contains(" exercised; the stack never made these calls in a trial: fence, ")
        );

        outcome.violations.push(violation(&StackRule::LiveEviction, 1_000));
        assert!(!notes(&outcome, 1).contains(" exercised"));
    }

    #[test]
    fn the_summary_has_the_warnings_and_their_directory() {
        let outcome =
            RunOutcome { unprovoked_fences: vec![(ms(2_000), fence(1, 2, 2_000)); 3], ..history(&[]) };
        let outcome = RunOutcome { fence_loop: Some((ms(3_000), "fence loop: n2".into())), ..outcome };
        let mut report = Report::new(3);
        report.add(&Run { dir: "check/7".into(), ..Run::default() }, &outcome);

        let notes = report.summary().notes;
        let expected = "warning: check/7: fence loop: n2\n\
                        warning: n1 fenced healthy node n2 (in check/7, at 2.0 s; 2 similar cases)\n";
        assert!(notes.starts_with(expected), "{notes}");
        assert!(pass_line(&Run::default(), &outcome).ends_with(" s); 4 warnings\n"));
    }

    #[test]
    fn each_format_names_the_ignored_rules() {
        let mut report = Report { ignored_rules: vec![StackRule::LiveEviction; 2], ..Report::new(3) };
        report.add(&Run::default(), &history(&[]));
        let summary = report.summary();

        let text = "the rule live-eviction, which was ignored";
        let junit = summary.junit(None);
        assert!(junit.contains(&format!("<system-out>not tested: {text}\n")), "{junit}");
        assert_eq!(summary.json.untested.unwrap(), [text]);
        assert_eq!(summary.evidence.verdict("").untested()[0], text);
    }

    #[test]
    fn unavailable_faults_are_a_skipped_test() {
        let mut report = Report { unavailable: vec!["network faults".into()], ..Report::new(3) };
        report.add(&Run::default(), &history(&[]));

        let junit = report.summary().junit(None);
        assert!(junit.contains("tests=\"2\" failures=\"0\" errors=\"0\" skipped=\"1\""), "{junit}");
        assert!(junit.contains("name=\"network faults\"><skipped "), "{junit}");
    }
}
