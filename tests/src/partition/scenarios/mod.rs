//! The catalog of partition and hung-disk scenarios.

mod firewall;
mod hung_disks;
mod large_clusters;
mod quorum;
mod reconfiguration;

use super::spec::{DECISION_WINDOW, Expect, Scenario, Since, Step, scenario};

pub fn all() -> impl Iterator<Item = &'static Scenario> {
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

/// Range of seconds from a partition to the first log line about an idle connection.
const IDLE_WINDOW: (f64, f64) = (4.0, 6.1);
const HALF_OF_TWO: &str = "fencing this node because it is connected to a half-quorum of 1 out of 2 nodes which doesn't include the lowest active node 1";
const HALF_OF_FOUR: &str = "fencing this node because it is connected to a half-quorum of 2 out of 4 nodes which doesn't include the lowest active node 1";
const ONE_OF_TWO: &str = "not fencing this node, heartbeating: 2, connected: 1, lowest: 1 (reachable)";

const fn line(node: u8, text: &'static str, window: (f64, f64), count: (usize, usize)) -> Expect {
    Expect::Line { node, text, since: Since::Begin, window, count }
}

const fn idle(node: u8, to: usize, count: (usize, usize)) -> Expect {
    const TEXTS: [&str; 3] = [
        "o2net: Connection to @1 has been idle for ",
        "o2net: Connection to @2 has been idle for ",
        "o2net: Connection to @3 has been idle for ",
    ];
    line(node, TEXTS[to - 1], IDLE_WINDOW, count)
}

/// The consumer on `node` receives an event that another node is down.
const fn down_event(node: u8, window: (f64, f64), count: (usize, usize)) -> Expect {
    Expect::Event { node, text: " down, ", since: Since::Begin, window, count }
}

const fn fence(nodes: &'static [u8], why: &'static str) -> Expect {
    Expect::Fence { nodes, why, since: Since::Begin, window: DECISION_WINDOW }
}
