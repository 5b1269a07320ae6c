//! Fault generation, injection and recovery for the simulated cluster.

use uo2cb_bridge::membership::{Departure, FencePolicy, Input, Reason};

use crate::corosync_model::Channel;
use crate::sim::{Event, MS, Micros, REGIONS, Region, SEC, Sim, Volume};
use crate::votes::QuorumOption;

pub(crate) const HEAL_TIME: Micros = 60 * SEC;
/// The time that Corosync takes to detect a missing node.
pub(crate) const TOKEN_TIMEOUT: Micros = 2200 * MS;

/// The maximum delay until all nodes receive a fence confirmation.
const MAX_CONFIRM_DELAY: Micros = SEC;
/// Shorter than any time that a node gets to start its bridge.
const CRASH_INTERVAL: Micros = 7 * SEC;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// Partitions the network in two. Bit n selects the side of node n.
    Partition(u32),
    Heal,
    KillEngine(u32),
    StartEngine(u32),
    FreezeEngine(u32),
    ThawEngine(u32),
    /// The node connects to the quorum device again after a freeze.
    ReconnectDevice(u32),
    /// Corosync crashes and restarts every few seconds, for as long as the node has a stuck consumer. The flag says
    /// whether the bridge restarts too.
    CrashLoop(u32, bool),
    /// If the node gives up the region, its consumers continue until it is fenced.
    StickConsumer(u32),
    KillBridge(u32),
    FreezeBridge(u32, Micros),
    /// A process that never sends anything joins the group on this node (true), or leaves it.
    SilentMember(u32, bool),
    /// The bridge on this node leaves the region cleanly.
    Leave(u32, Region),
    /// The node gives up this region alone.
    RemoveOwnLink(u32, Region),
    /// The node leaves all regions, and stays out for this time.
    Standby(u32, Micros),
    /// The bridge stops cleanly once it has left all regions. With `true`, Corosync then stops too.
    Stop(u32, bool),
    StopEngine(u32),
    /// Ends a `Stop`.
    Return(u32),
    /// The whole node is frozen for this time.
    Pause(u32, Micros),
    BreakDevice(Micros),
    /// An administrator starts the ring of this node without the other nodes.
    Unblock(u32),
    /// The last step of that, unless the cluster has changed since this time.
    ForceQuorum(u32, Micros),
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
            if self.fence != FencePolicy::Confirm && self.rng.chance(10) {
                self.schedule_alternation(time, node);
                time += self.rng.below(25 * SEC);
                continue;
            }
            if !self.has_one_fault && self.fence == FencePolicy::Confirm && self.rng.chance(30) {
                self.schedule_operation(time, node);
                time += self.rng.below(25 * SEC);
                continue;
            }

            let duration = self.rng.below(8 * SEC);
            let region = REGIONS[self.rng.below(2) as usize];
            let (fault, end) = match self.rng.below(10) {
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
                8 if self.rng.chance(50) => (Fault::Leave(node, region), None),
                8 => (Fault::RemoveOwnLink(node, region), None),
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

    /// Schedules one of the sequences of faults that occur in operation, but that chance would rarely produce.
    fn schedule_operation(&mut self, time: Micros, node: u32) {
        let all: Vec<_> = self.nodes.keys().copied().collect();
        let other = 1 + node % all.len() as u32;
        let others = all.iter().copied().filter(|one| *one != node);
        let mut steps = Vec::new();
        match self.rng.below(13) {
            // A node reboots before its fence.
            0 => {
                steps.push((0, Fault::BreakDevice(self.rng.below(15 * SEC))));
                steps.extend([(0, Fault::PowerOff(node)), (self.rng.below(5 * SEC), Fault::PowerOn(node))]);
            }
            // The peers of a paused node leave.
            1 => {
                steps.extend([(0, Fault::BreakDevice(10 * SEC)), (0, Fault::Pause(node, 6 * SEC))]);
                for peer in others {
                    steps.push((3 * SEC, Fault::Standby(peer, 3 * SEC + self.rng.below(15 * SEC))));
                    if self.rng.chance(30) {
                        steps.extend([(4 * SEC, Fault::Stop(peer, false)), (20 * SEC, Fault::Return(peer))]);
                    }
                }
            }
            // During the maintenance of one node, another restarts or fails, and the region is joined anew.
            2 => {
                steps.extend([(0, Fault::Stop(node, self.rng.chance(60))), (35 * SEC, Fault::Return(node))]);
                if self.rng.chance(70) {
                    steps.extend(others.map(|peer| (3 * SEC, Fault::Standby(peer, 10 * SEC))));
                }
                let (fault, end) = match self.rng.below(4) {
                    0 => (Fault::PowerOff(other), Fault::PowerOn(other)),
                    // The node returns while its peer cannot see that.
                    1 => {
                        steps.push((4 * SEC, Fault::Return(node)));
                        steps.push((9 * SEC, Fault::Partition(1 << node)));
                        (Fault::Partition(1 << other), Fault::Heal)
                    }
                    _ => (Fault::Stop(other, true), Fault::Return(other)),
                };
                let end_time = if matches!(end, Fault::Heal) { 22 * SEC } else { 8 * SEC };
                steps.extend([(4 * SEC, fault), (end_time, end)]);
            }
            // A stopped node joins while `node` is cut off. It is then cut off itself, and its witnesses reboot.
            3 => {
                steps.extend([(0, Fault::Stop(other, false)), (0, Fault::Standby(node, 15 * SEC))]);
                steps.extend([(3 * SEC, Fault::Partition(1 << node)), (6 * SEC, Fault::Return(other))]);
                steps.push((12 * SEC, Fault::Partition(1 << other)));
                for peer in others.filter(|peer| *peer != other) {
                    steps.extend([(12 * SEC, Fault::PowerOff(peer)), (15 * SEC, Fault::PowerOn(peer))]);
                }
                steps.push((28 * SEC, Fault::Heal));
            }
            // The stopped peers return while `node` is cut off, and fence it. The only member is then cut off itself.
            4 => {
                for peer in others {
                    steps.extend([(0, Fault::Stop(peer, false)), (6 * SEC, Fault::Return(peer))]);
                    if peer != other {
                        steps.push((5 * SEC, Fault::Standby(peer, 17 * SEC)));
                    }
                }
                steps.extend([
                    (3 * SEC, Fault::Partition(1 << node)),
                    (20 * SEC, Fault::Partition(1 << other)),
                ]);
                steps.push((32 * SEC, Fault::Heal));
            }
            // A node fails twice, so that the confirmation of its first fence can arrive during the second failure.
            5 => {
                for start in [0, 22 * SEC] {
                    steps.extend([(start, Fault::Partition(1 << node)), (start + 7 * SEC, Fault::Heal)]);
                }
            }
            // A paused node is fenced. When it resumes, a new member is cut off, and the others have left or rebooted.
            6 => {
                steps.extend([(0, Fault::Standby(other, 9 * SEC)), (SEC, Fault::Pause(node, 17 * SEC))]);
                steps.extend([(15 * SEC, Fault::Partition(1 << other)), (32 * SEC, Fault::Heal)]);
                let (reboots, leave_time) = (self.rng.chance(40), [0, 14 * SEC][self.rng.below(2) as usize]);
                for peer in others.filter(|peer| *peer != other) {
                    steps.push((leave_time, Fault::Standby(peer, 22 * SEC - leave_time)));
                    if reboots {
                        steps.extend([(15 * SEC, Fault::PowerOff(peer)), (16 * SEC, Fault::PowerOn(peer))]);
                    }
                }
            }
            // A node keeps using the region after it has given up. It may have been the only member.
            7 | 8 if self.lasting_fault.is_none() && self.shares_all_regions(node) => {
                steps.push((0, Fault::StickConsumer(node)));
                if self.rng.chance(60) {
                    steps.extend(others.map(|peer| (0, Fault::Standby(peer, 12 * SEC))));
                }
                if self.rng.chance(50) {
                    self.lasting_fault = Some(Fault::CrashLoop(node, self.rng.chance(40)));
                    steps.push((2 * SEC, self.lasting_fault.unwrap()));
                } else {
                    self.lasting_fault = Some(Fault::StickConsumer(node));
                    steps.extend([(2 * SEC, Fault::Partition(1 << node)), (8 * SEC, Fault::Heal)]);
                }
            }
            // While one node is in maintenance, another reboots before its failure is noticed, or pauses.
            9 => {
                steps.extend([(0, Fault::Stop(other, true)), (25 * SEC, Fault::Return(other))]);
                if self.rng.chance(50) {
                    steps.push((8 * SEC, Fault::Pause(node, 4 * SEC)));
                } else {
                    steps.extend([
                        (8 * SEC, Fault::PowerOff(node)),
                        (8 * SEC + 200 * MS, Fault::PowerOn(node)),
                    ]);
                }
            }
            // After a power failure, one node starts alone. The others see each other before they see that node.
            10 => {
                steps.extend(all.iter().map(|one| (0, Fault::PowerOff(*one))));
                steps.extend([(SEC, Fault::PowerOn(node)), (6 * SEC, Fault::Unblock(node))]);
                steps.push((12 * SEC, Fault::Partition(1 << node)));
                steps.extend(others.map(|peer| (13 * SEC, Fault::PowerOn(peer))));
                steps.push((15 * SEC + self.rng.below(15 * SEC), Fault::Heal));
            }
            // Several nodes pause together. Their peer leaves.
            11 => {
                steps.extend([(0, Fault::BreakDevice(10 * SEC)), (3 * SEC, Fault::Standby(node, 10 * SEC))]);
                steps.extend(others.map(|peer| (0, Fault::Pause(peer, 6 * SEC))));
            }
            // After a power failure, only one node boots at first.
            _ => {
                steps.extend(all.iter().map(|one| (0, Fault::PowerOff(*one))));
                steps.extend([(SEC, Fault::PowerOn(node)), (6 * SEC, Fault::Unblock(node))]);
                steps.extend(others.map(|peer| (8 * SEC + self.rng.below(15 * SEC), Fault::PowerOn(peer))));
            }
        }
        self.schedule_steps(time, steps);
    }

    /// Two members take turns in the ring while their leases last, and all witnesses reboot in between.
    fn schedule_alternation(&mut self, time: Micros, node: u32) {
        let other = 1 + node % self.nodes.len() as u32;
        let mut steps = vec![(0, Fault::FreezeEngine(node)), (20 * SEC, Fault::ThawEngine(node))];
        for (start, leaving, returning) in [(3 * SEC, other, node), (7 * SEC, node, other)] {
            steps.extend([
                (start, Fault::FreezeEngine(leaving)),
                (start + 1300 * MS, Fault::ThawEngine(returning)),
            ]);
            for &peer in self.nodes.keys().filter(|peer| ![node, other].contains(peer)) {
                steps.extend([(start, Fault::PowerOff(peer)), (start + 1200 * MS, Fault::PowerOn(peer))]);
            }
        }
        self.schedule_steps(time, steps);
    }

    fn schedule_steps(&mut self, time: Micros, steps: Vec<(Micros, Fault)>) {
        for (after, fault) in steps.into_iter().filter(|(after, _)| time + after < HEAL_TIME) {
            self.schedule(time + after, Event::Fault(fault));
        }
    }

    /// Whether another node joins each region of `node`. Otherwise nobody may need its fence.
    fn shares_all_regions(&self, node: u32) -> bool {
        let members = |region| self.nodes.values().filter(|state| state.volumes.contains_key(region)).count();
        self.nodes[&node].volumes.keys().all(|region| members(region) > 1)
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
                if self.engine.votes.option == QuorumOption::Device {
                    self.schedule(SEC, Event::Fault(Fault::ReconnectDevice(node)));
                }
                5 * MS
            }
            Fault::ReconnectDevice(node) => {
                self.engine.state_mut(node).has_lost_device = false;
                0
            }
            Fault::CrashLoop(node, restarts_bridge) => {
                if self.nodes[&node].has_stuck_consumer {
                    self.node(node).is_bridge_disabled = !restarts_bridge;
                    self.schedule(0, Event::Fault(Fault::KillEngine(node)));
                    self.schedule(500 * MS, Event::Fault(Fault::StartEngine(node)));
                    self.schedule(CRASH_INTERVAL, Event::Fault(fault));
                }
                return;
            }
            Fault::StickConsumer(node) => return self.node(node).has_stuck_consumer = true,
            Fault::KillBridge(node) => return self.kill_bridge(node),
            Fault::SilentMember(node, joins) => return self.set_silent_member(node, joins),
            Fault::FreezeBridge(node, time) => return self.freeze_bridge(node, time),
            Fault::Leave(node, region) => return self.schedule_region_input(node, region, Input::Leave),
            Fault::RemoveOwnLink(node, region) => {
                self.node(node).healthy = false;
                return self.schedule_region_input(node, region, Input::GiveUp(Reason::LinksRemoved));
            }
            Fault::Standby(node, time) => {
                self.node(node).standby_until = (self.now + time).min(HEAL_TIME);
                return self.schedule_input(0, node, Input::Leave);
            }
            Fault::Stop(node, stops_engine) => return self.stop_bridge(node, stops_engine),
            Fault::StopEngine(node) if !self.nodes[&node].in_maintenance => return,
            // Corosync must deliver the bridge's leave first.
            Fault::StopEngine(node) if !self.engine.is_free(node, Channel::Bridges) => {
                return self.schedule(100 * MS, Event::Fault(fault));
            }
            Fault::StopEngine(node) => {
                self.kill_engine(node);
                0
            }
            Fault::Return(node) => {
                self.end_maintenance(node);
                SEC
            }
            Fault::Pause(node, time) => {
                self.freeze_bridge(node, time);
                self.node(node).bridge.iter_mut().for_each(|bridge| bridge.is_paused = true);
                self.engine.state_mut(node).frozen = true;
                self.schedule(time, Event::Fault(Fault::ThawEngine(node)));
                TOKEN_TIMEOUT
            }
            Fault::BreakDevice(time) => return self.device_broken_until = self.now + time,
            Fault::Unblock(node) => {
                self.unblock(node);
                TOKEN_TIMEOUT
            }
            Fault::ForceQuorum(node, since) => {
                return if self.last_change <= since && self.engine.can_deliver(node) {
                    self.force_quorum(node);
                };
            }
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
                self.confirmed.extend(self.origins.keys().filter(|one| one.node == node));
                self.node(node).late_confirmation = None;
                for bridge in self.nodes.keys().copied().collect::<Vec<_>>() {
                    let after = self.rng.below(MAX_CONFIRM_DELAY);
                    self.schedule_input(after, bridge, Input::Fenced(node));
                    if let Some(id) = self.nodes[&bridge].bridge.as_ref().map(|bridge| bridge.id) {
                        self.schedule(after, Event::Input(id, Input::Fenced(node)));
                    }
                }
                TOKEN_TIMEOUT
            }
            Fault::HealAll => {
                self.healed = true;
                self.schedule(10 * SEC, Event::ResetFencedNodes);
                for node in self.engine.nodes.keys().copied().collect::<Vec<_>>() {
                    self.power_on(node);
                    self.end_maintenance(node);
                    if self.nodes[&node].volumes.values().all(|volume| volume.stale_user.is_none()) {
                        self.end_lasting_fault(node);
                    }
                    let state = self.engine.state_mut(node);
                    state.side = 0;
                    (state.frozen, state.has_lost_device) = (false, false);
                }
                SEC
            }
        };

        // The fault may have separated some nodes from the majority, so they no longer count as healthy.
        self.mark_minority_unhealthy();
        self.last_change = self.now;
        let jitter = self.rng.below(100 * MS);
        self.schedule(detection_delay + jitter, Event::FormRings);
    }

    fn stop_bridge(&mut self, node: u32, stops_engine: bool) {
        let Some(bridge) = self.nodes[&node].bridge.as_ref().filter(|_| !self.healed) else { return };
        let id = bridge.id;
        let is_used = REGIONS.iter().any(|region| self.is_using(node, region));
        if !bridge.memberships.is_empty() || bridge.frozen_until > self.now || is_used {
            self.node(node).standby_until = self.now + SEC;
            self.schedule_input(0, node, Input::Leave);
            return self.schedule(200 * MS, Event::Fault(Fault::Stop(node, stops_engine)));
        }

        let state = self.node(node);
        (state.bridge, state.in_maintenance) = (None, true);
        self.last_change = self.now;
        self.departed(id, Departure::Left);
        if stops_engine {
            self.schedule(200 * MS, Event::Fault(Fault::StopEngine(node)));
        }
    }

    fn end_maintenance(&mut self, node: u32) {
        if std::mem::take(&mut self.node(node).in_maintenance) {
            self.schedule(0, Event::Fault(Fault::StartEngine(node)));
            self.schedule_within(2 * SEC, Event::Start(node));
        }
    }

    pub(crate) fn end_lasting_fault(&mut self, node: u32) {
        self.node(node).has_stuck_consumer = false;
        if std::mem::take(&mut self.node(node).is_bridge_disabled) {
            self.schedule_within(3 * SEC, Event::Start(node));
        }
    }

    fn freeze_bridge(&mut self, node: u32, time: Micros) {
        let now = self.now;
        let state = self.nodes.get_mut(&node).unwrap();
        state.healthy = false;
        if let Some(bridge) = &mut state.bridge {
            // Assume that the bridge reported to its watchdog just before it froze.
            bridge.last_report.0 = now;
            bridge.is_paused &= bridge.frozen_until > now;
            bridge.frozen_until = bridge.frozen_until.max(now + time);
        }
    }

    /// Marks the nodes outside the majority as unhealthy. Removing the symlink of an unhealthy node is not a
    /// violation.
    pub(crate) fn mark_minority_unhealthy(&mut self) {
        for (node, state) in &mut self.nodes {
            state.healthy &= self.engine.is_in_majority(*node);
        }
    }

    fn kill_engine(&mut self, node: u32) {
        let state = self.engine.state_mut(node);
        (state.running, state.frozen) = (false, false);
        match &self.nodes[&node].bridge {
            Some(bridge) if bridge.memberships.is_empty() => self.kill_bridge(node),
            _ => self.schedule_input(16 * MS, node, Input::GiveUp(Reason::EngineLost)),
        }
    }

    /// Schedules an input for each of the node's current memberships.
    fn schedule_input(&mut self, after: Micros, node: u32, input: Input) {
        for incarnation in self.incarnations(node) {
            self.schedule(after, Event::Input(incarnation, input.clone()));
        }
    }

    fn schedule_region_input(&mut self, node: u32, region: Region, input: Input) {
        if let Some(incarnation) = self.incarnations(node).into_iter().find(|one| self.region(*one) == region)
        {
            self.schedule(0, Event::Input(incarnation, input));
        }
    }

    pub(crate) fn power_off(&mut self, node: u32) {
        self.kill_engine(node);
        self.end_lasting_fault(node);
        let state = self.nodes.get_mut(&node).unwrap();
        (state.powered, state.healthy, state.bridge) = (false, false, None);
        state.is_fenced = false;
        state.boot += 1;
        state.volumes.values_mut().for_each(|volume| *volume = Volume::default());
        state.fence_requests.clear();
    }

    fn power_on(&mut self, node: u32) {
        if !self.engine.nodes[&node].running && self.nodes[&node].bridge.is_none() {
            self.engine.start(node);
        }
        if !std::mem::replace(&mut self.nodes.get_mut(&node).unwrap().powered, true) {
            self.schedule_within(3 * SEC, Event::Start(node));
        }
    }
}
