//! The simulator's state and its event loop. The loop calls the engines in order of virtual time.

use std::collections::BTreeMap;
use std::fmt::{Arguments, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};

use uo2cb_core::heartbeat::disk::DiskResult;
use uo2cb_core::{Engine, Input};

use super::disk::Disk;
use super::node::Node;
use super::run_config::{ALL, Fault, SimConfig};
use super::simulated_tcp::Tcp;
use super::{SEC, Us};
use uo2cb_test_support::rng::Rng;

/// A scheduled callback.
pub(super) type Event = Box<dyn FnOnce(&mut Simulation)>;

/// Describes the disk request that an input completes, for the invariant checks.
#[derive(Debug)]
pub(super) enum Completion {
    /// The input is not a completion.
    None,
    /// An open has completed. It has a `generation` only if it succeeded.
    Opened { region: usize, generation: Option<u64> },
    /// A read that starts at slot `first` has completed. It has `bytes` only if it succeeded.
    Read { region: usize, first: usize, bytes: Option<Vec<u8>>, stale: bool },
    /// A write has completed.
    Written { region: usize, ok: bool },
}

/// The position of an event in the queue. The fields are compared in this order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueueKey {
    at: Us,
    node: usize,
    sequence: u64,
}

/// Event counts of a run, by name.
pub type Counters = BTreeMap<&'static str, u64>;

/// A cluster in virtual time.
#[derive(Default)]
pub struct Simulation {
    pub(super) config: SimConfig,
    pub(super) now: Us,
    queue: BTreeMap<QueueKey, Event>,
    sequence: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) rngs: Vec<Rng>,
    pub(super) disks: Vec<Disk>,
    /// The connections, by number.
    pub(super) connections: BTreeMap<u64, Tcp>,
    /// The number of the last connection.
    pub(super) last_connection: u64,
    /// Nodes that fenced themselves, and when.
    pub fences: Vec<(Us, usize)>,
    /// Nodes that fenced themselves because of quorum, and when.
    pub(super) quorum_fences: Vec<(Us, usize)>,
    /// The start time of the last partition for which a check was scheduled.
    pub(super) checked_partition: Option<Us>,
    /// The trace of the run, if tracing is enabled. The same configuration always gives the same trace.
    pub trace: Option<String>,
    /// The log lines of all nodes, as (time, node, text), if tracing is enabled.
    pub log: Vec<(Us, usize, String)>,
    /// How often engines have been called.
    pub(super) steps: u64,
    /// Counts of other events.
    pub(super) counters: Counters,
    /// Steps since virtual time last advanced.
    steps_now: u32,
}

/// How much extra time a run gets, at most, for its nodes to start their regions and connect.
const MAX_EXTENSION: Us = 600 * SEC;
const EXTENSION: Us = 20 * SEC;
/// A run with more steps than this at one virtual instant has a livelock.
const MAX_STEPS_PER_INSTANT: u32 = 200_000;

/// Runs a simulation and returns its counters, or the message of the failed check.
pub fn run(config: &SimConfig) -> Result<Counters, String> {
    let (sim, result) = Simulation::try_run(config, false, Simulation::run);
    result.map(|()| sim.counters)
}

fn panic_message(panic: Box<dyn std::any::Any + Send>) -> String {
    match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(other) => other.downcast::<&str>().map_or_else(|_| "a panic".into(), |text| text.to_string()),
    }
}

impl Simulation {
    /// Runs `body` on a new simulation. If a check fails, returns its message in the form `INVARIANT:
    /// DETAILS`.
    pub fn try_run(config: &SimConfig, traced: bool, body: fn(&mut Self)) -> (Self, Result<(), String>) {
        let mut sim = Self::new(config, traced);
        let result = catch_unwind(AssertUnwindSafe(|| body(&mut sim)));
        (sim, result.map_err(panic_message))
    }

    fn new(config: &SimConfig, traced: bool) -> Self {
        let mut sim = Self {
            config: config.clone(),
            disks: (0..config.regions).map(|_| Disk::new(config.nodes.into())).collect(),
            trace: traced.then(String::new),
            ..Self::default()
        };

        for own in 0..config.nodes {
            let mut rng = Rng::new(config.seed ^ (u64::from(own) + 1).wrapping_mul(0x9e6c_63d0_876a_68ee));
            // Each wall clock is off by up to 3 s in either direction.
            let wall_offset = rng.below(7) as i64 - 3;
            sim.schedule(rng.below(config.start_spread), own.into(), move |sim| sim.boot(own.into()));
            sim.nodes.push(Node { own, wall_offset, ..Node::default() });
            sim.rngs.push(rng);
        }

        for (number, fault) in config.faults.iter().enumerate() {
            let node = if fault.node == ALL { 0 } else { fault.node };
            // A shrunk configuration may still have faults for nodes that were removed.
            if node < config.nodes {
                sim.schedule(fault.at, node.into(), move |sim| sim.begin_fault(number));
            }
        }
        sim
    }

    pub(super) fn count(&mut self, name: &'static str) {
        *self.counters.entry(name).or_default() += 1;
    }

