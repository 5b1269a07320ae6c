//! Tests of the conditions that a joining node must meet before it links itself.

use super::*;

/// Node 1 is joining. Node 3 is up but hung and sends no view, so node 1 has no link for it. When node 3
/// dies, node 1 must not link itself until node 2 has reported the death. Otherwise node 2 would take node
/// 1's missing link as proof that node 3 was fenced.
#[test]
fn joining_node_waits_for_death_not_yet_reported() {
    let mut group = newcomer(FencePolicy::Confirm, &[1, 2, 3], &[1, 2, 3]);
    feed(&mut group, 0, view(2, R1, &[1, 2, 3], &[]));
    let died = feed(&mut group, 1, death(3, &[1, 2]));
    assert_eq!((died, group.waits_for()), (vec![Action::Link(incarnation(2))], [3].into()));
    // Node 2 has noticed the death, and then learns of the fence.
    assert_eq!(feed(&mut group, 2, unfenced(view(2, R1, &[1, 2], &[3]), 3)), []);
    assert_eq!(feed(&mut group, 3, view(2, R1, &[1, 2], &[])), [Action::Link(incarnation(1))]);
}

/// The cluster engine may detect a node's failure only after the node has been fenced. Between the fence and
/// the detection, the node must not be reported as up.
#[test]
fn fenced_node_is_not_linked_while_still_in_the_group() {
    let mut group = newcomer(FencePolicy::Confirm, &[1, 2, 3], &[1, 2, 3]);
    feed(&mut group, 0, view(3, R1, &[1, 2, 3], &[]));
    feed(&mut group, 0, Input::Message(member(2), Message::Fenced(incarnation(3), false)));
    assert_eq!(feed(&mut group, 1, view(2, R1, &[1, 2, 3], &[])), [Action::Link(incarnation(2))]);
    assert_eq!((group.phase(), group.waits_for()), (Phase::Joining, [3].into()));
    // The fence was for an earlier incarnation. The current one proves that it is alive by sending its view.
    let both = [Action::Note(Note::Alive(3)), Action::Link(incarnation(3)), Action::Link(incarnation(1))];
    assert_eq!(feed(&mut group, 2, view(3, R1, &[1, 2, 3], &[])), both);
}

#[test]
fn failed_link_is_not_retried_after_the_fence() {
    let mut group = joining(FencePolicy::Confirm);
    group.handle(at_ms(0), Input::Refused(incarnation(3)));
    feed(&mut group, 0, view(3, R1, &[1, 2, 3], &[]));
    feed(&mut group, 0, Input::Fenced(3));
    let due = group.poll_timeout().unwrap();
    group.handle_timeout(due);
    assert_eq!(group.poll_action(), None);
    assert!(group.poll_timeout() > Some(due));
    let missed = feed(&mut group, 1500, death(3, &[1, 2]));
    assert_eq!(
        missed,
        [Action::Note(Note::Died(3)), Action::Note(Note::Fenced(3)), Action::Link(incarnation(1))]
    );
}

/// The lease sets a deadline only for a node that has linked itself. A joining node has no deadline.
#[test]
fn lease_applies_only_once_linked() {
    assert_eq!(joining(WAIT).good_until(), None);
    assert!(three_up(WAIT).good_until().is_some());
}

/// Node 3 joined first and is hung, so node 1 cannot tell whether node 3 is up. When node 3 dies, node 1 must
/// wait for the full `FencePolicy::Wait` time.
#[test]
fn silent_member_is_assumed_to_have_been_up() {
    let mut group = newcomer(WAIT, &[1, 2, 3], &[1, 3]);
    assert_eq!(run(&mut group, 0, 3500), None);
    assert_eq!(feed(&mut group, 3500, death(3, &[1])), []);
    assert!(run(&mut group, 3500, 30_000).is_some_and(|up| up >= 13_500));
}

