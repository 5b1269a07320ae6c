//! Scenarios in which disk writes hang without an error, so that the nodes negotiate the write timeout. Times
//! are measured from the last block that a node wrote.

use super::occurrence::{Seconds, node};
use super::{Expect, Scenario, Since, Step, scenario};

/// The time window, in seconds after a node's last block, in which the node logs that its write is hung. The
/// window starts at half the write timeout.
const HUNG: Seconds = 5.9..=7.2;
/// The write timeout, (dead threshold - 1) x 2 s.
pub(super) const TIMEOUT: (f64, f64) = (11.9, 12.4);
/// The time window in which the lowest node approves an extension of the write timeout. That node checks only
/// once per second whether all requests have arrived, so this window ends later than `HUNG`.
const APPROVED: Seconds = 5.9..=8.4;

const HUNG_1: &str = "o2hb: node 1 hb write hung for 6s on region R1 (";
const HUNG_2: &str = "o2hb: node 2 hb write hung for 6s on region R1 (";
const HUNG_3: &str = "o2hb: node 3 hb write hung for 6s on region R1 (";
const WITH_1: &str = "negotiate timeout with node 1.";
const FROM_2: &str = "o2hb: receive negotiate timeout message from node 2 on region R1 (";
const FROM_3: &str = "o2hb: receive negotiate timeout message from node 3 on region R1 (";
const ALL_HUNG: &str = "o2hb: all nodes hb write hung, maybe region R1 (";
const APPROVAL: &str = "o2hb: negotiate timeout approved by master node on region R1 (";
const SORRY: &str = "very sorry";

/// The messages of one timeout negotiation between two nodes: request, reply, approval, reply.
const ROUND: &[(u8, u8, &str)] = &[
    (2, 1, "fa55 0001 0001 0000 00000000 00000000 4cd71b4e 00000000 02"),
    (1, 2, "fa56 0000 0001 0000 00000000 00000000 4cd71b4e 00000000"),
    (1, 2, "fa55 0001 0002 0000 00000000 00000000 4cd71b4e 00000000 01"),
    (2, 1, "fa56 0000 0002 0000 00000000 00000000 4cd71b4e 00000000"),
];

pub(super) const fn write_timeout_fence(nodes: &'static [u8], window: (f64, f64)) -> Expect {
    Expect::Fence { nodes, why: "Heartbeat write timeout to device ", since: Since::OwnBlock, window }
}

