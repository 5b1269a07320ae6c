//! Formats the results of a check as JUnit XML.

use std::time::Duration;

use uo2cb_protocol::CheckViolation;
use uo2cb_protocol::verdict::{Evidence, Outcome, Verdict};
use uo2cb_protocol::violation_names::{pacemaker_violation, stack_violation};
use uo2cb_sys::escape::escape_xml;

use crate::lab::artifact_paths::TIMELINE_FILE;

/// The names that a check has in the report.
#[derive(Clone, Copy)]
pub(crate) struct Suite {
    pub(crate) name: &'static str,
    pub(crate) class: &'static str,
}

/// One run of a check.
#[derive(Clone)]
pub(crate) struct TestCase {
    pub(crate) name: String,
    pub(crate) duration: Duration,
    pub(crate) verdict: Verdict,
    /// For a failure, the name of the worst violation's rule.
    pub(crate) failure_type: String,
    /// For a failure, the text that follows the worst violation.
    pub(crate) details: String,
}

impl TestCase {
    /// A run on a lab. Adds `violations`, the worst first, to the other evidence.
    pub(crate) fn of_lab_run(
        name: String,
        duration: Duration,
        mut evidence: Evidence,
        violations: &[CheckViolation],
    ) -> Self {
        let mut details = String::new();
        for (index, violation) in violations.iter().enumerate() {
            let rule = &violation.rule;
            // Only the Pacemaker check sets `fault`.
            let name =
                if violation.fault.is_some() { pacemaker_violation(rule) } else { stack_violation(rule) };
            let message = format!("{name}: {}", violation.text);
            if index > 0 {
                details += &format!("{message}\n");
            }
            for cause in violation.why.iter().flatten() {
                details += &format!("cause: {cause}\n");
            }
            evidence.violation(message);
        }

        let mut failure_type = String::new();
        if let Some(worst) = violations.first() {
            failure_type.clone_from(&worst.rule);
            details += &format!("timeline: {}/{TIMELINE_FILE}", worst.folder);
        }

        let verdict = evidence.verdict("the cluster never formed, so no rule was checked");
        Self { name, duration, verdict, failure_type, details }
    }

    fn format(&self, class: &str) -> String {
        let reasons = self.verdict.reasons();
        let result = match self.verdict.result() {
            Outcome::Pass => String::new(),
            Outcome::Fail => {
                let [kind, message, details] =
                    [&self.failure_type, reasons[0], &self.details].map(escape_xml);
                format!("<failure type=\"{kind}\" message=\"{message}\">{details}</failure>")
            }
            Outcome::Inconclusive => {
                format!("<error type=\"inconclusive\" message=\"{}\"/>", escape_xml(&reasons.join("; ")))
            }
        };

        let name = escape_xml(&self.name);
        let duration = self.duration.as_secs_f64();
        format!(
            "<testcase classname=\"{class}\" name=\"{name}\" time=\"{duration:.1}\">{result}</testcase>\n"
        )
    }
}

/// Counts the runs with this result.
pub(crate) fn count(tests: &[TestCase], result: Outcome) -> usize {
    tests.iter().filter(|test| test.verdict.result() == result).count()
}

/// Formats a JUnit report. Each `unavailable` kind of fault becomes a skipped test. `error` is a reason that keeps the
/// check as a whole from passing.
pub(crate) fn format_junit(
    suite: Suite,
    tests: &[TestCase],
    unavailable: &[String],
    duration: Duration,
    untested: &[String],
    error: Option<&str>,
) -> String {
    let Suite { name, class } = suite;
    let mut cases: String = tests.iter().map(|test| test.format(class)).collect();
    for faults in unavailable {
        let faults = escape_xml(faults);
        cases += &format!(
            "<testcase classname=\"{class}\" name=\"{faults}\"><skipped message=\"unavailable\"/></testcase>\n"
        );
    }
    if let Some(error) = error {
        let error = escape_xml(error);
        cases += &format!(
            "<testcase classname=\"{class}\" name=\"check\"><error message=\"{error}\"/></testcase>\n"
        );
    }
    if !untested.is_empty() {
        cases += "<system-out>";
        for subject in untested {
            cases += &format!("not tested: {}\n", escape_xml(subject));
        }
        cases += "</system-out>\n";
    }

    let total = tests.len() + unavailable.len() + usize::from(error.is_some());
    let failures = count(tests, Outcome::Fail);
    let errors = count(tests, Outcome::Inconclusive) + usize::from(error.is_some());
    let skipped =
        if unavailable.is_empty() { String::new() } else { format!(" skipped=\"{}\"", unavailable.len()) };
    let time = duration.as_secs_f64();
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n\
         <testsuite name=\"{name}\" tests=\"{total}\" failures=\"{failures}\" errors=\"{errors}\"{skipped} time=\"{time:.1}\">\n\
         {cases}</testsuite>\n"
    )
}
