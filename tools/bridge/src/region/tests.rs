use uo2cb_core::membership::{Member, ReportedLink, Ring, View};

use super::*;

const RING: Ring = Ring { node: 1, seq: 4 };
const PEER: Incarnation = Incarnation { node: 2, number: 2 };

fn member(node: u32) -> Member {
    Member { node, pid: 1 }
}

fn view(node: u32, links: Vec<(Incarnation, ReportedLink)>) -> Input {
    let view = View { ring: RING, number: node.into(), fence: Fence::Confirm, links, dead: Vec::new() };
    Input::Message(member(node), Message::View(view))
}

fn members(nodes: &[u32], left: Vec<(Member, Departure)>) -> Input {
    Input::Members { members: nodes.iter().copied().map(member).collect(), left, joined: Vec::new() }
}

/// Returns the failures on node 1, which has met `nodes` in the group, after further `inputs`.
fn failures(nodes: &[u32], inputs: Vec<Input>) -> Vec<Incarnation> {
    let mut membership = Membership {
        connection: None,
        group: Group::new(member(1), 1, Fence::Confirm, now()),
        unsent: VecDeque::new(),
        own_link: "n1".into(),
        names: BTreeMap::new(),
        link_times: BTreeMap::new(),
    };

    let ring = Input::Ring { ring: RING, nodes: vec![1, 2, 3], whole: true };
    let start = [members(nodes, Vec::new()), ring, Input::Quorum(RING, true)];
    let views = nodes.iter().map(|node| view(*node, Vec::new()));
    for input in start.into_iter().chain(views).chain(inputs) {
        membership.group.handle(now(), input);
        while let Some(action) = membership.group.poll_action() {
            if let Action::Link(incarnation) = action {
                membership.record_link(incarnation);
            }
        }
    }
    membership.failures().into_iter().map(|(incarnation, _)| incarnation).collect()
}

#[test]
fn only_a_member_that_has_failed_and_is_unconfirmed_must_be_fenced() {
    let departs = |how| members(&[1, 3], vec![(member(2), how)]);
    let reported = || view(3, vec![(PEER, ReportedLink::Unfenced)]);

    assert_eq!(failures(&[1, 2, 3], vec![departs(Departure::Died)]), [PEER]);
    assert_eq!(failures(&[1, 3], vec![reported()]), [PEER]);
    assert_eq!(failures(&[1, 2, 3], vec![departs(Departure::Left), reported()]), []);
    assert_eq!(failures(&[1, 2, 3], vec![departs(Departure::Died), reported(), Input::Fenced(2)]), []);
}
