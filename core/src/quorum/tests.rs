//! Tests of the quorum rule and of holds. The decisions of real kernels are in
//! `tests/system/simulation/scenarios.rs`.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::time::Duration;

use super::*;
use crate::effect::{Effect, Effects};
use crate::log_record::{Note, Topic};
use crate::messages::net_io::ConnectionEdge;
use crate::testing::{at_secs, node};

fn decide_after(quorum: &mut Quorum, change: fn(&mut Quorum, NodeNum), num: u8) -> Option<Decision> {
    change(quorum, node(num));
    quorum.decide()
}

/// Returns the state of node `own` in a cluster of `count` nodes, numbered from 1, that are all heartbeating
/// and connected.
fn healthy_cluster(own: u8, count: u8) -> Quorum {
    let mut quorum = Quorum::new(node(own));
    assert_eq!(decide_after(&mut quorum, Quorum::connection_up, own), None);
    for num in 1..=count {
        assert_eq!(decide_after(&mut quorum, Quorum::heartbeat_up, num), None);
        assert_eq!(decide_after(&mut quorum, Quorum::connection_up, num), None);
    }
    assert!(quorum.held.is_empty(), "{:?}", quorum.held);
    assert!(!quorum.pending);
    quorum
}

/// Partitions the cluster into `groups`, and lets the quorum delays expire in node order. Returns each node's
/// decision.
fn partition(groups: &[&[u8]]) -> Vec<(u8, Decision)> {
    let count = groups.iter().map(|group| group.len() as u8).sum();
    let decide = |own: u8, group: &[u8]| {
        let mut quorum = healthy_cluster(own, count);
        let lost: Vec<u8> = (1..=count).filter(|num| !group.contains(num)).collect();
        lost.iter().for_each(|num| quorum.connection_error(node(*num)));
        let decisions: Vec<_> =
            lost.iter().filter_map(|num| decide_after(&mut quorum, Quorum::still_up, *num)).collect();
        assert_eq!(decisions.len(), 1, "{decisions:?}");
        assert!(!quorum.pending, "another decision is pending after {decisions:?}");
        (own, decisions[0])
    };
    groups.iter().flat_map(|group| group.iter().map(|own| decide(*own, group))).collect()
}

fn fenced(groups: &[&[u8]]) -> Vec<u8> {
    let decisions = partition(groups).into_iter();
    decisions.filter(|(_, decision)| decision.must_fence()).map(|(own, _)| own).collect()
}

#[test]
fn at_most_one_of_three_partitions_survives() {
    assert_eq!(fenced(&[&[1], &[2], &[3]]), [1, 2, 3], "none has a majority");
    assert_eq!(fenced(&[&[1, 2], &[3], &[4]]), [3, 4], "half of the nodes, with the lowest number");
}

#[test]
fn exactly_one_side_survives_any_two_way_partition() {
    for count in 2..=9u8 {
        for sides in 1..(1u32 << count) - 1 {
            let (here, there): (Vec<u8>, Vec<u8>) = (1..=count).partition(|num| sides >> (num - 1) & 1 == 1);
            let gone = fenced(&[&here, &there]);
            let wanted = match here.len().cmp(&there.len()) {
                core::cmp::Ordering::Less => &here,
                core::cmp::Ordering::Greater => &there,
                core::cmp::Ordering::Equal if here.contains(&1) => &there,
                core::cmp::Ordering::Equal => &here,
            };
            assert_eq!(&gone, wanted, "{here:?} {there:?}");
        }
    }
}

#[test]
fn log_messages_match_the_kernel() {
    let message = |groups: &[&[u8]], own| {
        let all = partition(groups);
        all.iter().find(|(num, _)| *num == own).unwrap().1.to_string()
    };
    assert_eq!(
        message(&[&[1], &[2, 3]], 1),
        "fencing this node because it is only connected to 1 nodes and 2 is needed to make a quorum out of 3 \
         heartbeating nodes"
    );
    assert_eq!(
        message(&[&[1, 2], &[3, 4]], 4),
        "fencing this node because it is connected to a half-quorum of 2 out of 4 nodes which doesn't include the \
         lowest active node 1"
    );
    assert_eq!(
        message(&[&[1], &[2, 3]], 3),
        "not fencing this node, heartbeating: 3, connected: 2, lowest: 1 (unreachable)"
    );
    assert_eq!(
        message(&[&[1, 2], &[3, 4]], 2),
        "not fencing this node, heartbeating: 4, connected: 2, lowest: 1 (reachable)"
    );
}

