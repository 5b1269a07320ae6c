//! Compares what a stack check was asked to do with the histories of its runs, and turns the difference into
//! evidence for the verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use uo2cb_lab::rpc::ScheduledFault;
use uo2cb_protocol::verdict::Evidence;
use uo2cb_protocol::{FaultKind, Latency, MountProbe, make};

use super::fault_type::FaultType;
use super::outcome::{RequestKind, RunOutcome};
use super::schedule::PERMANENT;
use super::schedule_file::format_step;

/// What must happen for a guideline to be tested.
enum Needs {
    /// One type of fault from each list.
    Faults(&'static [&'static [FaultType]]),
    BusyLeave,
    Survivors,
    /// Every run tests the guideline.
    Nothing,
    /// The check cannot cause this.
    Impossible(&'static str),
}

/// The design guidelines of docs/writing-a-stack.md.
const GUIDELINES: [(&str, Needs); 14] = {
    use FaultType::*;
    use Needs::{BusyLeave, Faults, Impossible, Nothing, Survivors};
    [
        ("Remove a node only after it has left or been fenced", Faults(&[&[FenceFails], &[FenceSlow]])),
        ("Verify stop notifications", Faults(&[&[TermStack]])),
        ("Remove other nodes only while you have quorum", Faults(&[&[Cut, CutIn, CutGroups]])),
        ("Mark a rebooted node as down, then as up", Faults(&[&[Kill], &[KillStack, TermStack]])),
        ("Link a node everywhere before it mounts", Faults(&[&[SlowCall, Slow]])),
        ("Check that a region is unused before removing its symlinks", BusyLeave),
        ("Fence the node if it loses its membership while mounted", Faults(&[&[TermStack], &[KillStack]])),
        ("Keep existing symlinks when the stack restarts", Faults(&[&[KillStack, TermStack]])),
        (
            "Make operations idempotent, and reconcile periodically",
            Faults(&[&[Loss, Cut], &[FenceMisreports]]),
        ),
        ("Continue without a dead node", Survivors),
        ("Monitor your own agent", Impossible("only the whole stack is paused")),
        ("Fence the node if its tree disappears", Impossible("the tree exits only with its node")),
        ("Use absolute symlink targets", Nothing),
        ("Identify nodes by name", Impossible("the check does not renumber the nodes")),
    ]
};

/// What the user has asked for.
#[derive(Default)]
pub(super) struct Requested {
    /// The steps of `--only-faults` or `--replay`. `None` if the schedules are random.
    pub(super) steps: Option<Vec<ScheduledFault>>,
    /// The types from which random faults are drawn.
    pub(super) types: Vec<FaultType>,
    /// Whether the user has chosen `types`.
    pub(super) has_chosen_types: bool,
    pub(super) has_workload: bool,
}

/// What took effect in at least one run.
#[derive(Default)]
pub(super) struct Exercised {
    types: BTreeSet<FaultType>,
    /// The numbers of the faults.
    faults: BTreeSet<usize>,
    /// The requests that got the right answer or met a crash, each with the number of its step.
    answered: BTreeSet<(RequestKind, usize)>,
    /// The latency of each answered request, unless it was trivial.
    latencies: Vec<(RequestKind, Duration)>,
    has_checked_survivors: bool,
}

impl Exercised {
    pub(super) fn add(&mut self, outcome: &RunOutcome) {
        for step in outcome.real_faults() {
            self.types.extend(FaultType::of(&step.fault));
            self.faults.insert(step.number);
        }
        for request in &outcome.requests {
            if request.latency.is_some() || request.is_interrupted {
                self.answered.insert((request.kind, request.step));
            }
            if let Some(latency) = request.latency.filter(|_| !request.is_trivial) {
                self.latencies.push((request.kind, latency));
            }
        }
        self.has_checked_survivors |= outcome.has_checked_survivors;
    }

    pub(super) fn count(&self, kind: RequestKind) -> usize {
        self.latencies.iter().filter(|request| request.0 == kind).count()
    }

