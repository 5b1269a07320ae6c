//! Node 1 sees the other nodes drop out of its ring and return in one step.

use super::bridges::Bridges;
use super::*;

/// Takes node 1 out of the ring, without telling it. The others form `other_ring`, if there is one.
fn pause(bridges: &mut Bridges, other_ring: Option<&[u32]>) -> Roster {
    let paused = bridges.rosters.remove(&1).unwrap();
    bridges.notify(&members(&bridges.present(), &[(1, Departure::NodeDown)], &[]));
    if let Some(nodes) = other_ring {
        bridges.form_ring(nodes, true);
    }
    paused
}

/// Merges node 1 with `others`. Returns what its regions are told.
fn resume(bridges: &mut Bridges, mut paused: Roster, others: &[u32]) -> Vec<Input> {
    let down: Vec<_> = (2..=bridges.size).map(|node| (node, Departure::NodeDown)).collect();
    paused.handle(at_ms(0), &members(&[1], &down, &[]));
    while paused.poll_group_input().is_some() {}

    bridges.rosters.insert(1, paused);
    bridges.notify(&members(&bridges.present(), &[], &[(1, true)]));
    bridges.install_ring(&[&[1], others].concat());
    bridges.report_quorum(true, others);
    bridges.inputs(1)
}

fn reboot(bridges: &mut Bridges, node: u32) {
    bridges.end(node, Departure::NodeDown);
    bridges.rosters.insert(node, Roster::new(member(node), None, u64::from(node) << 56, at_ms(0)));
}

#[test]
fn a_brief_split_misses_no_ring() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let paused = pause(&mut bridges, None);

    assert_eq!(resume(&mut bridges, paused, &[2, 3]), [Input::Quorum(R2, true)]);
}

fn seen_failing(by: u32) -> Input {
    Input::SeenFailing(incarnation(1), by)
}

#[test]
fn a_witness_is_heard_before_the_new_quorum() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    bridges.join();
    let paused = pause(&mut bridges, Some(&[2, 3]));

    assert_eq!(
        resume(&mut bridges, paused, &[2, 3]),
        [seen_failing(2), Input::MissedRing, Input::Quorum(R3, true)]
    );
}

/// The bridges know nothing of votes, so this is also a node with most of them.
#[test]
fn one_witness_suffices() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    bridges.join();
    let paused = pause(&mut bridges, Some(&[2]));
    reboot(&mut bridges, 3);

    assert!(resume(&mut bridges, paused, &[2, 3]).contains(&seen_failing(2)));
}

#[test]
fn rebooted_nodes_are_no_witnesses_and_confirm_nothing() {
    for other_ring in [None, Some(&[2, 3][..])] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
        bridges.join();
        let paused = pause(&mut bridges, None);
        reboot(&mut bridges, 2);
        reboot(&mut bridges, 3);
        if let Some(nodes) = other_ring {
            bridges.form_ring(nodes, true);
        }

        let inputs = resume(&mut bridges, paused, &[2, 3]);

        assert!(matches!(inputs[..], [Input::MissedRing, Input::Quorum(_, true)]), "{inputs:?}");
    }
}

/// The bridge of node 1 has the quorum service's report of the partition, but never sees that ring settle.
#[test]
fn two_nodes_that_have_both_had_quorum_are_no_witnesses_against_each_other() {
    let mut bridges = Bridges::with_size(2, &[1, 2], &[1, 2]);
    bridges.join();
    let mut paused = pause(&mut bridges, Some(&[2]));
    let alone = QuorumReport { ring: R2, is_quorate: true, nodes: vec![1], arrived: vec![] };
    paused.on_quorum_report(at_ms(0), &alone);

    assert_eq!(resume(&mut bridges, paused, &[2]), [Input::Quorum(R3, true)]);
}

#[test]
fn a_loss_of_quorum_counts_although_its_ring_never_settles() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let mut paused = pause(&mut bridges, None);
    let alone =
        QuorumReport { ring: Ring { node: 1, seq: 6 }, is_quorate: false, nodes: vec![1], arrived: vec![] };
    paused.on_quorum_report(at_ms(0), &alone);

    assert_eq!(resume(&mut bridges, paused, &[2, 3]), [Input::LostQuorum, Input::Quorum(R2, true)]);
}

#[test]
fn clean_stops_are_forgotten_without_evidence() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    bridges.end(2, Departure::Left);
    bridges.end(3, Departure::Left);
    let paused = pause(&mut bridges, None);

    resume(&mut bridges, paused, &[2]);

    assert_eq!(bridges.blockers(), [2, 3]);
}

/// Returns the group of node 1, which is back in a ring with the others, but has not been told of its quorum.
fn resumed_member() -> Group {
    let mut group = three_up(FencePolicy::Confirm).with_peer_fencing();
    feed(&mut group, 1, members(&[1], &[(2, Departure::NodeDown), (3, Departure::NodeDown)], &[]));
    feed(&mut group, 1, members(&[1, 2, 3], &[], &[(2, true), (3, true)]));
    feed(&mut group, 1, ring(R2, &[1, 2, 3]));
    group
}

#[test]
fn a_member_that_was_seen_failing_gives_up_and_declares_nobody_dead() {
    let mut group = resumed_member();

    let actions = [seen_failing(2), Input::Quorum(R2, true)].map(|input| feed(&mut group, 1, input));

    let given_up = Action::Note(Note::GivenUp(Reason::SeenFailing(2)));
    assert_eq!(actions.concat(), [given_up, Action::Unlink(1), Action::Depart(Departure::Died)]);
}

#[test]
fn a_member_in_doubt_vouches_again_once_it_has_the_links_of_a_member_that_does() {
    let mut group = resumed_member();
    let mut own_link_after = |input| {
        group.handle(at_ms(1), input);
        let mut state = None;
        while let Some(action) = group.poll_action() {
            let Action::Send(Message::View(view)) = action else { panic!("{action:?}") };
            state = view.link_state(incarnation(1));
            group.handle(at_ms(1), Input::Message(member(1), Message::View(view)));
        }
        state
    };

    assert_eq!(own_link_after(Input::MissedRing), None);
    assert_eq!(own_link_after(Input::Quorum(R2, true)), Some(ReportedLink::Asked));
    assert_eq!(own_link_after(view(3, R2, &[1, 2], &[])), None);
    assert_eq!(own_link_after(unfenced(view(2, R2, &[1, 2, 3], &[4]), 4)), None);
    assert_eq!(own_link_after(view(2, R2, &[1, 2, 3], &[4])), Some(ReportedLink::Up));
}