    pub(super) fn trace(&mut self, n: usize, message: Arguments<'_>) {
        if let Some(text) = &mut self.trace {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "{}.{:06} n{n} {message}", self.now / SEC, self.now % SEC);
        }
    }

    /// The last lines of the trace.
    pub fn tail(&self, lines: usize) -> String {
        let all: Vec<_> = self.trace.iter().flat_map(|text| text.lines()).collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }

    /// Runs for the configured duration, without checking the final state.
    pub fn run_to_end(&mut self) {
        while self.step() {}
    }

    /// Runs for the configured duration, and checks that the cluster has recovered. Runs longer if the
    /// recovery may still be in progress.
    pub fn run(&mut self) {
        let planned = self.config.length;
        loop {
            self.run_to_end();
            self.now = self.config.length;
            let problem = self.convergence_problem();
            // Recovery can take longer than the configured duration in two cases:
            //
            // - Nodes that start simultaneously keep each other from becoming steady, and have to retry.
            // - After a long partition, a connection stays idle until TCP retransmits. That can take two
            //   minutes.
            let retrying = self.nodes.iter().flat_map(|node| &node.regions).any(|region| region.failures > 0);
            let unconnected = problem.is_some() && self.config.faults.iter().any(Fault::disrupts_network);
            if !(retrying || unconnected) || self.now >= planned + MAX_EXTENSION {
                assert!(problem.is_none(), "the cluster converges: {}", problem.unwrap_or_default());
                return;
            }
            self.config.length += EXTENSION;
        }
    }

    /// Handles the next event or timer, ordered by time and then by node. Returns false if none is due before
    /// the end of the run.
    fn step(&mut self) -> bool {
        let queued = self.queue.keys().next().map(|key| (key.at, key.node));
        let wake = self.nodes.iter().enumerate().filter_map(|(n, node)| Some((node.wake?, n))).min();
        let Some((at, n)) = queued.into_iter().chain(wake).min() else { return false };
        if at >= self.config.length {
            return false;
        }

        self.steps_now = if at > self.now { 0 } else { self.steps_now + 1 };
        let livelock = self.steps_now > MAX_STEPS_PER_INSTANT;
        assert!(!livelock, "virtual time advances: node {n} is in a livelock");

        self.now = self.now.max(at);
        if queued != Some((at, n)) {
            self.run_timers(n);
        } else if let Some((_, event)) = self.queue.pop_first() {
            event(self);
        }
        true
    }

    /// Schedules an event. The node `n` determines the order of simultaneous events.
    pub(super) fn schedule(&mut self, at: Us, n: usize, event: impl FnOnce(&mut Self) + 'static) {
        self.sequence += 1;
        self.queue.insert(QueueKey { at, node: n, sequence: self.sequence }, Box::new(event));
    }

    pub(super) fn run_timers(&mut self, n: usize) {
        self.trace(n, format_args!("timeout"));
        let clocks = self.clocks(n);
        self.with_engine(n, Completion::None, |engine| engine.handle_timeout(clocks));
        if self.nodes[n].engine.is_some() && self.full_checks_due() {
            self.check_overdue(n);
        }
        let next = self.nodes[n].due.filter(|due| *due <= self.now);
        assert!(next.is_none(), "no timer stays in the past: node {n}: {next:?} at {clocks:?}");
    }

    /// Hands an input to an engine, and carries out its actions.
    pub(super) fn input(&mut self, n: usize, input: Input<'_>, completion: Completion) {
        if self.trace.is_some() {
            match &input {
                Input::Disk(disk, DiskResult::Done(op, result)) => {
                    // Trace a checksum instead of whole blocks.
                    let sum = result.map(|bytes| {
                        bytes.iter().fold(0u64, |sum, byte| sum * 31 % 65_521 + u64::from(*byte))
                    });
                    self.trace(n, format_args!("< Disk({disk:?}, Done({op:?}, sum {sum:?}))"));
                }
                input => self.trace(n, format_args!("< {input:?}")),
            }
        }
        let clocks = self.clocks(n);
        self.with_engine(n, completion, |engine| engine.handle(clocks, input));
    }

    /// Calls the engine of node `n`, if the node is up. Then checks and performs the resulting actions.
    fn with_engine(&mut self, n: usize, completion: Completion, call: impl FnOnce(&mut Engine)) {
        let must_fence = self.expire_write_timeouts(n);
        let Some(engine) = &mut self.nodes[n].engine else { return };
        call(engine);
        let actions = std::iter::from_fn(|| engine.poll_action()).collect();
        self.check_and_perform(n, actions, completion, must_fence);
    }

    /// Records when the engine's earliest timer is due.
    pub(super) fn set_wake(&mut self, n: usize) {
        let delay = self.slowdown(n);
        let node = &mut self.nodes[n];
        let due = node.engine.as_ref().and_then(|engine| engine.poll_timeout());
        node.due = due.map(|due| node.virtual_time(due));
        node.wake = if self.now >= node.paused_until { node.due.map(|due| due + delay) } else { None };
    }
}
