//! A fence counts for the whole node, on all bridges.

use super::bridges::Bridges;
use super::*;

fn confirm(bridges: &mut Bridges, on: u32, node: u32) {
    bridges.rosters.get_mut(&on).unwrap().handle(at_ms(0), &Input::Fenced(node));
    bridges.exchange();
}

#[test]
fn a_confirmation_ends_the_wait_in_the_regions_of_other_bridges() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    bridges.end(3, Departure::Died);
    let mut group = bridges.await_fence(2, incarnation(3));

    confirm(&mut bridges, 1, 3);
    bridges.advise(2, &mut group);

    assert_eq!(group.required_fences().count(), 0);
}

#[test]
fn an_awaited_fence_ends_the_other_memberships_of_the_same_boot() {
    for (failed_in, is_ended) in [(Some(Boot(0)), true), (Some(Boot(1)), false), (None, false)] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
        bridges.join();
        if let Some(boot) = failed_in {
            bridges.await_fence(2, Incarnation { node: 1, number: boot.incarnation_number(7) });
        }

        confirm(&mut bridges, 2, 1);

        let inputs = bridges.inputs(1);
        assert_eq!(inputs.contains(&Input::SeenFenced(incarnation(1), 2)), is_ended, "{failed_in:?}");
    }
}

#[test]
fn a_node_whose_storage_is_fenced_needs_no_second_fence() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    bridges.users.push(3);
    assert_eq!(bridges.blockers(), [3]);

    let roster = bridges.rosters.get_mut(&2).unwrap();
    let absence = roster.absence_of(at_ms(0), 3).unwrap();
    assert!(roster.confirm_fence(at_ms(0), absence.incarnation));
    assert_eq!(bridges.blockers(), [0; 0]);

    bridges.end(3, Departure::NodeDown);
    bridges.form_ring(&[1, 2], true);
    assert_eq!(bridges.blockers(), [0; 0]);
}

#[test]
fn a_fence_does_not_cover_a_join_that_follows_its_start() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let before = bridges.rosters[&2].absence_of(at_ms(0), 1).unwrap();

    bridges.join();

    assert!(!bridges.rosters.get_mut(&2).unwrap().confirm_fence(at_ms(0), before.incarnation));
}
