//! The loop in which a run waits. It lets each part do its work, and receives the supervisor's snapshots.

use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uo2cb_fast_clock::unix_now;
use uo2cb_lab::client::{Subscription, send_request};
use uo2cb_lab::rpc::{InjectedFault, LabRequest, LabSnapshot, StackPhase};
use uo2cb_protocol::{FaultKind, StackRule, Violation, make};
use uo2cb_sys::error::CommandError;

use super::{Abort, Runner};
use crate::stack::running::crash_loop_detector::Exits;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a run continues after a violation, so that the logs show its consequences.
const POST_VIOLATION_TIME: Duration = Duration::from_secs(1);
/// Replaces `POST_VIOLATION_TIME` for VM nodes, whose file systems need more time to react.
const VM_POST_VIOLATION_TIME: Duration = Duration::from_secs(20);

pub(super) struct EventLoop {
    /// Delivers snapshots of the lab state.
    subscription: Subscription,
    /// A duplicate of the subscription's socket, for poll(2).
    socket: UnixStream,
    /// The violations that the check itself has found. They are added to those of each snapshot.
    own_violations: Vec<Violation>,
}

impl EventLoop {
    pub(super) fn new(subscription: Subscription) -> Result<Self, CommandError> {
        Ok(Self { socket: subscription.stream()?, subscription, own_violations: Vec::new() })
    }
}

