//! The catalog of partition and hung-disk scenarios.

mod firewall;
mod hung_disks;
mod large_clusters;
mod occurrence;
mod quorum;
mod reconfiguration;

use super::spec::{DECISION_WINDOW, Expect, Scenario, Since, Step, scenario};

pub(crate) fn all() -> impl Iterator<Item = &'static Scenario> {
    [
        quorum::SCENARIOS,
        large_clusters::SCENARIOS,
        hung_disks::SCENARIOS,
        firewall::SCENARIOS,
        reconfiguration::SCENARIOS,
    ]
    .into_iter()
    .flatten()
}

const HALF_OF_TWO: &str = "fencing this node because it is connected to a half-quorum of 1 out of 2 nodes \
    which doesn't include the lowest active node 1";
const HALF_OF_FOUR: &str = "fencing this node because it is connected to a half-quorum of 2 out of 4 nodes \
    which doesn't include the lowest active node 1";
const ONE_OF_TWO: &str = "not fencing this node, heartbeating: 2, connected: 1, lowest: 1 (reachable)";

const fn fence(nodes: &'static [u8], why: &'static str) -> Expect {
    Expect::Fence { nodes, why, since: Since::Begin, window: DECISION_WINDOW }
}
