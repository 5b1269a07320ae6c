//! Scenarios that change attributes, addresses, connections or the membership, with or without a partition.
//! The membership changes use the user heartbeat.

use super::hung_disks::{TIMEOUT, write_timeout_fence};
use super::occurrence::{Seconds, node};
use super::{Expect, HALF_OF_TWO, ONE_OF_TWO, Scenario, Step, fence, scenario};
use crate::harness::nodes::cluster::{Call, REGION, make_node};
use crate::harness::switch::{Filter, frame};

/// The time window in which a node removal issued at 30 s takes effect.
const REMOVAL_WINDOW: Seconds = 30.0..=30.3;

fn remove_2() -> Vec<Call> {
    vec![Call::Unlink(format!("{REGION}/n2"))]
}

fn remove_3() -> Vec<Call> {
    vec![Call::Unlink(format!("{REGION}/n3"))]
}

fn panic() -> Vec<Call> {
    vec![Call::Write("cluster/c/fence_method".into(), "panic".into())]
}

/// Calls that recreate node 2 with a different address.
fn readdress_2() -> Vec<Call> {
    [vec![Call::Rmdir("cluster/c/node/n2".into())], make_node(2, frame::address(22))].concat()
}

fn readdress_local_2() -> Vec<Call> {
    let local = |value: &str| Call::Write("cluster/c/node/n2/local".into(), value.into());
    [vec![local("0")], readdress_2(), vec![local("1")]].concat()
}

