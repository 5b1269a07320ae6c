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
    std::iter::from_fn(|| bridges.local().poll_group_input()).collect()
}

fn reboot(bridges: &mut Bridges, node: u32) {
    bridges.end(node, Departure::NodeDown);
    bridges.rosters.insert(node, Roster::new(member(node), None, u64::from(node) << 56, at_ms(0)));
}

#[test]
fn a_brief_split_misses_no_ring() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let paused = pause(&mut bridges, None);
    reboot(&mut bridges, 3);

    assert_eq!(resume(&mut bridges, paused, &[2, 3]), [Input::Quorum(R2, true)]);
}

#[test]
fn the_regions_learn_of_a_missed_ring_before_the_new_quorum() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let paused = pause(&mut bridges, Some(&[2, 3]));

    assert_eq!(resume(&mut bridges, paused, &[2]), [Input::MissedRing, Input::Quorum(R3, true)]);
}

#[test]
fn rebooted_nodes_confirm_nothing() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let paused = pause(&mut bridges, None);
    reboot(&mut bridges, 2);
    reboot(&mut bridges, 3);

    assert_eq!(resume(&mut bridges, paused, &[2, 3]), [Input::MissedRing, Input::Quorum(R2, true)]);
}

#[test]
fn one_of_two_nodes_survives_a_quick_reboot_of_its_peer() {
    let mut bridges = Bridges::with_size(2, &[1, 2], &[1, 2]);
    let paused = pause(&mut bridges, None);
    reboot(&mut bridges, 2);

    assert_eq!(resume(&mut bridges, paused, &[2]), [Input::Quorum(R2, true)]);
}

#[test]
fn one_of_two_nodes_misses_a_ring_that_its_peer_reports() {
    let mut bridges = Bridges::with_size(2, &[1, 2], &[1, 2]);
    let paused = pause(&mut bridges, Some(&[2]));

    assert_eq!(resume(&mut bridges, paused, &[2]), [Input::MissedRing, Input::Quorum(R3, true)]);
}

/// The bridge of node 1 has the quorum service's report of the partition, but never sees that ring settle.
#[test]
fn two_nodes_that_have_both_had_quorum_miss_no_ring() {
    let mut bridges = Bridges::with_size(2, &[1, 2], &[1, 2]);
    let mut paused = pause(&mut bridges, Some(&[2]));
    let alone = QuorumReport { ring: R2, is_quorate: true, nodes: vec![1], arrived: vec![] };
    paused.on_quorum_report(at_ms(0), &alone, 2);

    assert_eq!(resume(&mut bridges, paused, &[2]), [Input::Quorum(R3, true)]);
}

#[test]
fn a_forced_quorum_does_not_overrule_a_witness() {
    for (other_ring, has_missed) in [(Some(&[2, 3][..]), true), (None, false)] {
        let mut bridges = Bridges::new(&[1], &[1]);
        let paused = pause(&mut bridges, None);
        for node in [2, 3] {
            reboot(&mut bridges, node);
        }
        if let Some(nodes) = other_ring {
            bridges.form_ring(nodes, true);
        }

        let inputs = resume(&mut bridges, paused, &[2, 3]);

        assert_eq!(inputs.contains(&Input::MissedRing), has_missed);
    }
}

#[test]
fn a_member_that_has_missed_a_ring_gives_up_and_declares_nobody_dead() {
    let mut group = three_up(FencePolicy::Confirm).with_peer_fencing();
    feed(&mut group, 1, members(&[1], &[(2, Departure::NodeDown), (3, Departure::NodeDown)], &[]));
    feed(&mut group, 1, ring(R2, &[1, 2, 3]));

    let actions = [Input::MissedRing, Input::Quorum(R2, true)].map(|input| feed(&mut group, 1, input));

    let given_up = Action::Note(Note::GivenUp(Reason::MissedRing));
    assert_eq!(actions.concat(), [given_up, Action::Unlink(1), Action::Depart(Departure::Died)]);
}
