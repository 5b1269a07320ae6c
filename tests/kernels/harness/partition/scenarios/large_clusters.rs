//! Scenarios with five nodes, and one scenario with four nodes. In the latter, a partition leaves the nodes
//! connected only as a chain.

use super::{Expect, HALF_OF_FOUR, Scenario, Step, fence, scenario};

const ONE_OF_FIVE: &str = "fencing this node because it is only connected to 1 nodes \
    and 3 is needed to make a quorum out of 5 heartbeating nodes";
const TWO_OF_FIVE: &str = "fencing this node because it is only connected to 2 nodes \
    and 3 is needed to make a quorum out of 5 heartbeating nodes";
const THREE_OF_FIVE: &str = "not fencing this node, heartbeating: 5, connected: 3, lowest: 1 (reachable)";
const THREE_WITHOUT_LOWEST: &str =
    "not fencing this node, heartbeating: 5, connected: 3, lowest: 1 (unreachable)";
const FOUR_WITHOUT_LOWEST: &str =
    "not fencing this node, heartbeating: 5, connected: 4, lowest: 1 (unreachable)";
const FOUR_OF_FIVE: &str = "not fencing this node, heartbeating: 5, connected: 4, lowest: 1 (reachable)";

pub(super) const SCENARIOS: &[Scenario] = &[
    scenario("5a", "five nodes, {1,2,3} and {4,5}")
        .nodes(5)
        .until(60.0)
        .steps(&[(0.0, Step::Split(&[&[1, 2, 3], &[4, 5]]))])
        .expect(&[
            fence(&[4, 5], TWO_OF_FIVE),
            Expect::Survives(&[1, 2, 3], THREE_OF_FIVE),
            Expect::Down(&[1, 2], &[4, 5]),
            Expect::Members(&[1, 2, 3]),
            Expect::NoSyn,
        ]),
    scenario("5b", "five nodes, {1,2} and {3,4,5}")
        .nodes(5)
        .until(60.0)
        .steps(&[(0.0, Step::Split(&[&[1, 2], &[3, 4, 5]]))])
        .expect(&[
            fence(&[1, 2], TWO_OF_FIVE),
            Expect::Survives(&[3, 4, 5], THREE_WITHOUT_LOWEST),
            Expect::Down(&[3, 5], &[1, 2]),
            Expect::Members(&[3, 4, 5]),
            Expect::NoSyn,
        ]),
    scenario("5c", "five nodes, the lowest cut off")
        .nodes(5)
        .until(44.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2, 3, 4, 5]]))])
        .expect(&[
            fence(&[1], ONE_OF_FIVE),
            Expect::Survives(&[2, 5], FOUR_WITHOUT_LOWEST),
            Expect::Down(&[2, 5], &[1]),
            Expect::Members(&[2, 3, 4, 5]),
            Expect::NoSyn,
        ]),
    scenario("5d", "five nodes, cut 1-2, 1-3 and 1-4")
        .nodes(5)
        .until(44.0)
        .steps(&[(0.0, Step::Split(&[&[1], &[2, 3, 4]]))])
        .expect(&[
            fence(&[1], TWO_OF_FIVE),
            Expect::Survives(&[2, 4], FOUR_WITHOUT_LOWEST),
            // Node 5 must survive. It is connected to all other nodes until node 1 has self-fenced.
            Expect::Never { nodes: &[5], text: "fencing this node because" },
            Expect::Down(&[2, 5], &[1]),
            Expect::Members(&[2, 3, 4, 5]),
            Expect::NoSyn,
        ]),
    scenario("5e", "five nodes, cut 4-5")
        .nodes(5)
        .until(44.0)
        .steps(&[(0.0, Step::Split(&[&[4], &[5]]))])
        .expect(&[
            Expect::Survives(&[4, 5], FOUR_OF_FIVE),
            Expect::Never { nodes: &[1, 2, 3], text: "o2net:" },
            Expect::Members(&[1, 2, 3, 4, 5]),
            Expect::NoSyn,
        ]),
    scenario("3c", "four nodes, cut 1-3, 1-4 and 2-4: a chain")
        .nodes(4)
        .until(44.0)
        .steps(&[(0.0, Step::Blackhole(&[(1, 3), (3, 1), (1, 4), (4, 1), (2, 4), (4, 2)]))])
        .expect(&[
            fence(&[4], HALF_OF_FOUR),
            Expect::Survives(
                &[1],
                "not fencing this node, heartbeating: 4, connected: 2, lowest: 1 (reachable)",
            ),
            Expect::Survives(
                &[2],
                "not fencing this node, heartbeating: 4, connected: 3, lowest: 1 (reachable)",
            ),
            Expect::Survives(
                &[3],
                "not fencing this node, heartbeating: 4, connected: 3, lowest: 1 (unreachable)",
            ),
            Expect::Down(&[1, 3], &[4]),
            Expect::Members(&[1, 2, 3]),
            Expect::NoSyn,
        ]),
];
