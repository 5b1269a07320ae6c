//! Compares what a stack check was asked to do with the histories of its runs, and turns the difference into
//! evidence for the verdict.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use uo2cb_lab::actions::Action;
use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_process::plural;
use uo2cb_protocol::verdict::Evidence;
use uo2cb_protocol::{ActionCoverage, FaultKind, Latency, MountProbe, make};

use crate::stack::actions::Combination;
use crate::stack::fault_type::FaultType;
use crate::stack::generating::seed::SEEDS_PER_TABLE;
use crate::stack::outcome::{RequestKind, RunOutcome};
use crate::stack::running::isolation::{self, Isolation};
use crate::stack::schedule::PERMANENT;
use crate::stack::schedule_file::format_step;

const NO_QUICK_REBOOT: &str = "no rebooted stack was seen running before a peer had fenced or removed its node; \
    raise the stack's failure timeout above its start time, or use more --runs and fewer --jobs";

const ISOLATION_FAULTS: &[&[FaultType]] = &[&[FaultType::Partition], &[FaultType::FenceSlow]];

/// What must happen for a guideline to be tested.
enum Needs {
    /// One type of fault from each list.
    Faults(&'static [&'static [FaultType]]),
    /// Like `Faults`. If the cluster can have a minority, each node must also have been isolated.
    Quorum(&'static [&'static [FaultType]]),
    /// Like `Faults`, and one of the crashes must be followed by a quick reboot.
    QuickReboot(&'static [&'static [FaultType]]),
    BusyLeave,
    Freeze,
    Survivors,
}

/// The design guidelines of docs/stacks/writing-a-stack.md that depend on the options. The manual names those that
/// the check cannot test.
const GUIDELINES: [(&str, Needs); 12] = {
    use FaultType::*;
    use Needs::{BusyLeave, Faults, Freeze, QuickReboot, Quorum, Survivors};
    [
        ("Remove a node only after it has left or been fenced", Faults(&[&[FenceFails], &[FenceSlow]])),
        ("Verify stop notifications", Faults(&[&[TermStack]])),
        (
            "Remove other nodes only while you have quorum",
            Quorum(&[&[Partition, PartitionIn, PartitionGroups]]),
        ),
        ("Mark a rebooted node as down, then as up", QuickReboot(&[&[Kill], &[KillStack, TermStack]])),
        ("Link a node everywhere before it mounts", Faults(&[&[SlowCall, Slow]])),
        ("Check that a region is unused before removing its symlinks", BusyLeave),
        ("Fence the node if it loses its membership while mounted", Faults(&[&[TermStack], &[KillStack]])),
        ("Keep existing symlinks when the stack restarts", Faults(&[&[KillStack, TermStack]])),
        (
            "Make operations idempotent, and reconcile periodically",
            Faults(&[&[Loss, Partition], &[FenceMisreports]]),
        ),
        ("Replace an expired lease", Freeze),
        ("Continue without a dead node", Survivors),
        ("Identify nodes by name", Faults(&[&[Renumber]])),
    ]
};

/// What the user has asked for.
#[derive(Default)]
pub(crate) struct Requested {
    /// The steps of `--only-faults` or `--replay`. `None` if the schedules are random.
    pub(crate) steps: Option<Vec<ScheduledFault>>,
    /// The types from which random faults are drawn.
    pub(crate) types: Vec<FaultType>,
    /// Whether the user has chosen `types`.
    pub(crate) has_chosen_types: bool,
    pub(crate) has_workload: bool,
    pub(crate) has_service: bool,
    /// Why the seeds do not crash the service. A run may still find that out.
    pub(crate) service_restart_error: Arc<OnceLock<String>>,
    pub(crate) has_vms: bool,
    /// Whether the check has too few runs to try all `types`, and more runs would.
    pub(crate) has_few_runs: bool,
    /// The effects of the faults at actions that the seeds try.
    pub(crate) effects: Vec<FaultType>,
}

