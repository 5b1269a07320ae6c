//! Formats the results of a check as JUnit XML.

use std::time::Duration;

use uo2cb_protocol::CheckViolation;
use uo2cb_protocol::violation_names::{pacemaker_violation, stack_violation};
use uo2cb_sys::escape::escape_xml;

use crate::artifact_paths::TIMELINE_FILE;

#[derive(Clone)]
pub(crate) struct TestCase {
    pub(crate) name: String,
    pub(crate) duration: Duration,
    /// The violations, the worst first.
    pub(crate) violations: Vec<CheckViolation>,
    /// Set if the run found no violation but is inconclusive. Holds the reason.
    pub(crate) inconclusive_reason: Option<String>,
}

fn format_failure(worst: &CheckViolation, others: &[CheckViolation]) -> String {
    let message = |violation: &CheckViolation| {
        let rule = &violation.rule;
        // Only the Pacemaker check sets `fault`.
        let name = if violation.fault.is_some() { pacemaker_violation(rule) } else { stack_violation(rule) };
        escape_xml(&format!("{name}: {}", violation.text))
    };
    let causes = |violation: &CheckViolation| -> String {
        violation.why.iter().flatten().map(|cause| format!("cause: {}\n", escape_xml(cause))).collect()
    };

    let others: String =
        others.iter().map(|other| format!("{}\n{}", message(other), causes(other))).collect();
    let rule = &worst.rule;
    let dir = escape_xml(&worst.folder);
    format!(
        "<failure type=\"{rule}\" message=\"{}\">{}{others}timeline: {dir}/{TIMELINE_FILE}</failure>",
        message(worst),
        causes(worst)
    )
}

/// Formats a JUnit report. `error` is the reason why the check stopped early.
pub(crate) fn format_junit(tests: &[TestCase], duration: Duration, error: Option<&str>) -> String {
    let test = |test: &TestCase| {
        let result = match (test.violations.split_first(), &test.inconclusive_reason) {
            (Some((worst, others)), _) => format_failure(worst, others),
            (None, Some(reason)) => {
                format!("<error type=\"inconclusive\" message=\"{}\"/>", escape_xml(reason))
            }
            (None, None) => String::new(),
        };
        let name = escape_xml(&test.name);
        let duration = test.duration.as_secs_f64();
        format!("<testcase classname=\"stack\" name=\"{name}\" time=\"{duration:.1}\">{result}</testcase>\n")
    };

    let count = tests.len() + usize::from(error.is_some());
    let time = duration.as_secs_f64();
    let failures = tests.iter().filter(|test| !test.violations.is_empty()).count();
    let errors =
        tests.iter().filter(|test| test.inconclusive_reason.is_some()).count() + usize::from(error.is_some());
    let error = error.map_or_else(String::new, |error| {
        let error = escape_xml(error);
        format!("<testcase classname=\"stack\" name=\"check\"><error message=\"{error}\"/></testcase>\n")
    });

    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"uo2cb lab check\" tests=\"{count}\" failures=\"{failures}\" errors=\"{errors}\" time=\"{time:.1}\">\n{}{error}</testsuite>\n",
        tests.iter().map(test).collect::<String>()
    )
}
