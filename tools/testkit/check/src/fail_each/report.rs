//! Turns each run into its verdict, and that into text, JSON and a JUnit test case.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use uo2cb_core::Errno;
use uo2cb_process::plural;
use uo2cb_protocol::verdict::{Evidence, Outcome, Verdict};
use uo2cb_protocol::{FailEachFinding, FailEachResult, FailEachRun, make};
use uo2cb_sys::error::warn;
use uo2cb_sys::escape::{shell_quote, strip_errno};

use super::baseline::Baseline;
use super::config::Config;
use super::execution::{Exit, shorten};
use super::fault::{Fault, Persistence, rule_after};
use super::rules::{Finding, Rule, list, quote};
use super::runtime_hooks::has_sanitizer_log;
use super::trial::Trial;
use crate::results::junit::{Suite, TestCase};
use crate::results::summary::{JsonResult, Summary};

/// How much of each stream's start, and of its end, the reports keep for each run.
const KEPT_CHARS: usize = 1024;
/// How many of each stream's last lines the text shows for a failed run.
const SHOWN_LINES: usize = 3;
/// Ends the message about a command that behaves differently from run to run.
pub(super) const SHARED_FILES_HINT: &str =
    "if it keeps state in the working directory or /tmp, reset that with --setup-command";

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
    for ignored in config.ignored_rules.iter().filter(|ignored| !ignored.has_pattern()) {
        summary.evidence.not_tested(format!("{ignored} (--ignore-rule)"));
    }
    for lines in baseline.crash_reports.values() {
        let report = quote(lines[0].trim());
        summary.evidence.not_tested(format!("a report like {report}, which also appears without a fault"));
    }
    if let varying @ [_, ..] = &baseline.varying()[..] {
        let varying = list(varying, ", ");
        summary
            .evidence
            .not_tested(format!("names and values that differ between runs without a fault: {varying}"));
    }
}

/// Records that a memory checker may have reported an error where the check does not look. Call this after the runs.
///
/// That is suspected if a sanitizer's variable names a file with `log_path`. It is also suspected if no run with a
/// fault wrote to standard error, or printed the injected error's message on standard output.
pub(super) fn add_memory_checker_limits(summary: &mut Summary<FailEachResult>, config: &Config) {
    // After `2>&1`, the C library's message for the injected error appears on standard output.
    let message = error_message(&config.errno);
    let has_message =
        |stdout: &str| message.as_ref().is_some_and(|message| stdout.to_lowercase().contains(message));
    if summary.json.runs.iter().all(|run| run.stderr.is_empty() && !has_message(&run.stdout)) {
        summary.evidence.not_tested(
            "reports of sanitizers and valgrind, if any, could not be seen: no run with a fault wrote to standard \
             error; if they go to a file, test it with --check-command",
        );
    } else if has_sanitizer_log() {
        summary.evidence.not_tested("reports that a sanitizer writes to its log_path");
    }
}

/// The text of strerror(3) for the errno `name`, in lower case.
fn error_message(name: &str) -> Option<String> {
    let is_named = |number: &i32| Errno(*number).name().is_some_and(|found| found.eq_ignore_ascii_case(name));
    let number = (1..=rustix::io::Errno::HWPOISON.raw_os_error()).find(is_named)?;
    Some(strip_errno(&io::Error::from_raw_os_error(number)).to_lowercase())
}

/// A run with a fault.
pub(super) struct Run {
    pub(super) fault: Fault,
    pub(super) trial: Result<Trial, String>,
    /// `None` if the run did not reach the call.
    pub(super) findings: Option<Vec<Finding>>,
    /// Describes output that suggests a crash.
    pub(super) note: Option<String>,
    /// If so, a finding of `wrong-output` proves nothing.
    pub(super) has_only_added_lines: bool,
    pub(super) excused_removals: Vec<String>,
    /// The lines on standard output that were taken for an error message instead of an answer.
    pub(super) presumed_error_messages: Vec<String>,
    pub(super) is_output_too_long: bool,
    pub(super) duration: Duration,
}

/// A message, and the runs that have it in common.
struct Message {
    /// Such as `FAIL`.
    label: String,
    text: String,
    runs: Vec<String>,
    /// The output of the first run, and how to repeat it.
    details: Vec<String>,
}

/// Collects the runs, so that the text can show identical findings once.
pub(super) struct Report<'a> {
    config: &'a Config,
    messages: Vec<Message>,
    /// The number of findings that each of the ignored rules has accepted.
    accepted: Vec<usize>,
}

impl<'a> Report<'a> {
    pub(super) fn new(config: &'a Config) -> Self {
        Self { config, messages: Vec::new(), accepted: vec![0; config.ignored_rules.len()] }
    }