pub(super) const SCENARIOS: &[Scenario] = &[
    scenario("1a", "two nodes, both hang, released after 50 s")
        .nodes(2)
        .until(60.0)
        .steps(&[(0.0, Step::Hang(&[1, 2])), (50.0, Step::Release(&[1, 2]))])
        .expect(&[
            node(1).logs(HUNG_1).first_within(HUNG).after_block_of(1).times(6..=8),
            node(2).logs(HUNG_2).first_within(HUNG).after_block_of(2).times(6..=8),
            node(2).logs(WITH_1).first_within(HUNG).after_block_of(2).times(6..=8),
            node(1).logs(FROM_2).first_within(HUNG).after_block_of(2).times(6..=8),
            node(1).logs(ALL_HUNG).first_within(APPROVED).after_block_of(1).times(6..=8),
            node(2).logs(APPROVAL).first_within(APPROVED).after_block_of(1).times(6..=8),
            Expect::Messages { round: ROUND, count: (6, 8) },
            Expect::Never { nodes: &[1, 2], text: SORRY },
            Expect::Never { nodes: &[1, 2], text: "o2net:" },
            Expect::Members(&[1, 2]),
            Expect::NoSyn,
        ]),
    scenario("1b", "two nodes, only the lower hangs")
        .nodes(2)
        .until(22.0)
        .steps(&[(0.0, Step::Hang(&[1]))])
        .expect(&[
            node(1).logs(HUNG_1).first_within(HUNG).after_block_of(1).once(),
            write_timeout_fence(&[1], TIMEOUT),
            Expect::Never { nodes: &[1], text: ALL_HUNG },
            Expect::Never { nodes: &[2], text: "o2hb: " },
            Expect::Messages { round: ROUND, count: (0, 0) },
            Expect::Down(&[2], &[1]),
            Expect::Members(&[2]),
        ]),
    scenario("1c", "two nodes, only the higher hangs")
        .nodes(2)
        .until(22.0)
        .steps(&[(0.0, Step::Hang(&[2]))])
        .expect(&[
            node(2).logs(WITH_1).first_within(HUNG).after_block_of(2).once(),
            node(1).logs(FROM_2).first_within(HUNG).after_block_of(2).once(),
            Expect::Never { nodes: &[1], text: ALL_HUNG },
            Expect::Never { nodes: &[2], text: APPROVAL },
            Expect::Messages { round: ROUND.split_at(2).0, count: (1, 1) },
            write_timeout_fence(&[2], TIMEOUT),
            Expect::Down(&[1], &[2]),
            Expect::Members(&[1]),
        ]),
    scenario("1d", "three nodes, all hang")
        .nodes(3)
        .until(20.0)
        .steps(&[(0.0, Step::Hang(&[1, 2, 3]))])
        .expect(&[
            node(1).logs(HUNG_1).first_within(HUNG).after_block_of(1).times(2..=3),
            node(2).logs(HUNG_2).first_within(HUNG).after_block_of(2).times(2..=3),
            node(3).logs(HUNG_3).first_within(HUNG).after_block_of(3).times(2..=3),
            node(1).logs(FROM_2).first_within(HUNG).after_block_of(2).times(2..=3),
            node(1).logs(FROM_3).first_within(HUNG).after_block_of(3).times(2..=3),
            node(2).logs(APPROVAL).first_within(APPROVED).after_block_of(1).times(1..=3),
            node(3).logs(APPROVAL).first_within(APPROVED).after_block_of(1).times(1..=3),
            Expect::Never { nodes: &[1, 2, 3], text: SORRY },
        ]),
    scenario("1d2", "three nodes, 1 and 3 hang")
        .nodes(3)
        .until(22.0)
        .steps(&[(0.0, Step::Hang(&[1, 3]))])
        .expect(&[
            write_timeout_fence(&[1, 3], TIMEOUT),
            Expect::Never { nodes: &[3], text: APPROVAL },
            Expect::Never { nodes: &[2], text: SORRY },
            Expect::Down(&[2], &[1, 3]),
            Expect::Members(&[2]),
        ]),
    scenario("1e", "two nodes, both hang, and the network is cut")
        .nodes(2)
        .until(17.0)
        .steps(&[(0.0, Step::Hang(&[1, 2])), (0.0, Step::Split(&[&[1], &[2]]))])
        .expect(&[
            node(1).logs(HUNG_1).first_within(HUNG).after_block_of(1).once(),
            node(2).logs(WITH_1).first_within(HUNG).after_block_of(2).once(),
            Expect::Never { nodes: &[1], text: FROM_2 },
            Expect::Messages { round: ROUND, count: (0, 0) },
            write_timeout_fence(&[1, 2], TIMEOUT),
        ]),
    scenario("1f", "two nodes, both hang, the lower resumes after 17 s")
        .nodes(2)
        .until(46.0)
        .steps(&[(0.0, Step::Hang(&[1, 2])), (17.0, Step::Release(&[1]))])
        .expect(&[
            // Node 1 approves two timeout extensions before its own disk resumes.
            node(2).logs(APPROVAL).first_within(APPROVED).after_block_of(2).times(2..=2),
            node(1).logs(FROM_2).first_within(HUNG).after_block_of(2).times(3..=3),
            write_timeout_fence(&[2], (25.0, 28.0)),
            Expect::Never { nodes: &[1], text: SORRY },
            Expect::Members(&[1]),
        ]),
    scenario("1h", "two nodes, both hang, the higher resumes after 17 s")
        .nodes(2)
        .until(34.0)
        .steps(&[(0.0, Step::Hang(&[1, 2])), (17.0, Step::Release(&[2]))])
        .expect(&[
            write_timeout_fence(&[1], (23.0, 26.0)),
            Expect::Never { nodes: &[2], text: SORRY },
            Expect::Members(&[2]),
        ]),
    scenario("1g", "three nodes, all hang, the lowest is killed after 10 s")
        .nodes(3)
        .until(26.0)
        .steps(&[(0.0, Step::Hang(&[1, 2, 3])), (10.0, Step::Kill(1))])
        .expect(&[
            node(2).logs(APPROVAL).first_within(APPROVED).after_block_of(1).once(),
            node(3).logs(APPROVAL).first_within(APPROVED).after_block_of(1).once(),
            node(2).logs(WITH_1).first_within(HUNG).after_block_of(2).times(2..=2),
            // The approval restarts the write timeout, so the nodes self-fence 12 s after the approval.
            write_timeout_fence(&[2, 3], (17.9, 20.8)),
        ]),
    scenario("1i", "three nodes, all hang, the lowest begins to leave after 20 s, released after 50 s")
        .nodes(3)
        .until(65.0)
        .steps(&[
            (0.0, Step::Hang(&[1, 2, 3])),
            (20.0, Step::LeaveAsync(1)),
            (50.0, Step::Release(&[1, 2, 3])),
        ])
        .expect(LEAVING),
    scenario(
        "1i-long",
        "three nodes, all hang, the lowest begins to leave after 20 s, released after 10 min",
    )
    .nodes(3)
    .until(615.0)
    .steps(&[(0.0, Step::Hang(&[1, 2, 3])), (20.0, Step::LeaveAsync(1)), (600.0, Step::Release(&[1, 2, 3]))])
    .expect(LEAVING),
    scenario("1j", "three nodes, 1 and 2 hang, the writes of 3 fail; released after 30 s")
        .nodes(3)
        .until(40.0)
        .steps(&[(0.0, Step::Hang(&[1, 2])), (0.0, Step::Fail(&[3])), (30.0, Step::Release(&[1, 2]))])
        .expect(&[
            // The writes of node 3 fail instead of hanging, so node 3 never requests an extension. An
            // extension needs a request from every live node, so all three nodes self-fence.
            Expect::Never { nodes: &[1], text: FROM_3 },
            Expect::Never { nodes: &[1], text: ALL_HUNG },
            write_timeout_fence(&[1, 2, 3], TIMEOUT),
        ]),
];

/// The expectations for scenarios in which node 1 leaves while all disks hang. Removing its region blocks
/// until the disk resumes. Until then, node 1 still takes part in the timeout negotiation.
const LEAVING: &[Expect] = &[
    Expect::Never { nodes: &[1, 2, 3], text: SORRY },
    node(2).logs(APPROVAL).first_within(APPROVED).after_block_of(1).times(6..=90),
    node(3).logs(APPROVAL).first_within(APPROVED).after_block_of(1).times(6..=90),
    Expect::Lists { node: 1, live: &[], connected: &[] },
    Expect::Members(&[2, 3]),
];
