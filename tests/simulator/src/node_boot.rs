//! Boots simulated nodes and makes calls on their trees.

use uo2cb_core::tree::{Answer, Object, Op};
use uo2cb_core::{Config, Engine, Input, Reply, RequestId, View};

use super::consumers::WATCHER;
use super::event_loop::{Completion, Simulation};
use super::node::Purpose;
use super::region_model::Region;
use super::run_config::{Kind, Misconfiguration};
use super::tree_setup::{self, CALLER};
use super::{MS, SEC, Us};

const HEARTBEAT: &str = "cluster/c/heartbeat";

impl Simulation {
    /// Boots a node by creating and configuring an engine and registering a consumer. The regions start
    /// shortly afterwards.
    pub(super) fn boot(&mut self, n: usize) {
        let config = &self.config;
        let node = &mut self.nodes[n];
        if node.engine.is_some() {
            if node.stopping || self.now < node.paused_until {
                self.schedule(self.now + SEC, n, move |sim| sim.boot(n));
            }
            return;
        }

        node.incarnation += 1;
        node.powered = true;
        node.started_at = self.now;
        node.dead_threshold = config.dead_threshold;
        node.blocks = config.nodes.into();
        node.own = n as u8;

        let mut timeouts = config.timeouts;
        let mut wrong_address = None;
        for fault in config.faults.iter().filter(|fault| usize::from(fault.node) == n) {
            let Kind::Config(error) = fault.kind else { continue };
            match error {
                Misconfiguration::DeadThreshold(threshold) => node.dead_threshold = threshold,
                Misconfiguration::Number(number) => node.own = number.min(config.nodes - 1),
                Misconfiguration::Blocks(blocks) => node.blocks = blocks.min(config.nodes.into()),
                Misconfiguration::IdleTimeout(idle) => timeouts[0] = idle,
                Misconfiguration::Address(other) if other != node.own => wrong_address = Some(other),
                Misconfiguration::Address(_) => {}
            }
        }
        node.timeouts_differ = timeouts != config.timeouts;

        let own = node.own;
        let threshold = node.dead_threshold;
        let nodes = config.nodes;
        let global = config.global;
        let user = config.user;
        let start_spread = config.start_spread.min(12 * SEC);
        node.regions = (0..config.regions).map(|_| Region::default()).collect();
        let clocks = self.clocks(n);
        self.nodes[n].engine = Some(Engine::new(&Config::default(), Vec::new(), clocks));
        self.trace(n, format_args!("boots"));

        self.call(n, View::Sysfs, "o2cb/logmask/QUORUM", Some("allow"));
        if user {
            self.call(n, View::Config, "cluster/heartbeat_mode", Some("user"));
        }
        for (path, text) in tree_setup::cluster(nodes, own, timeouts, wrong_address) {
            self.call(n, View::Config, &path, text.as_deref());
        }
        if !user {
            self.call(n, View::Config, &format!("{HEARTBEAT}/dead_threshold"), Some(&threshold.to_string()));
        }
        if global {
            self.call(n, View::Config, &format!("{HEARTBEAT}/mode"), Some("global"));
        }

        self.subscribe(n, WATCHER, None, 0);
        self.schedule_hold(n);
        if user {
            self.boot_user(n);
        } else {
            self.boot_disk_regions(n, start_spread);
        }
    }

    /// Creates a region for each disk, and schedules its start.
    fn boot_disk_regions(&mut self, n: usize, start_spread: Us) {
        let simultaneous = self.rngs[n].chance(50);
        for region in 0..self.disks.len() {
            self.create_region(n, region);
            let wait = 10 * MS + self.rngs[n].below(if simultaneous { MS } else { start_spread });
            self.notify_after(wait, n, move |sim| sim.start_region(n, region));
        }
    }

    /// Creates a region without starting it.
    pub(super) fn create_region(&mut self, n: usize, region: usize) {
        let name = format!("R{region}");
        for (path, text) in tree_setup::region(&name, self.nodes[n].blocks) {
            self.call(n, View::Config, &path, text.as_deref());
        }
        let Some(engine) = &self.nodes[n].engine else { return };
        let item = Some(tree_setup::dir(engine, &format!("{HEARTBEAT}/{name}")));
        let num_file = tree_setup::find(engine, View::Debugfs, &format!("o2hb/{name}/num"));
        let num = if self.config.global {
            self.read_debugfs(n, num_file).trim().parse().unwrap_or(u32::MAX)
        } else {
            0
        };
        self.nodes[n].regions[region] = Region { item, num, ..Region::default() };
    }

    /// Starts a region by writing to its `dev` attribute.
    pub(super) fn start_region(&mut self, n: usize, region: usize) {
        let node = &mut self.nodes[n];
        let Some(state) = node.regions.get(region) else { return };
        let started = state.active.is_some() || state.dev.is_some();
        if state.item.is_none() || started || state.removing || node.stopping {
            return;
        }
        let request = node.request(Purpose::Dev(region));
        node.regions[region].dev = Some(request);
        self.send_request(n, request, View::Config, &format!("{HEARTBEAT}/R{region}/dev"), Some("5"));
    }

    /// Removes a region, and recreates it `wait` after the removal has completed.
    pub(super) fn remove_region(&mut self, n: usize, region: usize, wait: Us) {
        let node = &self.nodes[n];
        if node.regions[region].item.is_none() || node.regions[region].removing || node.stopping {
            return;
        }
        // Unregister the holding consumer first, because a region that is in use cannot be removed.
        self.release(n);
        let node = &mut self.nodes[n];
        let Some(engine) = &node.engine else { return };
        let dir = tree_setup::dir(engine, HEARTBEAT);
        node.regions[region].removing = true;
        let request = node.request(Purpose::Rmdir { region, recreate_after: wait });
        self.tree_op(n, request, View::Config, Op::Rmdir { dir, name: format!("R{region}").as_bytes() });
    }

    /// Reads a debugfs file.
    pub(super) fn read_debugfs(&mut self, n: usize, file: Option<Object>) -> String {
        let Some(Object::Attribute(item, attribute)) = file else { panic!("setup: no file: {file:?}") };
        let request = self.nodes[n].request(Purpose::Call);
        self.tree_op(n, request, View::Debugfs, Op::Show { item, attribute });
        match self.nodes[n].reply.take() {
            Some(Ok(Reply::Tree(Answer::Text(text)))) => String::from_utf8_lossy(&text).into_owned(),
            other => panic!("setup: {file:?}: {other:?}"),
        }
    }

    /// Creates a directory, or writes `text` to a file. The engine must reply immediately.
    pub(super) fn call(&mut self, n: usize, view: View, path: &str, text: Option<&str>) {
        let request = self.nodes[n].request(Purpose::Call);
        self.send_request(n, request, view, path, text);
        let reply = self.nodes[n].reply.take();
        // A node that self-fences during this call does not reply.
        let done = self.nodes[n].engine.is_none() || matches!(reply, Some(Ok(_)));
        assert!(done, "setup: {path}: {reply:?}");
    }

    fn send_request(&mut self, n: usize, request: RequestId, view: View, path: &str, text: Option<&str>) {
        let Some(engine) = &self.nodes[n].engine else { return };
        let op = tree_setup::call(engine, view, path, text);
        self.tree_op(n, request, view, op);
    }

    /// Passes a tree operation to the engine.
    pub(super) fn tree_op(&mut self, n: usize, request: RequestId, view: View, op: Op<'_>) {
        self.input(n, Input::Tree { request, caller: CALLER, view, op }, Completion::None);
    }
}
