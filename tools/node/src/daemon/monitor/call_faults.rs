//! Applies [`CallFault`] rules to the calls that arrive through a mount.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crossbeam_channel::bounded;
use parking_lot::Mutex;
use uo2cb_control::call_fault::{CallFault, Effect, MAX_RULES, Wait, too_many_rules};
use uo2cb_core::tree::{Items, Object, Op, TargetError};
use uo2cb_core::{Caller, Engine, Errno, ItemId, Name, Refusal, View, escape_bytes};
use uo2cb_fast_clock::unix_now;
use uo2cb_fusefs::{Respond, Responder};
use uo2cb_protocol::{CallFaultState, Details, LogFields, RecordedCall, make};

use super::{Call, CallHook, Monitor, Next, Stage};
use crate::daemon::caller_signals::{InterruptOn, is_interrupted};
use crate::daemon::threads::{self, ThreadKind};

/// The number of calls that a node remembers while it has rules.
const MAX_HISTORY: usize = 10_000;
/// How much of each written value it remembers.
const MAX_VALUE_BYTES: usize = 64;
/// How often a blocked call looks for a signal and for the removal of its rule.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The rules of a node.
#[derive(Debug, Default)]
pub(crate) struct CallFaults {
    rules: Mutex<Vec<Rule>>,
    /// Whether each rule of the node's options has affected a call. Unlike the counters, this survives a reset.
    pub(crate) initial_rules: Mutex<BTreeMap<String, bool>>,
    /// After the shutdown, a warning for each rule that affected no call.
    pub(crate) unused: Mutex<Vec<String>>,
    /// The removal flags of removed rules. A flag lives as long as a call that its rule has blocked.
    removed: Mutex<Vec<Weak<AtomicBool>>>,
    /// The calls since the first of the present rules was added. Locked after `rules`.
    history: Mutex<History>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    pub(crate) calls: Vec<RecordedCall>,
    /// The number of later calls, for which there was no room.
    pub(crate) omitted: u64,
}

#[derive(Debug)]
struct Rule {
    fault: CallFault,
    state: CallFaultState,
    is_removed: Arc<AtomicBool>,
}

impl Monitor {
    /// Adds all of `faults`, or none. A rule that the node already has starts counting anew.
    pub(crate) fn add_call_faults(&self, faults: Vec<CallFault>) -> Result<(), String> {
        let mut rules = self.call_faults.rules.lock();
        let new = faults.iter().filter(|fault| rules.iter().all(|rule| rule.fault != **fault));
        if rules.len() + new.count() > MAX_RULES {
            return Err(too_many_rules());
        }

        for fault in faults {
            let state = make!(CallFaultState { rule: fault.to_string() });
            match rules.iter_mut().find(|rule| rule.fault == fault) {
                Some(rule) => rule.state = state,
                None => rules.push(Rule { fault, state, is_removed: Arc::default() }),
            }
        }
        if !rules.is_empty() {
            self.hooks.attach(Stage::CallFaults, FaultInjection);
        }
        Ok(())
    }

    /// Removes all rules, which releases the calls that they block. Returns their final states.
    pub(crate) fn clear_call_faults(&self) -> Vec<CallFaultState> {
        let mut rules = self.call_faults.rules.lock();
        self.hooks.detach(Stage::CallFaults);
        *self.call_faults.history.lock() = History::default();

        let mut removed = self.call_faults.removed.lock();
        removed.retain(|flag| flag.strong_count() > 0);
        removed.extend(rules.iter().map(|rule| Arc::downgrade(&rule.is_removed)));

        let mut states = Vec::new();
        for rule in rules.drain(..) {
            rule.is_removed.store(true, Ordering::Relaxed);
            states.push(rule.state);
        }
        states
    }
}

impl CallFaults {
    /// Whether a call that a removed rule has blocked is still unanswered.
    pub(super) fn is_releasing_calls(&self) -> bool {
        self.removed.lock().iter().any(|flag| flag.strong_count() > 0)
    }

    pub(crate) fn history(&self) -> History {
        self.history.lock().clone()
    }

