//! Tests of nodes that rejoin after a network partition or a pause.

use super::*;

/// Nodes 1 and 2, with Corosync's `two_node` option.
struct TwoNodeCluster([Group; 2]);

type Messages = Vec<(Member, Message)>;

impl TwoNodeCluster {
    /// Performs a node's pending actions. Returns the messages that it sends.
    fn act(&mut self, own: u32) -> Messages {
        let group = &mut self.0[own as usize - 1];
        let mut messages = Vec::new();
        while let Some(action) = group.poll_action() {
            match action {
                Action::Link(one) => group.handle(at_ms(1), Input::Linked(one)),
                Action::Unlink(node) if node == own => {
                    group.handle(at_ms(1), Input::Unlinked { used: false })
                }
                Action::Send(message) => messages.push((member(own), message)),
                _ => {}
            }
        }
        messages
    }

    /// Delivers these messages and all resulting ones to both nodes in the same order.
    fn settle(&mut self, mut messages: Messages) {
        while !messages.is_empty() {
            for (from, message) in std::mem::take(&mut messages) {
                for group in &mut self.0 {
                    group.handle(at_ms(1), Input::Message(from, message.clone()));
                }
                messages.extend([1, 2].into_iter().flat_map(|own| self.act(own)));
            }
        }
    }
}

/// Both nodes keep quorum during a partition. Exactly one node must survive the merge, even if Corosync
/// delivers messages from the partition only after the merge.
#[test]
fn first_view_delivered_wins_after_two_node_partition() {
    for late in [false, true] {
        let mut two = TwoNodeCluster([1, 2].map(|own| {
            let mut group = Group::new(member(own), incarnation(own).number, FencePolicy::Confirm, at_ms(0));
            group.handle(at_ms(0), Input::Ring { ring: R1, nodes: vec![1, 2], whole: true });
            group.handle(at_ms(0), Input::Quorum(R1, true));
            group.handle(at_ms(0), members(&[1, 2], &[], &[(own, false)]));
            group.handle(at_ms(0), Input::Admission(Admission::Granted));
            group.handle(at_ms(0), Input::Outsiders([].into()));
            group
        }));
        let messages = [two.act(1), two.act(2)].concat();
        two.settle(messages);
        assert_eq!(two.0.each_ref().map(Group::phase), [Phase::Up; 2]);

        for (group, (own, other)) in two.0.iter_mut().zip([(1, 2), (2, 1)]) {
            let alone = Ring { node: own, seq: 8 };
            group.handle(at_ms(2), members(&[own], &[(other, Departure::NodeDown)], &[]));
            group.handle(at_ms(2), Input::Ring { ring: alone, nodes: vec![own], whole: false });
            group.handle(at_ms(2), Input::Quorum(alone, true));
        }
        let delayed_from_one = two.act(1);
        let delayed_from_two = two.act(2);

        for (group, other) in two.0.iter_mut().zip([2, 1]) {
            group.handle(at_ms(3), members(&[1, 2], &[], &[(other, true)]));
            group.handle(at_ms(3), Input::Ring { ring: R3, nodes: vec![1, 2], whole: true });
            group.handle(at_ms(3), Input::Quorum(R3, true));
        }
        let first = [delayed_from_one, two.act(1)].concat();
        let second = [delayed_from_two, two.act(2)].concat();
        two.settle(if late { [second, first].concat() } else { [first, second].concat() });

        let phases = two.0.each_ref().map(Group::phase);
        let one = [Phase::Up, Phase::Ended(Some(Reason::Evicted(1)))];
        let other = [Phase::Ended(Some(Reason::Evicted(2))), Phase::Up];
        assert_eq!(phases, if late { other } else { one });
    }
}

/// The lease expires because a member sends no view. The node must report `Unheard`, not `Silent`. `Silent`
/// would make the bridge consider the cluster engine lost, which affects all regions of this node.
#[test]
fn silent_member_is_distinguished_from_silent_engine() {
    let mut group = three_up(WAIT);
    feed(&mut group, 1, members(&[1, 2], &[(3, Departure::NodeDown)], &[]));
    merge_node(&mut group, 1, R2, &[1, 2, 3], 3);
    feed(&mut group, 1, with_fence(WAIT, view(2, R2, &[1, 2, 3], &[])));
    group.handle_timeout(at_ms(10_001));
    assert_eq!(group.phase(), Phase::Ending(Some(Reason::Unheard)));
}

