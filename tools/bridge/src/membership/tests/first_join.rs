//! The first member of a region, and the roster.

use super::bridges::Bridges;
use super::*;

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
    for input in bridges.local().advise("R", &group) {
        assert_eq!(feed(&mut group, 0, input), []);
    }

    assert_eq!(bridges.continue_join(&mut group), [3]);
    assert_eq!(bridges.local().absences().count(), 0);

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
fn a_clean_stop_outlasts_a_loss_of_quorum_if_no_bridge_was_lost() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    bridges.end(3, Departure::Left);
    bridges.end(2, Departure::Left);

    bridges.form_ring(&[1], false);
    bridges.form_ring(&[1, 2], true);
    bridges.start(2);

    assert_eq!(bridges.blockers(), [0; 0]);
}

#[test]
fn a_bridge_that_has_had_quorum_elsewhere_refutes_a_clean_stop() {
    for (had_quorum, blockers) in [(false, &[][..]), (true, &[3])] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
        bridges.end(3, Departure::Left);
        bridges.end(2, Departure::Left);
        bridges.form_ring(&[1], false);

        let mut other = Roster::new(member(2), Some(Boot(0)), 1 << 60, at_ms(0));
        let elsewhere = QuorumReport {
            ring: Ring { node: 2, seq: 4 },
            is_quorate: had_quorum,
            nodes: vec![2, 3],
            arrived: vec![],
        };
        other.on_quorum_report(at_ms(0), &elsewhere);
        bridges.rosters.insert(2, other);
        bridges.notify(&members(&[1, 2], &[], &[(2, true)]));
        bridges.form_ring(&[1, 2], true);

        assert_eq!(bridges.blockers(), blockers);
    }
}

#[test]
fn an_idle_node_stays_idle_during_a_crash_only_if_it_has_stayed_in_the_ring() {
    for (arrived, blockers) in [(vec![], &[2][..]), (vec![3], &[2, 3])] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
        bridges.end(3, Departure::Left);

        bridges.end(2, Departure::NodeDown);
        bridges.install_ring(&[1, 3]);
        bridges.report_quorum(true, &arrived);

        assert_eq!(bridges.blockers(), blockers);
    }
}

#[test]
fn a_stop_counts_although_it_overtakes_the_news_of_the_arrival() {
    let mut bridges = Bridges::new(&[1], &[1]);
    bridges.form_ring(&[1], false);
    bridges.notify(&members(&[1, 3], &[], &[(3, true)]));
    bridges.install_ring(&[1, 3]);

    bridges.end(3, Departure::Left);
    bridges.report_quorum(true, &[3]);

    assert_eq!(bridges.blockers(), [2]);
}

#[test]
fn a_confirmation_without_quorum_must_cover_all_missing_nodes() {
    let mut bridges = Bridges::new(&[1], &[1]);
    bridges.form_ring(&[1], false);
    let mut confirm =
        |nodes: &[u32]| bridges.local().confirm_without_quorum(at_ms(0), &nodes.iter().copied().collect());

    assert_eq!(confirm(&[2]), Err(Refusal::Missing([3].into())));
    assert_eq!(confirm(&[1, 2, 3]), Err(Refusal::Alive(1)));
    assert_eq!(confirm(&[2, 3]), Ok(()));

    bridges.form_ring(&[1, 2], true);
    bridges.start(2);
    assert_eq!(bridges.blockers(), [0; 0]);
}

/// Returns the group of node 1, which is joining while node 2 awaits the fence of `failed`.
fn joining_after_failure(failed: Incarnation) -> Group {
    let mut group = newcomer(FencePolicy::Confirm, &[1, 2, 3], &[1, 2]);
    let links = vec![(incarnation(2), ReportedLink::Up), (failed, ReportedLink::Unfenced)];
    let view =
        View { ring: R1, number: incarnation(2).number, fence: FencePolicy::Confirm, links, dead: vec![] };
    feed(&mut group, 0, Input::Message(member(2), Message::View(view)));
    group
}

#[test]
fn a_failed_member_needs_no_fence_only_after_a_reboot_that_leaves_the_region_unused() {
    let failed = Incarnation { node: 3, number: Boot(1).incarnation_number(7) };
    let without_boot = Incarnation { number: 7, ..failed };
    for (failed, boot, is_used, has_ended) in [
        (failed, 2, false, true),
        (failed, 2, true, false),
        (failed, 1, false, false),
        (without_boot, 2, false, false),
    ] {
        let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2]);
        bridges.users.extend(is_used.then_some(3));
        bridges.boot = Boot(boot);
        bridges.start(3);
        let group = joining_after_failure(failed).with_peer_fencing();

        assert_eq!(bridges.local().advise("R", &group).contains(&Input::Ended(failed)), has_ended);
    }
}

#[test]
fn only_a_bridge_that_would_fence_the_node_accepts_its_reboot() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let before_reboot = |node| Incarnation { node, number: Boot(1).incarnation_number(7) };

    let without_option = joining_after_failure(before_reboot(3));
    assert!(!bridges.local().advise("R", &without_option).contains(&Input::Ended(before_reboot(3))));

    let rebooted = joining_after_failure(before_reboot(1)).with_peer_fencing();
    assert!(!bridges.local().advise("R", &rebooted).contains(&Input::Ended(before_reboot(1))));
}

#[test]
fn a_node_stops_waiting_for_its_own_fence_when_the_last_member_leaves() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2, 3]);
    let mut group = joining_after_failure(Incarnation { node: 1, number: 7 });
    assert!(group.waits_for().contains(&1));

    feed(&mut group, 0, members(&[1], &[(2, Departure::Left)], &[]));

    assert_eq!(bridges.continue_join(&mut group), [0; 0]);
}

#[test]
fn a_report_of_version_2_2_0_is_understood() {
    let report = r#"{"question":1,"answers":[1],"regions":["R"],"idle":[3],"boot":7,"presence":{"1":{"since":4,"was_absent":false}}}"#;
    let mut bridges = Bridges::new(&[1, 2], &[1, 2]);

    bridges.local().on_report(at_ms(0), member(2), serde_json::from_str(report).unwrap());

    assert!(bridges.local().is_any_region_used());
}

#[test]
fn a_fence_ends_only_the_absence_for_which_it_was_started() {
    let mut bridges = Bridges::new(&[1, 2, 3], &[1, 2]);
    let first = bridges.local().absences().next().unwrap();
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
