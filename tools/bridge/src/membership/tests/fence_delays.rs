//! When `--fence-peer` may fence node 3, which has failed or blocks a first join.

use super::bridges::Bridges;
use super::*;

/// Returns the first second after `from` in which `is_due` holds for node 3. That node enters the ring every `period`
/// seconds.
fn first_due_second(
    roster: &mut Roster,
    from: u64,
    period: u64,
    is_due: impl Fn(&mut Roster, Instant) -> BTreeSet<u32>,
) -> Option<u64> {
    (from..from + 300).find(|second| {
        let now = at_ms(second * 1000);
        if second % period == 0 {
            let report = QuorumReport { ring: R1, is_quorate: true, nodes: vec![1, 2, 3], arrived: vec![3] };
            roster.on_quorum_report(now, &report);
        }
        is_due(roster, now).contains(&3)
    })
}

const NEVER: u64 = 1000;

#[test]
fn a_failed_member_gets_one_wait_for_its_bridge() {
    for (period, due) in [(NEVER, 70), (7, 80)] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2]);
        let mut group = three_up(FencePolicy::Confirm).with_peer_fencing();
        feed(&mut group, 0, death(3, &[1, 2]));
        let groups = [("R".to_owned(), &group)];

        let second =
            first_due_second(bridges.local(), 70, period, |roster, now| roster.due_members(now, &groups));

        assert_eq!(second, Some(due), "{period}");
    }
}

#[test]
fn an_absent_node_gets_one_renewal_of_its_wait() {
    for (period, due) in [(NEVER, 30), (7, 37)] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2]);
        let mut group = bridges.new_group();
        bridges.continue_join(&mut group);
        let groups = [("R".to_owned(), &group)];

        let second =
            first_due_second(bridges.local(), 1, period, |roster, now| roster.due_outsiders(now, &groups));

        assert_eq!(second, Some(due), "{period}");
    }
}

#[test]
fn a_node_with_a_bridge_is_fenced_only_if_it_reports_the_region_as_used() {
    for (is_used, due) in [(true, Some(130)), (false, None)] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
        bridges.users.extend(is_used.then_some(3));
        bridges.exchange();
        // The bridge of node 3 answers no further question.
        bridges.rosters.remove(&3);
        let mut group = bridges.new_group();
        assert_eq!(bridges.continue_join(&mut group), [3]);
        let groups = [("R".to_owned(), &group)];

        let second =
            first_due_second(bridges.local(), 100, NEVER, |roster, now| roster.due_outsiders(now, &groups));

        assert_eq!(second, due);
    }
}

/// A node can drop out of the ring before the program that has fenced it exits.
#[test]
fn a_fence_of_a_running_node_ends_the_absence_that_it_causes() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let running = bridges.local().absence_of(at_ms(0), 3).unwrap();
    bridges.end(3, Departure::NodeDown);
    bridges.form_ring(&[1, 2], true);

    assert!(bridges.local().confirm_fence(at_ms(0), running.incarnation));

    assert_eq!(bridges.blockers(), [0; 0]);
}

#[test]
fn a_fence_does_not_cover_a_bridge_that_has_started_since() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2]);
    let absence = bridges.local().absence_of(at_ms(0), 3).unwrap();
    bridges.start(3);

    assert!(!bridges.local().confirm_fence(at_ms(0), absence.incarnation));
}
