//! The simulated bridges, which drive a roster and the regions' groups as the real event loop does.

use std::collections::{BTreeMap, VecDeque};

use uo2cb_bridge::membership::{
    Action, Boot, Departure, FencePolicy, Group, Incarnation, Input, LocalState, Member, Message, Note,
    Phase, Reason, Report, Ring, Roster,
};

use crate::corosync_model::Channel;
use crate::fencing::FenceTimes;
use crate::needless_fences::Knowledge;
use crate::sim::{Event, MS, Micros, Region, SEC, Sim, instant, us};
use crate::witnesses::Witness;

/// If a bridge sends no report for this long, the watchdog process removes the symlink of the bridge's node.
const WATCHDOG_TIMEOUT: Micros = 3 * SEC;
/// The watchdog always allows a bridge at least this much time between two reports.
const MIN_REPORT_TIMEOUT: Micros = SEC;
const TICK: Micros = 500 * MS;

pub(crate) struct Bridge {
    /// Identifies the process. It is no incarnation of a region.
    pub(crate) id: Incarnation,
    pub(crate) roster: Roster,
    pub(crate) outbox: VecDeque<Report>,
    pub(crate) quorum: Option<(Ring, bool)>,
    pub(crate) memberships: BTreeMap<Region, Membership>,
    /// The time until which the bridge is frozen.
    pub(crate) frozen_until: Micros,
    /// Whether the whole node is frozen, including the watchdog.
    pub(crate) is_paused: bool,
    /// The time of the bridge's last report to the watchdog, and the lease expiry in that report.
    pub(crate) last_report: (Micros, Option<Micros>),
    pub(crate) knowledge: Knowledge,
    pub(crate) witness: Witness,
}

pub(crate) struct Membership {
    pub(crate) group: Group,
    link_ops: VecDeque<Action>,
    pub(crate) outbox: VecDeque<Message>,
    timeout: Option<Micros>,
    pub(crate) fence_times: BTreeMap<Incarnation, FenceTimes>,
}

impl Bridge {
    pub(crate) fn groups(memberships: &BTreeMap<Region, Membership>) -> Vec<(String, &Group)> {
        memberships.iter().map(|(region, membership)| ((*region).to_owned(), &membership.group)).collect()
    }
}

/// All bridges have the same pid, as happens in containers.
fn member(node: u32) -> Member {
    Member { node, pid: 1 }
}

impl Sim {
    pub(crate) fn bridge(&mut self, id: Incarnation) -> Option<&mut Bridge> {
        self.owner(id).filter(|bridge| bridge.id == id)
    }

    pub(crate) fn membership(&mut self, incarnation: Incarnation) -> Option<&mut Membership> {
        self.owner(incarnation)?.memberships.values_mut().find(|one| one.group.incarnation() == incarnation)
    }

    /// The bridge that has this ID, or whose membership has it.
    pub(crate) fn owner(&mut self, id: Incarnation) -> Option<&mut Bridge> {
        let has_id = |bridge: &&mut Bridge| {
            bridge.id == id || bridge.memberships.values().any(|one| one.group.incarnation() == id)
        };
        self.nodes.get_mut(&id.node)?.bridge.as_mut().filter(has_id)
    }

    pub(crate) fn start(&mut self, node: u32) {
        let state = &self.nodes[&node];
        let is_disabled = state.in_maintenance || state.is_bridge_disabled || state.volumes.is_empty();
        if !state.powered || is_disabled || state.bridge.is_some() {
            return;
        }
        if !self.engine.is_free(node, Channel::Bridges) {
            return self.schedule(SEC, Event::Start(node));
        }

        self.last_id += 1;
        let id = Incarnation { node, number: self.last_id.into() };
        let bridge = Bridge {
            id,
            roster: Roster::new(member(node), Some(Boot(state.boot)), id.number << 32, instant(self.now)),
            outbox: VecDeque::new(),
            quorum: None,
            memberships: BTreeMap::new(),
            frozen_until: 0,
            is_paused: false,
            last_report: (self.now, None),
            knowledge: Knowledge::new(&self.engine.nodes[&node].ring_nodes, self.now),
            witness: Witness::default(),
        };
        self.reset_fenced_nodes_that_know_idle_nodes();
        self.node(node).bridge = Some(bridge);

        self.log(|| format!("n{node} starts a bridge"));
        self.last_change = self.now;
        self.join(Channel::Bridges, id, member(node));
        self.schedule(WATCHDOG_TIMEOUT, Event::Watchdog(id));
        self.schedule_within(TICK, Event::Tick(id));
        for region in self.nodes[&node].volumes.keys().copied().collect::<Vec<_>>() {
            self.schedule_within(TICK, Event::JoinRegion(id, region));
        }
    }

