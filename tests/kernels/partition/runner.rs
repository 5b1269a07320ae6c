//! Runs one partition scenario on a given mix of kernel and daemon nodes.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use uo2cb_fast_clock::{Waiter, unix_now};
use uo2cb_tests::guest::{Error, Guest};
use uo2cb_tests::log_lines::{self, Line};
use uo2cb_tests::parallel;

use crate::harness::disk_latency_monitor::DiskLatency;
use crate::harness::nodes::cluster::{Cluster, DEAD_THRESHOLD};
use crate::harness::nodes::{DaemonNode, KernelNode, Kind, Node, numbers, wait_for};
use crate::harness::o2net_wire::{Capture, CapturedMessage};
use crate::harness::partition::spec::{Scenario, Step};
use crate::harness::partition::{History, NodeExit, Syn};
use crate::harness::scenario::seconds;
use crate::harness::slot_monitor::{BlockWrite, SlotMonitor};
use crate::harness::switch::frame;

/// How long the nodes may take to see each other's heartbeat and connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(90);
/// Seconds from the start of the regions to the start of the scenario, for scenarios whose disk faults must
/// be scheduled in advance. This is long enough for all nodes to connect, even on a busy host.
const WARMUP_SECS: f64 = 40.0;
/// The interval at which to check whether the nodes have connected. It is long, because querying a guest is
/// expensive.
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

struct Runner {
    nodes: Vec<Box<dyn Node>>,
    blocks: SlotMonitor,
    daemons: Vec<u8>,
    holders: Vec<u8>,
    /// Measures the host's disk latency. `None` with a fast clock, because that clock waits for disk I/O
    /// before it skips time.
    latency: Option<DiskLatency>,
    /// Keeps a fast clock from skipping time, except while this runner is waiting.
    waiter: Waiter,
    // Dropped last, because the other fields use files in its directories.
    cluster: Cluster,
}

pub(crate) fn run_scenario(
    scenario: &Scenario,
    kinds: &[Kind],
    fast: bool,
    uo2cb: &Path,
) -> Result<History, Error> {
    let mut runner = Runner::new(scenario, kinds, fast, uo2cb)?;
    for step in scenario.before {
        runner.apply(*step)?;
    }

    let begin = runner.waiter.now();
    runner.start_regions(scenario)?;
    let zero = if scenario.before.is_empty() { runner.warm_up(scenario, begin)? } else { begin };

    let mut exits = Vec::new();
    for (at, step) in scenario.steps {
        runner.watch_exits(zero + Duration::from_secs_f64(*at), zero, &mut exits)?;
        runner.apply(*step)?;
    }
    runner.watch_exits(zero + Duration::from_secs_f64(scenario.until), zero, &mut exits)?;

    runner.collect_history(zero, exits)
}

impl Runner {
    fn new(scenario: &Scenario, kinds: &[Kind], fast: bool, uo2cb: &Path) -> Result<Self, Error> {
        let mut cluster = Cluster::new(uo2cb, 1..=scenario.nodes)?;
        if fast {
            cluster.use_fast_clock()?;
        }
        let waiter = Waiter::new(cluster.clock.as_ref());
        let blocks = SlotMonitor::watch_on(&cluster.image(), waiter.clock())?;

        let make = |node: u8, kind: Kind| -> Result<Box<dyn Node>, Error> {
            if kind == Kind::Kernel {
                let mut kernel = KernelNode::boot(&cluster, node, DEAD_THRESHOLD, Guest::builder())?;
                if scenario.hangs() {
                    kernel.fence_by_panic()?;
                }
                return Ok(Box::new(kernel));
            }
            let fault =
                scenario.fault(node, WARMUP_SECS).map(|fault| ["--disk-fault".to_owned(), fault.spec()]);
            let user = scenario.user.then(|| ["--heartbeat-mode".to_owned(), "user".to_owned()]);
            let options = [fault, user].into_iter().flatten().flatten().collect::<Vec<_>>();
            Ok(Box::new(DaemonNode::start(&cluster, node, DEAD_THRESHOLD, &options)?))
        };
        let make = &make;
        let members = (1..).zip(kinds);
        let nodes = parallel::all(members.clone().map(|(node, kind)| move || make(node, *kind)));
        let nodes = nodes.into_iter().collect::<Result<_, _>>()?;
        let daemons = members.filter(|(_, kind)| **kind == Kind::Daemon).map(|(node, _)| node).collect();

        let latency = (!fast).then(|| DiskLatency::measure(cluster.dir())).transpose()?;
        let mut runner = Self { nodes, blocks, daemons, holders: Vec::new(), latency, waiter, cluster };
        runner.nodes.iter_mut().try_for_each(|node| node.enable_log_mask("QUORUM"))?;
        Ok(runner)
    }

