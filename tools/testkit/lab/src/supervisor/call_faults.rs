//! Remembers the call faults of `lab call-fault` that were never injected. A node loses its rules when they are
//! removed or when it goes down, so the supervisor asks for their counters before it allows either.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_control::Client;
use uo2cb_protocol::{CallFaultState, LabNodeState};
use uo2cb_sys::hang_detection::run_with_timeout;

use super::Supervisor;
use super::node::Incarnation;

/// A hung daemon must not block the supervisor.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_LOST_RULES: usize = 64;

#[derive(Default)]
pub(super) struct UnusedCallFaults {
    /// For each node, the rules that it had not injected at the last query.
    waiting: BTreeMap<u8, (Incarnation, Vec<CallFaultState>)>,
    /// Descriptions of unused rules that their nodes no longer have.
    lost: Vec<String>,
    /// For each node, the latest boot in which a rule has made a call fail.
    failed_calls: BTreeMap<u8, Incarnation>,
}

fn describe(node: u8, state: &CallFaultState) -> String {
    format!(
        "n{node}: the call fault {} was never injected (matching calls: {}); correct the rule, or wait for it with \
         `uo2cb lab call-fault {node} --wait`",
        state.rule, state.matched
    )
}

impl UnusedCallFaults {
    /// `current` lists all rules that the node has now.
    fn update(&mut self, incarnation: Incarnation, mut current: Vec<CallFaultState>) {
        let node = incarnation.0;
        if let Some((earlier, waiting)) = self.waiting.remove(&node) {
            for state in waiting {
                let still_exists = earlier == incarnation && current.iter().any(|now| now.rule == state.rule);
                if !still_exists && self.lost.len() < MAX_LOST_RULES {
                    self.lost.push(describe(node, &state));
                }
            }
        }

        // An errno begins with "E", unlike a delay or a hang.
        let is_error =
            |rule: &str| rule.rsplit('=').next().is_some_and(|effect| effect.starts_with(['E', 'e']));
        if current.iter().any(|state| state.injected > 0 && is_error(&state.rule)) {
            self.failed_calls.insert(node, incarnation);
        }

        current.retain(|state| state.injected == 0);
        if !current.is_empty() {
            self.waiting.insert(node, (incarnation, current));
        }
    }

    pub(super) fn descriptions(&self) -> Vec<String> {
        let mut all = self.lost.clone();
        for (node, (_, waiting)) in &self.waiting {
            all.extend(waiting.iter().map(|state| describe(*node, state)));
        }
        all
    }
}

impl Supervisor {
    /// Reads the counters of a node's rules, unless the node cannot answer.
    pub(super) fn query_call_faults(&mut self, num: u8) {
        let Some(node) = self.nodes.iter().find(|node| node.num == num && node.state == LabNodeState::Up)
        else {
            return;
        };
        let socket = self.lab_dir.control_socket(node.pid().unwrap_or_default());
        let query = move || Client::connect(&socket).ok()?.add_call_faults(&[]).ok();
        if let Some(Some(current)) = run_with_timeout(QUERY_TIMEOUT, query) {
            self.unused_call_faults.update(node.incarnation(), current);
        }
    }

    /// Whether a rule has made a call fail since the node booted.
    pub(super) fn has_failed_a_call(&mut self, num: u8) -> bool {
        self.refresh_call_faults(num);
        let boot = self.unused_call_faults.failed_calls.get(&num);
        self.nodes.iter().any(|node| Some(&node.incarnation()) == boot)
    }

    /// Like [`query_call_faults`](Self::query_call_faults), but costs nothing unless a rule is waiting.
    pub(super) fn refresh_call_faults(&mut self, num: u8) {
        if self.unused_call_faults.waiting.contains_key(&num) {
            self.query_call_faults(num);
        }
    }
}