    pub(crate) fn join_region(&mut self, id: Incarnation, region: Region) {
        let (node, now) = (id.node, self.now);
        let Some(bridge) = self.bridge(id) else { return };
        let (is_frozen, quorum) = (bridge.frozen_until > now, bridge.quorum);

        let state = &self.nodes[&node];
        let is_blocked = is_frozen || state.volumes[region].stale_user.is_some() || now < state.standby_until;
        if is_blocked || !self.engine.is_free(node, Channel::Region(region)) {
            return self.schedule(SEC, Event::JoinRegion(id, region));
        }

        self.last_id += 1;
        let incarnation = Incarnation { node, number: Boot(state.boot).incarnation_number(self.last_id) };
        let mut group = Group::new(member(node), incarnation.number, self.fence, instant(now));
        if state.fences_peers {
            group = group.with_peer_fencing();
        }
        if let Some((ring, quorate)) = quorum {
            group.handle(instant(now), Input::Quorum(ring, quorate));
        }

        self.origins.insert(incarnation, (state.boot, region));
        self.volume(incarnation).tree.clear();
        let membership = Membership {
            group,
            link_ops: VecDeque::new(),
            outbox: VecDeque::new(),
            timeout: None,
            fence_times: BTreeMap::new(),
        };
        self.bridge(id).unwrap().memberships.insert(region, membership);
        self.log(|| format!("n{node} joins {region} as {}", incarnation.number));
        self.observe_join(node);
        self.join(Channel::Region(region), incarnation, member(node));
    }

    /// Passes `event` to the bridge or the membership with this ID.
    pub(crate) fn call(&mut self, id: Incarnation, event: Event) {
        let (node, now) = (id.node, instant(self.now));
        let is_tick = matches!(event, Event::Tick(_));
        let line = if self.traced { format!("n{node} {event:?}") } else { String::new() };
        let Some(bridge) = self.owner(id) else { return };
        if bridge.frozen_until > us(now) {
            let time = bridge.frozen_until;
            return self.defer(time, event);
        }

        let Bridge { id: bridge_id, roster, memberships, quorum, .. } = bridge;
        let bridge_id = *bridge_id;
        match event {
            Event::Input(_, input) if id == bridge_id => roster.handle(now, &input),
            Event::Input(_, input) => {
                let membership = memberships.values_mut().find(|one| one.group.incarnation() == id);
                membership.unwrap().group.handle(now, input);
            }
            Event::Quorum(_, report) => roster.on_quorum_report(now, &report),
            Event::Report(_, from, report) => roster.on_report(now, from, report),
            _ => {}
        }

        while let Some(input) = roster.poll_group_input() {
            if let Input::Quorum(ring, quorate) = input {
                *quorum = Some((ring, quorate));
            }
            memberships.values_mut().for_each(|one| one.group.handle(now, input.clone()));
        }

        let mut actions = Vec::new();
        for (region, Membership { group, .. }) in &mut *memberships {
            if group.poll_timeout().is_some_and(|due| due <= now) {
                group.handle_timeout(now);
            }
            for input in roster.advise(region, group) {
                group.handle(now, input);
            }
            let incarnation = group.incarnation();
            actions.extend(std::iter::from_fn(|| Some((incarnation, group.poll_action()?))));
        }
        roster.observe(&Bridge::groups(memberships));

        if !is_tick || !actions.is_empty() {
            self.log(|| format!("{line} -> {actions:?}"));
        }
        self.answer_query(bridge_id, is_tick);
        self.finish_call(bridge_id, actions);
        if is_tick && self.bridge(id).is_some() {
            self.schedule(TICK, Event::Tick(id));
            self.check_witnesses(node);
            self.request_fences(id);
            self.deliver_late_confirmations(node);
        }
    }