/// A process on node 3 repeatedly joins and dies. It was never up, so its deaths must not keep node 1 from
/// linking itself.
#[test]
fn members_that_die_while_joining_are_not_waited_for() {
    let mut group = newcomer(WAIT, &[1, 3], &[1]);
    for time in (0..20_000).step_by(5000) {
        run(&mut group, time, time + 5000);
        feed(&mut group, time + 5000, members(&[1, 3], &[], &[(3, false)]));
        feed(&mut group, time + 5000, death(3, &[1]));
    }
    assert_eq!(group.phase(), Phase::Up);
}

/// Node 3 reports itself as up and then dies. Node 1 never linked it, because the view of node 2 was still
/// missing. Node 1 must wait for the fence of node 3 anyway.
#[test]
fn member_that_was_up_is_waited_for_even_if_never_linked() {
    for (how, now) in [(Departure::Died, R1), (Departure::NodeDown, R2)] {
        let mut group = newcomer(FencePolicy::Confirm, &[1, 2, 3], &[1, 3]);
        feed(&mut group, 0, members(&[1, 2, 3], &[], &[(2, false)]));
        assert_eq!(feed(&mut group, 0, view(3, R1, &[3], &[])), []);
        feed(&mut group, 3000, members(&[1, 2], &[(3, how)], &[]));
        if now == R2 {
            form_ring(&mut group, 3000, R2, &[1, 2]);
        }
        feed(&mut group, 3001, view(2, now, &[], &[]));
        feed(&mut group, 3002, view(2, now, &[1], &[]));
        assert_eq!((group.phase(), group.waits_for()), (Phase::Joining, [3].into()), "{how:?}");
    }
}

/// Node 3 is up when the network fails, and gives up the region. It may still be writing when the network
/// recovers, so node 1 must wait before it links itself.
#[test]
fn member_up_before_an_outage_gets_time_to_give_up() {
    let mut group = newcomer(WAIT, &[1, 2, 3], &[1, 3]);
    let actions = feed(&mut group, 0, with_fence(WAIT, view(3, R1, &[3], &[])));
    assert_eq!(actions, [Action::Link(incarnation(3))]);
    feed(&mut group, 2200, members(&[1], &[(3, Departure::NodeDown)], &[]));
    feed(&mut group, 2200, ring(R2, &[1]));
    assert_eq!(feed(&mut group, 2200, Input::Quorum(R2, false)), [Action::Unlink(3)]);
    form_ring(&mut group, 4000, R3, &[1, 2, 3]);
    assert!(run(&mut group, 4000, 60_000).is_some_and(|up| (12_200..16_000).contains(&up)));
}

/// After an outage, a rejoining node must wait before it links itself. Other nodes may still be writing,
/// because they gave up the region only moments ago.
#[test]
fn node_rejoining_after_an_outage_waits() {
    let mut group = Group::new(member(1), incarnation(1).number, WAIT, at_ms(4000)).after_giving_up();
    form_ring(&mut group, 4000, R1, &[1, 2, 3]);
    feed(&mut group, 4000, members(&[1], &[], &[(1, false)]));

    assert!(run(&mut group, 4000, 60_000).is_some_and(|up| up >= 14_000));
}

/// The Corosync of node 1 stalls before it has delivered the join. Node 3 drops out of the ring meanwhile, and may have
/// been up until then.
#[test]
fn wait_restarts_if_the_ring_changes_before_the_join_is_delivered() {
    let mut group = Group::new(member(1), incarnation(1).number, WAIT, at_ms(0));
    form_ring(&mut group, 0, R1, &[1, 2, 3]);

    form_ring(&mut group, 8000, R2, &[1, 2]);
    feed(&mut group, 8000, members(&[1], &[], &[(1, false)]));

    assert!(run(&mut group, 8000, 60_000).is_some_and(|up| up >= 18_000));
}