/// What took effect in at least one run.
#[derive(Default)]
pub(crate) struct Exercised {
    types: BTreeSet<FaultType>,
    combinations: BTreeSet<Combination>,
    /// The numbers of the faults.
    faults: BTreeSet<usize>,
    /// The numbers of the network faults that later ones have replaced before their time.
    replaced: BTreeSet<usize>,
    /// The numbers of the faults that have had their whole effect, including the restart of a stack.
    finished: BTreeSet<usize>,
    /// The requests that got the right answer or met a crash, each with the number of its step.
    answered: BTreeSet<(RequestKind, usize)>,
    /// The latency of each answered request, unless it was trivial.
    latencies: Vec<(RequestKind, Duration)>,
    has_checked_survivors: bool,
    has_frozen_all_nodes: bool,
    has_impaired_service: bool,
    /// The types of the faults on the service's host.
    service_types: BTreeSet<FaultType>,
    /// The size of the cluster.
    nodes: u8,
    /// The nodes whose isolation has made the stack ask for a fence.
    isolated: BTreeSet<u8>,
    /// The shortest reboot of each run that had one.
    reboot_times: Vec<Duration>,
    detection_times: Vec<Duration>,
}

impl Exercised {
    pub(crate) fn add(&mut self, outcome: &RunOutcome, nodes: u8) {
        for step in outcome.real_faults() {
            self.faults.insert(step.number);
            self.has_impaired_service |= step.fault.names_service();
            // Such a fault tests none of the guidelines that need its type.
            if step.fault.names_service() && !step.fault.is_of_network() {
                self.service_types.extend(FaultType::of(&step.fault));
                self.finished.insert(step.number);
                continue;
            }
            if outcome.unfinished_restarts.contains(&step.number) {
                continue;
            }

            self.combinations.extend(Combination::of(&step.fault));
            if step.fault.is_of_network() && outcome.actual_duration(step, nodes) < step.duration {
                self.replaced.insert(step.number);
            }
            self.types.extend(FaultType::of(&step.fault));
            self.finished.insert(step.number);
        }

        for request in &outcome.requests {
            if request.latency.is_some() || request.is_interrupted {
                self.answered.insert((request.kind, request.step));
            }
            if request.is_trivial {
                continue;
            }
            if let Some(latency) = request.latency {
                self.latencies.push((request.kind, latency));
            }
        }

        self.nodes = nodes;
        for isolation in Isolation::all(outcome, nodes) {
            if isolation.requests(outcome).next().is_some() {
                self.isolated.insert(isolation.node);
            }
        }

        self.has_frozen_all_nodes |= outcome.ends_with_freeze;
        self.has_checked_survivors |= outcome.has_checked_survivors;
        self.reboot_times.extend(outcome.shortest_reboot);
        self.detection_times.extend(outcome.detection_time);
    }

    /// Whether the stack of a crashed node was running again before a peer had fenced the node or timed it out.
    ///
    /// A peer may remove the old symlink because it has heard from the new stack, or because a lease has expired. The
    /// calls are the same, so a reboot counts only if it was quicker than every removal of a permanently dead node.
    fn has_quick_reboot(&self) -> bool {
        match (self.reboot_times.iter().min(), self.detection_times.iter().min()) {
            (Some(reboot_time), Some(detection_time)) => reboot_time < detection_time,
            _ => false,
        }
    }

    pub(crate) fn count(&self, kind: RequestKind) -> usize {
        self.latencies.iter().filter(|(other, _)| *other == kind).count()
    }

    pub(crate) fn latency(&self, kind: RequestKind) -> Option<Latency> {
        let requests = self.latencies.iter().filter(|(other, _)| *other == kind);
        let mut times: Vec<_> = requests.map(|(_, latency)| latency.as_millis() as u64).collect();
        times.sort_unstable();
        Some(make!(Latency { max_ms: *times.last()?, median_ms: times[times.len() / 2] }))
    }

    /// Returns `None` if the seeds try no fault at an action.
    pub(crate) fn action_coverage(&self, requested: &Requested) -> Option<ActionCoverage> {
        if requested.steps.is_some() || requested.effects.is_empty() {
            return None;
        }
        let missing = Combination::all().into_iter().filter(|one| !self.combinations.contains(one));
        let not_exercised = missing.map(|one| one.to_string()).collect();
        Some(make!(ActionCoverage { exercised: self.combinations.len(), not_exercised }))
    }

