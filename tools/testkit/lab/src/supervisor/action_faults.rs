//! Installs the faults at [actions](crate::actions), and applies their effects when they hit.
//!
//! A node holds the caller of a call on its tree, and [`held_fences`](super::held_fences) holds a fence request. Either
//! reports the hit while the caller waits. A paused node does not answer, so each fault has a thread for each boot of a
//! node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use uo2cb_control::{CallFault, Client, Failure};
use uo2cb_fast_clock::unix_now;
use uo2cb_process::spawn;
use uo2cb_protocol::{FaultKind, LabNodeState, Time};

use super::node::Incarnation;
use super::{Event, Supervisor};
use crate::actions::{is_interruption, rule};
use crate::rpc::{ScheduledFault, hold_time};

/// The caller is held meanwhile, so this interval does not move an effect away from its call.
const INTERRUPTION_POLL_INTERVAL: Duration = Duration::from_millis(25);
const DELAY_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Releases a waiting thread. No message is ever sent. Dropping the sender is the signal.
type Release = Sender<()>;

/// A fault has begun to hold a caller.
pub(super) struct Hit {
    pub(super) number: usize,
    pub(super) incarnation: Incarnation,
    pub(super) time: Time,
    /// Until this is dropped, the node keeps the fault's rule.
    pub(super) keep_rule: Option<Release>,
}

/// A hit whose effect lasts.
struct Hold {
    hit: Hit,
    /// The fault, with the node that it has hit.
    step: ScheduledFault,
    until: Instant,
}

#[derive(Default)]
pub(super) struct ActionFaults {
    /// The number of each fault that has a thread, with the node. Dropping the value removes the node's rules.
    installed: BTreeMap<(usize, Incarnation), Release>,
    /// The numbers of the active faults whose rules have been removed.
    disarmed: BTreeSet<usize>,
    /// The shortest hold of each fault whose hold lasts until the check ends it.
    pub(super) min_holds_ms: BTreeMap<usize, u64>,
    holds: Vec<Hold>,
    /// The repeated delays whose start is in the journal.
    journaled: BTreeSet<usize>,
    pub(super) threads: usize,
    /// The number of threads that have yet to add their rule.
    pub(super) installing: usize,
}

impl ActionFaults {
    pub(super) fn is_stalling(&self, node: u8) -> bool {
        let stalls = |hold: &Hold| hold.step.fault.kind == FaultKind::StallAtCall;
        self.holds.iter().any(|hold| hold.hit.incarnation.0 == node && stalls(hold))
    }

    pub(super) fn next_release(&self) -> Option<Duration> {
        self.holds.iter().map(|hold| hold.until.saturating_duration_since(Instant::now())).min()
    }

    pub(super) fn cut_holds_short(&mut self, number: usize) {
        for hold in self.holds.iter_mut().filter(|hold| hold.hit.number == number) {
            hold.until = Instant::now();
        }
    }
}

impl Supervisor {
    /// Ends the holds that are over, and installs the active faults on the nodes that lack them.
    pub(super) fn supervise_action_faults(&mut self) {
        let is_up = |boot| self.nodes.iter().any(|node| node.incarnation() == boot && !node.is_down());
        let now = Instant::now();
        let holds = std::mem::take(&mut self.action_faults.holds).into_iter();
        let (lasting, ended) = holds.partition(|hold| now < hold.until && is_up(hold.hit.incarnation));
        self.action_faults.holds = lasting;
        self.action_faults.installed.retain(|(_, boot), _| is_up(*boot));

        for hold in ended {
            self.end_hold(hold);
        }
        self.install_action_faults();
    }

    /// Records a hit. For an interruption, also applies its effect, at most once on each node.
    pub(super) fn handle_hit(&mut self, hit: Hit) {
        let Hit { number, incarnation, time, .. } = hit;
        let num = incarnation.0;
        let Some(mut step) = self.schedule.started(number).cloned() else { return };
        if !is_interruption(&step.fault) {
            self.schedule.record_hit(number, num, time, Some(time));
            if self.action_faults.journaled.insert(number) {
                self.journal.record_start(&step, time);
            }
            if !self.schedule.active().any(|active| active.number == number) {
                self.end_action_fault(number);
            }
            return;
        }

        let is_same_boot = self.nodes.iter().any(|node| node.incarnation() == incarnation && !node.is_down());
        let is_instant = step.fault.kind == FaultKind::KillStackAtCall;
        if !is_same_boot || !self.schedule.record_hit(number, num, time, is_instant.then_some(time)) {
            return;
        }

        step.fault.target.node = Some(num);
        if !self.action_faults.min_holds_ms.contains_key(&number) {
            self.journal.record_start(&step, time);
        }
        match step.fault.kind {
            // The rule stays until the node is down, so that the caller cannot continue.
            FaultKind::CrashAtCall => self.kill(incarnation, None),
            FaultKind::KillStackAtCall | FaultKind::StallAtCall => {
                self.signal_stack(num, &step.fault.kind);
            }
            _ => {}
        }

        if is_instant {
            return self.journal.record_end(&step, time);
        }
        let elapsed = unix_now(None).saturating_sub(time.unix());
        let until = Instant::now() + hold_time(&step.fault).saturating_sub(elapsed);
        self.action_faults.holds.push(Hold { hit, step, until });
    }