/// Nodes 1 and 2 join. Node 3 is outside the ring but could still be up, so they must wait. Node 1 is
/// partitioned during the wait. It must then not link itself, because other nodes may have joined unnoticed.
#[test]
fn node_partitioned_while_waiting_does_not_link_itself() {
    for partitioned in [false, true] {
        let mut group = newcomer(WAIT, &[1, 2], &[1, 2]);
        // Node 2 has linked node 1, but not yet itself.
        feed(&mut group, 0, with_fence(WAIT, view(2, R1, &[1], &[])));
        let mut linked = None;
        for now in (0..30_000).step_by(250) {
            group.handle_timeout(at_ms(now));
            while let Some(action) = group.poll_action() {
                match action {
                    Action::Send(message) if !partitioned || now < 5000 => {
                        group.handle(at_ms(now), Input::Message(member(1), message));
                    }
                    Action::Link(_) => linked = linked.or(Some(now)),
                    _ => {}
                }
            }
        }
        let in_time = linked.is_some_and(|at| (10_000..=11_250).contains(&at));
        assert_eq!((linked.is_some(), in_time), (!partitioned, !partitioned), "{linked:?}");
    }
}

#[test]
fn a_second_process_of_the_node_is_refused() {
    let second = Member { node: 1, pid: 2 };
    let mut group = Group::new(second, 7, FencePolicy::Confirm, at_ms(0));
    let joins =
        Input::Members { members: vec![member(1), second], left: vec![], joined: vec![(second, false)] };
    group.handle(at_ms(0), joins);
    assert_eq!(group.phase(), Phase::Ended(Some(Reason::Twice(1))));
}

#[test]
fn joining_node_must_use_the_groups_fence_policy() {
    let mut group = Group::new(member(1), incarnation(1).number, WAIT, at_ms(0));
    feed(&mut group, 0, members(&[1, 2], &[], &[(1, false)]));
    let why = Reason::OtherFence(2, FencePolicy::Confirm);
    let end = [Action::Note(Note::GivenUp(why)), Action::Depart(Departure::Left)];
    assert_eq!(feed(&mut group, 0, view(2, R1, &[2], &[])), end);
    // A node that is already up stays up when another node uses a different policy.
    let mut group = three_up(FencePolicy::Confirm);
    feed(&mut group, 1, with_fence(WAIT, view(2, R1, &[1, 2, 3], &[])));
    assert_eq!(group.phase(), Phase::Up);
}

/// A process joins the group and sends nothing. If the process was started in the same ring, the existing
/// members stay up. A process from another ring may have evicted the members while it was there. In that
/// case, they give up the region.
#[test]
fn silent_process_from_the_same_ring_is_harmless() {
    for (node, stays) in [(false, true), (true, false)] {
        let mut group = three_up(WAIT);
        feed(&mut group, 1, members(&[1, 2, 3, 4], &[], &[(4, node)]));
        feed(&mut group, 1, ring(R1, &[1, 2, 3, 4]));
        run(&mut group, 250, 30_000);
        assert_eq!(group.phase() == Phase::Up, stays);
    }
}

/// While node 1 is joining, another node joins with a different fence policy. Node 1 must not give up,
/// because it joined first.
#[test]
fn newcomer_with_other_fence_policy_does_not_affect_members() {
    let mut group = newcomer(FencePolicy::Confirm, &[1, 2, 3], &[1]);
    feed(&mut group, 1, Input::Outsiders([].into()));
    feed(&mut group, 1, members(&[1, 2], &[], &[(2, false)]));
    feed(&mut group, 1, with_fence(FencePolicy::Wait(Duration::from_secs(9)), view(2, R1, &[], &[])));
    assert_eq!(group.phase(), Phase::Up);
    let mut group = joining(FencePolicy::Confirm);
    feed(&mut group, 1, members(&[1, 2, 3, 4], &[], &[(4, false)]));
    feed(&mut group, 1, with_fence(FencePolicy::Wait(Duration::from_secs(9)), view(4, R1, &[], &[])));
    assert_eq!(group.phase(), Phase::Joining);
}