    fn node(&mut self, node: u8) -> Result<&mut Box<dyn Node>, Error> {
        let node = usize::from(node).checked_sub(1).and_then(|at| self.nodes.get_mut(at));
        node.ok_or_else(|| "no such node".into())
    }

    /// Starts the region on all nodes at the same time.
    fn start_regions(&mut self, scenario: &Scenario) -> Result<(), Error> {
        let Self { nodes, blocks, waiter, cluster, .. } = self;
        let clock_guard = std::mem::replace(waiter, Waiter::new(None));
        let count = scenario.nodes;
        let started = thread::scope(|scope| {
            // Keep a fast clock from skipping time until every node has begun to heartbeat. Without this
            // guard, the clock would skip time while `start` is blocked in its write to `dev`.
            scope.spawn(|| {
                if clock_guard.clock().is_some() && !scenario.user {
                    let have_begun = || Ok((1..=count).all(|node| blocks.last(node).is_some()).then_some(()));
                    let _ = wait_for("all nodes heartbeat", CONNECT_TIMEOUT, have_begun);
                }
                drop(clock_guard);
            });
            parallel::all(nodes.iter_mut().map(|node| || node.start()))
        });

        *waiter = Waiter::new(cluster.clock.as_ref());
        started.into_iter().collect()
    }

    /// Runs a blocking call on a node's tree. A fast clock may skip time until the call returns.
    fn blocking(&mut self, node: u8, call: fn(&mut dyn Node) -> Result<(), Error>) -> Result<(), Error> {
        self.waiter = Waiter::new(None);
        let result = call(&mut **self.node(node)?);
        self.waiter = Waiter::new(self.cluster.clock.as_ref());
        result
    }

    /// Waits until the nodes have connected, and returns the scenario's time 0.
    /// The regions started at `begin`.
    fn warm_up(&mut self, scenario: &Scenario, begin: Instant) -> Result<Instant, Error> {
        self.wait_until_connected()?;
        if self.daemons.iter().all(|node| scenario.fault(*node, WARMUP_SECS).is_none()) {
            return Ok(self.waiter.now());
        }

        // The daemons' disk faults were scheduled in advance.
        let planned = begin + Duration::from_secs_f64(WARMUP_SECS);
        if self.waiter.now() > planned {
            return Err(format!("not connected within {WARMUP_SECS} s").into());
        }
        Ok(planned)
    }

    fn wait_until_connected(&mut self) -> Result<(), Error> {
        let all: Vec<u8> = (1..).take(self.nodes.len()).collect();
        for (node, own) in self.nodes.iter_mut().zip(1..) {
            let others: Vec<u8> = all.iter().copied().filter(|node| *node != own).collect();
            let deadline = self.waiter.now() + CONNECT_TIMEOUT;
            while numbers(&node.debug("o2hb/livenodes")?) != all
                || numbers(&node.debug("o2net/connected_nodes")?) != others
            {
                if self.waiter.now() >= deadline {
                    let what = format!("node {own} is connected to {others:?}");
                    return Err(format!("{what}: not within {CONNECT_TIMEOUT:?}").into());
                }
                self.waiter.pause(CONNECT_POLL_INTERVAL, deadline);
            }
        }
        Ok(())
    }

    /// Waits until `until`, and records the nodes that exit in the meantime.
    fn watch_exits(
        &mut self,
        until: Instant,
        zero: Instant,
        exits: &mut Vec<(f64, u8, NodeExit)>,
    ) -> Result<(), Error> {
        loop {
            for (node, number) in self.nodes.iter_mut().zip(1..) {
                if exits.iter().any(|(_, known, _)| *known == number) {
                    continue;
                }
                let exit = node.try_wait()?;
                // Register the node's process with the fast clock. If the process exits, the clock skips no
                // time until this loop has noticed the exit.
                let pid = if exit.is_none() { node.pid() } else { None };
                if let Some(clock) = self.waiter.clock() {
                    clock.supervise(number, pid, false);
                }
                exits.extend(exit.map(|exit| (seconds(zero, self.waiter.now()), number, exit)));
            }

            let now = self.waiter.now();
            if now >= until {
                return Ok(());
            }
            self.waiter.pause(POLL_INTERVAL, until.min(now + 10 * POLL_INTERVAL));
        }
    }

