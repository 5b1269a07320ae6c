//! Starts and ends the steps that [wait for states](crate::stack::generating::trial_timing), and records the times that occurred.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use uo2cb_lab::client::send_request;
use uo2cb_lab::rpc::{LabRequest, ScheduledFault};
use uo2cb_protocol::FaultKind;
use uo2cb_sys::error::CommandError;

use super::Runner;
use crate::stack::generating::trial_timing::{JoinWatch, Timing};
use crate::stack::schedule::{PERMANENT, end_of, is_disturbance};

#[derive(Default)]
pub(super) struct TimedSteps {
    stage: StageProgress,
    joins: JoinWatch,
}

impl TimedSteps {
    pub(super) fn joins(&self) -> &JoinWatch {
        &self.joins
    }
}

/// The progress of the current [stage](crate::stack::schedule::Stage). Times count from its start.
#[derive(Default)]
struct StageProgress {
    /// The start of the stage, counted from the start of the run.
    start: Duration,
    /// The earliest end of the stage.
    end: Duration,
    /// When each subject has hit, by number.
    hits: BTreeMap<usize, Duration>,
    /// The steps that the check has yet to start or end.
    waiting: Vec<ScheduledFault>,
    /// The numbers of the steps that the supervisor has received.
    sent: Vec<usize>,
    /// By how much earlier stages have postponed this one in the saved schedule.
    offset: Duration,
    /// By how much this stage has postponed its steps.
    delay: Duration,
}

