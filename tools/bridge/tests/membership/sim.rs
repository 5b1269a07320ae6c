//! A simulated cluster in virtual time, and the invariants that are checked on it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_bridge::membership::{Departure, FencePolicy, Incarnation, Input, Member, QuorumReport, Report};
use uo2cb_core::Instant;
use uo2cb_test_support::rng::Rng;

use crate::bridge::Bridge;
use crate::corosync_model::Corosync;
use crate::faults::{Fault, HEAL_TIME};
use crate::fencing::{Device, FenceRequest};
use crate::late_confirmations::LateConfirmation;
use crate::votes::{QuorumOption, Votes};

pub(crate) type Micros = u64;
pub(crate) const MS: Micros = 1000;
pub(crate) const SEC: Micros = 1000 * MS;

pub(crate) type Region = &'static str;
pub(crate) const REGIONS: [Region; 2] = ["R", "S"];

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// An input from Corosync or from the tree, for the bridge or the membership with this ID.
    Input(Incarnation, Input),
    Quorum(Incarnation, QuorumReport),
    Timeout(Incarnation),
    /// The bridge's event loop wakes up.
    Tick(Incarnation),
    /// A message to the group of all bridges reaches this bridge.
    Report(Incarnation, Member, Report),
    /// The next message of a bridge or a membership reaches the ring.
    Send(Incarnation),
    /// The node creates or removes a symlink. The operation is the next one in this membership's queue.
    LinkOp(Incarnation),
    /// The node's watchdog checks this bridge.
    Watchdog(Incarnation),
    /// Corosync detects which nodes can reach each other, and forms rings.
    FormRings,
    /// The window of `last_man_standing` ends for this node's ring, which has this sequence number.
    LowerExpectedVotes(u32, u64),
    /// Corosync announces that a member has joined its group.
    Join(Incarnation),
    Departed(Incarnation, Departure),
    /// A bridge starts, or retries later if it cannot start yet.
    Start(u32),
    /// The bridge joins the region, or retries later.
    JoinRegion(Incarnation, Region),
    /// The consumers that have outlasted this incarnation stop.
    Unmount(Incarnation),
    Fault(Fault),
    /// The news of that fence reaches the node that has asked for it.
    Confirm(FenceRequest),
    /// The fence device ends an attempt to fence a failed member.
    Fence(FenceRequest),
    /// The fence device ends an attempt to end an absence in the roster of the second incarnation.
    FenceOutsider(Incarnation, Incarnation),
    /// Occurs periodically once all faults have been healed.
    ResetFencedNodes,
}

/// A region on one node.
#[derive(Default)]
pub(crate) struct Volume {
    /// The symlinks. Each maps a node number to the incarnation for which the symlink was created.
    pub(crate) tree: BTreeMap<u32, Incarnation>,
    /// An incarnation that has lost its own symlink, but whose consumers are still writing.
    pub(crate) stale_user: Option<Incarnation>,
}

#[derive(Default)]
pub(crate) struct Node {
    pub(crate) powered: bool,
    pub(crate) boot: u16,
    pub(crate) bridge: Option<Bridge>,
    /// The regions that this node joins.
    pub(crate) volumes: BTreeMap<Region, Volume>,
    /// True until the node has a fault that would justify removing its symlink from the region.
    pub(crate) healthy: bool,
    /// Whether an administrator has stopped the bridge.
    pub(crate) in_maintenance: bool,
    /// The node joins no region before this time.
    pub(crate) standby_until: Micros,
    /// Whether this node's bridges have the option `--fence-peer`.
    pub(crate) fences_peers: bool,
    /// The fences that this node has requested, and that have not completed.
    pub(crate) fence_requests: BTreeSet<Incarnation>,
    /// Whether the node's storage is fenced. Only a reset ends that.
    pub(crate) is_fenced: bool,
    pub(crate) late_confirmation: Option<LateConfirmation>,
    /// Whether only a fence stops the consumers, once the node has lost its own symlink.
    pub(crate) has_stuck_consumer: bool,
    /// Whether nothing restarts the bridge.
    pub(crate) is_bridge_disabled: bool,
    /// When Pacemaker's history last recorded a fence of this node, unless it has been in a ring with others since.
    pub(crate) fenced_in_history: Option<Micros>,
}