    pub(super) fn latency(&self, kind: RequestKind) -> Option<Latency> {
        let requests = self.latencies.iter().filter(|request| request.0 == kind);
        let mut times: Vec<_> = requests.map(|(_, latency)| latency.as_millis() as u64).collect();
        times.sort_unstable();
        Some(make!(Latency { max_ms: *times.last()?, median_ms: times[times.len() / 2] }))
    }

    fn has_completed(&self, step: &ScheduledFault) -> bool {
        if step.fault.kind != FaultKind::Mount {
            return self.faults.contains(&step.number);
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
    pub(super) fn require(&self, requested: &Requested, evidence: &mut Evidence) {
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
                "none of the faults in --faults had an effect; use more --runs or another --seed".into()
            });
        }
    }

    /// Records the types of fault and the guidelines about which the result says nothing.
    pub(super) fn list_untested(&self, requested: &Requested, evidence: &mut Evidence) {
        if requested.steps.is_some() {
            if requested.has_workload && self.count(RequestKind::Leave) == 0 {
                evidence.not_tested("leaves, because the schedule has none");
            }
            return evidence.not_tested("the guidelines in general, because only one schedule was run");
        }

        let unused: Vec<_> =
            requested.types.iter().filter(|kind| !self.types.contains(kind)).copied().collect();
        if !unused.is_empty() {
            evidence.not_tested(format!("faults that had no effect: {}", names(&unused, ", ")));
        }
        for (guideline, needs) in &GUIDELINES {
            if let Some(why) = self.lack(needs) {
                evidence.not_tested(format!("guideline \"{guideline}\" ({why})"));
            }
        }
    }

    fn lack(&self, needs: &Needs) -> Option<String> {
        match needs {
            Needs::Faults(lists) => {
                let missing = lists.iter().find(|list| !list.iter().any(|kind| self.types.contains(kind)))?;
                Some(format!("needs the fault {}", names(missing, " or ")))
            }
            Needs::BusyLeave if self.count(RequestKind::BusyLeave) == 0 => {
                Some("needs --regions, and a leave of a region in use".into())
            }
            Needs::Survivors if !self.has_checked_survivors => Some("the survivors were not checked".into()),
            Needs::Impossible(why) => Some((*why).into()),
            Needs::BusyLeave | Needs::Survivors | Needs::Nothing => None,
        }
    }
}

pub(super) fn probe_request(probe: &MountProbe) -> RequestKind {
    if *probe == MountProbe::RepeatedJoin { RequestKind::RepeatedJoin } else { RequestKind::BusyLeave }
}

fn names(types: &[FaultType], separator: &str) -> String {
    types.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use uo2cb_protocol::verdict::{Outcome, Verdict};

    use super::*;

    fn verdict(exercised: &Exercised, requested: &Requested) -> Verdict {
        let mut evidence = Evidence::default();
        evidence.observe("runs");
        exercised.require(requested, &mut evidence);
        exercised.list_untested(requested, &mut evidence);
        evidence.verdict("")
    }

    #[test]
    fn the_guidelines_are_those_of_the_manual() {
        let manual = include_str!("../../../../../docs/writing-a-stack.md");
        let section = manual.split("\n## ").find(|section| section.starts_with("Design guidelines")).unwrap();
        let headings: Vec<_> = section.lines().filter_map(|line| line.strip_prefix("### ")).collect();
        assert_eq!(headings, GUIDELINES.map(|(name, _)| name));
    }

    #[test]
    fn a_workload_without_a_leave_and_chosen_faults_without_effect_do_not_pass() {
        let requested = Requested {
            types: vec![FaultType::Kill],
            has_chosen_types: true,
            has_workload: true,
            steps: None,
        };
        let mut exercised = Exercised::default();
        exercised.latencies.push((RequestKind::Join, Duration::ZERO));
        assert_eq!(verdict(&exercised, &requested).missing().len(), 2);

        exercised.latencies.push((RequestKind::Leave, Duration::ZERO));
        exercised.types.insert(FaultType::Kill);
        let verdict = verdict(&exercised, &requested);
        assert_eq!((verdict.result(), verdict.untested().len()), (Outcome::Pass, GUIDELINES.len() - 1));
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