    fn record(&self, call: &str, path: &[u8], value: Option<&[u8]>, injected: Option<&CallFault>) {
        let mut history = self.history.lock();
        if history.calls.len() == MAX_HISTORY {
            history.omitted += 1;
            return;
        }
        history.calls.push(make!(RecordedCall {
            call: call.to_owned(),
            injected: injected.map(CallFault::to_string),
            path: escape_bytes(path),
            value:
                value
                    .map(|value| String::from_utf8_lossy(&value[..value.len().min(MAX_VALUE_BYTES)])
                        .into_owned()),
        }));
    }

    pub(crate) fn states(&self) -> Vec<CallFaultState> {
        self.rules.lock().iter().map(|rule| rule.state.clone()).collect()
    }
}

/// A call that a rule blocks.
struct BlockedCall {
    caller: Caller,
    wait: Wait,
    is_rule_removed: Arc<AtomicBool>,
}

impl BlockedCall {
    /// Returns false if a signal has ended the wait.
    fn wait(&self) -> bool {
        let started = Instant::now();
        let (time, interrupt_on) = match self.wait {
            Wait::For(time) => (time, InterruptOn::Death),
            Wait::Hang => (Duration::MAX, InterruptOn::AnySignal),
        };

        while started.elapsed() < time && !self.is_rule_removed.load(Ordering::Relaxed) {
            std::thread::sleep(time.saturating_sub(started.elapsed()).min(POLL_INTERVAL));
            if self.caller.pid != 0 && is_interrupted(self.caller.pid, interrupt_on) {
                return false;
            }
        }
        true
    }
}

/// An [`Op`] that owns its data, so that it can wait in another thread.
enum OwnedOp {
    Show(ItemId, u8),
    Store(ItemId, u8, Vec<u8>),
    Mkdir(ItemId, Vec<u8>),
    Rmdir(ItemId, Vec<u8>),
    Symlink(ItemId, Vec<u8>, Result<Object, Refusal>),
    Unlink(ItemId, Vec<u8>),
}

impl OwnedOp {
    /// Returns the call's name in a rule, too. Returns `None` for the calls that no rule can select.
    fn of(op: &Op<'_>) -> Option<(&'static str, Self)> {
        Some(match *op {
            Op::Show { item, attribute } => ("read", Self::Show(item, attribute)),
            Op::Store { item, attribute, data } => ("write", Self::Store(item, attribute, data.into())),
            Op::Mkdir { dir, name } => ("mkdir", Self::Mkdir(dir, name.into())),
            Op::Rmdir { dir, name } => ("rmdir", Self::Rmdir(dir, name.into())),
            Op::Symlink { dir, name, target } => {
                ("symlink", Self::Symlink(dir, name.into(), target.map_err(|error| error.refusal)))
            }
            Op::Unlink { dir, name } => ("unlink", Self::Unlink(dir, name.into())),
            _ => return None,
        })
    }

    fn borrow(&self) -> Op<'_> {
        match self {
            Self::Show(item, attribute) => Op::Show { item: *item, attribute: *attribute },
            Self::Store(item, attribute, data) => Op::Store { item: *item, attribute: *attribute, data },
            Self::Mkdir(dir, name) => Op::Mkdir { dir: *dir, name },
            Self::Rmdir(dir, name) => Op::Rmdir { dir: *dir, name },
            Self::Symlink(dir, name, target) => {
                Op::Symlink { dir: *dir, name, target: target.map_err(TargetError::from) }
            }
            Self::Unlink(dir, name) => Op::Unlink { dir: *dir, name },
        }
    }
}