pub(crate) struct Sim {
    pub(crate) now: Micros,
    pub(crate) rng: Rng,
    queue: BTreeMap<(Micros, u64), Event>,
    last_seq: u64,
    /// The sequence number of the current event.
    current_seq: u64,
    pub(crate) nodes: BTreeMap<u32, Node>,
    pub(crate) engine: Corosync,
    pub(crate) fence: FencePolicy,
    pub(crate) device: Device,
    /// Whether this run has only one fault.
    pub(crate) has_one_fault: bool,
    /// The fault of this run that lasts until its node is fenced.
    pub(crate) lasting_fault: Option<Fault>,
    /// The members just before the only fault, if one of them must survive it.
    must_survive: Vec<Incarnation>,
    pub(crate) link_failure_percent: u64,
    /// The fence device fails until this time.
    pub(crate) device_broken_until: Micros,
    pub(crate) last_id: u32,
    /// The boot and the region of each incarnation.
    pub(crate) origins: BTreeMap<Incarnation, (u16, Region)>,
    /// When a fault, a ring or a process last changed what the bridges have to find out.
    pub(crate) last_change: Micros,
    /// The incarnations that have come up, by linking their own node into the region. An incarnation is also
    /// in `evicted` once another node has evicted it.
    pub(crate) was_up: BTreeSet<Incarnation>,
    pub(crate) evicted: BTreeSet<Incarnation>,
    /// The incarnations that have a reason to give up.
    pub(crate) excused: BTreeSet<Incarnation>,
    /// The incarnations that a fence has hit, or whose reboot has taken the place of a fence.
    pub(crate) fenced: BTreeSet<Incarnation>,
    /// The incarnations whose fence has been confirmed.
    pub(crate) confirmed: BTreeSet<Incarnation>,
    /// Whether all faults have been healed, so that all nodes must recover.
    pub(crate) healed: bool,
    pub(crate) traced: bool,
    pub(crate) trace: Vec<String>,
    pub(crate) violation: Option<String>,
}

impl Sim {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let count = 2 + rng.below(4) as u32;
        let votes = Votes::random(count, &mut rng);
        // `FencePolicy::Wait` relies on there being only one quorum at a time, even if a node is frozen.
        let fence = if count == 2 || votes.waits_for_all() || rng.chance(50) {
            FencePolicy::Confirm
        } else {
            FencePolicy::Wait(Duration::from_secs(10))
        };
        let link_failure_percent = if rng.chance(10) { 25 } else { 1 };

        let peer_fencing_percent = [0, 50, 100, 100][rng.below(4) as usize];
        let has_two_regions = rng.chance(50);
        let mut nodes = BTreeMap::new();
        for node in 1..=count {
            let fences_peers = rng.chance(peer_fencing_percent);
            let regions = match rng.below(5) {
                _ if votes.voter == Some(node) => &[][..],
                _ if !has_two_regions => &REGIONS[..1],
                0 => &REGIONS[..1],
                1 => &REGIONS[1..],
                _ => &REGIONS,
            };
            let volumes = regions.iter().map(|region| (*region, Volume::default())).collect();
            nodes.insert(
                node,
                Node { powered: true, healthy: true, fences_peers, volumes, ..Node::default() },
            );
        }

        // Without that option, the first view can pick a survivor that the fence device does not spare.
        let fence_decides = votes.option == QuorumOption::TwoNode && peer_fencing_percent == 100;
        let may_fence_storage = fence == FencePolicy::Confirm && peer_fencing_percent == 100;
        let device = if may_fence_storage && rng.chance(50) { Device::Storage } else { Device::Power };
        let has_one_fault = fence_decides && rng.chance(50);

