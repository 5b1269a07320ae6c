//! Applies the rule `stack-exit` to the stacks that `lab run` reports.

use std::collections::BTreeSet;

use crossbeam_channel::{Receiver, bounded};
use uo2cb_fast_clock::unix_now;
use uo2cb_protocol::{StackRule, Violation, make};

use super::Supervisor;

#[derive(Default)]
pub(super) struct Stacks {
    /// The number of stacks, except those that have exited with 0. Such a command may have left a daemon, whose exit
    /// the lab cannot see.
    count: usize,
    /// The nodes whose stack has crashed after an injected error.
    excused: BTreeSet<u8>,
    /// Each is disconnected once the observer has judged a crash.
    undecided: Vec<Receiver<()>>,
}

impl Stacks {
    pub(super) fn add(&mut self) {
        self.count += 1;
    }

    /// A verdict must not overtake a crash that has been reported. This waits for at most the observer's grace period.
    pub(super) fn await_decisions(&mut self) {
        for decision in self.undecided.drain(..) {
            let _ = decision.recv();
        }
    }

    pub(super) fn untested(&self) -> Vec<String> {
        let excuse = |node| format!("the rule stack-exit on n{node}, whose stack exited after a call fault");
        let mut untested: Vec<_> = self.excused.iter().map(excuse).collect();
        if self.count == 0 {
            let how = "`lab run --shared-namespaces --log`";
            untested.push(format!("the rule stack-exit, because no stack was started with {how}"));
        }
        untested
    }
}

impl Supervisor {
    pub(super) fn handle_stack_end(&mut self, node: u8, process: u32, crash: Option<String>) {
        let Some(crash) = crash else {
            self.stacks.count = self.stacks.count.saturating_sub(1);
            return;
        };
        if self.has_failed_a_call(node) {
            self.stacks.excused.insert(node);
            return;
        }

        let Some(observer) = &self.observer else { return };
        let violation = make!(Violation {
            by: Some(format!("n{node}")),
            nodes: vec![format!("n{node}")],
            region: self
                .layout
                .describe()
                .regions
                .first()
                .map(|region| region.name.clone())
                .unwrap_or_default(),
            rule: StackRule::StackExit.to_string(),
            text: format!("the stack on n{node} {crash}"),
            time: unix_now(None).into(),
        });
        let (deciding, decision) = bounded(0);
        self.stacks.undecided.push(decision);
        observer.if_node_survives(node, process, move |observer| {
            observer.record_violation(violation);
            drop(deciding);
        });
    }
}