    fn answer_query(&mut self, id: Incarnation, may_have_changed: bool) {
        let now = instant(self.now);
        if !self.bridge(id).unwrap().roster.poll_query(may_have_changed) {
            return;
        }

        let regions = self.nodes[&id.node].volumes.keys().filter(|region| self.is_using(id.node, region));
        let regions = regions.map(|region| (*region).to_owned()).collect();
        let state = LocalState { nodes: self.tree_nodes(), regions };
        let bridge = self.bridge(id).unwrap();
        if let Some(report) = bridge.roster.finish_query(now, state) {
            bridge.outbox.push_back(report);
            self.schedule_within(2 * MS, Event::Send(id));
        }
    }

    pub(crate) fn is_using(&self, node: u32, region: Region) -> bool {
        let volume = self.nodes[&node].volumes.get(region);
        volume.is_some_and(|volume| volume.tree.contains_key(&node) || volume.stale_user.is_some())
    }

    /// Performs the groups' actions, and schedules their next timeouts.
    fn finish_call(&mut self, id: Incarnation, actions: Vec<(Incarnation, Action)>) {
        let now = self.now;
        let bridge = self.bridge(id).unwrap();
        let lease_end = bridge.memberships.values().filter_map(|one| one.group.good_until()).min();
        bridge.last_report = (now, lease_end.map(us));

        for incarnation in self.incarnations(id.node) {
            let membership = self.membership(incarnation).unwrap();
            let timeout = membership.group.poll_timeout().map(us);
            // Schedule only one timeout event per deadline.
            let before = std::mem::replace(&mut membership.timeout, timeout);
            match timeout {
                Some(timeout) if timeout <= now => {
                    self.violation = Some(format!("n{} has a timeout in the past", id.node))
                }
                Some(timeout) if before != Some(timeout) => {
                    self.schedule(timeout - now, Event::Timeout(incarnation))
                }
                _ => {}
            }
        }

        for (incarnation, action) in actions {
            // The departure from one region can end the bridge.
            if self.membership(incarnation).is_some() {
                self.perform(incarnation, action);
            }
        }
    }

    fn perform(&mut self, incarnation: Incarnation, action: Action) {
        let own = incarnation.node;
        match action {
            Action::Send(message) => {
                self.membership(incarnation).unwrap().outbox.push_back(message);
                self.schedule_within(2 * MS, Event::Send(incarnation));
            }
            Action::Link(_) | Action::Unlink(_) => {
                if action == Action::Link(incarnation) {
                    self.check_join(own);
                }
                self.membership(incarnation).unwrap().link_ops.push_back(action);
                self.schedule_within(5 * MS, Event::LinkOp(incarnation));
            }
            Action::Depart(how) => self.depart(incarnation, how),
            Action::Note(Note::Died(node)) => {
                if self.nodes[&node].healthy && self.nodes[&own].healthy {
                    self.violation = Some(format!("healthy n{node} was declared dead by n{own}"));
                }
            }
            Action::Note(Note::Fenced(node)) => {
                let gone = self.nodes[&own].volumes[self.region(incarnation)].tree.get(&node);
                if self.fence == FencePolicy::Confirm && gone.is_some_and(|gone| self.users().contains(gone))
                {
                    self.violation = Some(format!("n{own} unlinks n{node} without a fence"));
                }
                self.evicted.extend(gone.filter(|gone| self.was_up.contains(gone)));
            }
            Action::Note(Note::GivenUp(reason)) => {
                self.check_give_up(incarnation, reason);
                if matches!(self.membership(incarnation).unwrap().group.phase(), Phase::Ending(Some(_))) {
                    self.leave_consumers_running(incarnation);
                }
            }
            Action::Note(Note::Ended(_) | Note::Alive(_)) => {}
        }
    }

    fn depart(&mut self, incarnation: Incarnation, how: Departure) {
        let node = incarnation.node;
        self.departed(incarnation, how);
        self.last_change = self.now;
        let region = self.region(incarnation);
        let bridge = self.owner(incarnation).unwrap();
        let id = bridge.id;
        let Phase::Ended(reason) = bridge.memberships.remove(region).unwrap().group.phase() else {
            unreachable!()
        };

        if self.nodes[&node].healthy && reason.is_some() {
            self.violation = Some(format!("healthy n{node} has given up"));
        }
        // A bridge that has given up for another reason still notices the end of Corosync.
        if matches!(reason, Some(Reason::EngineLost | Reason::Silent)) || !self.engine.nodes[&node].running {
            self.kill_bridge(node);
        } else {
            self.schedule_within(3 * SEC, Event::JoinRegion(id, region));
        }
    }

