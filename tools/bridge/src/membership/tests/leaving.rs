//! Tests of departures that must not count as a clean leave.

use super::*;

/// Another member declares node 3 dead before quorum is known. The later departure of node 3 must not count
/// as a clean leave.
#[test]
fn member_declared_dead_cannot_leave_cleanly() {
    let mut group = three_up(FencePolicy::Confirm);
    feed(&mut group, 1, ring(R2, &[1, 2, 3]));
    feed(&mut group, 1, unfenced(view(2, R2, &[1, 2], &[3]), 3));
    feed(&mut group, 1, members(&[1, 2], &[(3, Departure::Left)], &[]));
    assert_eq!(feed(&mut group, 2, Input::Quorum(R2, true)), [Action::Note(Note::Died(3))]);
    assert_eq!(feed(&mut group, 3, Input::Fenced(3)), [Action::Note(Note::Fenced(3)), Action::Unlink(3)]);
}

/// A process may start to use the region while this node is leaving. The node then departs as `Died`, so that
/// the other nodes wait for a fence.
#[test]
fn leaving_while_region_is_in_use_counts_as_death() {
    let mut group = three_up(FencePolicy::Confirm);
    group.handle(at_ms(1), Input::Leave);
    while group.poll_action().is_some() {}
    group.handle(at_ms(1), Input::Unlinked { used: true });
    assert_eq!(group.poll_action(), Some(Action::Depart(Departure::Died)));
}