pub(super) const SCENARIOS: &[Scenario] = &[
    scenario("u", "userspace: the cable of 3 cut, removed by 1 and 2 after 30 s")
        .nodes(3)
        .until(40.0)
        .user()
        .steps(&[
            (0.0, Step::Hold(&[1, 2])),
            (0.0, Step::Split(&[&[1, 2], &[3]])),
            (30.0, Step::Call(&[1, 2], remove_3)),
        ])
        .expect(&[
            node(1).logs_idle_peer(3).times(4..=6),
            node(3).logs_idle_peer(1).times(6..=8),
            node(1).delivers_down_event().first_within(REMOVAL_WINDOW).once(),
            node(2).delivers_down_event().first_within(REMOVAL_WINDOW).once(),
            node(1).logs("No longer connected to @3").first_within(REMOVAL_WINDOW).once(),
            node(2).logs("No longer connected to @3").first_within(REMOVAL_WINDOW).once(),
            Expect::Never { nodes: &[3], text: "No longer connected" },
            Expect::Never { nodes: &[1, 2, 3], text: "fencing this node" },
            Expect::Never { nodes: &[1, 2, 3], text: "o2quo" },
            Expect::Members(&[1, 2]),
            Expect::Lists { node: 3, live: &[1, 2, 3], connected: &[1, 2] },
            Expect::NoSyn,
        ]),
    scenario("u2", "userspace: two nodes, 2 isolated but still linked; healed after 40 s")
        .nodes(2)
        .until(75.0)
        .user()
        .steps(&[(0.0, Step::Hold(&[1, 2])), (0.0, Step::Split(&[&[1], &[2]])), (40.0, Step::Heal)])
        .expect(&[
            node(1).logs_idle_peer(2).times(7..=12),
            node(2).logs_idle_peer(1).times(7..=12),
            node(1).delivers_down_event().first_within(0.0..=75.0).never(),
            node(2).delivers_down_event().first_within(0.0..=75.0).never(),
            Expect::Never { nodes: &[1, 2], text: "No longer connected" },
            Expect::Never { nodes: &[1, 2], text: "o2quo" },
            Expect::Members(&[1, 2]),
            Expect::NoSyn,
        ]),
    scenario("u3", "userspace: two nodes, what 2 sends to 1 is reset; 1 removes 2 after 20 s")
        .nodes(2)
        .until(30.0)
        .user()
        .steps(&[
            (0.0, Step::Hold(&[1])),
            (0.0, Step::Filter(1, Filter::Reset)),
            (20.0, Step::Call(&[1], remove_2)),
        ])
        .expect(&[
            // The replies of node 2 are filtered as well, so the connection looks idle to node 1.
            node(1).logs_idle_peer(2).times(3..=5),
            node(1).logs("No longer connected to @2").first_within(20.0..=20.3).once(),
            node(2).logs("No longer connected to @1").first_within(0.0..=1.5).once(),
            node(1).delivers_down_event().first_within(20.0..=20.3).once(),
            Expect::Never { nodes: &[1, 2], text: "o2quo" },
            Expect::Members(&[1]),
            Expect::Lists { node: 2, live: &[1, 2], connected: &[] },
        ]),
    scenario("5-method", "two nodes, cut; 2 switches its fence_method to panic 10 s later")
        .nodes(2)
        .until(44.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2]])), (10.0, Step::Call(&[2], panic))])
        .expect(&[
            fence(&[2], HALF_OF_TWO),
            Expect::Survives(&[1], ONE_OF_TWO),
            Expect::Down(&[1], &[2]),
            Expect::NoSyn,
        ]),
    scenario("7-reset", "two nodes, what 2 sends to 1 is reset for 8 s")
        .nodes(2)
        .until(45.0)
        .steps(&[(0.0, Step::Filter(1, Filter::Reset)), (8.0, Step::Open(1))])
        .expect(&[
            node(2).logs("o2net: Connection to @1 shutdown, state 7").first_within(0.0..=1.5).times(2..=8),
            node(2).logs("No longer connected to @1").first_within(0.0..=1.5).once(),
            // While its port is filtered, node 1 receives no ACKs, so its TCP backs off exponentially. Node 1
            // notices the reset only at its first retransmission after the port is opened.
            node(1).logs("o2net: Connection to @2 shutdown, state 7").first_within(8.0..=15.0).once(),
            node(1).logs("No longer connected to @2").first_within(8.0..=15.0).once(),
            node(2).logs("o2net: Connected to @1").first_within(8.0..=16.0).once(),
            node(1).logs("o2net: Accepted connection from @2").first_within(8.0..=16.0).once(),
            Expect::Never { nodes: &[1, 2], text: "fencing this node because" },
            Expect::Members(&[1, 2]),
        ]),
    scenario("1-reset", "two nodes, both hang, the connection is reset from 3 s to 10 s")
        .nodes(2)
        .until(22.0)
        .steps(&[(0.0, Step::Hang(&[1, 2])), (3.0, Step::Filter(1, Filter::Reset)), (10.0, Step::Open(1))])
        .expect(&[
            // The nodes may reconnect before they fence. If node 1 is a daemon and fences first, its exit then closes
            // the second connection.
            node(2).logs("No longer connected to @1").first_within(3.0..=4.5).times(1..=2),
            node(2).logs("negotiate timeout with node 1.").first_within(4.0..=8.0).once(),
            // The send fails with ENOTCONN, and node 2 does not retry it after reconnecting.
            node(2).logs("send NEGO_TIMEOUT msg to node 1 fail -107").first_within(4.0..=8.0).once(),
            Expect::Messages { round: &[(2, 1, "")], count: (0, 0) },
            write_timeout_fence(&[1, 2], TIMEOUT),
        ]),
    scenario("6-address", "two nodes, 2 comes back with another address, which 1 learns later")
        .nodes(2)
        .until(35.0)
        .steps(&[
            (0.0, Step::Address(2, 22)),
            (0.0, Step::Leave(2)),
            (4.0, Step::Call(&[2], readdress_local_2)),
            (5.0, Step::Start(2)),
            (20.0, Step::Call(&[1], readdress_2)),
        ])
        .expect(&[
            node(1).logs("No longer connected to @2").first_within(0.0..=2.2).once(),
            node(1)
                .logs("o2net: Attempt to connect from unknown node at 10.9.0.22:")
                .first_within(7.0..=18.0)
                .times(3..=14),
            node(1)
                .logs("o2net: Accepted connection from node n2 (num 2) at 10.9.0.22:7777")
                .first_within(20.0..=22.0)
                .once(),
            node(2).logs("o2net: Connected to @1").first_within(20.0..=22.0).once(),
            Expect::Never { nodes: &[1, 2], text: "fencing this node because" },
            Expect::Members(&[1, 2]),
        ]),
];
