//! A test fixture with one engine, a virtual clock and a configured cluster.

use std::collections::VecDeque;
use std::time::Duration;

use uo2cb_core::heartbeat::disk::DiskInfo;
use uo2cb_core::tree::Op;
use uo2cb_core::{Action, Config, ConsumerId, Engine, Input, Instant, Now, RequestId, Subscribe, View};

use crate::tree_setup::{self, CALLER};

/// The Unix time at which the virtual clock starts, in seconds.
const EPOCH: u64 = 1_000_000;
pub(super) const DEAD_THRESHOLD: u32 = 3;

pub(super) struct Fixture {
    pub engine: Engine,
    pub time: Duration,
    pub actions: VecDeque<Action>,
    requests: u64,
}

impl Fixture {
    /// Creates the engine of node `own` in a cluster of `nodes` nodes, and subscribes one consumer. The
    /// `regions` are configured with `blocks` slots each, but are not started.
    ///
    /// `timeouts_ms` holds the idle timeout, keepalive delay and reconnect delay.
    pub(super) fn new(own: u8, nodes: u8, timeouts_ms: [u32; 3], regions: &[&str], blocks: u32) -> Self {
        let now = Now { mono: Instant::at(Duration::ZERO), unix: Duration::from_secs(EPOCH) };
        let engine = Engine::new(&Config::default(), Vec::new(), now);
        let mut fixture = Self { engine, time: Duration::ZERO, actions: VecDeque::new(), requests: 0 };

        let mut calls = tree_setup::cluster(nodes, own, timeouts_ms, None);
        calls.push(("cluster/c/heartbeat/dead_threshold".into(), Some(DEAD_THRESHOLD.to_string())));
        calls.extend(regions.iter().flat_map(|region| tree_setup::region(region, blocks)));
        for (path, text) in &calls {
            fixture.tree(tree_setup::call(&fixture.engine, View::Config, path, text.as_deref()));
        }

        fixture.input(Input::Subscribe(Subscribe {
            request: RequestId(u64::MAX),
            consumer: ConsumerId(1),
            region: None,
            edge: None,
            each_region: false,
            priority: 0,
            ack_timeout: None,
        }));
        fixture.actions.clear();
        fixture
    }

    pub(super) fn now(&self) -> Now {
        Now { mono: Instant::at(self.time), unix: Duration::from_secs(EPOCH) + self.time }
    }

    pub(super) fn input(&mut self, input: Input<'_>) {
        self.engine.handle(self.now(), input);
        self.drain();
    }

    /// Advances the clock and runs the timers that are due.
    pub(super) fn wait(&mut self, wait: Duration) {
        self.time += wait;
        self.engine.handle_timeout(self.now());
        self.drain();
        assert!(self.engine.poll_timeout().is_none_or(|due| due > self.now().mono), "a timer in the past");
    }

    /// Moves the engine's actions to `actions`, except requests to listen, which succeed immediately.
    fn drain(&mut self) {
        while let Some(action) = self.engine.poll_action() {
            if let Action::Listen { request, .. } = action {
                self.engine.handle(self.now(), Input::Listening { request, result: Ok(()) });
                continue;
            }
            self.actions.push_back(action);
        }
    }

    /// Writes `text` to the file at `path`.
    pub(super) fn write(&mut self, path: &str, text: &str) {
        self.tree(tree_setup::call(&self.engine, View::Config, path, Some(text)));
    }

    pub(super) fn rmdir(&mut self, dir: &str, name: &str) {
        self.tree(Op::Rmdir { dir: tree_setup::dir(&self.engine, dir), name: name.as_bytes() });
    }

    fn tree(&mut self, op: Op<'_>) {
        self.requests += 1;
        self.input(Input::Tree { request: RequestId(self.requests), caller: CALLER, view: View::Config, op });
    }
}

pub(super) fn disk_info(generation: u64) -> DiskInfo {
    DiskInfo { name: "vda".into(), sector_bytes: 512, regular_file: false, generation, pid: 7 }
}
