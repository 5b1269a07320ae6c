//! Gives a stack that has been restarted or resumed the time to act.
//!
//! Such a fault leaves all symlinks in place, so the cluster looks recovered before the stack has done anything.

use std::time::{Duration, Instant};

use uo2cb_lab::rpc::StackPhase;
use uo2cb_protocol::FaultKind;

use super::{Abort, Runner};
use crate::stack::generating::trial_timing::reaction_time;

/// The time that a stack still has to react to a fault.
pub(super) struct Reaction {
    /// The PID of the node's process.
    incarnation: u32,
    /// The numbers of the faults that have terminated the stack. Empty if it was only suspended.
    restarts: Vec<usize>,
    running_since: Option<Instant>,
}

impl Runner<'_> {
    /// Call this when the fault with this number has terminated the stack on a node.
    pub(super) fn expect_restart(&mut self, num: u8, number: usize) {
        match self.expect_reaction(num) {
            Some(reaction) => reaction.restarts.push(number),
            None => {
                self.outcome.unfinished_restarts.insert(number);
            }
        }
    }

    /// Call this when a fault that has suspended the stack on a node has ended.
    pub(super) fn expect_reaction_after_hang(&mut self, num: u8) {
        if !self.has_active_fault(num, &FaultKind::HangStack) && !self.is_stalling(num) {
            self.expect_reaction(num);
        }
    }

    /// Starts the time of the stack on a node anew.
    fn expect_reaction(&mut self, num: u8) -> Option<&mut Reaction> {
        let incarnation = *self.snapshot.running.get(&num)?;
        let pending = &mut self.nodes.get_mut(&num)?.reaction;
        let earlier = pending.take().filter(|reaction| reaction.incarnation == incarnation);
        let restarts = earlier.map(|reaction| reaction.restarts).unwrap_or_default();
        Some(pending.insert(Reaction { incarnation, restarts, running_since: None }))
    }

    /// Call this when the check itself takes a node down. In contrast, a fence is a reaction of the cluster.
    pub(super) fn expect_node_exit(&mut self, num: u8) {
        let Some(node) = self.nodes.get_mut(&num) else { return };
        node.mounts.expect_node_exit();
        if let Some(reaction) = node.reaction.take() {
            self.outcome.unfinished_restarts.extend(reaction.restarts);
        }
    }

    pub(super) fn supervise_reactions(&mut self) {
        let now = Instant::now();
        let (restart_limit, resume_limit) = (self.restart_limit(), self.check.detection_time());

        for num in 1..=self.check.config.nodes {
            let is_suspended = self.is_suspended(num);
            let is_running = self.stack_phase(num) == StackPhase::Running;
            let Some(node) = self.nodes.get_mut(&num) else { continue };
            let Some(reaction) = &mut node.reaction else { continue };
            if is_suspended {
                reaction.running_since = None;
            } else if is_running {
                reaction.running_since.get_or_insert(now);
            }

            let limit = if reaction.restarts.is_empty() { resume_limit } else { restart_limit };
            let has_had_time = reaction.running_since.is_some_and(|since| now >= since + limit);
            if has_had_time || self.snapshot.running.get(&num) != Some(&reaction.incarnation) {
                node.reaction = None;
            }
        }
    }

    /// The time in which the stack has started and joined, and then the time in which it acts on a failure.
    fn restart_limit(&self) -> Duration {
        self.timed.joins().join_time + reaction_time(self.check.detection_time())
    }

    fn is_suspended(&self, num: u8) -> bool {
        self.has_active_fault(num, &FaultKind::Pause)
            || self.has_active_fault(num, &FaultKind::HangStack)
            || self.is_stalling(num)
    }

    /// A suspended stack is not awaited, because its fault may be permanent.
    pub(super) fn has_pending_reactions(&self) -> bool {
        self.nodes.iter().any(|(num, node)| node.reaction.is_some() && !self.is_suspended(*num))
    }

    pub(super) fn await_reactions(&mut self) -> Result<(), Abort> {
        self.start_phase("a restarted or resumed stack to act", self.restart_limit());
        self.run_until(|runner| !runner.has_pending_reactions())
    }
}