    /// The line of the summary about the faults at actions. The number of `runs` may explain the gaps.
    pub(crate) fn action_summary(&self, requested: &Requested, runs: usize) -> String {
        let Some(coverage) = self.action_coverage(requested) else { return String::new() };
        let total = coverage.exercised + coverage.not_exercised.len();
        let mut text = format!("faults at actions: {} of {total} combinations exercised", coverage.exercised);

        let is_unseen = |action: &Action| self.combinations.iter().all(|one| one.action != *action);
        let unseen: Vec<_> = Action::all().filter(is_unseen).map(Action::name).collect();
        if (runs as u64) < SEEDS_PER_TABLE {
            text += &format!("; {SEEDS_PER_TABLE} runs try them all");
        } else if !unseen.is_empty() {
            text += &format!("; the stack never made these calls in a trial: {}", unseen.join(", "));
        }
        text + "\n"
    }

    /// Whether `step` has taken full effect. For a mount, this includes each of its requests.
    pub(crate) fn has_completed(&self, step: &ScheduledFault) -> bool {
        if step.fault.kind != FaultKind::Mount {
            return step.fault.kind == FaultKind::Recover || self.faults.contains(&step.number);
        }

        let mut needed = vec![RequestKind::Join];
        if step.duration != PERMANENT {
            needed.push(RequestKind::Leave);
        }
        if step.duration != PERMANENT || self.has_checked_survivors {
            needed.extend(step.fault.probe.as_ref().map(probe_request));
        }
        needed.iter().all(|kind| self.answered.contains(&(*kind, step.number)))
    }

    /// Records the requests that have not taken effect, each of which prevents a pass.
    pub(crate) fn require(&self, requested: &Requested, evidence: &mut Evidence) {
        if let Some(steps) = &requested.steps {
            for step in steps {
                evidence.request(self.has_completed(step), || {
                    format!(
                        "the step `{}` never took full effect; add --repeat, or omit the step",
                        format_step(step)
                    )
                });
            }
            return;
        }

        if requested.has_workload {
            evidence.request(self.count(RequestKind::Leave) > 0, || {
                "the stack never completed a leave; run the check with --keep, and read merged.log".into()
            });
        }
        if requested.has_chosen_types {
            evidence.request(requested.types.iter().any(|kind| self.types.contains(kind)), || {
                "no fault in --faults was injected and triggered; use more --runs or another --seed".into()
            });
        }
    }

    /// Records the types of fault and the guidelines about which the result says nothing.
    pub(crate) fn list_untested(&self, requested: &Requested, evidence: &mut Evidence) {
        if let Some(steps) = &requested.steps {
            for step in steps.iter().filter(|step| self.replaced.contains(&step.number)) {
                let step = format_step(step);
                evidence.not_tested(format!(
                    "the whole of `{step}`, because later steps replaced it on all its links"
                ));
            }
            let unfinished = &self.faults - &self.finished;
            for step in steps.iter().filter(|step| unfinished.contains(&step.number)) {
                let step = format_step(step);
                evidence.not_tested(format!(
                    "the restart after `{step}`, because a later step took the node down"
                ));
            }
            if requested.has_workload && self.count(RequestKind::Leave) == 0 {
                evidence.not_tested("leaves, because the schedule has none");
            }
            evidence.not_tested("the guidelines in general, because only one schedule was run");
            return;
        }

        if requested.has_service && !self.has_impaired_service {
            evidence.not_tested("the loss of the service (needs the fault partition-pair or partition)");
        }

        // The gaps that more runs would close share one line.
        let mut gaps = Vec::new();
        let unused: Vec<_> =
            requested.types.iter().filter(|kind| !self.types.contains(kind)).copied().collect();
        if !unused.is_empty() {
            gaps.push(format!("faults that were not injected or never triggered: {}", names(&unused, ", ")));
        }

        let mut lines = Vec::new();
        for (kind, subject) in
            [(FaultType::Kill, "a crash of the service"), (FaultType::Pause, "a pause of the service")]
        {
            match requested.service_restart_error.get() {
                Some(why) if kind == FaultType::Kill => {
                    lines.push(format!("{subject}, because its command cannot start twice: {why}"));
                }
                _ if !requested.has_service || self.service_types.contains(&kind) => {}
                _ if requested.types.contains(&kind) => gaps.push(subject.into()),
                _ => lines.push(format!("{subject} (needs the fault {})", kind.name())),
            }
        }

        let mut postponed = Vec::new();
        for (guideline, needs) in &GUIDELINES {
            let Some(why) = self.unmet_need(needs, &requested.types) else { continue };
            if requested.has_few_runs && self.would_more_runs_meet(needs, requested) {
                postponed.push(format!("\"{guideline}\""));
            } else {
                lines.push(format!("guideline \"{guideline}\" ({why})"));
            }
        }
        if !postponed.is_empty() {
            gaps.push(format!("{}: {}", plural(postponed.len(), "guideline"), postponed.join(", ")));
        }

        if !gaps.is_empty() {
            let cause = if requested.has_few_runs { "with so few --runs, " } else { "" };
            evidence.not_tested(format!("{cause}{}", gaps.join("; ")));
        }
        for line in lines {
            evidence.not_tested(line);
        }
    }