#[test]
fn down_event_clears_the_hold() {
    let mut quorum = healthy_cluster(2, 2);
    quorum.connection_error(node(1));
    assert_eq!(decide_after(&mut quorum, Quorum::heartbeat_down, 1), None);
    assert!(quorum.held.is_empty());
    assert!(!quorum.connected.contains(node(1)));
}

/// Node 4 heartbeats but never connects. Its hold blocks all decisions until node 4 goes down.
#[test]
fn a_standing_hold_blocks_every_decision() {
    let mut quorum = healthy_cluster(2, 3);
    assert_eq!(decide_after(&mut quorum, Quorum::heartbeat_up, 4), None);
    quorum.connection_error(node(1));
    quorum.connection_error(node(3));
    assert_eq!(decide_after(&mut quorum, Quorum::still_up, 1), None);
    assert_eq!(decide_after(&mut quorum, Quorum::still_up, 3), None);
    assert!(quorum.pending);
    assert_eq!(quorum.held.iter().collect::<Vec<_>>(), [node(4)]);
    let decision = decide_after(&mut quorum, Quorum::heartbeat_down, 4).unwrap();
    assert_eq!(decision.verdict, Verdict::FewerThanNeeded { needed: 2 });
    assert_eq!((decision.heartbeating, decision.connected), (3, 1));
}

/// The local node is on hold from the time it listens until it heartbeats. A connected peer is also on hold
/// until it heartbeats.
#[test]
fn connected_and_not_yet_up_is_held() {
    let mut quorum = Quorum::new(node(0));
    assert_eq!(decide_after(&mut quorum, Quorum::connection_up, 0), None);
    assert_eq!(decide_after(&mut quorum, Quorum::connection_up, 9), None);
    assert_eq!(quorum.held.iter().collect::<Vec<_>>(), [node(0), node(9)]);
    assert_eq!(decide_after(&mut quorum, Quorum::heartbeat_up, 0), None);
    assert_eq!(decide_after(&mut quorum, Quorum::heartbeat_up, 9), None);
    assert!(quorum.held.is_empty());
}

/// Several nodes go down in one heartbeat cycle. The decision must count none of them as heartbeating.
///
/// Node 1 heartbeats but is not connected. Its hold keeps the decision pending until that cycle.
#[test]
fn simultaneous_deaths_are_all_applied_before_the_decision() {
    let waiting = |own, count: u8, lost| {
        let mut quorum = healthy_cluster(own, count);
        quorum.heartbeat_down(node(1));
        quorum.connection_error(node(1));
        quorum.heartbeat_up(node(1));
        quorum.connection_error(node(lost));
        assert_eq!(decide_after(&mut quorum, Quorum::still_up, lost), None);
        quorum
    };

    // The decision must not depend on the order of the down events.
    let take_down = |quorum: Quorum, nodes: &[u8]| {
        let decide = |order: Vec<u8>| {
            let mut quorum = quorum;
            for num in order {
                quorum.heartbeat_down(node(num));
                quorum.connection_error(node(num));
            }
            let decision = quorum.decide().unwrap();
            (decision.verdict, decision.heartbeating, decision.connected)
        };
        let mut all: Vec<_> = permutations(nodes).into_iter().map(decide).collect();
        all.dedup();
        assert_eq!(all.len(), 1, "{all:?}");
        all[0]
    };

    // First case: node 3 is the local node and stops cleanly. A stopping node gets a down event for every
    // node. Second case: only nodes 1 and 2 go down.
    assert_eq!(take_down(waiting(3, 3, 2), &[1, 2, 3]).0, Verdict::Stay);
    assert_eq!(take_down(waiting(3, 3, 2), &[1, 2]), (Verdict::Stay, 1, 1));

    // Nodes 4 and 5 remain, and are partitioned from each other.
    assert_eq!(take_down(waiting(5, 5, 4), &[1, 2, 3]), (Verdict::HalfWithoutLowest, 2, 1));
}

