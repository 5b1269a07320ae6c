//! The first member of a region, and the roster.

use std::collections::BTreeMap;

use super::*;

/// The bridges of one ring, whose messages arrive immediately. Node 1 wants to join the empty region R.
struct Bridges {
    rosters: BTreeMap<u32, Roster>,
    /// The nodes on which a consumer uses R.
    users: Vec<u32>,
    ring: (Ring, Vec<u32>),
    started: u64,
}

impl Bridges {
    /// The cluster has the nodes 1 to 3.
    fn new(ring_nodes: &[u32], bridges: &[u32]) -> Self {
        let ring = (R1, ring_nodes.to_vec());
        let mut all = Self { rosters: BTreeMap::new(), users: Vec::new(), ring, started: 0 };
        bridges.iter().for_each(|node| all.start(*node));
        all
    }

    fn start(&mut self, node: u32) {
        self.started += 1;
        let mut roster = Roster::new(member(node), self.started << 32);
        roster.handle(at_ms(0), &ring(self.ring.0, &self.ring.1));
        roster.handle(at_ms(0), &Input::Quorum(self.ring.0, true));
        self.rosters.insert(node, roster);
        self.notify(&members(&self.present(), &[], &[(node, false)]));
    }

    fn end(&mut self, node: u32, how: Departure) {
        self.rosters.remove(&node);
        self.notify(&members(&self.present(), &[(node, how)], &[]));
    }

    fn form_ring(&mut self, nodes: &[u32], quorate: bool) {
        self.ring = (Ring { node: 1, seq: self.ring.0.seq + 4 }, nodes.to_vec());
        self.notify(&ring(self.ring.0, nodes));
        self.notify(&Input::Quorum(self.ring.0, quorate));
    }

    fn present(&self) -> Vec<u32> {
        self.rosters.keys().copied().collect()
    }

    fn notify(&mut self, input: &Input) {
        self.rosters.values_mut().for_each(|roster| roster.handle(at_ms(0), input));
        self.exchange();
    }

    fn exchange(&mut self) {
        loop {
            let mut reports = Vec::new();
            for (node, roster) in &mut self.rosters {
                let regions = self.users.contains(node).then(|| "R".into()).into_iter().collect();
                if roster.poll_query(true) {
                    let report =
                        roster.finish_query(at_ms(0), LocalState { nodes: [1, 2, 3].into(), regions });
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

    fn local(&mut self) -> &mut Roster {
        self.rosters.get_mut(&1).unwrap()
    }

    fn continue_join(&mut self, group: &mut Group) -> Vec<u32> {
        self.exchange();
        while let Some(input) = self.local().check_first_join("R", group) {
            feed(group, 0, input);
            self.exchange();
        }

        let outsiders: Vec<_> = group.outsiders().collect();
        assert_eq!(group.phase() == Phase::Up, outsiders.is_empty());
        outsiders
    }

    fn new_group(&self) -> Group {
        let mut group = Group::new(member(1), incarnation(1).number, FencePolicy::Confirm, at_ms(0));
        form_ring(&mut group, 0, self.ring.0, &self.ring.1);
        feed(&mut group, 0, members(&[1], &[], &[(1, false)]));
        group
    }

    /// The nodes that keep node 1 from joining.
    fn blockers(&mut self) -> Vec<u32> {
        self.continue_join(&mut self.new_group())
    }
}

#[test]
fn a_node_without_a_bridge_blocks_the_join_whether_or_not_it_is_in_the_ring() {
    assert_eq!(Bridges::new(&[1, 2, 3], &[1, 2, 3]).blockers(), [0; 0]);
    assert_eq!(Bridges::new(&[1, 2, 3], &[1, 2]).blockers(), [3]);
    assert_eq!(Bridges::new(&[1, 2], &[1]).blockers(), [2, 3]);
}

#[test]
fn only_a_clean_stop_needs_no_fence() {
    for (how, blockers) in [(Departure::Left, &[][..]), (Departure::Died, &[3]), (Departure::NodeDown, &[3])]
    {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
        bridges.end(3, how);
        bridges.form_ring(&[1, 2], true);
        assert_eq!(bridges.blockers(), blockers, "{how:?}");
    }
}

#[test]
fn a_restarted_bridge_blocks_the_join_while_its_node_uses_the_region() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    bridges.end(3, Departure::Died);
    bridges.start(3);
    // The answers that node 1 already has are now out of date.
    bridges.users.push(3);
    let mut group = bridges.new_group();
    let input = bridges.local().check_first_join("R", &group).unwrap();
    assert_eq!(feed(&mut group, 0, input), []);

    assert_eq!(bridges.continue_join(&mut group), [3]);
    assert_eq!(bridges.local().absences().count(), 0, "a node that answers is not fenced");

    bridges.users.clear();
    assert_eq!(bridges.continue_join(&mut group), [0; 0]);
}

#[test]
fn idle_nodes_are_remembered_while_one_bridge_restarts_after_another() {
    let mut bridges = Bridges::new(&[1, 2], &[1, 2]);
    bridges.rosters.get_mut(&2).unwrap().handle(at_ms(0), &Input::Fenced(3));

    for node in [1, 2, 1] {
        bridges.end(node, Departure::Left);
        bridges.start(node);
    }

    assert_eq!(bridges.blockers(), [0; 0]);
}

#[test]
fn idle_nodes_are_forgotten_by_a_bridge_that_may_have_missed_a_quorate_ring() {
    for is_reported in [true, false] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
        bridges.end(3, Departure::Left);
        bridges.form_ring(&[1, 2], true);

        bridges.end(2, Departure::NodeDown);
        if is_reported {
            bridges.form_ring(&[1], false);
        }
        bridges.form_ring(&[1, 2], true);
        bridges.start(2);

        assert_eq!(bridges.blockers(), [3]);
    }
}

#[test]
fn a_fence_ends_only_the_absence_for_which_it_was_started() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2]);
    let first = bridges.local().absences().next().unwrap();
    assert_eq!(first.awaited_until, at_ms(30_000));
    bridges.start(3);
    bridges.end(3, Departure::Died);

    bridges.local().confirm_fence(at_ms(0), first.incarnation);
    assert_eq!(bridges.blockers(), [3]);

    let second = bridges.local().absences().next().unwrap();
    bridges.local().confirm_fence(at_ms(0), second.incarnation);
    assert_eq!(bridges.blockers(), [0; 0]);
}

#[test]
fn an_early_confirmation_counts_unless_the_node_answers() {
    for (answers, blockers) in [(false, &[][..]), (true, &[3])] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
        if !answers {
            bridges.rosters.remove(&3);
        }
        bridges.local().handle(at_ms(0), &Input::Fenced(3));
        bridges.exchange();

        bridges.end(3, Departure::NodeDown);
        bridges.form_ring(&[1, 2], true);
        assert_eq!(bridges.blockers(), blockers);
    }
}

#[test]
fn a_confirmation_for_one_region_does_not_open_another() {
    let mut bridges = Bridges::new(&[1, 2], &[1, 2]);
    let mut group = bridges.new_group();
    assert_eq!(bridges.continue_join(&mut group), [3]);

    assert_eq!(feed(&mut group, 0, Input::Fenced(3)), [Action::Link(incarnation(1))]);

    assert_eq!(bridges.blockers(), [3]);
}
