//! Judges the exits of stacks, by the rule `stack-exit`.
//!
//! The lab restarts its own stacks, so an exit of one is a violation only while its node is a member. Nothing restarts
//! a stack of `lab run --log`, so each of its crashes is a violation.

use std::collections::{BTreeMap, HashSet};
use std::os::unix::net::UnixStream;
use std::process::ExitStatus;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, bounded};
use rustix::process::Pid;
use uo2cb_control::peer_pid;
use uo2cb_fast_clock::unix_now;
use uo2cb_protocol::{StackRule, Violation, make};
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree::{descendants, to_pid};

use super::Supervisor;
use crate::crash::Crash;

#[derive(Default)]
pub(super) struct StackExits {
    /// The number of stacks, except those of `lab run` that have exited with 0. Such a command may have left a daemon,
    /// whose exit the lab cannot see.
    stacks: usize,
    /// The processes of `lab run --log` that have started stacks.
    reporters: Vec<ProcessHandle>,
    /// For each node, the last crash that an injected error has excused.
    excused: BTreeMap<u8, Crash>,
    /// Each is disconnected once the observer has judged an exit.
    undecided: Vec<Receiver<()>>,
}

impl StackExits {
    pub(super) fn add_stack(&mut self) {
        self.stacks += 1;
    }

    /// Adds a stack that `client` is starting.
    pub(super) fn add_reported_stack(&mut self, client: &UnixStream) {
        self.add_stack();
        let pid = peer_pid(client).and_then(to_pid);
        self.reporters.retain(|known| !known.has_exited(Duration::ZERO) && Some(known.pid()) != pid);
        self.reporters.extend(pid.and_then(|pid| ProcessHandle::open(pid).ok()?));
    }

    /// The processes of the stacks of `lab run --log`, on all nodes.
    pub(super) fn reported_processes(&self) -> HashSet<Pid> {
        let running = self.reporters.iter().filter(|reporter| !reporter.has_exited(Duration::ZERO));
        descendants(running.map(ProcessHandle::pid).collect())
    }

    /// The decision is awaited until the result is dropped.
    fn start_decision(&mut self) -> Sender<()> {
        self.undecided.retain(|decision| decision.try_recv().is_err_and(|error| error.is_empty()));
        let (deciding, decision) = bounded(0);
        self.undecided.push(decision);
        deciding
    }

    /// A verdict must not overtake a crash that has been reported. This waits for at most the observer's grace period.
    pub(super) fn await_decisions(&mut self) {
        for decision in self.undecided.drain(..) {
            let _ = decision.recv();
        }
    }

    pub(super) fn excused_crashes(&self) -> impl Iterator<Item = String> {
        self.excused.iter().map(|(node, crash)| format!("the stack on n{node} {crash} after a call fault"))
    }

    pub(super) fn untested(&self) -> Vec<String> {
        let excuse = |node| format!("the rule stack-exit on n{node}, whose stack exited after a call fault");
        let mut untested: Vec<_> = self.excused.keys().map(excuse).collect();
        if self.stacks == 0 {
            let how = "`lab up -- COMMAND` or `lab run --shared-namespaces --log`";
            untested.push(format!("the rule stack-exit, because no stack was started with {how}"));
        }
        untested
    }
}

impl Supervisor {
    /// Judges the exit of one of the lab's own stacks. `process` is the PID of the node. Returns a crash that violates no
    /// rule only because the node was no member.
    pub(super) fn judge_restarted_stack(
        &mut self,
        node: u8,
        process: u32,
        status: ExitStatus,
    ) -> Option<Crash> {
        let crash = Crash::of(status);
        if crash.is_some_and(|crash| self.excuse(node, crash)) {
            return None;
        }

        let deciding = self.stack_exits.start_decision();
        let was_member = self.observer.as_ref()?.stack_exited(node, process, deciding);
        crash.filter(|_| !was_member)
    }

    /// Judges the exit of a stack that `lab run` has started.
    pub(super) fn judge_reported_stack(&mut self, node: u8, process: u32, status: ExitStatus) {
        if status.success() {
            self.stack_exits.stacks = self.stack_exits.stacks.saturating_sub(1);
        }
        let Some(crash) = Crash::of(status) else { return };
        if self.excuse(node, crash) {
            return;
        }

        let Some(observer) = &self.observer else { return };
        let violation = make!(Violation {
            by: Some(format!("n{node}")),
            nodes: vec![format!("n{node}")],
            region: self.layout.first_region(),
            rule: StackRule::StackExit.to_string(),
            text: format!("the stack on n{node} {crash}"),
            time: unix_now(None).into(),
        });
        let deciding = self.stack_exits.start_decision();
        observer.if_node_survives(node, process, move |observer| {
            observer.record_violation(violation);
            drop(deciding);
        });
    }

    /// Returns whether an injected error explains the crash, and records that.
    fn excuse(&mut self, node: u8, crash: Crash) -> bool {
        let is_excused = crash.may_be_deliberate() && self.has_failed_a_call(node);
        if is_excused {
            self.stack_exits.excused.insert(node, crash);
        }
        is_excused
    }
}
