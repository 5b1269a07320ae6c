//! Fault generation, injection and recovery for the simulated cluster.

use uo2cb_bridge::membership::{Input, Reason};

use crate::sim::{Event, MS, Micros, SEC, Sim};

pub(crate) const HEAL_TIME: Micros = 60 * SEC;
/// The time that Corosync takes to detect a missing node.
pub(crate) const TOKEN_TIMEOUT: Micros = 2200 * MS;

/// The maximum delay until all nodes receive a fence confirmation.
const MAX_CONFIRM_DELAY: Micros = SEC;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// Partitions the network in two. Bit n selects the side of node n.
    Partition(u32),
    Heal,
    KillEngine(u32),
    StartEngine(u32),
    FreezeEngine(u32),
    ThawEngine(u32),
    KillBridge(u32),
    FreezeBridge(u32, Micros),
    /// A process that never sends anything joins the group on this node (true), or leaves it.
    SilentMember(u32, bool),
    /// The bridge on this node leaves the group cleanly.
    Leave(u32),
    PowerOff(u32),
    PowerOn(u32),
    /// The node is fenced, and all other nodes receive the confirmation within [`MAX_CONFIRM_DELAY`].
    Fence(u32),
    HealAll,
}

impl Sim {
    pub(crate) fn schedule_faults(&mut self) {
        // A single fault comes late, so that every node is a member by then.
        let mut time = if self.has_one_fault { 30 * SEC } else { 5 * SEC };
        while time < HEAL_TIME - 10 * SEC {
            let node = 1 + self.rng.below(self.nodes.len() as u64) as u32;
            let duration = self.rng.below(8 * SEC);
            let (fault, end) = match self.rng.below(9) {
                _ if self.has_one_fault && self.rng.chance(60) => {
                    (Fault::Partition(1 << node), Some(Fault::Heal))
                }
                0 | 1 => (Fault::Partition(self.rng.number() as u32), Some(Fault::Heal)),
                2 => (Fault::KillEngine(node), Some(Fault::StartEngine(node))),
                3 | 4 => (Fault::FreezeEngine(node), Some(Fault::ThawEngine(node))),
                5 => (Fault::KillBridge(node), None),
                6 => (Fault::FreezeBridge(node, duration), None),
                // A silent member never sends a message. While it is in the group, no node can come up.
                7 => (Fault::SilentMember(node, true), Some(Fault::SilentMember(node, false))),
                _ if self.rng.chance(30) => (Fault::Leave(node), None),
                _ if self.rng.chance(50) => (Fault::Fence(node), Some(Fault::PowerOn(node))),
                _ => (Fault::PowerOff(node), Some(Fault::PowerOn(node))),
            };
            self.schedule(time, Event::Fault(fault));

            let duration = match fault {
                // Keep this fault short, so that it ends before the next ring change. After a ring change,
                // healthy nodes cannot rule out that a silent member has evicted them. They would therefore
                // leave the region.
                Fault::SilentMember(..) => duration / 4,
                // A fenced node must not return before all other nodes have received the confirmation.
                Fault::Fence(_) => duration.max(MAX_CONFIRM_DELAY),
                _ => duration,
            };
            if let Some(end) = end {
                self.schedule(time + duration, Event::Fault(end));
            }

            if self.has_one_fault {
                break;
            }
            let soon = self.rng.chance(20);
            time += self.rng.below(if soon { 200 * MS } else { 12 * SEC });
        }

        self.schedule(HEAL_TIME, Event::Fault(Fault::HealAll));
    }