    pub(super) fn add(&mut self, run: &Run, summary: &mut Summary<FailEachResult>) {
        let config = self.config;
        let name = run.name();
        let verdict = run.verdict(config);
        let details = run.details(config);
        let result = verdict.result();

        let known_messages = self.messages.len();
        if let Some(note) = &run.note {
            self.add_message("note:", note, &name);
        }
        if result != Outcome::Pass {
            for reason in verdict.reasons() {
                let text = reason.strip_prefix(&format!("{name}: ")).unwrap_or(reason);
                self.add_message(&format!("{result} "), text, &name);
            }
        } else if let (Some(_), Ok(trial)) = (&config.only, &run.trial) {
            self.add_message("", &format!("the command {}", trial.command.exit.describe()), &name);
        }
        if result == Outcome::Fail || config.only.is_some() {
            if let Some(last) = self.messages[known_messages..].last_mut() {
                last.details.clone_from(&details);
            }
        }

        self.add_accepted_findings(run, &name);

        let json = run.json(config, &verdict);
        let worst = json.findings.iter().find(|finding| !finding.ignored);
        let violations = verdict.violations().iter().skip(1).cloned();
        summary.tests.push(TestCase {
            name,
            duration: run.duration,
            failure_type: worst.map(|finding| finding.rule.clone()).unwrap_or_default(),
            details: violations.chain(details).collect::<Vec<_>>().join("\n"),
            verdict,
        });
        summary.json.runs.push(json);
    }

    /// Shows the findings that a pattern accepts, because a new defect at the same call would be accepted too.
    fn add_accepted_findings(&mut self, run: &Run, name: &str) {
        let config = self.config;
        for (index, ignored) in config.ignored_rules.iter().enumerate() {
            for finding in run.findings.iter().flatten() {
                if !ignored.covers(finding.rule, &run.fault) {
                    continue;
                }

                self.accepted[index] += 1;
                if ignored.has_pattern() {
                    self.add_message("ignored:", &format!("{}: {}", finding.rule.name(), finding.text), name);
                }
            }
        }
    }

    fn add_message(&mut self, label: &str, text: &str, run: &str) {
        match self.messages.iter_mut().find(|message| message.label == label && message.text == text) {
            Some(message) => message.runs.push(run.into()),
            None => self.messages.push(Message {
                label: label.into(),
                text: text.into(),
                runs: vec![run.into()],
                details: Vec::new(),
            }),
        }
    }

    pub(super) fn text(&self) -> String {
        let mut output = String::new();
        for Message { label, text, runs, details } in &self.messages {
            output += format!("{label} {}: {text}\n", runs[0]).trim_start();
            if let others @ [_, ..] = &runs[1..] {
                output += &format!(
                    "      the same in {}: {}\n",
                    plural(others.len(), "other run"),
                    list(others, "; ")
                );
            }
            for line in details {
                output += &format!("      {line}\n");
            }
        }
        output
    }

    /// The end of the totals, such as `; ignored: 2 findings of leftovers`.
    pub(super) fn ignored_text(&self) -> String {
        let mut parts = Vec::new();
        for (ignored, count) in self.config.ignored_rules.iter().zip(&self.accepted) {
            parts.push(format!("{} of {ignored}", plural(*count, "finding")));
        }
        if parts.is_empty() { String::new() } else { format!("; ignored: {}", parts.join(", ")) }
    }

    pub(super) fn warn_of_unused_patterns(&self) {
        for (ignored, count) in self.config.ignored_rules.iter().zip(&self.accepted) {
            if ignored.has_pattern() && *count == 0 {
                warn(&format!("--ignore-rule {ignored} matched no finding; correct or remove it"));
            }
        }
    }
}

impl Run {
    fn details(&self, config: &Config) -> Vec<String> {
        let mut details = self.output_lines(config);
        details.push(format!("repeat with: {}", self.repeat_command(config)));
        if let Ok(trial) = &self.trial {
            let rules = self.fault.parts().map(|fault| fault.rule_after(&trial.setup_calls));
            let rules = rules
                .chain(config.sandbox.call_faults.iter().map(|rule| rule_after(rule, &trial.setup_calls)));
            let options: String =
                rules.map(|rule| format!(" --call-fault '{}'", rule.replace('\'', r"'\''"))).collect();
            details.push(format!("under `uo2cb run`, repeat with:{options}"));
        }
        details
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
            rules.retain(|rule| !config.ignores(*rule, &self.fault));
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
            if self.is_output_too_long {
                rules.retain(|rule| *rule != Rule::WrongOutput);
                evidence.not_tested("wrong-output, because standard output is too long to compare");
            }

            if rules.contains(&Rule::WrongOutput) {
                for line in &self.presumed_error_messages {
                    evidence.not_tested(format!(
                        "the line {}, which was taken for an error message",
                        quote(line)
                    ));
                }
            }
            for path in &self.excused_removals {
                evidence.not_tested(format!("restoring {path}, which a failed run had removed"));
            }

            for rule in &rules {
                evidence.observe(rule.name());
            }
            for finding in findings.iter().filter(|finding| rules.contains(&finding.rule)) {
                if finding.rule == Rule::WrongOutput && self.has_only_added_lines {
                    let option = shell_quote([format!("{}:*=wrong-output", self.fault.target.call)]);
                    evidence.observation_gap(format!(
                        "{name}: {}; if that is no wrong answer, print it on standard error, or add --ignore-rule {option}",
                        finding.text
                    ));
                } else {
                    evidence.violation(format!("{name}: {}: {}", finding.rule.name(), finding.text));
                }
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

    fn json(&self, config: &Config, verdict: &Verdict) -> FailEachRun {
        let mut json = make!(FailEachRun {
            call: self.call(),
            lasting: self.fault.persistence == Persistence::Lasting,
            note: self.note.clone(),
            number: self.fault.target.number,
            repeat: self.repeat_command(config),
            rule: self.fault.rules(),
            verdict: verdict.clone(),
        });
        for Finding { rule, text } in self.findings.iter().flatten() {
            let ignored = config.ignores(*rule, &self.fault);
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