impl Runner<'_> {
    /// Runs the event loop until `done` returns true. After a violation, continues briefly and returns
    /// [`Abort::Violation`].
    pub(super) fn run_until(&mut self, done: impl Fn(&Self) -> bool) -> Result<(), Abort> {
        let post_violation_time =
            if self.check.config.vm { VM_POST_VIOLATION_TIME } else { POST_VIOLATION_TIME };
        let mut deadline = None;
        loop {
            self.check_phase()?;
            self.supervise()?;

            let now = Instant::now();
            if !self.outcome.violations.is_empty() {
                if now >= *deadline.get_or_insert(now + post_violation_time) {
                    return Err(Abort::Violation);
                }
            } else if let Some(error) = self.lab_error() {
                return Err(Abort::Error(error));
            } else if self.freeze_watch.has_lost_a_survivor(&self.snapshot) {
                return Err(Abort::LateFence);
            } else if done(self) {
                return Ok(());
            }

            self.wait(deadline)?;
        }
    }

    /// Lets each part do the work that is due.
    fn supervise(&mut self) -> Result<(), CommandError> {
        self.watch_joins();
        self.end_extended_holds()?;
        self.supervise_timed_steps()?;
        self.ensure_consumers()?;
        self.supervise_reactions();
        self.supervise_mounts()?;
        self.record_slow_faults()?;
        self.check_rejoins()?;
        self.check_first_fence()?;
        self.check_fence_loops()?;
        self.check_isolations()?;
        self.end_hopeless_wait()
    }

    /// A problem that makes the run inconclusive.
    fn lab_error(&self) -> Option<CommandError> {
        if let Some(gap) = self.snapshot.observation_gaps.first() {
            let nodes = gap.nodes.join(", ");
            let why = format!("the check missed events on {nodes}; the host may be overloaded");
            return Some(CommandError::new(why));
        }
        if let Some(why) = self.snapshot.service_exit.as_ref().or(self.snapshot.misnamed_node.as_ref()) {
            return Some(CommandError::new(why));
        }
        let exec_error = self.snapshot.exec_error.as_ref().filter(|_| !self.outcome.started);
        exec_error.or(self.snapshot.own_error.as_ref()).map(CommandError::new)
    }

    /// Sleeps until a part has work to do, or until `deadline`.
    pub(super) fn wait(&mut self, deadline: Option<Instant>) -> Result<(), CommandError> {
        let timeout = self.poll_timeout(deadline);

        let helpers = self.nodes.values().filter_map(|node| node.mounts.helper());
        let mut fds: Vec<_> = helpers.map(|helper| PollFd::new(helper, PollFlags::IN)).collect();
        fds.push(PollFd::new(&self.events.socket, PollFlags::IN));

        // `EINTR` is harmless because the caller polls again.
        let _ = poll(&mut fds, Timespec::try_from(timeout).ok().as_ref());
        let has_update = fds.pop().is_some_and(|socket| !socket.revents().is_empty());
        drop(fds);

        if has_update {
            self.receive_snapshots()?;
        }
        Ok(())
    }

    fn poll_timeout(&self, deadline: Option<Instant>) -> Duration {
        let due = self.nodes.values().map(|node| node.mounts.next_retry()).chain([deadline]).flatten().min();

        due.map_or(POLL_INTERVAL, |due| due.saturating_duration_since(Instant::now()).min(POLL_INTERVAL))
    }

    /// Reads the waiting snapshots, and applies the newest one.
    fn receive_snapshots(&mut self) -> Result<(), CommandError> {
        let mut newest = None;
        while let Some(snapshot) = self.events.subscription.next(Duration::from_millis(1))? {
            newest = Some(snapshot);
        }

        // Check for cancellation before applying the snapshot. Ctrl-C also reaches the stacks, so the
        // snapshot may contain violations that the signal caused.
        self.cancel.check()?;
        if let Some(snapshot) = newest {
            self.apply_snapshot(snapshot)?;
        }
        Ok(())
    }

    /// Records a new snapshot, and reacts to its changes.
    fn apply_snapshot(&mut self, snapshot: LabSnapshot) -> Result<(), CommandError> {
        let old = &self.snapshot;
        let has_lost_a_node = old.running.iter().any(|(node, pid)| snapshot.running.get(node) != Some(pid));
        if has_lost_a_node && snapshot.fences.is_empty() {
            self.fence_watch.end();
        }
        if (&old.running, old.links, old.unlinks) != (&snapshot.running, snapshot.links, snapshot.unlinks) {
            self.record_progress();
        }

        let previous = std::mem::replace(&mut self.snapshot, snapshot);
        let is_enforced =
            |violation: &&Violation| !self.check.config.ignored_rules.contains(&violation.stack_rule());
        self.outcome.violations = self.snapshot.violations.iter().filter(is_enforced).cloned().collect();
        self.outcome.violations.extend(self.events.own_violations.iter().cloned());
        self.outcome.violations.sort_by_key(|violation| violation.time);
        self.outcome.fences.clone_from(&self.snapshot.fences);
        self.outcome.fence_requests.clone_from(&self.snapshot.fence_requests);

        self.apply_stack_changes(&previous);
        self.apply_fault_changes(&previous)
    }

    /// The phase of the stack in the node's current boot.
    pub(super) fn stack_phase(&self, num: u8) -> StackPhase {
        let boot = self.snapshot.running.get(&num).copied();
        self.snapshot
            .stacks
            .get(&num)
            .filter(|stack| stack.boot == boot)
            .map_or(StackPhase::Absent, |stack| stack.phase)
    }

    /// Handles the stacks that have exited since the `previous` snapshot.
    fn apply_stack_changes(&mut self, previous: &LabSnapshot) {
        for (num, stack) in &self.snapshot.stacks {
            let before = previous.stacks.get(num).cloned().unwrap_or_default();
            // A helper could wait forever for an answer from the old stack.
            if let Some(node) = self.nodes.get_mut(num).filter(|_| stack.ends > before.ends) {
                node.mounts.abort_requests();
            }

            for _ in before.exits..stack.exits {
                self.goal_wait.record_stack_exit(*num, Instant::now());
            }
            self.outcome.exits.extend(Exits::of(stack).map(|exits| (*num, exits)));
        }
    }

    /// Handles the faults that have started, hit or healed since the `previous` snapshot.
    fn apply_fault_changes(&mut self, previous: &LabSnapshot) -> Result<(), CommandError> {
        let injected = self.snapshot.injected.clone();
        for fault in &injected {
            let InjectedFault { number, time, healed, skipped, effective, hits } = fault;
            if *skipped {
                continue;
            }
            let Some(step) = self.run.step(*number) else { continue };

            let before = previous.injected.iter().find(|before| before.number == *number);
            if before.is_none() {
                self.inject(step);
            }
            if *effective && before.is_none_or(|before| !before.effective) {
                self.record_effect(*number, time.unix())?;
                if let (FaultKind::KillStack | FaultKind::TermStack, Some(num)) =
                    (&step.fault.kind, step.fault.target.node)
                {
                    self.expect_restart(num, *number);
                }
            }

            for (index, hit) in hits.iter().enumerate() {
                let earlier = before.and_then(|before| before.hits.get(index));
                if earlier != Some(hit) {
                    self.handle_hit(step, *hit, earlier);
                }
            }

            if *healed && before.is_none_or(|before| !before.healed) {
                self.heal(step)?;
            }
        }
        Ok(())
    }

    pub(super) fn report_violation(
        &mut self,
        rule: StackRule,
        num: u8,
        region: &str,
        text: String,
    ) -> Result<(), CommandError> {
        let node = format!("n{num}");
        self.record_violation(make!(Violation {
            by: Some(node.clone()),
            nodes: vec![node],
            region: region.to_owned(),
            rule: rule.to_string(),
            text,
            time: unix_now(None).into(),
        }))
    }

    /// Adds a violation that the supervisor cannot detect to the outcome and the journal.
    pub(super) fn record_violation(&mut self, violation: Violation) -> Result<(), CommandError> {
        if self.check.config.ignored_rules.contains(&violation.stack_rule()) {
            return Ok(());
        }

        self.events.own_violations.push(violation.clone());
        self.outcome.violations.push(violation.clone());
        send_request(&self.lab_dir, LabRequest::RecordViolation { violation }).map(drop)
    }
}
