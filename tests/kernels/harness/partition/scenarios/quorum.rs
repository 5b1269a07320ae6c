//! Scenarios that partition the network while the disks keep working, so that quorum decides which nodes
//! survive.

use super::occurrence::node;
use super::{Expect, HALF_OF_FOUR, HALF_OF_TWO, ONE_OF_TWO, Scenario, Step, fence, scenario};

const ALONE_OF_THREE: &str = "fencing this node because it is only connected to 1 nodes \
    and 2 is needed to make a quorum out of 3 heartbeating nodes";
const TWO_OF_THREE: &str = "not fencing this node, heartbeating: 3, connected: 2, lowest: 1 (reachable)";
const TWO_WITHOUT_LOWEST: &str =
    "not fencing this node, heartbeating: 3, connected: 2, lowest: 1 (unreachable)";
const TWO_OF_FOUR: &str = "not fencing this node, heartbeating: 4, connected: 2, lowest: 1 (reachable)";
const DECISIONS: &str = "fencing this node";

pub(super) const SCENARIOS: &[Scenario] = &[
    scenario("5", "two nodes, cut")
        .nodes(2)
        .until(60.0)
        .steps(&[(0.0, Step::Hold(&[1])), (0.0, Step::Split(&[&[1], &[2]]))])
        .expect(&[
            node(1).logs_idle_peer(2).times(6..=8),
            node(2).logs_idle_peer(1).times(3..=5),
            fence(&[2], HALF_OF_TWO),
            Expect::Survives(&[1], ONE_OF_TWO),
            Expect::Order {
                node: 1,
                texts: &[
                    "o2net: Connection to @2 has been idle for ",
                    "o2quo_set_hold node 2, 1 total",
                    "o2quo_conn_err node 2, 1 total",
                    "o2net: Connection to @2 has been idle for ",
                    "o2quo_hb_still_up node 2",
                    "o2quo_clear_hold node 2, 0 total",
                    ONE_OF_TWO,
                    "o2net: Connection to @2 has been idle for ",
                    "o2quo_hb_down node 2, 1 total",
                    "No longer connected to @2",
                ],
            },
            Expect::Order {
                node: 2,
                texts: &[
                    "o2net: Connection to @1 has been idle for ",
                    "o2quo_set_hold node 1, 1 total",
                    "o2quo_conn_err node 1, 1 total",
                    "o2quo_hb_still_up node 1",
                    "o2quo_clear_hold node 1, 0 total",
                    HALF_OF_TWO,
                    "very sorry",
                ],
            },
            Expect::Down(&[1], &[2]),
            // Node 2 writes its last block up to 2 s before it self-fences. Node 1 declares it down 14 to 16
            // s after that block. With kernels, the down event came at 37.0 s.
            node(1).delivers_down_event().first_within(34.3..=41.2).once(),
            Expect::Members(&[1]),
            Expect::NoSyn,
        ]),
    scenario("2a", "three nodes, cut 1-2")
        .nodes(3)
        .until(50.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2]]))])
        .expect(&[
            node(1).logs_idle_peer(2).times(8..=10),
            node(2).logs_idle_peer(1).times(8..=10),
            Expect::Survives(&[1], TWO_OF_THREE),
            Expect::Survives(&[2], TWO_WITHOUT_LOWEST),
            Expect::Order {
                node: 1,
                texts: &[
                    "o2quo_set_hold node 2, 1 total",
                    "o2quo_conn_err node 2, 2 total",
                    "o2quo_conn_err node 2, 2 total",
                    "o2quo_hb_still_up node 2",
                    "o2quo_clear_hold node 2, 0 total",
                    TWO_OF_THREE,
                    "o2quo_conn_err node 2, 2 total",
                    // Node 1 logs this line a second time after another quorum delay. No decision follows.
                    // Only the release of a hold triggers one, and the hold on node 2 is already gone.
                    "o2quo_hb_still_up node 2",
                ],
            },
            Expect::Never { nodes: &[3], text: "o2net:" },
            Expect::Never { nodes: &[3], text: "o2quo_" },
            Expect::Never { nodes: &[3], text: DECISIONS },
            Expect::Members(&[1, 2, 3]),
            Expect::NoSyn,
        ]),
    scenario("2d", "three nodes, cut 1-2 for 40 s, healed")
        .nodes(3)
        .until(75.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2]])), (40.0, Step::Heal)])
        .expect(&[
            // The connection stays idle until TCP retransmits the lost segments, some time after the network
            // heals.
            node(1).logs_idle_peer(2).times(7..=12),
            node(2).logs_idle_peer(1).times(7..=12),
            Expect::Survives(&[1], TWO_OF_THREE),
            Expect::Survives(&[2], TWO_WITHOUT_LOWEST),
            Expect::Never { nodes: &[3], text: "o2net:" },
            Expect::Members(&[1, 2, 3]),
            Expect::NoSyn,
        ]),
    scenario("2b", "three nodes, the lowest cut off")
        .nodes(3)
        .until(60.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2, 3]]))])
        .expect(&[
            node(1).logs_idle_peer(2).times(3..=5),
            node(1).logs_idle_peer(3).times(3..=5),
            fence(&[1], ALONE_OF_THREE),
            Expect::Survives(&[2, 3], TWO_WITHOUT_LOWEST),
            Expect::Down(&[2, 3], &[1]),
            Expect::Members(&[2, 3]),
            Expect::NoSyn,
        ]),
    scenario("2c", "three nodes, the highest cut off")
        .nodes(3)
        .until(44.0)
        .steps(&[(0.0, Step::Split(&[&[3], &[1, 2]]))])
        .expect(&[
            node(3).logs_idle_peer(1).times(3..=5),
            fence(&[3], ALONE_OF_THREE),
            Expect::Survives(&[1, 2], TWO_OF_THREE),
            Expect::Down(&[1, 2], &[3]),
            Expect::Members(&[1, 2]),
            Expect::NoSyn,
        ]),
    scenario("3a", "four nodes, {1,2} and {3,4}")
        .nodes(4)
        .until(60.0)
        .steps(&[(0.0, Step::Split(&[&[1, 2], &[3, 4]]))])
        .expect(&[
            fence(&[3, 4], HALF_OF_FOUR),
            Expect::Survives(&[1, 2], TWO_OF_FOUR),
            Expect::Down(&[1, 2], &[3, 4]),
            Expect::Members(&[1, 2]),
            Expect::NoSyn,
        ]),
    scenario("3b", "four nodes, {1,4} and {2,3}")
        .nodes(4)
        .until(60.0)
        .steps(&[(0.0, Step::Split(&[&[1, 4], &[2, 3]]))])
        .expect(&[
            fence(&[2, 3], HALF_OF_FOUR),
            Expect::Survives(&[1, 4], TWO_OF_FOUR),
            Expect::Down(&[1, 4], &[2, 3]),
            Expect::Members(&[1, 4]),
            Expect::NoSyn,
        ]),
    scenario("4a", "two nodes, what 2 sends to 1 is dropped")
        .nodes(2)
        .until(60.0)
        .steps(&[(0.0, Step::Blackhole(&[(2, 1)]))])
        .expect(&[
            node(1).logs_idle_peer(2).times(6..=8),
            // Node 2 also sees an idle connection. It receives one more keepalive request, and after that
            // only TCP retransmissions of that request.
            node(2).logs_idle_peer(1).times(3..=5),
            fence(&[2], HALF_OF_TWO),
            Expect::Survives(&[1], ONE_OF_TWO),
            Expect::Down(&[1], &[2]),
            Expect::Members(&[1]),
            Expect::NoSyn,
        ]),
    scenario("4b", "two nodes, what 1 sends to 2 is dropped")
        .nodes(2)
        .until(60.0)
        .steps(&[(0.0, Step::Blackhole(&[(1, 2)]))])
        .expect(&[
            node(2).logs_idle_peer(1).times(3..=5),
            node(1).logs_idle_peer(2).times(6..=8),
            fence(&[2], HALF_OF_TWO),
            Expect::Survives(&[1], ONE_OF_TWO),
            Expect::Down(&[1], &[2]),
            Expect::Members(&[1]),
            Expect::NoSyn,
        ]),
    scenario("8a", "two nodes, 5 cuts of 4 s, 6 s between")
        .nodes(2)
        .until(75.0)
        .steps(&[
            (0.0, Step::Split(&[&[1], &[2]])),
            (4.0, Step::Heal),
            (10.0, Step::Split(&[&[1], &[2]])),
            (14.0, Step::Heal),
            (20.0, Step::Split(&[&[1], &[2]])),
            (24.0, Step::Heal),
            (30.0, Step::Split(&[&[1], &[2]])),
            (34.0, Step::Heal),
            (40.0, Step::Split(&[&[1], &[2]])),
            (44.0, Step::Heal),
        ])
        .expect(&[
            // The idle message may or may not appear. Each partition is shorter than the idle timeout of 5 s,
            // but the connection stays silent until TCP retransmits.
            node(1).logs("o2net: Connection to @2 has been idle for ").first_within(4.0..=50.0).times(0..=6),
            node(2).logs("o2net: Connection to @1 has been idle for ").first_within(4.0..=50.0).times(0..=6),
            Expect::Never { nodes: &[1, 2], text: DECISIONS },
            Expect::Never { nodes: &[1, 2], text: "No longer connected" },
            Expect::Members(&[1, 2]),
            Expect::NoSyn,
        ]),
    // The network works for 15 s between partitions, so that TCP has time to retransmit. The run on real
    // kernels used 6 s. That can be too short, because TCP's retransmission timeout depends on earlier
    // round-trip times. Without a retransmission, the connection stays silent and node 2 self-fences.
    scenario("8b", "two nodes, 3 cuts of 9 s, 15 s between")
        .nodes(2)
        .until(75.0)
        .steps(&[
            (0.0, Step::Split(&[&[1], &[2]])),
            (9.0, Step::Heal),
            (24.0, Step::Split(&[&[1], &[2]])),
            (33.0, Step::Heal),
            (48.0, Step::Split(&[&[1], &[2]])),
            (57.0, Step::Heal),
        ])
        .expect(&[
            node(1).logs_idle_peer(2).times(3..=12),
            node(2).logs_idle_peer(1).times(3..=12),
            Expect::Never { nodes: &[1, 2], text: DECISIONS },
            Expect::Never { nodes: &[1, 2], text: "No longer connected" },
            Expect::Members(&[1, 2]),
            Expect::NoSyn,
        ]),
    scenario("8c", "two nodes, cut for 9 s")
        .nodes(2)
        .until(45.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2]])), (9.0, Step::Heal)])
        .expect(&[
            node(1).logs_idle_peer(2).times(1..=3),
            node(2).logs_idle_peer(1).times(1..=3),
            node(1).logs("o2quo_conn_up node 2, 2 total").first_within(9.0..=17.0).once(),
            node(2).logs("o2quo_conn_up node 1, 2 total").first_within(9.0..=17.0).once(),
            node(1).logs("o2quo_clear_hold node 2, 0 total").first_within(9.0..=17.0).once(),
            node(2).logs("o2quo_clear_hold node 1, 0 total").first_within(9.0..=17.0).once(),
            Expect::Never { nodes: &[1, 2], text: "o2quo_hb_" },
            Expect::Never { nodes: &[1, 2], text: DECISIONS },
            Expect::Never { nodes: &[1, 2], text: "onnected" },
            Expect::Members(&[1, 2]),
            Expect::NoSyn,
        ]),
    scenario("10a", "two nodes, cut, the lower stops its region 8 s later")
        .nodes(2)
        .until(32.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2]])), (8.0, Step::Leave(1))])
        .expect(&[
            node(1).logs_idle_peer(2).once(),
            // If the heartbeat of node 2 is delayed, node 2 takes longer to notice that node 1 has left. It
            // then logs the idle message twice.
            node(2).logs_idle_peer(1).times(1..=2),
            node(1).logs("No longer connected to @2").first_within(8.0..=8.2).once(),
            // Logged when the next heartbeat of node 2 detects that node 1 has left.
            node(2).logs("No longer connected to @1").first_within(8.0..=10.2).once(),
            Expect::Never { nodes: &[1, 2], text: DECISIONS },
            Expect::Lists { node: 1, live: &[], connected: &[] },
            Expect::Members(&[2]),
        ]),
    scenario("10b", "two nodes, cut, the lower stops its region 30 s later")
        .nodes(2)
        .until(34.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2]])), (30.0, Step::Leave(1))])
        .expect(&[
            fence(&[2], HALF_OF_TWO),
            Expect::Survives(&[1], ONE_OF_TWO),
            node(1).logs("No longer connected to @2").first_within(30.0..=30.2).once(),
            Expect::Lists { node: 1, live: &[], connected: &[] },
        ]),
];