/// Names a call on a symlink by the symlink's target. `local` is the name of the local node.
fn link_call(op: &Op<'_>, items: &Items, local: Option<&Name>) -> Option<&'static str> {
    let (target, [own, peer]) = match *op {
        Op::Symlink { target: Ok(Object::Dir(target)), .. } => (target, ["symlink-own", "symlink-peer"]),
        Op::Unlink { dir, name } => {
            let Object::Link(link) = items.child(dir, name)? else { return None };
            (items.target(link)?, ["unlink-own", "unlink-peer"])
        }
        _ => return None,
    };
    Some(if local.is_some() && items.name(target) == local { own } else { peer })
}

fn injected(errno: Errno) -> Refusal {
    Refusal::Subsystem(errno, "injected fault")
}

/// Passes a call on, unless a rule makes it fail or blocks it first.
struct FaultInjection;

impl CallHook for FaultInjection {
    fn call(&self, call: Call<'_>, responder: &mut dyn Responder, next: Next<'_>) {
        let Call { is_external, view, caller, .. } = call;
        let Some((name, owned)) = OwnedOp::of(&call.op).filter(|_| is_external) else {
            return next.call(call, responder);
        };
        let Some((effect, is_rule_removed)) = next.monitor.select_effect(view, caller, name, &call.op) else {
            return next.call(call, responder);
        };

        // If no thread can be started, the dropped `Respond` answers with EIO.
        match effect {
            Effect::Fail(errno) => responder.respond(Err(injected(errno))),
            Effect::Before(wait) => {
                let blocked = BlockedCall { caller, wait, is_rule_removed };
                let monitor = next.monitor.this.clone();
                let respond = responder.defer();
                let _ = threads::spawn("call-fault", ThreadKind::Monitor, move || {
                    if !blocked.wait() {
                        return respond(Err(injected(Errno::EINTR)));
                    }
                    match monitor.upgrade() {
                        Some(monitor) => {
                            let call = Call { is_external, view, caller, op: owned.borrow() };
                            Next::after(&monitor, Stage::CallFaults).call(call, &mut Some(respond));
                        }
                        None => respond(Err(Refusal::ShuttingDown)),
                    }
                });
            }
            Effect::After(wait) => {
                let blocked = BlockedCall { caller, wait, is_rule_removed };
                let respond = responder.defer();
                let (sender, results) = bounded(1);
                let started = threads::spawn("call-fault", ThreadKind::Monitor, move || {
                    let Ok(result) = results.recv() else { return };
                    blocked.wait();
                    respond(result);
                });
                if started.is_ok() {
                    let forward: Respond = Box::new(move |result| drop(sender.send(result)));
                    next.call(call, &mut Some(forward));
                }
            }
        }
    }

    fn intercepts_read(&self, _: &Engine, _: View, _: ItemId, _: u8) -> bool {
        true
    }
}

impl Monitor {
    /// Counts the call in each matching rule. If one of them affects the call, logs that and returns the first
    /// such rule's effect and removal flag.
    fn select_effect(
        &self,
        view: View,
        caller: Caller,
        call: &str,
        op: &Op<'_>,
    ) -> Option<(Effect, Arc<AtomicBool>)> {
        let ((logged_call, path, value), link_call) = self.with_lock(|state| {
            let items = state.engine.tree(view).items();
            Some((op.describe(items)?, link_call(op, items, state.engine.local_node().node)))
        })?;
        let mut rules = self.call_faults.rules.lock();

        if rules.is_empty() {
            return None;
        }

        let mut selected = None;
        let matches = |rule: &Rule| {
            [Some(call), link_call].into_iter().flatten().any(|call| rule.fault.matches(call, &path))
        };
        for rule in rules.iter_mut().filter(|rule| matches(rule)) {
            rule.state.matched += 1;
            if selected.is_none() && rule.fault.numbers.contains(&rule.state.matched) {
                selected = Some(rule);
            }
        }
        self.call_faults.record(call, &path, value.as_deref(), selected.as_ref().map(|rule| &rule.fault));
        let rule = selected?;

        let path = escape_bytes(&path);
        rule.state.injected += 1;
        if rule.state.first_call.is_none() {
            if let Some(is_used) = self.call_faults.initial_rules.lock().get_mut(&rule.state.rule) {
                *is_used = true;
            }
            rule.state.first_call = Some(format!("{call} {path}"));
            rule.state.first_time = Some(unix_now(self.fast_clock()).into());
        }

        let errno = match rule.fault.effect {
            Effect::Fail(errno) => Some(errno.to_string()),
            Effect::Before(_) | Effect::After(_) => None,
        };
        let line = format!("{call} {path}: injected fault {} (pid {})", rule.fault, caller.pid);
        self.log.injected_fault(&line, self.traces, || {
            make!(Details {
                about: Some("call".to_owned()),
                call: Some(logged_call.to_owned()),
                facts: make!(LogFields { errno: errno.clone() }),
                injected: Some(rule.fault.to_string()),
                path: Some(path.clone()),
                pid: Some(caller.pid),
                uid: Some(caller.uid),
                value: value.as_deref().map(escape_bytes),
            })
        });
        Some((rule.fault.effect, Arc::clone(&rule.is_removed)))
    }
}