    /// The node is losing its own symlink. Its consumers may ignore that, unless the policy relies on them.
    fn leave_consumers_running(&mut self, user: Incarnation) {
        if self.fence != FencePolicy::Confirm || !self.members().contains(&user) {
            return;
        }
        if self.nodes[&user.node].has_stuck_consumer {
            self.volume(user).stale_user = Some(user);
        } else if self.rng.chance(40) {
            self.volume(user).stale_user = Some(user);
            self.schedule_within(20 * SEC, Event::Unmount(user));
        }
    }

    pub(crate) fn run_link_op(&mut self, incarnation: Incarnation) {
        let refused = !self.healed && self.rng.chance(self.link_failure_percent);
        let now = self.now;
        let delivers = self.engine.can_deliver(incarnation.node);
        let Some(bridge) = self.owner(incarnation) else { return };
        if bridge.is_paused && bridge.frozen_until > now {
            let time = bridge.frozen_until;
            return self.defer(time, Event::LinkOp(incarnation));
        }
        // A bridge may have stale state if it has just been thawed, or if Corosync is not delivering messages
        // to it.
        let stale = now < bridge.frozen_until + 100 * MS || !delivers;
        let membership = self.membership(incarnation).unwrap();
        let Some(action) = membership.link_ops.pop_front() else { return };
        self.log(|| format!("n{} does {action:?}", incarnation.node));

        // A fenced member stays up if no witness is left, and is then linked like any other.
        let mut evicted = self.evicted.clone();
        evicted.retain(|one| !self.is_fenced_without_witness(*one, incarnation.node));
        let region = self.region(incarnation);
        let node = self.nodes.get_mut(&incarnation.node).unwrap().volumes.get_mut(region).unwrap();
        let mut relinks_evicted = false;
        let answer = match action {
            Action::Link(other) if refused => Some(Input::Refused(other)),
            Action::Link(other) => {
                let replaced = node.tree.insert(other.node, other);
                // A partition can keep this node from learning that a peer was evicted. Linking that peer is
                // therefore allowed while this node is down. This node must not come up while the symlink
                // exists.
                let up = node.tree.contains_key(&incarnation.node);
                relinks_evicted = replaced.is_some() || (up && evicted.contains(&other));
                if other == incarnation {
                    self.was_up.insert(incarnation);
                    relinks_evicted |= !stale && node.tree.values().any(|linked| evicted.contains(linked));
                }
                Some(Input::Linked(other))
            }
            Action::Unlink(other) => {
                node.tree.remove(&other);
                (other == incarnation.node).then_some(Input::Unlinked { used: false })
            }
            _ => None,
        };

        if relinks_evicted {
            self.violation =
                Some(format!("n{} linked an evicted incarnation, or linked a node twice", incarnation.node));
        }
        if let Some(answer) = answer {
            self.schedule(0, Event::Input(incarnation, answer));
        }
        self.check_invariant();
    }

    /// Models the watchdog, which kills a hung bridge and removes the symlink of the bridge's node.
    pub(crate) fn run_watchdog(&mut self, incarnation: Incarnation) {
        let now = self.now;
        let Some(bridge) = self.bridge(incarnation) else { return };
        let (reported, lease_end) = bridge.last_report;
        let end = reported + WATCHDOG_TIMEOUT;
        let deadline = lease_end.map_or(end, |lease_end| lease_end.clamp(reported + MIN_REPORT_TIMEOUT, end));
        let due = if bridge.frozen_until > now && !bridge.is_paused { deadline } else { now + SEC };
        if due > now {
            self.schedule((due - now).min(100 * MS), Event::Watchdog(incarnation));
        } else {
            self.log(|| format!("n{}: the watchdog kills the hung bridge", incarnation.node));
            self.kill_bridge(incarnation.node);
        }
    }

    /// Kills the bridge, which has no chance to leave its groups. The watchdog immediately removes the node's own
    /// symlink.
    pub(crate) fn kill_bridge(&mut self, node: u32) {
        let incarnations = self.incarnations(node);
        incarnations.iter().for_each(|user| self.leave_consumers_running(*user));
        self.last_change = self.now;

        let state = self.node(node);
        state.healthy = false;
        for volume in state.volumes.values_mut() {
            volume.tree.remove(&node);
        }
        if let Some(bridge) = state.bridge.take() {
            for id in incarnations.into_iter().chain([bridge.id]) {
                self.departed(id, Departure::Died);
            }
        }
        self.schedule_within(3 * SEC, Event::Start(node));
    }
}
