//! Turns each run into its verdict, and that into text, JSON and a JUnit test case.

use std::ffi::OsString;
use std::time::Duration;

use uo2cb_protocol::verdict::{Evidence, Outcome, Verdict};
use uo2cb_protocol::{FailEachFinding, FailEachResult, FailEachRun, make};
use uo2cb_sys::escape::shell_quote;

use super::SHARED_FILES_HINT;
use super::baseline::Baseline;
use super::config::Config;
use super::execution::{Exit, shorten};
use super::fault::{Fault, Persistence, rule_after};
use super::rules::{Finding, Rule, quote};
use super::trial::Trial;
use crate::junit::{Suite, TestCase};
use crate::summary::{JsonResult, Reporter, Summary};

/// How much of each stream's start, and of its end, the reports keep for each run.
const KEPT_CHARS: usize = 1024;
/// How many of each stream's last lines the text shows for a failed run.
const SHOWN_LINES: usize = 3;

impl JsonResult for FailEachResult {
    const SUITE: Suite = Suite { name: "uo2cb fail-each", class: "fail-each" };

    fn duration(&self) -> Duration {
        Duration::from_millis(self.ms)
    }

    fn conclude(&mut self, verdict: Verdict, error: Option<String>) {
        self.verdict = verdict;
        self.error = error;
    }
}

/// Records what no run can show.
pub(super) fn add_limits(summary: &mut Summary<FailEachResult>, config: &Config, baseline: &Baseline) {
    for rule in &config.ignored_rules {
        summary.evidence.not_tested(format!("{} (--ignore-rule)", rule.name()));
    }
    if std::env::var_os("TMPDIR").is_some() {
        summary.evidence.not_tested("temporary files, because TMPDIR is set");
    }
    for lines in baseline.crash_reports.values() {
        let report = quote(lines[0].trim());
        summary.evidence.not_tested(format!("a report like {report}, which also appears without a fault"));
    }
    if baseline.varies() {
        summary.evidence.not_tested("names and values that differ between runs without a fault");
    }
    if baseline.is_stdout_truncated {
        summary.evidence.not_tested("standard output, which is too long to compare");
    }
}

/// A run with a fault.
pub(super) struct Run {
    pub(super) fault: Fault,
    pub(super) trial: Result<Trial, String>,
    /// `None` if the run did not reach the call.
    pub(super) findings: Option<Vec<Finding>>,
    /// Describes output that suggests a crash.
    pub(super) note: Option<String>,
    pub(super) duration: Duration,
}

impl Run {
    pub(super) fn report(&self, config: &Config, reporter: &Reporter, summary: &mut Summary<FailEachResult>) {
        let verdict = self.verdict(config);
        let repeat = self.repeat_command(config);
        let mut details = self.output_lines(config);
        details.push(format!("repeat with: {repeat}"));
        if let Ok(trial) = &self.trial {
            let rules = self.fault.parts().map(|fault| fault.rule_after(&trial.setup_calls));
            let rules = rules
                .chain(config.sandbox.call_faults.iter().map(|rule| rule_after(rule, &trial.setup_calls)));
            let options: String =
                rules.map(|rule| format!(" --call-fault '{}'", rule.replace('\'', r"'\''"))).collect();
            details.push(format!("under `uo2cb run`, repeat with:{options}"));
        }

        let result = verdict.result();
        if result == Outcome::Pass && config.only.is_some() {
            let exit = self.trial.as_ref().map(|trial| trial.command.exit.describe()).unwrap_or_default();
            reporter.print(&format!("{}: the command {exit}\n", self.name()));
        } else if result != Outcome::Pass {
            for reason in verdict.reasons() {
                reporter.print(&format!("{result}  {reason}\n"));
            }
        }
        if result == Outcome::Fail || config.only.is_some() {
            for line in &details {
                reporter.print(&format!("      {line}\n"));
            }
        }

        let json = self.json(config, repeat, &verdict);
        let worst = json.findings.iter().find(|finding| !finding.ignored);
        let violations = verdict.violations().iter().skip(1).cloned();
        summary.tests.push(TestCase {
            name: self.name(),
            duration: self.duration,
            failure_type: worst.map(|finding| finding.rule.clone()).unwrap_or_default(),
            details: violations.chain(details).collect::<Vec<_>>().join("\n"),
            verdict,
        });
        summary.json.runs.push(json);
    }

