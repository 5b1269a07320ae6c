//! Tests of a node that fences its peers, after it and node 2 have declared each other dead.

use super::*;

const GAVE_UP: Phase = Phase::Ended(Some(Reason::Evicted(2)));

/// Returns the group of node 1, which has declared node 2 dead in a partition.
fn partitioned() -> Group {
    let mut group = newcomer(FencePolicy::Confirm, &[1, 2], &[1, 2]).with_peer_fencing();
    feed(&mut group, 0, view(2, R1, &[1, 2], &[]));
    assert_eq!(group.phase(), Phase::Up);

    drop_node(&mut group, 1, R2, &[1], 2);
    group
}

/// Heals the partition, and delivers `view_of_peer` before or after the local node's view.
fn heal(group: &mut Group, view_of_peer: Input, is_peer_first: bool) {
    feed(group, 2, members(&[1, 2], &[], &[(2, true)]));
    feed(group, 2, ring(R3, &[1, 2]));

    let quorum = Input::Quorum(R3, true);
    for input in if is_peer_first { [view_of_peer, quorum] } else { [quorum, view_of_peer] } {
        feed(group, 2, input);
    }
}

fn view_that_awaits_the_fence() -> Input {
    unfenced(view(2, R3, &[2], &[1]), 1)
}

fn confirmation_from_peer() -> Input {
    Input::Message(member(2), Message::Fenced(incarnation(1), true))
}

#[test]
fn node_keeps_both_links_until_the_peer_is_fenced() {
    for is_peer_first in [false, true] {
        let mut group = partitioned();

        heal(&mut group, view_that_awaits_the_fence(), is_peer_first);
        assert_eq!(group.links().collect::<Vec<_>>(), [(1, false), (2, true)], "{is_peer_first}");

        let actions = feed(&mut group, 3, Input::Fenced(2));
        assert_eq!(actions, [Action::Note(Note::Fenced(2)), Action::Unlink(2)], "{is_peer_first}");
        assert_eq!(group.phase(), Phase::Up, "{is_peer_first}");
    }
}

#[test]
fn node_gives_up_when_its_own_fence_is_confirmed() {
    for is_peer_first in [false, true] {
        let mut group = partitioned();
        heal(&mut group, view_that_awaits_the_fence(), is_peer_first);

        feed(&mut group, 3, confirmation_from_peer());

        assert_eq!(group.phase(), GAVE_UP, "{is_peer_first}");
    }
}

/// The peer sends no confirmation if the fence is older than `FENCE_RETENTION_TIME`.
#[test]
fn node_gives_up_if_it_was_fenced_during_the_partition() {
    for is_peer_first in [false, true] {
        let mut group = partitioned();

        heal(&mut group, view(2, R3, &[2], &[1]), is_peer_first);

        assert_eq!(group.phase(), GAVE_UP, "{is_peer_first}");
    }
}

#[test]
fn node_that_has_fenced_its_peer_ignores_the_eviction() {
    let mut group = partitioned();
    feed(&mut group, 1, Input::Fenced(2));

    heal(&mut group, view_that_awaits_the_fence(), true);

    assert_eq!(group.links().collect::<Vec<_>>(), [(1, false)]);
}

#[test]
fn dead_member_that_is_not_up_proves_no_fence() {
    let mut group = partitioned();

    heal(&mut group, view(2, R3, &[], &[1]), true);

    assert_eq!(group.phase(), Phase::Up);
}

#[test]
fn dead_member_that_does_not_know_this_node_evicts_no_other() {
    let mut group = three_up(FencePolicy::Confirm).with_peer_fencing();
    drop_node(&mut group, 1, R2, &[1, 3], 2);
    merge_node(&mut group, 2, R3, &[1, 2, 3], 2);

    feed(&mut group, 2, view(2, R3, &[2], &[3]));

    assert_eq!(group.unfenced().collect::<Vec<_>>(), [incarnation(2)]);
}

#[test]
fn live_member_evicts_this_node_immediately() {
    let mut group = three_up(FencePolicy::Confirm).with_peer_fencing();

    feed(&mut group, 1, unfenced(view(2, R1, &[2, 3], &[1]), 1));

    assert_eq!(group.phase(), GAVE_UP);
}

#[test]
fn node_that_is_not_evicted_survives_a_false_confirmation() {
    let mut group = three_up(FencePolicy::Confirm).with_peer_fencing();

    feed(&mut group, 1, confirmation_from_peer());

    assert_eq!(group.phase(), Phase::Up);
}