    fn apply(&mut self, step: Step) -> Result<(), Error> {
        match step {
            Step::Blackhole(pairs) => self.cluster.switch.drop_traffic(pairs.iter().copied()),
            Step::Split(groups) => self.cluster.switch.partition(groups),
            Step::Heal => self.cluster.switch.heal_all(),
            Step::Filter(node, filter) => self.cluster.switch.filter(node, Some(filter)),
            Step::Open(node) => self.cluster.switch.filter(node, None),
            Step::Hang(nodes) => self.hang(nodes, true)?,
            Step::Release(nodes) => self.hang(nodes, false)?,
            Step::Kill(node) => self.node(node)?.kill()?,
            // Nothing to do, because the fault was scheduled on the daemon's command line.
            Step::Fail(_) => {}
            Step::Leave(node) => self.blocking(node, |node| node.leave())?,
            Step::Start(node) => self.blocking(node, |node| node.start())?,
            Step::LeaveAsync(node) => self.node(node)?.leave_async()?,
            Step::Call(nodes, calls) => nodes.iter().try_for_each(|node| self.node(*node)?.call(&calls()))?,
            Step::Hold(nodes) => {
                for node in nodes {
                    if self.node(*node)?.hold()? {
                        self.holders.push(*node);
                    }
                }
            }
            Step::Address(node, other) => self.node(node)?.add_address(frame::address(other))?,
        }
        Ok(())
    }

    /// Hangs or resumes the disks of these nodes. Skips nodes that have exited.
    fn hang(&mut self, nodes: &[u8], hang: bool) -> Result<(), Error> {
        for node in nodes {
            let node = self.node(*node)?;
            if node.try_wait()?.is_none() {
                node.hang(hang)?;
            }
        }
        Ok(())
    }

    fn collect_history(&mut self, zero: Instant, exits: Vec<(f64, u8, NodeExit)>) -> Result<History, Error> {
        let daemons = self.daemons.clone();
        let holders = self.holders.clone();
        let mut history = History { exits, daemons, holders, ..History::default() };

        for (node, number) in self.nodes.iter_mut().zip(1..) {
            if node.try_wait()?.is_none() {
                let [live, connected] =
                    ["o2hb/livenodes", "o2net/connected_nodes"].map(|file| node.debug(file));
                history.node_lists.push((number, numbers(&live?), numbers(&connected?)));
            }
            let timed = |line: Line| {
                let text = log_lines::hold_message(&line.text).unwrap_or(line.text);
                (seconds(zero, line.at), number, text)
            };
            history.lines.extend(node.lines().into_iter().map(timed));
            history.notifications.extend(node.notifications().into_iter().map(timed));
        }
        history.lines.sort_by(|one, other| one.0.total_cmp(&other.0));

        let blocks = self.blocks.writes().into_iter();
        history.block_reads =
            blocks.clone().map(|write| (seconds(zero, write.before), seconds(zero, write.at))).collect();
        history.blocks = blocks.map(|BlockWrite { at, node, .. }| (seconds(zero, at), node)).collect();
        let writes = self.latency.as_ref().map(DiskLatency::writes).unwrap_or_default();
        history.writes = writes.iter().map(|(due, end)| (seconds(zero, *due), seconds(zero, *end))).collect();

        self.add_captured_traffic(zero, &mut history)?;
        Ok(history)
    }

    /// Adds the connection attempts and o2net messages that the switch has captured.
    fn add_captured_traffic(&self, zero: Instant, history: &mut History) -> Result<(), Error> {
        // Captures have wall-clock timestamps.
        let zero = unix_now(self.waiter.clock()).as_secs_f64() - seconds(zero, self.waiter.now());
        let relative = |at: Duration| at.as_secs_f64() - zero;

        for delivered in [true, false] {
            let capture = Capture::read(&self.cluster.switch.capture(!delivered))?;
            let syns = capture.control_segments.iter().filter(|(.., flags)| *flags == frame::SYN);
            history.syns.extend(syns.map(|(at, from, to, _)| Syn {
                at: relative(*at),
                port: from.1,
                to: to.0.octets()[3],
                delivered,
            }));
            if delivered {
                let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect();
                let message = |message: &CapturedMessage| {
                    let [from, to] = [message.from, message.to].map(|(address, _)| address.octets()[3]);
                    (relative(message.at), from, to, hex(&message.bytes))
                };
                history.messages = capture.requests_and_statuses().map(message).collect();
            }
        }
        Ok(())
    }
}