    fn end_hold(&mut self, Hold { hit, mut step, .. }: Hold) {
        let now = unix_now(None);
        // The journal's entry includes the length of the hold, which is known only now.
        if let Some(min_ms) = self.action_faults.min_holds_ms.get(&hit.number) {
            step.fault.ms = Some((now.saturating_sub(hit.time.unix()).as_millis() as u64).max(*min_ms));
            self.journal.record_start(&step, hit.time);

            // The node would hold the caller for the longest time, and can only remove all of its rules.
            self.action_faults.disarmed.extend(self.schedule.active().map(|active| active.number));
            self.action_faults.installed.clear();
            self.schedule.end_faults(self.now(), |active| active.number == hit.number);
            self.end_fence_holds(hit.number);
        }

        self.journal.record_end(&step, now.into());
        self.schedule.record_end_of_hit(hit.number, hit.incarnation.0, now.into());
        drop(hit.keep_rule);
    }

    /// Starts removing a fault from all nodes. A hold runs to its end.
    pub(super) fn end_action_fault(&mut self, number: usize) {
        self.action_faults.installed.retain(|(installed, _), _| *installed != number);
        self.action_faults.disarmed.remove(&number);
        if let Some(step) =
            self.schedule.started(number).filter(|_| self.action_faults.journaled.remove(&number))
        {
            self.journal.record_end(step, unix_now(None).into());
        }
    }

    /// Starts a thread that runs [`watch`] for each active fault and each node that still needs the fault's rule.
    fn install_action_faults(&mut self) {
        let faults = &mut self.action_faults;
        for step in self.schedule.active().filter(|step| step.fault.call.is_some()) {
            for node in self.nodes.iter().filter(|node| !node.is_service() && node.state == LabNodeState::Up)
            {
                let number = step.number;
                let incarnation = node.incarnation();
                let is_spent = is_interruption(&step.fault) && self.schedule.has_hit(number, node.num);
                if is_spent
                    || faults.disarmed.contains(&number)
                    || faults.installed.contains_key(&(number, incarnation))
                {
                    continue;
                }
                let Some(rule) = rule(&step.fault, node.num) else { continue };

                let socket = self.lab_dir.control_socket(node.pid().unwrap_or_default());
                let interval = if is_interruption(&step.fault) {
                    INTERRUPTION_POLL_INTERVAL
                } else {
                    DELAY_POLL_INTERVAL
                };
                let (keep_armed, disarm) = unbounded();
                let events = self.sender.clone();
                let run = move || {
                    let installed = install(&socket, &rule);
                    let _ = events.send(Event::RuleInstalled);
                    let report = |time| {
                        let (keep_rule, released) = unbounded();
                        let _ = events.send(Event::Hit(Hit {
                            number,
                            incarnation,
                            time,
                            keep_rule: Some(keep_rule),
                        }));
                        let _ = released.recv();
                    };
                    // An error means that the node has gone down.
                    let _ = installed.and_then(|client| watch(client, &rule, interval, &disarm, report));
                    let _ = events.send(Event::RuleRemoved);
                };

                faults.installed.insert((number, incarnation), keep_armed);
                match spawn("aimed-fault", run) {
                    Ok(()) => {
                        faults.threads += 1;
                        faults.installing += 1;
                    }
                    Err(error) => self.manager.error = Some(error.message),
                }
            }
        }
    }
}

fn install(socket: &Path, rule: &CallFault) -> Result<Client, Failure> {
    let mut client = Client::connect(socket)?;
    client.disable_timeout()?;
    client.add_call_faults(std::slice::from_ref(rule))?;
    Ok(client)
}

/// Calls `on_hit` when `rule` first affects a call. Removes all of the node's rules once `disarm` is disconnected.
fn watch(
    mut client: Client,
    rule: &CallFault,
    interval: Duration,
    disarm: &Receiver<()>,
    on_hit: impl FnOnce(Time),
) -> Result<(), Failure> {
    let text = rule.to_string();
    loop {
        let is_last_poll = disarm.recv_timeout(interval).is_err_and(|error| error.is_disconnected());
        let states = client.add_call_faults(&[])?;
        if let Some(time) = states.iter().find(|state| state.rule == text).and_then(|state| state.first_time)
        {
            on_hit(time);
            break;
        }
        if is_last_poll {
            break;
        }
    }

    let _ = disarm.recv();
    client.clear_call_faults().map(drop)
}
