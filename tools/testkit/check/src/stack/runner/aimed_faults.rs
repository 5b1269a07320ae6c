//! Installs the `slow-call` and `crash-at-call` faults on the nodes, and notices when they hit.
//!
//! A paused node does not answer, so each fault has a thread for each boot of a node.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};
use uo2cb_lab::client::send_request;
use uo2cb_lab::rpc::{LabRequest, NodeAction};
use uo2cb_node::CallFault;
use uo2cb_node::control::{Client, Failure};
use uo2cb_process::spawn;
use uo2cb_protocol::{FaultKind, Time};
use uo2cb_sys::error::CommandError;

use super::Runner;
use crate::stack::call_faults::rules;

/// The caller stays blocked until the crash, so this interval does not move the crash away from its call.
const CRASH_POLL_INTERVAL: Duration = Duration::from_millis(25);
const DELAY_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct AimedFaults {
    /// The number of each installed fault, with the PID of the node.
    installed: BTreeSet<(usize, u32)>,
    /// `None` once the faults are being removed.
    armed: Option<Armed>,
    /// The number of each fault that has hit, and the time. Disconnected once all threads have exited.
    hits: Receiver<(usize, Time)>,
    is_finished: bool,
}

struct Armed {
    hits: Sender<(usize, Time)>,
    /// No message is ever sent. Dropping the sender tells the threads to remove their rules.
    disarm: (Sender<()>, Receiver<()>),
}

impl AimedFaults {
    pub(super) fn new() -> Self {
        let (sender, hits) = unbounded();
        let armed = Some(Armed { hits: sender, disarm: unbounded() });
        Self { installed: BTreeSet::new(), armed, hits, is_finished: false }
    }

    /// Starts removing the faults from all nodes.
    pub(super) fn disarm(&mut self) {
        self.armed = None;
    }

    pub(super) fn is_disarming(&self) -> bool {
        self.armed.is_none() && !self.is_finished
    }
}

impl Runner<'_> {
    /// Records the faults that have hit, and installs the active ones on the nodes that lack them.
    pub(super) fn supervise_aimed_faults(&mut self) -> Result<(), CommandError> {
        loop {
            match self.aimed.hits.try_recv() {
                Ok((number, time)) => self.record_effect(number, time.unix())?,
                Err(error) => {
                    self.aimed.is_finished = error.is_disconnected();
                    break;
                }
            }
        }
        let Some(armed) = &self.aimed.armed else { return Ok(()) };

        for planned in self.active_faults() {
            let is_crash = planned.fault.kind == FaultKind::CrashAtCall;
            if planned.fault.call.is_none() || is_crash && self.has_had_effect(planned.number) {
                continue;
            }

            for (&node, &pid) in &self.snapshot.running {
                let rules = rules(&planned.fault, node, self.check.config.nodes);
                if rules.is_empty() || !self.aimed.installed.insert((planned.number, pid)) {
                    continue;
                }

                let lab_dir = self.lab_dir.clone();
                let disarm = armed.disarm.1.clone();
                let sender = armed.hits.clone();
                let number = planned.number;
                spawn("aimed-fault", move || {
                    // An error means that the node has gone down.
                    let _ = watch(&lab_dir.control_socket(pid), &rules, is_crash, &disarm, |time| {
                        let _ = sender.send((number, time));
                        if is_crash {
                            let kill = LabRequest::Node { request: NodeAction::Kill, node, after_ms: None };
                            let _ = send_request(&lab_dir, kill);
                        }
                    });
                })?;
            }
        }
        Ok(())
    }
}

/// Adds `rules` to a node, and calls `on_hit` when one of them first affects a call. Removes all of the node's
/// rules once `disarm` is disconnected.
fn watch(
    socket: &Path,
    rules: &[CallFault],
    is_crash: bool,
    disarm: &Receiver<()>,
    on_hit: impl FnOnce(Time),
) -> Result<(), Failure> {
    let mut client = Client::connect(socket)?;
    client.disable_timeout()?;
    client.add_call_faults(rules)?;
    let texts: Vec<_> = rules.iter().map(CallFault::to_string).collect();

    let mut on_hit = Some(on_hit);
    loop {
        let interval = if is_crash { CRASH_POLL_INTERVAL } else { DELAY_POLL_INTERVAL };
        let is_last_poll = disarm.recv_timeout(interval).is_err_and(|error| error.is_disconnected());

        let states = client.add_call_faults(&[])?;
        let ours = states.iter().filter(|state| texts.contains(&state.rule));
        if let Some(time) = ours.filter_map(|state| state.first_time).min() {
            if let Some(on_hit) = on_hit.take() {
                on_hit(time);
            }
        }

        if is_last_poll {
            return client.clear_call_faults().map(drop);
        }
    }
}
