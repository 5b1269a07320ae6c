//! Formats the result of a run for the console, as JSON and for JUnit.

use uo2cb_pacemaker::{ClusterModel, Scenario, Verdict, Violation, join_with_and};
use uo2cb_protocol::verdict::{Evidence, Outcome};
use uo2cb_protocol::violation_names::pacemaker_violation;
use uo2cb_protocol::{CheckViolation, CheckedScenario, make};

use super::outcome::ScenarioOutcome;
use crate::results::junit::TestCase;
use crate::results::text_format::INDENT;

pub(super) struct ScenarioResult {
    pub(super) scenario: Scenario,
    pub(super) outcome: ScenarioOutcome,
    pub(super) dir: String,
    /// The cause of each violation, if one is known.
    pub(super) causes: Vec<Option<String>>,
    pub(super) verification: Verification,
}

/// The result of re-running a failed scenario with fixes.
#[derive(Default)]
pub(super) struct Verification {
    /// Additional causes of failure, which appeared only after a fix was applied.
    pub(super) further_causes: Vec<String>,
    pub(super) fixes: Vec<String>,
    /// The result of the last re-run. `None` if it passed.
    pub(super) failure: Option<String>,
}

impl ScenarioResult {
    pub(super) fn title(&self, model: &ClusterModel) -> String {
        self.outcome.title(model, self.scenario)
    }

    pub(super) fn race_warning(&self) -> Option<String> {
        let percent = self.outcome.race_percent.filter(|percent| *percent > 0.0)?;
        Some(format!("the random fencing delays leave a {percent:.0} % chance of a fencing race"))
    }

    pub(super) fn text(&self, model: &ClusterModel) -> String {
        let verdict = &self.outcome.verdict;
        let events =
            if verdict.injection.is_some() { &verdict.event_summary } else { "the fault was not injected" };
        let summary = format!("{}: {events}", self.title(model));

        let failure = |(index, (violation, cause)): (usize, (&Violation, &Option<String>))| {
            let summary = if index == 0 { format!("{INDENT}scenario: {summary}\n") } else { String::new() };
            let cause = cause.as_deref().unwrap_or("unknown (no known setting explains this violation)");
            format!("FAIL  {}\n{summary}{INDENT}cause: {cause}\n", format_violation(violation))
        };

        let decided = self.test_case(model).verdict;
        let result = match (decided.result(), verdict.downtime.as_secs()) {
            (Outcome::Fail, _) => {
                verdict.violations.iter().zip(&self.causes).enumerate().map(failure).collect()
            }
            (Outcome::Inconclusive, _) => {
                let line = |reason| format!("{INDENT}reason: {reason}\n");
                let reasons: String = decided.reasons().into_iter().map(line).collect();
                format!("INCONCLUSIVE  {summary}\n{reasons}")
            }
            (Outcome::Pass, 0) => format!("PASS  {summary}\n"),
            (Outcome::Pass, seconds) => format!("PASS  {summary}; downtime {seconds} s\n"),
        };
        result + &self.race_warning().map(|chance| format!("{INDENT}warning: {chance}\n")).unwrap_or_default()
    }

    /// Returns the JSON records of the violations, the worst first.
    pub(super) fn violation_records(&self, model: &ClusterModel) -> Vec<CheckViolation> {
        let outcome = &self.outcome;
        let none = Verification::default();
        let record = |(index, (violation, cause)): (usize, (&Violation, &Option<String>))| {
            let verification = if index == 0 { &self.verification } else { &none };
            let others = violation.nodes.iter().copied().filter(|node| *node != outcome.target);
            let nodes = [outcome.target].into_iter().chain(others);
            make!(CheckViolation {
                at_ms: violation.time.saturating_sub(outcome.start_time).as_millis() as u64,
                fault: Some(self.scenario.name().to_owned()),
                folder: self.dir.clone(),
                nodes: nodes.map(|node| model.nodes()[node].clone()).collect(),
                proved: Some(!verification.fixes.is_empty() && verification.failure.is_none()),
                remedies: Some(verification.fixes.clone()),
                resource: violation.roles.first().map(|role| model.resources[role.resource].name.clone()),
                rule: violation.rule.name().to_owned(),
                seconds: violation.duration.map(|time| time.as_secs()),
                text: violation.text.clone(),
                why: Some(cause.iter().chain(&verification.further_causes).cloned().collect()),
            })
        };

        outcome.verdict.violations.iter().zip(&self.causes).enumerate().map(record).collect()
    }

    pub(super) fn record(&self, model: &ClusterModel) -> CheckedScenario {
        let verdict = self.test_case(model).verdict;
        let reasons = if verdict.result() == Outcome::Inconclusive { verdict.reasons() } else { Vec::new() };
        make!(CheckedScenario {
            fault: self.scenario.name().to_owned(),
            node: model.nodes()[self.outcome.target].clone(),
            reasons: reasons.into_iter().map(str::to_owned).collect(),
            result: verdict.result().to_string().to_lowercase(),
            text: self.outcome.verdict.event_summary.clone(),
        })
    }

    pub(super) fn test_case(&self, model: &ClusterModel) -> TestCase {
        let found = &self.outcome.verdict;
        let mut evidence = Evidence::default();
        for reason in &found.inconclusive_reasons {
            evidence.observation_gap(reason);
        }
        // The reasons usually explain why the fault is missing.
        if found.inconclusive_reasons.is_empty() {
            evidence.request(found.injection.is_some(), || "the fault was not injected".into());
        }
        if found.injection.is_some() {
            evidence.observe("Pacemaker's fencing and failover decisions");
        }
        TestCase::of_lab_run(
            self.title(model),
            self.outcome.duration,
            evidence,
            &self.violation_records(model),
        )
    }
}

impl Verification {
    pub(super) fn text(&self, title: &str) -> String {
        let fixes = join_with_and(&self.fixes);
        let result = self.failure.as_deref().unwrap_or("PASS");
        let causes: String =
            self.further_causes.iter().map(|why| format!("{INDENT}further cause: {why}\n")).collect();
        format!("re-run {fixes}: {result}\n{INDENT}scenario: {title}\n{causes}")
    }
}

/// Formats the result of a re-run that failed or was inconclusive. Returns `None` if the re-run passed.
pub(super) fn format_failure(verdict: &Verdict) -> Option<String> {
    let violation =
        verdict.violations.first().map(|violation| format!("FAIL, {}", format_violation(violation)));
    violation.or_else(|| verdict.inconclusive_reasons.first().map(|reason| format!("INCONCLUSIVE, {reason}")))
}

fn format_violation(violation: &Violation) -> String {
    format!("{}: {}", pacemaker_violation(violation.rule.name()), violation.text)
}
