//! The ending of a failed check, which has one block for each violated rule.

use std::path::Path;

use uo2cb_process::plural;
use uo2cb_protocol::violation_names::STACK;
use uo2cb_protocol::{StackRule, Violation};
use uo2cb_sys::escape::{escape_path, shell_quote};

use super::failure_text::{RunKind, explanation};
use super::repro_script::replay_command;
use crate::config::DEFAULT_OUTPUT;
use crate::lab::artifact_paths::{MERGED_LOG_FILE, SCHEDULE_FILE, TIMELINE_FILE};
use crate::results::text_format::INDENT;
use crate::stack::context::StackContext;
use crate::stack::outcome::{Run, RunOutcome};

const MAX_LISTED_SEEDS: usize = 8;

/// The rules in the order of their first violations.
#[derive(Default)]
pub(crate) struct ViolatedRules(Vec<ViolatedRule>);

struct ViolatedRule {
    rule: StackRule,
    /// The seed of each failed run.
    seeds: Vec<u64>,
    smallest: FailedRun,
    /// The lines of the reproducer, which replace those of `smallest`, or the reason why there is none.
    reproducer: Option<Result<String, String>>,
}

/// The console lines of a failed run that had this many steps.
pub(crate) struct FailedRun {
    steps: usize,
    text: String,
}

impl FailedRun {
    pub(crate) fn new(
        check: &StackContext<'_>,
        run: &Run,
        outcome: &RunOutcome,
        violation: &Violation,
    ) -> Self {
        let steps = outcome.steps_before(violation).len();
        let text = format!("{INDENT}{} failed after {}\n", run.name(), plural(steps, "step"))
            + &explanation(outcome, violation, RunKind::Original)
            + &command_lines(check, run, &run.dir, run.reproducer_runs);
        Self { steps, text }
    }
}

/// Says how to look at the failure of `run`, and how to replay it `repeats` times. `logs` has its merged log.
pub(crate) fn command_lines(
    check: &StackContext<'_>,
    run: &Run,
    logs: &Path,
    repeats: Option<u64>,
) -> String {
    let mut text = format!("{INDENT}log: less {}\n", shell_quote([logs.join(MERGED_LOG_FILE)]));
    text += &format!("{INDENT}timeline: {}\n", escape_path(&run.dir.join(TIMELINE_FILE)));

    // A replay saves no schedule.
    if check.config.replay.is_none() {
        let mut options = Vec::new();
        if let Some(repeats) = repeats {
            options.extend(["--repeat".into(), repeats.to_string().into()]);
        }
        if check.common.output != Path::new(DEFAULT_OUTPUT) {
            options.extend(["--output".into(), check.common.output.clone().into()]);
        }
        text +=
            &format!("{INDENT}replay: {}\n", replay_command(check, &run.dir.join(SCHEDULE_FILE), options));
    }
    text
}

impl ViolatedRules {
    pub(crate) fn contains(&self, rule: &StackRule) -> bool {
        self.0.iter().any(|violated| violated.rule == *rule)
    }

    pub(crate) fn add(&mut self, rule: StackRule, seed: u64, run: FailedRun) {
        let Some(violated) = self.0.iter_mut().find(|violated| violated.rule == rule) else {
            self.0.push(ViolatedRule { rule, seeds: vec![seed], smallest: run, reproducer: None });
            return;
        };

        violated.seeds.push(seed);
        if run.steps < violated.smallest.steps {
            violated.smallest = run;
        }
    }

    pub(crate) fn set_reproducer(&mut self, rule: &StackRule, reproducer: Result<String, String>) {
        if let Some(violated) = self.0.iter_mut().find(|violated| violated.rule == *rule) {
            violated.reproducer = Some(reproducer);
        }
    }

    pub(crate) fn names(&self) -> String {
        self.0.iter().map(ViolatedRule::name).collect::<Vec<_>>().join(", ")
    }

    /// The block of the rule with this key.
    pub(crate) fn block(&self, key: &str, runs: usize) -> String {
        let violated = self.0.iter().find(|violated| violated.rule.to_string() == key);
        violated.map(|violated| violated.text(runs)).unwrap_or_default()
    }

    /// `runs` is the number of all finished runs.
    pub(crate) fn text(&self, runs: usize) -> String {
        self.0.iter().map(|violated| violated.text(runs)).collect()
    }
}

impl ViolatedRule {
    fn name(&self) -> String {
        let key = self.rule.to_string();
        STACK.iter().find(|rule| rule.key == key).map_or(key.clone(), |rule| rule.name.into())
    }

    fn seed_list(&self) -> String {
        let mut seeds = self.seeds.clone();
        seeds.sort_unstable();
        seeds.dedup();

        let listed: Vec<_> = seeds.iter().take(MAX_LISTED_SEEDS).map(u64::to_string).collect();
        let noun = if seeds.len() == 1 { "seed" } else { "seeds" };
        let more = if seeds.len() > MAX_LISTED_SEEDS { ", ..." } else { "" };
        format!("{noun} {}{more}", listed.join(", "))
    }

    fn text(&self, runs: usize) -> String {
        let (name, failed, seeds) = (self.name(), self.seeds.len(), self.seed_list());
        let heading = format!("\nrule {name}: violated in {failed} of {} ({seeds})\n", plural(runs, "run"));

        match &self.reproducer {
            Some(Ok(reproducer)) => heading + reproducer,
            Some(Err(why)) => format!("{heading}{INDENT}{why}\n{}", self.smallest.text),
            None => heading + &self.smallest.text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_has_one_block_with_its_smallest_run_or_its_reproducer() {
        let mut rules = ViolatedRules::default();
        for (rule, seed, steps) in [
            (StackRule::Minority, 14, 20),
            (StackRule::StaleLink, 18, 9),
            (StackRule::Minority, 2, 5),
            (StackRule::Minority, 16, 7),
        ] {
            rules.add(rule, seed, FailedRun { steps, text: format!("{INDENT}run {seed}\n") });
        }

        rules.set_reproducer(&StackRule::Minority, Err("no reproducer".into()));
        rules.set_reproducer(&StackRule::StaleLink, Ok(format!("{INDENT}reproducer\n")));

        assert_eq!(rules.names(), "minority-fencing, stale-link");
        assert_eq!(
            rules.text(20),
            "
rule minority-fencing: violated in 3 of 20 runs (seeds 2, 14, 16)
      no reproducer
      run 2

rule stale-link: violated in 1 of 20 runs (seed 18)
      reproducer
"
        );
    }
}
