//! Follows the faults at [actions](uo2cb_lab::actions), which the supervisor applies, and ends the holds that wait for
//! the peers to rejoin.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::actions::is_interruption;
use uo2cb_lab::client::send_request;
use uo2cb_lab::rpc::{Hit, LabRequest, ScheduledFault, hold_time};
use uo2cb_protocol::FaultKind;
use uo2cb_sys::error::CommandError;

use super::Runner;

#[derive(Default)]
pub(super) struct ActionFaults {
    /// By how much a fault may hold its caller longer than planned, by number. The entry goes when the hold is ended.
    extensions: BTreeMap<usize, Duration>,
    /// The holds that the check has ended, until the supervisor reports their exact length.
    ending: BTreeSet<usize>,
}

impl ActionFaults {
    /// Lets the fault with this number hold its caller up to `extension` longer than planned.
    pub(super) fn extend_hold(&mut self, number: usize, extension: Duration) {
        self.extensions.insert(number, extension);
    }

    pub(super) fn is_extended(&self, number: usize) -> bool {
        self.extensions.contains_key(&number)
    }

    /// The step with the longest hold that it can have.
    pub(super) fn extended(&self, step: &ScheduledFault) -> ScheduledFault {
        let mut step = step.clone();
        if let (Some(ms), Some(extension)) = (&mut step.fault.ms, self.extensions.get(&step.number)) {
            *ms += extension.as_millis() as u64;
        }
        step
    }
}

impl<'a> Runner<'a> {
    fn hits(&self) -> impl Iterator<Item = (&'a ScheduledFault, Hit)> {
        let faults =
            self.snapshot.injected.iter().filter_map(|fault| Some((self.run.step(fault.number)?, fault)));
        faults.flat_map(|(step, fault)| fault.hits.iter().map(move |hit| (step, *hit)))
    }

    /// The hits whose effect lasts.
    fn holds(&self) -> impl Iterator<Item = (&'a ScheduledFault, Hit)> {
        self.hits().filter(|(_, hit)| hit.ended.is_none())
    }

    pub(super) fn is_holding(&self) -> bool {
        self.holds().next().is_some()
    }

    pub(super) fn is_stalling(&self, node: u8) -> bool {
        self.holds().any(|(step, hit)| hit.node == node && step.fault.kind == FaultKind::StallAtCall)
    }

    /// The number of interruptions that have hit and ended.
    pub(super) fn finished_interruptions(&self) -> usize {
        self.hits().filter(|(step, hit)| hit.ended.is_some() && is_interruption(&step.fault)).count()
    }

    /// Handles a hit that is new, or has changed from `before`.
    pub(super) fn handle_hit(&mut self, step: &ScheduledFault, hit: Hit, before: Option<&Hit>) {
        if before.is_none() {
            self.count_effect(step.number, hit.time.unix());
            match step.fault.kind {
                FaultKind::CrashAtCall => self.expect_node_exit(hit.node),
                FaultKind::KillStackAtCall => self.expect_restart(hit.node, step.number),
                _ => {}
            }
        }

        let Some(ended) = hit.ended.filter(|ended| *ended > hit.time) else { return };
        let ActionFaults { extensions, ending } = &mut self.action_faults;
        if extensions.remove(&step.number).is_some() || ending.remove(&step.number) {
            self.record_hold_time(step, ended.unix().saturating_sub(hit.time.unix()));
        }
        self.deadlines.restart_idle_time();
        self.expect_reaction_after_hang(hit.node);
    }

    fn record_hold_time(&mut self, step: &ScheduledFault, time: Duration) {
        if let Some(recorded) = self.outcome.step_mut(step.number) {
            recorded.fault.ms = step.fault.ms.max(Some(time.as_millis() as u64));
        }
    }

    /// Ends the extended holds whose planned time is over, once the peers have had the chance to rejoin.
    pub(super) fn end_extended_holds(&mut self) -> Result<(), CommandError> {
        let now = Instant::now();
        self.end_holds(|runner, step, hit| {
            let mut peers = runner.nodes.keys().filter(|node| **node != hit.node);
            unix_now(None) >= hit.time.unix() + hold_time(&step.fault)
                && peers.all(|peer| runner.timed.joins().has_had_chance_to_join(*peer, now))
        })
    }

    /// The supervisor adds an extended hold to the journal only at its end.
    pub(super) fn end_unfinished_holds(&mut self) -> Result<(), CommandError> {
        self.end_holds(|_, _, _| true)
    }

    fn end_holds(
        &mut self,
        is_over: impl Fn(&Self, &ScheduledFault, Hit) -> bool,
    ) -> Result<(), CommandError> {
        for (step, hit) in Vec::from_iter(self.holds()) {
            if self.action_faults.is_extended(step.number) && is_over(self, step, hit) {
                self.action_faults.extensions.remove(&step.number);
                self.action_faults.ending.insert(step.number);
                self.record_hold_time(step, unix_now(None).saturating_sub(hit.time.unix()));
                send_request(&self.lab_dir, LabRequest::EndFault { number: step.number })?;
            }
        }
        Ok(())
    }
}