impl Runner<'_> {
    /// The subject and the timing of a step. Its times are fixed if `--only-faults` has omitted the subject.
    fn timing(&self, step: &ScheduledFault) -> Option<(usize, Timing)> {
        let timing = self.run.timings.get(&step.number).copied();
        timing.filter(|(subject, _)| self.run.steps.iter().any(|step| step.number == *subject))
    }

    /// Whether a fault may keep a live node silent for longer than planned.
    ///
    /// A stack that waits instead of fencing relies on `--detection-time` to limit how long a live node is silent.
    fn may_extend_silence(&self) -> bool {
        !self.check.has_chosen_detection_time
            || self.snapshot.fences.iter().any(|fence| fence.by != fence.node)
    }

    /// By how much a fault at an action may hold its caller longer than planned.
    fn hold_extension(&self, step: &ScheduledFault) -> Option<Duration> {
        let is_timed = matches!(self.timing(step), Some((_, Timing::HoldsUntilRejoin)));
        let is_allowed = step.fault.kind != FaultKind::StallAtCall || self.may_extend_silence();
        (is_timed && is_allowed).then(|| self.check.detection_time() + self.timed.joins.join_limit())
    }

    /// Sends the steps to the supervisor, except those that wait for the hit. The stage lasts at least `idle_time`.
    pub(super) fn start_stage(
        &mut self,
        steps: Vec<ScheduledFault>,
        idle_time: Duration,
    ) -> Result<(), CommandError> {
        self.timed.stage.start = self.start_time.elapsed();
        self.timed.stage.end = idle_time;

        let mut faults = Vec::new();
        for step in steps {
            if let Some(extension) = self.hold_extension(&step) {
                self.action_faults.extend_hold(step.number, extension);
            }

            match self.timing(&step) {
                Some((_, Timing::StartsAfterHit)) => self.timed.stage.waiting.push(step),
                Some((_, Timing::EndsAfterHit(_) | Timing::EndsAfterRestart(_))) => {
                    faults.push(ScheduledFault { duration: PERMANENT, ..step.clone() });
                    self.timed.stage.waiting.push(step);
                }
                _ => faults.push(self.action_faults.extended(&step)),
            }
        }
        self.send_steps(faults, Duration::ZERO)
    }

    fn send_steps(&mut self, faults: Vec<ScheduledFault>, now: Duration) -> Result<(), CommandError> {
        for step in &faults {
            self.timed.stage.sent.push(step.number);
            self.timed.stage.end = self.timed.stage.end.max(now + end_of(step));
        }

        let extended = faults.iter().filter(|step| self.action_faults.is_extended(step.number));
        let min_holds_ms =
            extended.filter_map(|step| Some((step.number, self.run.step(step.number)?.fault.ms?))).collect();
        send_request(&self.lab_dir, LabRequest::Schedule { faults, min_holds_ms }).map(drop)
    }

    /// Whether all steps that were sent have started, and those that end have ended. A step that the check ends
    /// was sent as permanent, but is awaited, because `active_steps` returns the planned steps.
    pub(super) fn have_steps_ended(&self) -> bool {
        let has_started = |number: &usize| self.snapshot.injected.iter().any(|one| one.number == *number);
        self.timed.stage.sent.iter().all(has_started)
            && self.active_steps().iter().all(|one| one.duration == PERMANENT)
            && self.start_time.elapsed() >= self.timed.stage.start + self.timed.stage.end
    }

    pub(super) fn end_stage(&mut self) {
        let offset = self.timed.stage.offset + self.timed.stage.delay;
        self.timed.stage = StageProgress { offset, ..StageProgress::default() };
    }

    pub(super) fn watch_joins(&mut self) {
        let disturbs = |step: &&ScheduledFault| is_disturbance(&step.fault) && step.fault.call.is_none();
        let is_disturbed = self.snapshot.running.len() < self.nodes.len()
            || self.is_holding()
            || self.active_steps().iter().any(disturbs);
        self.timed.joins.observe(&self.snapshot, is_disturbed, Instant::now());
    }

    /// Records the hits of the subjects, and schedules or ends the steps that wait for them.
    pub(super) fn supervise_timed_steps(&mut self) -> Result<(), CommandError> {
        let now = self.start_time.elapsed() - self.timed.stage.start;
        let extension =
            if self.may_extend_silence() { self.timed.joins.join_limit() } else { Duration::ZERO };

        for step in std::mem::take(&mut self.timed.stage.waiting) {
            let Some((subject, timing)) = self.timing(&step) else { continue };
            if self.has_had_effect(subject) {
                self.timed.stage.hits.entry(subject).or_insert(now);
            }
            let hit = self.timed.stage.hits.get(&subject).copied();

            let is_done = match timing.due(&step, hit, self.timed.joins.join_time, extension) {
                Some(due) if timing == Timing::StartsAfterHit => {
                    self.timed.stage.delay = due - step.at;
                    self.send_steps(
                        vec![ScheduledFault { at: due.saturating_sub(now), ..step.clone() }],
                        now,
                    )?;
                    true
                }
                Some(due) => self.end_when_due(&step, due, now)?,
                None => false,
            };
            if !is_done {
                self.timed.stage.waiting.push(step);
            }
        }
        Ok(())
    }

    /// Returns whether the step has ended. It is recorded as lasting until `due` even if a fence or a violation comes
    /// first, because they may come a little later in a replay.
    fn end_when_due(
        &mut self,
        step: &ScheduledFault,
        due: Duration,
        now: Duration,
    ) -> Result<bool, CommandError> {
        let duration = due.saturating_sub(step.at);
        if let Some(recorded) = self.outcome.step_mut(step.number) {
            recorded.duration = duration;
        }

        let Some(injected) = self.snapshot.injected.iter().find(|one| one.number == step.number) else {
            return Ok(false);
        };
        if injected.healed || now < due {
            return Ok(injected.healed);
        }
        self.timed.stage.end = self.timed.stage.end.max(end_of(&ScheduledFault { duration, ..step.clone() }));
        send_request(&self.lab_dir, LabRequest::EndFault { number: step.number })?;
        Ok(true)
    }

    /// The start time of a step of the current stage in the saved schedule.
    pub(super) fn saved_start(&self, step: &ScheduledFault) -> Duration {
        let is_postponed = matches!(self.timing(step), Some((_, Timing::StartsAfterHit)));
        step.at + self.timed.stage.offset + if is_postponed { self.timed.stage.delay } else { Duration::ZERO }
    }
}
