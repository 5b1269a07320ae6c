//! Installs the faults at [actions](crate::stack::actions), and applies their effects when they hit.
//!
//! A node holds the caller of a call on its tree, and the lab supervisor holds a fence request. Either reports the hit
//! while the caller waits. A paused node does not answer, so each fault has a thread for each boot of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, unbounded};
use uo2cb_control::CallFault;
use uo2cb_control::{Client, Failure};
use uo2cb_fast_clock::unix_now;
use uo2cb_lab::actions::{is_interruption, rule};
use uo2cb_lab::client::{send_request, send_without_reply};
use uo2cb_lab::rpc::{LabRequest, NodeAction, ScheduledFault, hold_time};
use uo2cb_process::spawn;
use uo2cb_protocol::{FaultKind, Time};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::event_fd::EventFd;

use super::Runner;
use crate::lab::journal_writer::{record_fault, record_heal};

/// The caller is held meanwhile, so this interval does not move an effect away from its call.
const INTERRUPTION_POLL_INTERVAL: Duration = Duration::from_millis(25);
const DELAY_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Releases a waiting thread. No message is ever sent. Dropping the sender is the signal.
type Release = Sender<()>;

/// A fault has begun to hold a caller.
pub(super) struct Hit {
    pub(super) number: usize,
    pub(super) node: u8,
    /// The PID of the node's process.
    pub(super) incarnation: u32,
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
    /// The planned end of an extended hold. From then on, it only waits for the peers to rejoin.
    earliest_end: Option<Instant>,
}

/// The faults at actions of one stage of a run.
pub(super) struct ActionFaults {
    /// The number of each installed fault, with the PID of the node.
    installed: BTreeSet<(usize, u32)>,
    /// The number of each interruption that has hit, with the node.
    spent: BTreeSet<(usize, u8)>,
    holds: Vec<Hold>,
    /// By how much a fault may hold its caller longer than planned, by number.
    extensions: BTreeMap<usize, Duration>,
    /// `None` once the faults are being removed.
    armed: Option<Armed>,
    /// Disconnected once all threads have exited.
    hits: Receiver<Hit>,
    /// Readable after a hit.
    wake: EventFd,
    have_threads_exited: bool,
}

struct Armed {
    hits: Sender<Hit>,
    /// Dropping this disconnects `disarmed`, which tells the threads to remove their rules.
    _keep_armed: Release,
    disarmed: Receiver<()>,
}

impl ActionFaults {
    pub(super) fn new() -> Result<Self, CommandError> {
        let (sender, hits) = unbounded();
        let (_keep_armed, disarmed) = unbounded();
        let wake = EventFd::new()
            .map_err(|errno| CommandError::new(format!("cannot create an eventfd: {errno}")))?;

        Ok(Self {
            installed: BTreeSet::new(),
            spent: BTreeSet::new(),
            holds: Vec::new(),
            extensions: BTreeMap::new(),
            armed: Some(Armed { hits: sender, _keep_armed, disarmed }),
            hits,
            wake,
            have_threads_exited: false,
        })
    }

    /// A descriptor that is readable after a hit.
    pub(super) fn wake_fd(&self) -> &EventFd {
        &self.wake
    }

    /// Lets the fault with this number hold its caller up to `extension` longer than planned.
    pub(super) fn extend_hold(&mut self, number: usize, extension: Duration) {
        self.extensions.insert(number, extension);
    }

    /// The step with the longest hold that it can have.
    pub(super) fn extended(&self, step: &ScheduledFault) -> ScheduledFault {
        let mut step = step.clone();
        if let (Some(ms), Some(extension)) = (&mut step.fault.ms, self.extensions.get(&step.number)) {
            *ms += extension.as_millis() as u64;
        }
        step
    }

    /// Starts removing the faults from all nodes. A hold runs to its end.
    pub(super) fn disarm(&mut self) {
        self.armed = None;
    }

