//! Checks the differences that a comparison has found against `differences.txt`.

use std::collections::BTreeMap;

use super::fixture::{Mode, rows};

/// The results of one comparison in one mode.
pub(super) struct Differences {
    listed: Vec<&'static str>,
    /// What was observed, for each case that differs.
    found: BTreeMap<String, String>,
    /// Failures that the list cannot accept.
    errors: Vec<String>,
    skipped: Vec<String>,
    equal: usize,
}

impl Differences {
    pub(super) fn new(comparison: &str, mode: Mode) -> Self {
        let mut listed = Vec::new();
        for [name, modes, case, _reason] in rows(include_str!("differences.txt")) {
            assert!(
                ["cpython", "programs", "disk", "traced disk"].contains(&name),
                "unknown comparison: {name}"
            );
            if name == comparison && modes.split(' ').any(|name| name == mode.name()) {
                listed.push(case);
            }
        }
        Self { listed, found: BTreeMap::new(), errors: Vec::new(), skipped: Vec::new(), equal: 0 }
    }

    pub(super) fn is_listed(&self, case: &str) -> bool {
        self.listed.contains(&case)
    }

    pub(super) fn record_equal(&mut self) {
        self.equal += 1;
    }

    pub(super) fn record_difference(&mut self, case: &str, observed: String) {
        self.found.insert(case.to_owned(), observed);
    }

    pub(super) fn record_error(&mut self, case: &str, error: &str) {
        self.errors.push(format!("failed: {case}: {error}"));
    }

    /// Reports that `case` has no reference on this host.
    pub(super) fn skip(&mut self, case: &str, why: &str) {
        println!("not compared: {case}: {why}");
        self.skipped.push(case.to_owned());
    }

    /// Asserts that exactly the listed cases differ.
    #[track_caller]
    pub(super) fn assert_as_listed(self) {
        println!("{} equal, {} different, {} skipped", self.equal, self.found.len(), self.skipped.len());

        let mut errors = self.errors;
        for (case, observed) in &self.found {
            if self.listed.contains(&case.as_str()) {
                println!("accepted: {case}: {observed}");
            } else {
                errors.push(format!("failed: {case}: not in differences.txt: {observed}"));
            }
        }
        for case in self.listed {
            if !self.found.contains_key(case) && !self.skipped.iter().any(|skipped| skipped == case) {
                errors.push(format!("failed: {case}: in differences.txt, but does not differ"));
            }
        }

        assert!(errors.is_empty(), "\n{}", errors.join("\n"));
    }
}