fn permutations(nodes: &[u8]) -> Vec<Vec<u8>> {
    let Some((first, rest)) = nodes.split_first() else { return Vec::from([Vec::new()]) };
    let mut all = Vec::new();
    for order in permutations(rest) {
        for at in 0..=order.len() {
            let mut longer = order.clone();
            longer.insert(at, *first);
            all.push(longer);
        }
    }
    all
}

#[test]
fn last_heartbeating_node_is_not_fenced() {
    let mut quorum = healthy_cluster(2, 3);
    for num in [1, 3] {
        quorum.connection_error(node(num));
        assert_eq!(decide_after(&mut quorum, Quorum::heartbeat_down, num), None);
    }
    // Only the clearing of a hold triggers a decision. No node is on hold when this decision is requested, so
    // it stays pending until a new hold has been set and cleared.
    assert_eq!(decide_after(&mut quorum, Quorum::still_up, 3), None);
    assert_eq!(decide_after(&mut quorum, Quorum::connection_up, 3), None);
    let decision = decide_after(&mut quorum, Quorum::heartbeat_up, 3).unwrap();
    assert_eq!((decision.verdict, decision.heartbeating), (Verdict::Stay, 2));
}

/// A peer whose port is firewalled stays on hold indefinitely.
#[test]
fn long_hold_is_logged_once() {
    let mut adapter = QuorumAdapter::default();
    let warn_after = Duration::from_secs(50);
    adapter.start(node(1), at_secs(0), warn_after, &mut Effects::default());
    for num in [1, 2] {
        adapter.change(node(num), NodeChange::Up, at_secs(1), warn_after, &mut Effects::default());
    }
    assert_eq!(adapter.next_timeout(), Some(at_secs(51)));
    let is_warning =
        |effect: &Effect| matches!(effect, Effect::Note(Note::Quorum(QuorumNote::HeldTooLong { .. })));
    let warnings = [50, 51, 60, 600].map(|secs| {
        let mut effects = Effects::default();
        adapter.timeout(at_secs(secs), &mut effects);
        effects.take().into_iter().filter(is_warning).count()
    });
    assert_eq!(warnings, [0, 1, 0, 0]);
}

/// Starts quorum on node 1 and applies the changes. Returns the hold records that watchers receive.
fn watched_holds(changes: &[(u8, NodeChange)]) -> Vec<String> {
    let mut adapter = QuorumAdapter::default();
    let mut effects = Effects::default();
    let warn_after = Duration::from_secs(50);
    adapter.start(node(1), at_secs(0), warn_after, &mut effects);
    for &(num, change) in changes {
        adapter.change(node(num), change, at_secs(1), warn_after, &mut effects);
    }

    let records = effects.take().into_iter().filter_map(|effect| match effect {
        Effect::Note(note) if note.topic() == Some(Topic::Hold) => Some(note.to_string()),
        _ => None,
    });
    records.collect()
}

/// Every node is on hold from the time it listens until it sees its own heartbeat.
#[test]
fn hold_on_the_local_node_is_not_reported_to_watchers() {
    let records = watched_holds(&[(1, NodeChange::Up)]);

    assert!(records.is_empty(), "{records:?}");
}

#[test]
fn hold_on_a_peer_is_reported_only_when_it_is_set_or_cleared() {
    let records = watched_holds(&[
        (1, NodeChange::Up),
        (2, NodeChange::Up),
        (2, NodeChange::Connection(ConnectionEdge::Error)),
        (2, NodeChange::Connection(ConnectionEdge::Up)),
        (2, NodeChange::Down),
    ]);

    assert_eq!(
        records,
        [
            "o2quo: quorum hold set on node 2 (heartbeating but never connected), 1 total",
            "o2quo: quorum hold released on node 2, 0 total"
        ]
    );
}