/// A hung member that has stayed in every ring cannot have evicted the others.
#[test]
fn silent_member_that_never_left_the_ring_is_harmless() {
    let mut group = three_up(WAIT);
    for seq in [8, 12] {
        let next = Ring { node: 1, seq };
        form_ring(&mut group, 1000, next, &[1, 2, 3]);
        feed(&mut group, 1000, with_fence(WAIT, view(2, next, &[1, 2, 3], &[])));
    }
    run(&mut group, 1000, 60_000);
    assert_eq!(group.phase(), Phase::Up);
}

/// Node 4 joins and dies while node 3 is partitioned. The view of node 3 therefore omits node 4, and that
/// omission must not be taken as proof that node 4 was fenced.
#[test]
fn stale_view_does_not_confirm_a_fence() {
    let mut group = three_up(FencePolicy::Confirm);
    drop_node(&mut group, 1, R2, &[1, 2], 3);
    feed(&mut group, 1, view(2, R2, &[1, 2], &[3]));
    feed(&mut group, 2, members(&[1, 2, 4], &[], &[(4, false)]));
    feed(&mut group, 2, view(4, R2, &[1, 2, 4], &[]));
    feed(&mut group, 2, view(2, R2, &[1, 2, 4], &[3]));
    feed(&mut group, 3, death(4, &[1, 2]));
    assert_eq!(group.waits_for(), [4].into());
    merge_node(&mut group, 4, R3, &[1, 2, 3], 3);
    feed(&mut group, 4, unfenced(view(2, R3, &[1, 2], &[3, 4]), 4));
    assert_eq!(feed(&mut group, 4, view(3, R3, &[1, 2, 3], &[])), []);
    assert!(group.waits_for().contains(&4));
}

/// During a pause of node 1, the dead node 3 may have renewed its lease in a ring with node 2. Only if node 3 is back
/// without that incarnation does the first wait suffice.
#[test]
fn wait_for_dead_node_does_not_outlast_a_missed_ring() {
    for (nodes, end) in [(&[1, 2][..], 19_000), (&[1, 2, 3], 11_000)] {
        let mut group = three_up(WAIT);
        drop_node(&mut group, 1000, R2, &[1, 2], 3);
        feed(&mut group, 9000, members(&[1], &[(2, Departure::NodeDown)], &[]));

        feed(&mut group, 9000, Input::MissedRing);
        form_ring(&mut group, 9000, R3, nodes);

        run(&mut group, 9000, end);
        assert!(group.unfenced().any(|dead| dead == incarnation(3)), "{nodes:?}");
        run(&mut group, end, end + 1500);
        assert!(group.unfenced().all(|dead| dead != incarnation(3)), "{nodes:?}");
    }
}

/// Node 3 returns from a partition, unaware that it was evicted. The wait time has passed, so its link is
/// already gone. Its old incarnation must not be linked again.
#[test]
fn returning_dead_incarnation_is_not_linked() {
    let mut group = three_up(WAIT);
    drop_node(&mut group, 1, R2, &[1, 2], 3);
    feed(&mut group, 1, with_fence(WAIT, view(2, R2, &[1, 2], &[3])));
    run(&mut group, 250, 15_000);
    assert_eq!(group.links().collect::<Vec<_>>(), [(1, false), (2, false)]);
    merge_node(&mut group, 15_000, R3, &[1, 2, 3], 3);
    feed(&mut group, 15_000, with_fence(WAIT, view(2, R3, &[1, 2], &[3])));
    group.handle(at_ms(15_000), with_fence(WAIT, view(3, R3, &[1, 2, 3], &[])));
    let asked: Vec<_> = std::iter::from_fn(|| group.poll_action()).collect();
    assert!(!asked.contains(&Action::Link(incarnation(3))), "{asked:?}");
}