    /// Whether the first [`SEEDS_PER_TABLE`] seeds have what a guideline with these unmet `needs` lacks.
    fn would_more_runs_meet(&self, needs: &Needs, requested: &Requested) -> bool {
        let are_selected = |lists: &[&[FaultType]]| {
            lists.iter().all(|list| list.iter().any(|kind| requested.types.contains(kind)))
        };
        match needs {
            Needs::Faults(lists) => are_selected(lists),
            Needs::Quorum(lists) if self.nodes < isolation::MIN_NODES => are_selected(lists),
            Needs::Quorum(_) => !requested.has_vms && are_selected(ISOLATION_FAULTS),
            // Once the faults have occurred, the cause may be a slow start of the stack.
            Needs::QuickReboot(lists) => {
                are_selected(lists) && self.unmet_need(&Needs::Faults(lists), &requested.types).is_some()
            }
            Needs::BusyLeave => requested.has_workload,
            Needs::Freeze => !requested.has_vms && are_selected(&[&[FaultType::Pause, FaultType::HangStack]]),
            Needs::Survivors => false,
        }
    }

    /// Says why a guideline with these `needs` was not tested, or returns `None` if it was.
    fn unmet_need(&self, needs: &Needs, selected: &[FaultType]) -> Option<String> {
        match needs {
            Needs::Faults(lists) => {
                let missing = lists.iter().find(|list| !list.iter().any(|kind| self.types.contains(kind)))?;
                let is_selected = missing.iter().any(|kind| selected.contains(kind));
                let why = if is_selected { ", which was not injected or never triggered" } else { "" };
                Some(format!("needs the fault {}{why}", names(missing, " or ")))
            }
            Needs::Quorum(lists) if self.nodes < isolation::MIN_NODES => {
                self.unmet_need(&Needs::Faults(lists), selected)
            }
            Needs::Quorum(_) => self
                .unmet_need(&Needs::Faults(ISOLATION_FAULTS), selected)
                .or_else(|| self.missing_isolations()),
            Needs::QuickReboot(lists) => match self.unmet_need(&Needs::Faults(lists), selected) {
                None if !self.has_quick_reboot() => Some(NO_QUICK_REBOOT.into()),
                missing_fault => missing_fault,
            },
            Needs::BusyLeave if self.count(RequestKind::BusyLeave) == 0 => {
                Some("needs --regions, and a leave of a region in use".into())
            }
            Needs::Survivors if !self.has_checked_survivors => Some("the survivors were not checked".into()),
            Needs::Freeze if !self.has_frozen_all_nodes => {
                Some("needs pause or hang-stack on all nodes together, as in seed 2 without --vm".into())
            }
            Needs::BusyLeave | Needs::Freeze | Needs::Survivors => None,
        }
    }

    fn missing_isolations(&self) -> Option<String> {
        let missing = (1..=self.nodes).filter(|node| !self.isolated.contains(node));
        let names = missing.map(|node| format!("n{node}")).collect::<Vec<_>>().join(", ");
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "no run isolated {names} in a recovered cluster until a fence; {SEEDS_PER_TABLE} runs without --vm try each node"
        ))
    }
}