    pub(super) fn is_disarming(&self) -> bool {
        self.armed.is_none() && !self.have_threads_exited
    }

    /// When the next hold ends, if there is one.
    pub(super) fn next_release(&self) -> Option<Instant> {
        self.holds.iter().map(|hold| hold.until).min()
    }

    /// The number of interruptions that have hit and ended.
    pub(super) fn finished_interruptions(&self) -> usize {
        self.spent.len() - self.holds.len()
    }

    pub(super) fn is_stalling(&self, node: u8) -> bool {
        self.holds.iter().any(|hold| hold.hit.node == node && hold.step.fault.kind == FaultKind::StallAtCall)
    }
}

impl Runner<'_> {
    /// Handles the hits, ends the holds that are over, and installs the active faults on the nodes that lack them.
    pub(super) fn supervise_action_faults(&mut self) -> Result<(), CommandError> {
        self.action_faults.wake.clear();
        loop {
            match self.action_faults.hits.try_recv() {
                Ok(hit) => self.handle_hit(hit)?,
                Err(error) => {
                    self.action_faults.have_threads_exited = error.is_disconnected();
                    break;
                }
            }
        }

        self.end_holds()?;
        self.install_action_faults()
    }

    /// Records a hit. For an interruption, also applies its effect, at most once on each node.
    pub(super) fn handle_hit(&mut self, hit: Hit) -> Result<(), CommandError> {
        let Some(planned) = self.run.step(hit.number) else {
            return Ok(());
        };
        if !is_interruption(&planned.fault) {
            return self.record_effect(hit.number, hit.time.unix());
        }

        let is_same_boot = self.snapshot.running.get(&hit.node) == Some(&hit.incarnation);
        if !is_same_boot || !self.action_faults.spent.insert((hit.number, hit.node)) {
            return Ok(());
        }

        let mut step = planned.clone();
        step.fault.target.node = Some(hit.node);
        self.count_effect(hit.number, hit.time.unix());
        let extension = self.action_faults.extensions.get(&hit.number).copied();
        if extension.is_none() {
            record_fault(&self.lab_dir, &step, hit.time.unix())?;
        }

        self.apply_effect(&step, hit.node);

        // The rule of a crash stays until the node is down, so that the caller cannot continue.
        if step.fault.kind == FaultKind::KillStackAtCall {
            return record_heal(&self.lab_dir, &step, hit.time.unix());
        }

        let elapsed = unix_now(None).saturating_sub(hit.time.unix());
        let end = Instant::now() + hold_time(&step.fault).saturating_sub(elapsed);
        let until = end + extension.unwrap_or_default();
        self.action_faults.holds.push(Hold { hit, step, until, earliest_end: extension.map(|_| end) });
        Ok(())
    }

    /// Crashes the node, or kills or pauses its stack, while the caller is held.
    fn apply_effect(&mut self, step: &ScheduledFault, num: u8) {
        let node = self.nodes.entry(num).or_default();
        match (&step.fault.kind, node.services.running_stack()) {
            (FaultKind::CrashAtCall, _) => {
                node.mounts.expect_node_exit();
                let kill = LabRequest::Node { action: NodeAction::Kill, node: num, after_ms: None };
                send_without_reply(&self.lab_dir, &kill);
                self.prevent_reaction(num);
            }
            (FaultKind::KillStackAtCall, Some(stack)) => {
                stack.kill();
                self.expect_restart(num, step.number);
            }
            (FaultKind::StallAtCall, Some(stack)) => stack.set_paused(true),
            _ => {}
        }
    }

    fn is_over(&self, Hold { hit, until, earliest_end, .. }: &Hold, now: Instant) -> bool {
        if now >= *until || self.snapshot.running.get(&hit.node) != Some(&hit.incarnation) {
            return true;
        }
        let mut peers = self.nodes.keys().filter(|node| **node != hit.node);
        earliest_end.is_some_and(|end| now >= end)
            && peers.all(|peer| self.timed.joins().has_had_chance_to_join(*peer, now))
    }

    /// Adds an extended hold to the journal. Its entry includes its length, which is known only at its end.
    fn record_extended_hold(&mut self, hit: &Hit, step: &mut ScheduledFault) -> Result<(), CommandError> {
        let elapsed = unix_now(None).saturating_sub(hit.time.unix());
        step.fault.ms = step.fault.ms.max(Some(elapsed.as_millis() as u64));
        if let Some(recorded) = self.outcome.step_mut(step.number) {
            recorded.fault.ms = step.fault.ms;
        }
        record_fault(&self.lab_dir, step, hit.time.unix())
    }

    pub(super) fn record_unfinished_holds(&mut self) -> Result<(), CommandError> {
        for Hold { hit, mut step, earliest_end, .. } in std::mem::take(&mut self.action_faults.holds) {
            if earliest_end.is_some() {
                self.record_extended_hold(&hit, &mut step)?;
            }
        }
        Ok(())
    }

    fn end_holds(&mut self) -> Result<(), CommandError> {
        let now = Instant::now();
        let holds = std::mem::take(&mut self.action_faults.holds).into_iter();
        let (ended, lasting) = holds.partition::<Vec<_>, _>(|hold| self.is_over(hold, now));
        self.action_faults.holds = lasting;

        for Hold { hit, mut step, earliest_end, .. } in ended {
            if earliest_end.is_some() {
                self.record_extended_hold(&hit, &mut step)?;
                // The node or the supervisor would hold the caller for the whole extension.
                self.action_faults.disarm();
                send_request(&self.lab_dir, LabRequest::EndFault { number: step.number })?;
            }

            record_heal(&self.lab_dir, &step, unix_now(None))?;
            self.deadlines.restart_idle_time();
            self.resume_stack(hit.node);
            drop(hit.keep_rule);
        }
        Ok(())
    }

    /// Starts a thread that runs [`watch`] for each active fault and each node that still needs the fault's rule.
    fn install_action_faults(&mut self) -> Result<(), CommandError> {
        let Some(armed) = &self.action_faults.armed else { return Ok(()) };

        for planned in self.active_steps() {
            for (&node, &incarnation) in &self.snapshot.running {
                let number = planned.number;
                let Some(rule) = rule(&self.action_faults.extended(planned).fault, node) else { continue };
                if self.action_faults.spent.contains(&(number, node))
                    || !self.action_faults.installed.insert((number, incarnation))
                {
                    continue;
                }

                let socket = self.lab_dir.control_socket(incarnation);
                let disarm = armed.disarmed.clone();
                let hits = armed.hits.clone();
                let wake = self.action_faults.wake.clone();
                let interval = if is_interruption(&planned.fault) {
                    INTERRUPTION_POLL_INTERVAL
                } else {
                    DELAY_POLL_INTERVAL
                };

                spawn("aimed-fault", move || {
                    let report = |time| {
                        let (keep_rule, released) = unbounded();
                        let _ =
                            hits.send(Hit { number, node, incarnation, time, keep_rule: Some(keep_rule) });
                        wake.wake();
                        let _ = released.recv();
                    };
                    // An error means that the node has gone down.
                    let _ = watch(&socket, &rule, interval, &disarm, report);
                })?;
            }
        }
        Ok(())
    }
}

/// Adds `rule` to a node, and calls `on_hit` when it first affects a call. Removes all of the node's rules once
/// `disarm` is disconnected.
fn watch(
    socket: &Path,
    rule: &CallFault,
    interval: Duration,
    disarm: &Receiver<()>,
    on_hit: impl FnOnce(Time),
) -> Result<(), Failure> {
    let mut client = Client::connect(socket)?;
    client.disable_timeout()?;
    client.add_call_faults(std::slice::from_ref(rule))?;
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
