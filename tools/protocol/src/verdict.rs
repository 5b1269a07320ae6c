//! The result of every check: the stack check, the Pacemaker check, `fail-each` and `lab status --check`.
//!
//! A run in which nothing happened violates no rule either. So a check records [`Evidence`] of what was requested,
//! what took effect and what its rules could observe. Only that record can produce a [`Verdict`].

use std::fmt;

use serde::{Deserialize, Serialize};

/// The three results of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// Everything that was requested took effect and was observed, and no rule was violated.
    Pass,
    /// A violation was observed.
    Fail,
    /// Evidence is missing.
    #[default]
    Inconclusive,
}

impl Outcome {
    /// The exit status of a command with this result.
    pub fn exit_status(self) -> u8 {
        match self {
            Self::Pass => 0,
            Self::Fail => 1,
            Self::Inconclusive => 3,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pass => "PASS",
            Self::Fail => "FAIL",
            Self::Inconclusive => "INCONCLUSIVE",
        })
    }
}

/// Why a check cannot pass.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Missing {
    /// The part of the evidence that is missing.
    pub kind: MissingKind,
    /// What is missing, and what to do about it.
    pub text: String,
}

/// A part of the evidence.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum MissingKind {
    /// A fault or another request never took effect.
    NotExercised,
    /// The rules had nothing to look at.
    NothingChecked,
    /// A period, a node or a run could not be observed. Unknown kinds of a newer version count as this one.
    #[serde(other)]
    NotObserved,
}

/// What a check has requested, exercised and observed so far.
#[derive(Clone, Debug, Default)]
pub struct Evidence(Verdict);

impl Evidence {
    /// Records a request of the user or the schedule. If it has not taken effect, the check cannot pass, and
    /// `explain` says what to do.
    pub fn request(&mut self, has_taken_effect: bool, explain: impl FnOnce() -> String) {
        if !has_taken_effect {
            self.add_missing(MissingKind::NotExercised, explain());
        }
    }

    /// Records what the rules have examined. A check cannot pass without this.
    pub fn observe(&mut self, checked: impl Into<String>) {
        add_once(&mut self.0.checked, checked.into());
    }

    /// Records something that the rules should have seen, but could not.
    pub fn observation_gap(&mut self, why: impl Into<String>) {
        self.add_missing(MissingKind::NotObserved, why.into());
    }

    /// Records a violation that the check has not caused itself.
    pub fn violation(&mut self, text: impl Into<String>) {
        self.0.violations.push(text.into());
    }

    /// Records a limit of the check that the user has not asked to overcome. It does not prevent a pass.
    pub fn not_tested(&mut self, subject: impl Into<String>) {
        add_once(&mut self.0.untested, subject.into());
    }

    /// Adds the verdict of one part of the check, such as a run.
    pub fn include(&mut self, part: &Verdict) {
        self.0.violations.extend_from_slice(&part.violations);
        self.0.missing.extend_from_slice(&part.missing);
        for checked in &part.checked {
            self.observe(checked);
        }
        for subject in &part.untested {
            self.not_tested(subject);
        }
    }

    /// Decides. `if_nothing_checked` explains the result if nothing was observed, and says what to do.
    pub fn verdict(mut self, if_nothing_checked: &str) -> Verdict {
        if self.0.checked.is_empty() && self.0.violations.is_empty() && self.0.missing.is_empty() {
            self.add_missing(MissingKind::NothingChecked, if_nothing_checked.into());
        }

        let result = if !self.0.violations.is_empty() {
            Outcome::Fail
        } else if self.0.missing.is_empty() {
            Outcome::Pass
        } else {
            Outcome::Inconclusive
        };
        Verdict { result, ..self.0 }
    }

    fn add_missing(&mut self, kind: MissingKind, text: String) {
        self.0.missing.push(Missing { kind, text });
    }
}

fn add_once(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}

/// The result of a check, with its reasons. The default is inconclusive.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Verdict {
    checked: Vec<String>,
    missing: Vec<Missing>,
    result: Outcome,
    untested: Vec<String>,
    violations: Vec<String>,
}

impl Verdict {
    /// PASS, FAIL or INCONCLUSIVE.
    pub fn result(&self) -> Outcome {
        self.result
    }

    /// What the rules have examined.
    pub fn checked(&self) -> &[String] {
        &self.checked
    }

    /// The violations, the first or worst one first.
    pub fn violations(&self) -> &[String] {
        &self.violations
    }

    /// The missing evidence. A failed check may lack some too.
    pub fn missing(&self) -> &[Missing] {
        &self.missing
    }

    /// What the result says nothing about.
    pub fn untested(&self) -> &[String] {
        &self.untested
    }

    /// The reasons for the result: the violations, the missing evidence, or what was checked.
    pub fn reasons(&self) -> Vec<&str> {
        match self.result {
            Outcome::Pass => self.checked.iter().map(String::as_str).collect(),
            Outcome::Fail => self.violations.iter().map(String::as_str).collect(),
            Outcome::Inconclusive => self.missing.iter().map(|missing| missing.text.as_str()).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_evidence_passes() {
        for bits in 0..16 {
            let [is_observed, is_exercised, has_gap, is_violated] = [1, 2, 4, 8].map(|bit| bits & bit != 0);
            let mut evidence = Evidence::default();
            evidence.request(is_exercised, || "unused".into());
            evidence.not_tested("more");
            if is_observed {
                evidence.observe("state");
            }
            if has_gap {
                evidence.observation_gap("gap");
            }
            if is_violated {
                evidence.violation("bad");
            }

            let verdict = evidence.verdict("nothing");
            let expected = if is_violated {
                Outcome::Fail
            } else if is_observed && is_exercised && !has_gap {
                Outcome::Pass
            } else {
                Outcome::Inconclusive
            };
            assert_eq!(verdict.result(), expected, "{verdict:?}");
            assert!(!verdict.reasons().is_empty(), "{verdict:?}");

            let mut whole = Evidence::default();
            whole.observe("another part");
            whole.include(&verdict);
            assert_eq!(whole.verdict("nothing").result(), expected, "{verdict:?}");
        }
    }

    #[test]
    fn json_without_a_result_does_not_pass() {
        let verdict: Verdict =
            serde_json::from_str(r#"{"missing": [{"kind": "new", "text": "x"}]}"#).unwrap();

        assert_eq!(verdict.result(), Outcome::Inconclusive);
        assert_eq!(verdict.missing()[0].kind, MissingKind::NotObserved);
    }
}