    pub(crate) fn inject(&mut self, fault: Fault) {
        self.log(|| format!("fault: {fault:?}"));
        let detection_delay = match fault {
            Fault::Partition(sides) => {
                for (node, state) in &mut self.engine.nodes {
                    state.side = (sides >> node & 1) as u8;
                }
                TOKEN_TIMEOUT
            }
            Fault::Heal => {
                self.engine.nodes.values_mut().for_each(|state| state.side = 0);
                SEC
            }
            Fault::KillEngine(node) => {
                self.kill_engine(node);
                TOKEN_TIMEOUT
            }
            // Corosync restarts only after the bridge has exited.
            Fault::StartEngine(node) if self.nodes[&node].bridge.is_some() => {
                return self.schedule(100 * MS, Event::Fault(fault));
            }
            Fault::StartEngine(node) => {
                if self.nodes[&node].powered && !self.engine.nodes[&node].running {
                    self.engine.start(node);
                }
                SEC
            }
            Fault::FreezeEngine(node) => {
                self.engine.state_mut(node).frozen = true;
                TOKEN_TIMEOUT
            }
            Fault::ThawEngine(node) => {
                self.engine.state_mut(node).frozen = false;
                5 * MS
            }
            Fault::KillBridge(node) => return self.kill_bridge(node),
            Fault::SilentMember(node, joins) => return self.set_silent_member(node, joins),
            Fault::FreezeBridge(node, time) => return self.freeze_bridge(node, time),
            Fault::Leave(node) => return self.schedule_input(0, node, Input::Leave),
            Fault::PowerOff(node) => {
                self.power_off(node);
                TOKEN_TIMEOUT
            }
            Fault::PowerOn(node) => {
                self.power_on(node);
                SEC
            }
            Fault::Fence(node) => {
                self.power_off(node);
                let incarnations =
                    self.nodes.values().filter_map(|state| Some(state.bridge.as_ref()?.incarnation));
                for incarnation in incarnations.collect::<Vec<_>>() {
                    self.schedule_within(MAX_CONFIRM_DELAY, Event::Input(incarnation, Input::Fenced(node)));
                }
                TOKEN_TIMEOUT
            }
            Fault::HealAll => {
                self.healed = true;
                self.schedule(10 * SEC, Event::ReviewFences);
                for node in self.engine.nodes.keys().copied().collect::<Vec<_>>() {
                    self.power_on(node);
                    let state = self.engine.state_mut(node);
                    state.side = 0;
                    state.frozen = false;
                }
                SEC
            }
        };

        // The fault may have separated some nodes from the majority, so they no longer count as healthy.
        self.mark_minority_unhealthy();
        let jitter = self.rng.below(100 * MS);
        self.schedule(detection_delay + jitter, Event::FormRings);
    }

    fn freeze_bridge(&mut self, node: u32, time: Micros) {
        let now = self.now;
        let state = self.nodes.get_mut(&node).unwrap();
        state.healthy = false;
        if let Some(bridge) = &mut state.bridge {
            // Assume that the bridge reported to its watchdog just before it froze.
            bridge.last_report.0 = now;
            bridge.frozen_until = bridge.frozen_until.max(now + time);
        }
    }

    /// Marks the nodes outside the majority as unhealthy. Removing the symlink of an unhealthy node is not a
    /// violation.
    pub(crate) fn mark_minority_unhealthy(&mut self) {
        let engine = &self.engine;
        let running = engine.nodes.iter().filter(|(node, _)| engine.runs(**node));
        let sides: Vec<_> = running.map(|(node, state)| (*node, state.side)).collect();
        for (node, state) in &mut self.nodes {
            let side = sides.iter().find(|(other, _)| other == node).map(|(_, side)| *side);
            let side_size = sides.iter().filter(|(_, other)| Some(*other) == side).count();
            state.healthy &= side_size * 2 > self.engine.nodes.len();
        }
    }

    fn kill_engine(&mut self, node: u32) {
        let state = self.engine.state_mut(node);
        (state.running, state.frozen) = (false, false);
        self.schedule_input(16 * MS, node, Input::GiveUp(Reason::EngineLost));
    }

    /// Schedules an input for the node's current bridge, if it has one.
    fn schedule_input(&mut self, after: Micros, node: u32, input: Input) {
        if let Some(bridge) = &self.nodes[&node].bridge {
            self.schedule(after, Event::Input(bridge.incarnation, input));
        }
    }

    pub(crate) fn power_off(&mut self, node: u32) {
        self.kill_engine(node);
        let state = self.nodes.get_mut(&node).unwrap();
        (state.powered, state.healthy, state.bridge) = (false, false, None);
        state.tree.clear();
        state.fence_requests.clear();
    }

    fn power_on(&mut self, node: u32) {
        if !self.engine.nodes[&node].running {
            self.engine.start(node);
        }
        if !std::mem::replace(&mut self.nodes.get_mut(&node).unwrap().powered, true) {
            self.schedule_within(3 * SEC, Event::Start(node));
        }
    }
}
