//! Tests of fence confirmations and of the removal of dead nodes' links.

use super::*;

/// The cluster manager (Pacemaker) may confirm a fence before the cluster engine (Corosync) detects the
/// death.
#[test]
fn a_fence_may_come_before_the_death() {
    let mut group = three_up(FencePolicy::Confirm);
    assert_eq!(feed(&mut group, 1, Input::Fenced(3)), []);
    let gone = [Action::Note(Note::Died(3)), Action::Note(Note::Fenced(3)), Action::Unlink(3)];
    assert_eq!(feed(&mut group, 2000, death(3, &[1, 2])), gone);
}

/// The fence agents on all nodes report the same fence. A report that arrives after the node has rejoined
/// must not count as a fence of the new incarnation.
#[test]
fn duplicate_confirmation_does_not_apply_to_next_incarnation() {
    let mut group = three_up(FencePolicy::Confirm);
    feed(&mut group, 1, death(3, &[1, 2]));
    feed(&mut group, 2, Input::Fenced(3));
    feed(&mut group, 3, members(&[1, 2, 3], &[], &[(3, false)]));
    let peer_view = View { ring: R1, number: 31, fence: FencePolicy::Confirm, links: vec![], dead: vec![] };
    let new = Incarnation { node: 3, number: 31 };
    assert_eq!(feed(&mut group, 3, Input::Message(member(3), Message::View(peer_view))), [Action::Link(new)]);
    // Node 2 has also linked the new incarnation.
    let links =
        vec![(incarnation(1), ReportedLink::Up), (incarnation(2), ReportedLink::Up), (new, ReportedLink::Up)];
    let peer_view =
        View { ring: R1, number: incarnation(2).number, fence: FencePolicy::Confirm, links, dead: vec![] };
    feed(&mut group, 4, Input::Message(member(2), Message::View(peer_view)));
    feed(&mut group, 4, Input::Fenced(3));
    assert!(!group.takes_fence_of(3));
    let died = feed(&mut group, 5, death(3, &[1, 2]));
    assert_eq!(died, [Action::Note(Note::Died(3))]);
    assert!(group.takes_fence_of(3));
}

/// The confirmation is forwarded even though this node has no link for the fenced node.
#[test]
fn confirmation_is_forwarded_to_waiting_members() {
    let mut group = joining(FencePolicy::Confirm);
    feed(&mut group, 1, unfenced(view(2, R1, &[1, 2], &[4]), 4));
    assert_eq!(group.waits_for(), [3, 4].into());
    group.handle(at_ms(2), Input::Fenced(4));
    assert_eq!(group.poll_action(), Some(Action::Send(Message::Fenced(incarnation(4), true))));
}

/// Node 1 fails to link itself, and node 3 dies before the retry. The retry must wait for the fence of node
/// 3.
#[test]
fn retry_of_own_link_waits_for_fences() {
    let mut group = joining(FencePolicy::Confirm);
    group.handle(at_ms(0), view(3, R1, &[1, 2, 3], &[]));
    assert_eq!(group.poll_action(), Some(Action::Link(incarnation(1))));
    group.handle(at_ms(0), Input::Refused(incarnation(1)));
    assert_eq!(feed(&mut group, 1, death(3, &[1, 2])), [Action::Note(Note::Died(3))]);
    assert_eq!(group.poll_timeout(), Some(at_ms(1000)));
    group.handle_timeout(at_ms(1000));
    assert_eq!((group.poll_action(), group.poll_timeout()), (None, None));
    let fenced = [Action::Note(Note::Fenced(3)), Action::Unlink(3), Action::Link(incarnation(1))];
    assert_eq!(feed(&mut group, 2000, Input::Fenced(3)), fenced);
}

/// Node 2 may have been partitioned when node 3 was fenced, so the confirmation must be resent.
#[test]
fn confirmation_is_resent_in_a_new_ring() {
    let mut group = three_up(FencePolicy::Confirm);
    feed(&mut group, 1, death(3, &[1, 2]));
    feed(&mut group, 1, Input::Fenced(3));
    feed(&mut group, 2, ring(R2, &[1, 2]));
    group.handle(at_ms(2), Input::Quorum(R2, true));
    let actions: Vec<_> = std::iter::from_fn(|| group.poll_action()).collect();
    assert!(actions.contains(&Action::Send(Message::Fenced(incarnation(3), true))), "{actions:?}");
}

/// A confirmation must expire after 60 s, even if it is resent. Until it expires, an early confirmation for
/// the node's next incarnation is ignored as a duplicate.
#[test]
fn resent_confirmation_keeps_its_original_time() {
    let mut group = three_up(FencePolicy::Confirm);
    feed(&mut group, 1, death(3, &[1, 2]));
    feed(&mut group, 2, Input::Fenced(3));
    let new = Incarnation { node: 3, number: 31 };
    let view_from = |node, number, ring| {
        let links = vec![
            (incarnation(1), ReportedLink::Up),
            (incarnation(2), ReportedLink::Up),
            (new, ReportedLink::Up),
        ];
        let view = View { ring, number, fence: FencePolicy::Confirm, links, dead: vec![] };
        Input::Message(member(node), Message::View(view))
    };
    feed(&mut group, 20_000, members(&[1, 2, 3], &[], &[(3, false)]));
    for (now, seq) in [(20_000, 4), (50_000, 8), (100_000, 12), (150_000, 16)] {
        let next = Ring { node: 1, seq };
        form_ring(&mut group, now, next, &[1, 2, 3]);
        feed(&mut group, now, view_from(2, 20, next));
        feed(&mut group, now, view_from(3, 31, next));
    }
    assert!(group.takes_fence_of(3));
}

/// A fence confirmation must end the wait even if no messages are delivered. Corosync delivers none between a
/// node's death and its detection. Node 1 then does not receive its own new view, and its previous view still
/// lists node 3 as unfenced.
#[test]
fn confirmation_applies_without_message_delivery() {
    let mut group = three_up(FencePolicy::Confirm);
    feed(&mut group, 1, death(3, &[1, 2]));
    group.handle(at_ms(2), Input::Fenced(3));
    while group.poll_action().is_some() {}
    assert_eq!((group.unfenced().count(), group.unfenced_elsewhere().count()), (0, 0));
}
