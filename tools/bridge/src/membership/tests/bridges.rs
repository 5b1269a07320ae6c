//! A fixture for the tests of the roster.

use std::collections::BTreeMap;

use super::*;

/// The bridges of one ring, whose messages arrive immediately. Node 1 wants to join the empty region R.
pub(super) struct Bridges {
    pub(super) rosters: BTreeMap<u32, Roster>,
    /// The nodes on which a consumer uses R.
    pub(super) users: Vec<u32>,
    pub(super) size: u32,
    ring: (Ring, Vec<u32>),
    started: u64,
    /// The boot of the bridges that start next.
    pub(super) boot: Boot,
}

impl Bridges {
    /// The cluster has the nodes 1 to 3.
    pub(super) fn new(ring_nodes: &[u32], bridges: &[u32]) -> Self {
        Self::with_size(3, ring_nodes, bridges)
    }

    pub(super) fn with_size(size: u32, ring_nodes: &[u32], bridges: &[u32]) -> Self {
        let ring = (R1, ring_nodes.to_vec());
        let mut all =
            Self { rosters: BTreeMap::new(), users: Vec::new(), size, ring, started: 0, boot: Boot(0) };
        bridges.iter().for_each(|node| all.start(*node));
        all
    }

    pub(super) fn start(&mut self, node: u32) {
        self.started += 1;
        let mut roster = Roster::new(member(node), Some(self.boot), self.started << 32, at_ms(0));
        roster.handle(at_ms(0), &ring(self.ring.0, &self.ring.1));
        roster.on_quorum_report(at_ms(0), &self.quorum_report(true, &[]));
        self.rosters.insert(node, roster);
        self.notify(&members(&self.present(), &[], &[(node, false)]));
    }

    pub(super) fn end(&mut self, node: u32, how: Departure) {
        self.rosters.remove(&node);
        self.notify(&members(&self.present(), &[(node, how)], &[]));
    }

    pub(super) fn form_ring(&mut self, nodes: &[u32], quorate: bool) {
        self.install_ring(nodes);
        self.report_quorum(quorate, &[]);
    }

    pub(super) fn install_ring(&mut self, nodes: &[u32]) {
        self.ring = (Ring { node: 1, seq: self.ring.0.seq + 4 }, nodes.to_vec());
        self.notify(&ring(self.ring.0, nodes));
    }

    fn quorum_report(&self, is_quorate: bool, arrived: &[u32]) -> QuorumReport {
        QuorumReport { ring: self.ring.0, is_quorate, nodes: self.ring.1.clone(), arrived: arrived.to_vec() }
    }

    pub(super) fn report_quorum(&mut self, quorate: bool, arrived: &[u32]) {
        let report = self.quorum_report(quorate, arrived);
        for roster in self.rosters.values_mut() {
            roster.on_quorum_report(at_ms(0), &report);
        }
        self.exchange();
    }

    pub(super) fn present(&self) -> Vec<u32> {
        self.rosters.keys().copied().collect()
    }

    pub(super) fn notify(&mut self, input: &Input) {
        self.rosters.values_mut().for_each(|roster| roster.handle(at_ms(0), input));
        self.exchange();
    }

    pub(super) fn exchange(&mut self) {
        loop {
            let mut reports = Vec::new();
            for (node, roster) in &mut self.rosters {
                let regions = self.users.contains(node).then(|| "R".into()).into_iter().collect();
                if roster.poll_query(true) {
                    let report = roster
                        .finish_query(at_ms(0), LocalState { nodes: (1..=self.size).collect(), regions });
                    reports.extend(report.map(|report| (member(*node), report)));
                }
            }
            if reports.is_empty() {
                return;
            }
            for (from, report) in reports {
                self.rosters.values_mut().for_each(|roster| roster.on_report(at_ms(0), from, report.clone()));
            }
        }
    }

    pub(super) fn local(&mut self) -> &mut Roster {
        self.rosters.get_mut(&1).unwrap()
    }

    /// Lets the roster on `node` advise its only group, until the bridges have nothing more to say.
    pub(super) fn advise(&mut self, node: u32, group: &mut Group) {
        loop {
            self.rosters.get_mut(&node).unwrap().observe(&[("R".into(), group)]);
            self.exchange();

            let inputs = self.rosters.get_mut(&node).unwrap().advise("R", group);
            if inputs.is_empty() {
                return;
            }
            for input in inputs {
                feed(group, 0, input);
            }
        }
    }

    /// Makes node 1 the only member of R.
    pub(super) fn join(&mut self) -> Group {
        let mut group = self.new_group();
        assert_eq!(self.continue_join(&mut group), [0; 0]);
        self.inputs(1);
        group
    }

    /// What the roster on `node` has to tell all its regions.
    pub(super) fn inputs(&mut self, node: u32) -> Vec<Input> {
        std::iter::from_fn(|| self.rosters.get_mut(&node).unwrap().poll_group_input()).collect()
    }

    /// Returns a group on `node` that awaits the fence of `failed`, and lets that node's roster know.
    pub(super) fn await_fence(&mut self, node: u32, failed: Incarnation) -> Group {
        let (own, other) = (member(node), Member { node: failed.node, pid: 9 });
        let mut group = Group::new(own, 1, FencePolicy::Confirm, at_ms(0));
        let links = vec![(failed, ReportedLink::Up)];
        let view = View {
            ring: self.ring.0,
            number: failed.number,
            fence: FencePolicy::Confirm,
            links,
            dead: vec![],
        };
        for input in [
            ring(self.ring.0, &self.ring.1),
            Input::Quorum(self.ring.0, true),
            Input::Members { members: vec![own, other], left: vec![], joined: vec![] },
            Input::Message(other, Message::View(view)),
            Input::Members { members: vec![own], left: vec![(other, Departure::Died)], joined: vec![] },
        ] {
            group.handle(at_ms(0), input);
        }

        self.rosters.get_mut(&node).unwrap().observe(&[("S".into(), &group)]);
        self.exchange();
        group
    }

    pub(super) fn continue_join(&mut self, group: &mut Group) -> Vec<u32> {
        self.advise(1, group);

        let outsiders: Vec<_> = group.outsiders().collect();
        assert_eq!(group.phase() == Phase::Up, outsiders.is_empty());
        outsiders
    }

    pub(super) fn new_group(&self) -> Group {
        let mut group = Group::new(member(1), incarnation(1).number, FencePolicy::Confirm, at_ms(0));
        feed(&mut group, 0, ring(self.ring.0, &self.ring.1));
        feed(&mut group, 0, Input::Quorum(self.ring.0, true));
        feed(&mut group, 0, members(&[1], &[], &[(1, false)]));
        group
    }

    /// The nodes that keep node 1 from joining.
    pub(super) fn blockers(&mut self) -> Vec<u32> {
        self.continue_join(&mut self.new_group())
    }
}