    fn call(&self) -> String {
        format!("{} {}", self.fault.target.call, self.fault.target.path.replace('\n', "\\n"))
    }

    fn name(&self) -> String {
        let lasting = if self.fault.persistence == Persistence::Lasting { " (lasting)" } else { "" };
        let read = self.fault.ignored_read.as_ref();
        let after = read.map(|read| format!(" (after the failed read in call {})", read.target.number));
        format!("call {}, {}{lasting}{}", self.fault.target.number, self.call(), after.unwrap_or_default())
    }

    fn verdict(&self, config: &Config) -> Verdict {
        let name = self.name();
        let mut evidence = Evidence::default();
        match &self.trial {
            Err(why) => evidence.observation_gap(format!("{name}: {why}")),
            Ok(trial) => evidence.request(self.findings.is_some(), || {
                let summary = trial.command.summary();
                format!(
                    "{name}: the command did not make this call again, and {summary}; {SHARED_FILES_HINT}"
                )
            }),
        }

        if let Some(findings) = &self.findings {
            let mut rules = Rule::ALL.to_vec();
            rules.retain(|rule| !config.ignored_rules.contains(rule));
            rules.retain(|rule| *rule != Rule::CheckCommand || config.commands.check.is_some());
            if findings.iter().any(|finding| finding.rule == Rule::Hang) {
                rules.retain(|rule| matches!(rule, Rule::Crash | Rule::Hang | Rule::CheckCommand));
                evidence.not_tested("the state and the output after a hang");
            }
            if self.fault.target.misleads() {
                rules.retain(|rule| !matches!(rule, Rule::WrongState | Rule::WrongOutput));
                let call = &self.fault.target.call;
                evidence.not_tested(format!(
                    "success after {} from {call}, which a tool may believe",
                    config.errno
                ));
            }

            for rule in &rules {
                evidence.observe(rule.name());
            }
            for finding in findings.iter().filter(|finding| rules.contains(&finding.rule)) {
                evidence.violation(format!("{name}: {}: {}", finding.rule.name(), finding.text));
            }
        }
        evidence.verdict("all rules are ignored; remove one from --ignore-rule")
    }

    fn repeat_command(&self, config: &Config) -> String {
        let start: [OsString; 4] =
            [config.program.clone(), "fail-each".into(), "--only".into(), self.fault.rules().into()];
        shell_quote(start.iter().chain(&config.arguments))
    }

    fn output_lines(&self, config: &Config) -> Vec<String> {
        let Ok(trial) = &self.trial else { return Vec::new() };
        let mut shown = Vec::new();
        for (name, output) in [("stdout", &trial.command.stdout), ("stderr", &trial.command.stderr)] {
            if config.only.is_some() {
                shown.extend(output.lines().map(|line| format!("{name}: {line}")));
            } else {
                let skipped = output.lines().count().saturating_sub(SHOWN_LINES);
                shown.extend(output.lines().skip(skipped).map(|line| format!("{name}: {}", shorten(line))));
            }
        }
        shown
    }

    fn json(&self, config: &Config, repeat: String, verdict: &Verdict) -> FailEachRun {
        let mut json = make!(FailEachRun {
            call: self.call(),
            lasting: self.fault.persistence == Persistence::Lasting,
            note: self.note.clone(),
            number: self.fault.target.number,
            repeat,
            rule: self.fault.rules(),
            verdict: verdict.clone(),
        });
        for Finding { rule, text } in self.findings.iter().flatten() {
            let ignored = config.ignored_rules.contains(rule);
            json.findings.push(make!(FailEachFinding {
                ignored,
                rule: rule.name().to_owned(),
                text: text.clone()
            }));
        }

        if let Ok(Trial { command, injected, .. }) = &self.trial {
            json.injected = *injected;
            json.stdout = excerpt(&command.stdout);
            json.stderr = excerpt(&command.stderr);
            match command.exit {
                Exit::Status(status) => json.status = Some(status),
                Exit::Signal(signal) => json.signal = Some(signal),
                Exit::Timeout => {}
            }
        }
        json
    }
}

fn excerpt(output: &str) -> String {
    match (output.char_indices().nth(KEPT_CHARS), output.char_indices().nth_back(KEPT_CHARS)) {
        (Some((head, _)), Some((tail, _))) if head < tail => {
            format!("{}\n[...]\n{}", &output[..head], &output[tail..])
        }
        _ => output.into(),
    }
}