pub(crate) fn probe_request(probe: &MountProbe) -> RequestKind {
    if *probe == MountProbe::RepeatedJoin { RequestKind::RepeatedJoin } else { RequestKind::BusyLeave }
}

fn names(types: &[FaultType], separator: &str) -> String {
    types.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::verdict::{Outcome, Verdict};

    use super::*;
    use crate::stack::test_history::{fence, history, ms, steps};

    fn verdict(exercised: &Exercised, requested: &Requested) -> Verdict {
        let mut evidence = Evidence::default();
        evidence.observe("runs");
        exercised.require(requested, &mut evidence);
        exercised.list_untested(requested, &mut evidence);
        evidence.verdict("")
    }

    #[test]
    fn the_guidelines_are_those_of_the_manual() {
        let manual = include_str!("../../../../../../docs/stacks/writing-a-stack.md");
        let section = manual.split("\n## ").find(|section| section.starts_with("Design guidelines")).unwrap();
        let mut headings: Vec<_> = section.lines().filter_map(|line| line.strip_prefix("### ")).collect();
        let always_or_never_tested = [
            "Never wait for the volume between a fence and the unlink",
            "Keep sending heartbeats while a call blocks",
            "Give a rebooted node the time to join",
            "Resolve a lasting partition between members",
            "Monitor your own agent",
            "Fence the node if its tree disappears",
            "Use absolute symlink targets",
        ];
        headings.retain(|heading| !always_or_never_tested.contains(heading));
        assert_eq!(headings, GUIDELINES.map(|(name, _)| name));
    }

    #[test]
    fn a_workload_without_a_leave_and_chosen_faults_without_effect_do_not_pass() {
        let requested = Requested {
            types: vec![FaultType::Kill],
            has_chosen_types: true,
            has_workload: true,
            ..Requested::default()
        };
        let mut exercised = Exercised::default();
        exercised.latencies.push((RequestKind::Join, Duration::ZERO));
        assert_eq!(verdict(&exercised, &requested).missing().len(), 2);

        exercised.latencies.push((RequestKind::Leave, Duration::ZERO));
        exercised.types.insert(FaultType::Kill);
        let verdict = verdict(&exercised, &requested);
        assert_eq!(verdict.result(), Outcome::Pass);
        assert_eq!(verdict.untested().len(), GUIDELINES.len(), "{:?}", verdict.untested());
    }

    #[test]
    fn a_fault_that_never_occurred_is_not_reported_as_survived() {
        let requested = Requested { types: vec![FaultType::Renumber], ..Requested::default() };

        let verdict = verdict(&Exercised::default(), &requested);

        let expected = "faults that were not injected or never triggered: renumber";
        assert!(verdict.untested().iter().any(|line| line == expected), "{:?}", verdict.untested());
    }

    #[test]
    fn the_gaps_that_more_runs_would_close_share_a_line() {
        let mut types = FaultType::all(false);
        types.retain(|kind| *kind != FaultType::Renumber);
        let requested = Requested { types, has_few_runs: true, ..Requested::default() };
        let mut exercised = Exercised::default();
        exercised.add(&RunOutcome { has_checked_survivors: true, ..history(&steps("0s kill n1 for 1s")) }, 3);

        let verdict = verdict(&exercised, &requested);

        let [shared, regions, renumber] = verdict.untested() else { panic!("{:?}", verdict.untested()) };
        assert!(shared.starts_with("with so few --runs, faults that were not injected"), "{shared}");
        assert!(shared.contains("; 9 guidelines: \"Remove a node only"), "{shared}");
        assert!(regions.contains("needs --regions"), "{regions}");
        assert!(renumber.ends_with("(needs the fault renumber)"), "{renumber}");
    }

    #[test]
    fn a_fault_of_the_service_and_one_of_a_node_do_not_stand_for_each_other() {
        let untested = |step, error: Option<String>| {
            let service_restart_error = Arc::new(error.map(OnceLock::from).unwrap_or_default());
            let types = vec![FaultType::Kill];
            let requested =
                Requested { types, has_service: true, service_restart_error, ..Requested::default() };
            let mut exercised = Exercised::default();
            exercised.add(&history(&steps(step)), 3);
            verdict(&exercised, &requested).untested().join("\n")
        };

        let text = untested("0s kill service for 1s", None);
        assert!(
            text.contains("never triggered: kill\na pause of the service (needs the fault pause)"),
            "{text}"
        );
        assert!(!text.contains("a crash of the service"), "{text}");

        let text = untested("0s kill n1 for 1s", None);
        assert!(text.contains("\na crash of the service\n"), "{text}");

        let text = untested("0s kill n1 for 1s", Some("not empty".into()));
        assert!(
            text.contains("a crash of the service, because its command cannot start twice: not empty"),
            "{text}"
        );
    }

    /// The `not tested` line that contains `words`, after runs in which every type of fault took effect.
    fn untested_line(outcomes: &[RunOutcome], words: &str) -> Option<String> {
        let mut exercised = Exercised { types: FaultType::ALL.into(), ..Exercised::default() };
        for outcome in outcomes {
            exercised.add(outcome, 3);
        }

        let verdict = verdict(&exercised, &Requested::default());
        verdict.untested().iter().find(|line| line.contains(words)).cloned()
    }

    #[test]
    fn the_quorum_rule_is_tested_only_if_each_node_was_isolated_until_a_fence() {
        let run = |node: u8, has_request: bool| RunOutcome {
            fence_requests: Vec::from_iter(has_request.then(|| fence(1 + node % 3, node, 2_000))),
            ..history(&steps(&format!("0s partition n{node} for 5s")))
        };

        let line = untested_line(&[run(2, true), run(3, false)], "only while you have quorum").unwrap();
        assert!(line.contains("no run isolated n1, n3 in"), "{line}");

        assert_eq!(untested_line(&[1, 2, 3].map(|node| run(node, true)), "only while you have quorum"), None);
    }

    #[test]
    fn an_expired_lease_is_tested_only_if_all_nodes_were_silent_together() {
        let run = |ends_with_freeze| RunOutcome { ends_with_freeze, ..RunOutcome::default() };

        assert_ne!(untested_line(&[run(false)], "expired lease"), None);
        assert_eq!(untested_line(&[run(true), run(false)], "expired lease"), None);
    }

    #[test]
    fn a_reboot_is_tested_only_if_one_was_quicker_than_the_failure_detection() {
        let run = |shortest_reboot| RunOutcome {
            shortest_reboot,
            detection_time: Some(ms(2_000)),
            ..RunOutcome::default()
        };

        let busy_run = RunOutcome { detection_time: Some(ms(9_000)), ..run(Some(ms(2_000))) };
        let line = untested_line(&[run(None), busy_run], "rebooted node").unwrap();
        assert!(line.contains("raise the stack's failure timeout"), "{line}");

        assert_eq!(untested_line(&[run(Some(ms(1_000))), run(None)], "rebooted node"), None);
    }

    #[test]
    fn a_chosen_mount_needs_all_its_requests() {
        let fault =
            make!(uo2cb_protocol::Fault { kind: FaultKind::Mount, probe: Some(MountProbe::BusyLeave) });
        let step = ScheduledFault { number: 1, fault, at: Duration::ZERO, duration: Duration::from_secs(1) };
        let requested = Requested { steps: Some(vec![step]), ..Requested::default() };

        let mut exercised = Exercised::default();
        for kind in [RequestKind::Join, RequestKind::Leave, RequestKind::BusyLeave] {
            assert_eq!(verdict(&exercised, &requested).result(), Outcome::Inconclusive);
            exercised.answered.insert((kind, 1));
        }
        assert_eq!(verdict(&exercised, &requested).result(), Outcome::Pass);
    }

    #[test]
    fn a_permanent_mount_needs_its_extra_request() {
        let fault =
            make!(uo2cb_protocol::Fault { kind: FaultKind::Mount, probe: Some(MountProbe::BusyLeave) });
        let step = ScheduledFault { number: 1, fault, at: Duration::ZERO, duration: PERMANENT };
        let requested = Requested { steps: Some(vec![step]), ..Requested::default() };

        let mut exercised = Exercised { has_checked_survivors: true, ..Exercised::default() };
        exercised.answered.insert((RequestKind::Join, 1));
        assert_eq!(verdict(&exercised, &requested).result(), Outcome::Inconclusive);
    }
}