        let mut sim = Self {
            now: 0,
            rng,
            queue: BTreeMap::new(),
            last_seq: 0,
            current_seq: 0,
            nodes,
            engine: Corosync::new(count, votes),
            fence,
            device,
            has_one_fault,
            lasting_fault: None,
            must_survive: Vec::new(),
            link_failure_percent,
            device_broken_until: 0,
            last_id: 0,
            origins: BTreeMap::new(),
            last_change: 0,
            was_up: BTreeSet::new(),
            evicted: BTreeSet::new(),
            excused: BTreeSet::new(),
            fenced: BTreeSet::new(),
            confirmed: BTreeSet::new(),
            healed: false,
            traced: false,
            trace: Vec::new(),
            violation: None,
        };

        sim.schedule(0, Event::FormRings);
        for node in 1..=count {
            sim.schedule_within(2 * SEC, Event::Start(node));
        }
        sim.schedule_faults();
        sim
    }

    pub(crate) fn schedule(&mut self, after: Micros, event: Event) {
        self.last_seq += 1;
        self.queue.insert((self.now + after, self.last_seq), event);
    }

    /// Schedules an event after a random delay below `limit`.
    pub(crate) fn schedule_within(&mut self, limit: Micros, event: Event) {
        let after = self.rng.below(limit);
        self.schedule(after, event);
    }

    pub(crate) fn log(&mut self, line: impl FnOnce() -> String) {
        if self.traced {
            self.trace.push(format!("{:>10} {}", self.now, line()));
        }
    }

    /// Runs the simulation until 60 s after the faults are healed, or twice as long if a fault lasts until its fence.
    /// Then checks that each region has a symlink for each of its nodes, on each of them.
    pub(crate) fn run(&mut self) -> Result<(), String> {
        let setup = format!("setup: {:?}, {:?}, {:?}", self.engine.votes, self.fence, self.device);
        self.log(|| setup);

        let end = HEAL_TIME + if self.lasting_fault.is_some() { 120 * SEC } else { 60 * SEC };
        while let Some(((time, number), event)) = self.queue.pop_first() {
            if time > end {
                break;
            }
            (self.now, self.current_seq) = (time, number);
            self.handle_event(event);
            self.check_survivor();
            if let Some(violation) = self.violation.take() {
                return Err(format!("{violation} at {time}"));
            }
        }

        if self.nodes.values().any(|state| state.has_stuck_consumer) {
            return Err(format!("at the end no fence has ended {:?}", self.lasting_fault.unwrap()));
        }
        for (node, state) in &self.nodes {
            for (region, volume) in &state.volumes {
                let all = self.nodes.iter().filter(|(_, other)| other.volumes.contains_key(region));
                let linked: Vec<_> = volume.tree.keys().collect();
                if !all.map(|(other, _)| other).eq(linked.iter().copied()) {
                    return Err(format!("at the end n{node} has linked {linked:?} in {region}"));
                }
            }
            if self.is_fenced(*node) {
                return Err(format!("at the end n{node} is fenced, but has not given up"));
            }
        }
        Ok(())
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Input(id, _)
            | Event::Quorum(id, ..)
            | Event::Timeout(id)
            | Event::Tick(id)
            | Event::Report(id, ..) => {
                self.call(id, event);
            }
            Event::Send(incarnation) => self.send(incarnation),
            Event::LinkOp(incarnation) => self.run_link_op(incarnation),
            Event::Watchdog(incarnation) => self.run_watchdog(incarnation),
            Event::Join(id) => self.joined(id),
            Event::Departed(incarnation, how) => self.departed(incarnation, how),
            Event::FormRings => self.form_rings(),
            Event::LowerExpectedVotes(node, seq) => self.lower_expected_votes(node, seq),
            Event::Start(node) => self.start(node),
            Event::JoinRegion(id, region) => self.join_region(id, region),
            Event::Unmount(incarnation) => {
                self.volume(incarnation).stale_user.take_if(|user| *user == incarnation);
                if self.healed {
                    self.end_lasting_fault(incarnation.node);
                }
                self.last_change = self.now;
            }
            Event::Fault(fault) => {
                let volumes = self.nodes.values().flat_map(|state| &state.volumes).count();
                if self.has_one_fault && self.must_survive.is_empty() && self.members().len() == volumes {
                    self.must_survive = self.members();
                }
                self.inject(fault);
            }
            Event::Confirm(request) => self.confirm_fence(request),
            Event::Fence(request) => self.complete_fence(request),
            Event::FenceOutsider(absence, by) => self.complete_fence_of_outsider(absence, by),
            Event::ResetFencedNodes => {
                self.reset_fenced_nodes();
                self.schedule(5 * SEC, Event::ResetFencedNodes);
            }
        }
    }

    /// The incarnations that are up and can write.
    pub(crate) fn members(&self) -> Vec<Incarnation> {
        let unfenced = self.nodes.iter().filter(|(node, _)| !self.is_fenced(**node));
        unfenced
            .flat_map(|(node, state)| state.volumes.values().filter_map(|one| one.tree.get(node)))
            .copied()
            .collect()
    }

    /// Checks that a member of a two-node cluster survives one fault. In larger clusters, `Node::healthy` covers that.
    fn check_survivor(&mut self) {
        if !self.must_survive.is_empty() && !self.members().iter().any(|one| self.must_survive.contains(one))
        {
            self.violation = Some("no member has survived one fault".into());
        }
    }

    /// The members, and the incarnations whose consumers still write although they are no longer up.
    pub(crate) fn users(&self) -> Vec<Incarnation> {
        let volumes = self.nodes.values().flat_map(|state| state.volumes.values());
        self.members().into_iter().chain(volumes.filter_map(|volume| volume.stale_user)).collect()
    }

    pub(crate) fn node(&mut self, node: u32) -> &mut Node {
        self.nodes.get_mut(&node).unwrap()
    }

    pub(crate) fn region(&self, incarnation: Incarnation) -> Region {
        self.origins[&incarnation].1
    }

    /// The region of this incarnation on its own node.
    pub(crate) fn volume(&mut self, incarnation: Incarnation) -> &mut Volume {
        let region = self.region(incarnation);
        self.node(incarnation.node).volumes.get_mut(region).unwrap()
    }

    pub(crate) fn has_rebooted_since(&self, incarnation: Incarnation) -> bool {
        self.origins[&incarnation].0 != self.nodes[&incarnation.node].boot
    }

    /// The nodes that are in the tree.
    pub(crate) fn tree_nodes(&self) -> BTreeSet<u32> {
        self.nodes.keys().copied().filter(|node| self.engine.votes.voter != Some(*node)).collect()
    }

    /// Repeats the current event at `time`. It keeps its sequence number, so that it stays ahead of later events.
    pub(crate) fn defer(&mut self, time: Micros, event: Event) {
        self.queue.insert((time, self.current_seq), event);
    }

    /// Checks that each node that is up has a symlink for every node that uses the region. The symlink must be
    /// for the other node's current incarnation.
    pub(crate) fn check_invariant(&mut self) {
        let active = self.users();
        for one in &self.members() {
            let region = self.region(*one);
            let tree = &self.nodes[&one.node].volumes[region].tree;
            let is_unlinked =
                |other: &&Incarnation| self.region(**other) == region && tree.get(&other.node) != Some(other);
            if let Some(other) = active.iter().find(is_unlinked) {
                self.violation = Some(format!("{one:?} is up without a link for {other:?}, which is up"));
            }
        }
    }
}

pub(crate) fn instant(us: Micros) -> Instant {
    Instant::at(Duration::from_micros(us))
}

pub(crate) fn us(instant: Instant) -> Micros {
    instant.since_start().as_micros() as Micros
}
