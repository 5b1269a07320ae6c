//! Adds the faults of `lab fault` to the schedule.

use std::os::unix::net::UnixStream;

use uo2cb_process::json_server::reply;
use uo2cb_protocol::{Fault, FaultKind, host_name};

use super::requests::to_response;
use super::{Supervisor, find_node};
use crate::rpc::{FIRST_MANUAL_FAULT, LabAnswer, ScheduledFault};

/// The lab keeps a record of each fault until it stops.
const MAX_FAULTS: usize = 10_000;

#[derive(Default)]
pub(super) struct ManualFaults {
    count: usize,
    /// The clients that wait until their faults have begun.
    waiting: Vec<(ScheduledFault, UnixStream)>,
}

fn needs_stack(fault: &Fault) -> bool {
    use FaultKind::{HangStack, KillStack, KillStackAtCall, StallAtCall, TermStack};
    matches!(fault.kind, KillStack | TermStack | HangStack | KillStackAtCall | StallAtCall)
}

impl Supervisor {
    pub(super) fn add_manual_fault(&mut self, mut step: ScheduledFault, client: UnixStream) {
        if let Err(why) = self.check_manual_fault(&step) {
            return reply(&client, &to_response(Err(why)));
        }

        step.number = FIRST_MANUAL_FAULT + self.manual_faults.count;
        self.manual_faults.count += 1;
        self.schedule.add(self.now(), vec![step.clone()]);
        self.manual_faults.waiting.push((step, client));
    }

    fn check_manual_fault(&mut self, step: &ScheduledFault) -> Result<(), String> {
        let fault = &step.fault;
        if self.manual_faults.count == MAX_FAULTS {
            return Err(format!(
                "a lab accepts at most {MAX_FAULTS} faults from `lab fault`; start a new lab"
            ));
        }
        if needs_stack(fault) && !self.manager.manages(1) {
            return Err(format!(
                "{} needs a lab that runs the stack; use `uo2cb lab up -- COMMAND`",
                fault.kind
            ));
        }
        if fault.call.is_some() && self.clock.is_some() {
            return Err(
                "a fault at an action needs real time; omit --fast-clock, or use `lab call-fault`".into()
            );
        }

        for num in [fault.target.node, fault.target.other].into_iter().flatten() {
            let node = find_node(&mut self.nodes, num)?;
            if step.at.is_zero() && !fault.is_of_network() && fault.call.is_none() {
                node.running()?;
            }
        }
        // This fails if the lab has no switch.
        if fault.is_of_network() {
            self.network.set_link_table(self.network_faults.link_table())
        } else {
            Ok(())
        }
    }

    /// Replies once a fault has begun, or at once if it has a start time.
    pub(super) fn reply_to_manual_faults(&mut self) {
        for (step, client) in std::mem::take(&mut self.manual_faults.waiting) {
            let fault = &step.fault;
            let node = self.nodes.iter().find(|node| Some(node.num) == fault.target.node);
            let is_active = self.schedule.active().any(|active| active.number == step.number);
            let is_pending = match fault.kind {
                FaultKind::Kill | FaultKind::Stop => is_active && node.is_some_and(|node| !node.is_down()),
                _ => fault.call.is_some() && is_active && self.action_faults.installing > 0,
            };
            if is_pending {
                self.manual_faults.waiting.push((step, client));
                continue;
            }

            let has_missed =
                needs_stack(fault) && fault.call.is_none() && self.schedule.is_ineffective(step.number);
            let answer = match node.filter(|_| has_missed) {
                Some(node) => {
                    self.schedule.forget(step.number);
                    Err(format!(
                        "the stack on {} is not running; try again once it has restarted",
                        host_name(node.num)
                    ))
                }
                None => Ok(LabAnswer::Done("injected".into())),
            };
            reply(&client, &to_response(answer));
        }
    }
}
