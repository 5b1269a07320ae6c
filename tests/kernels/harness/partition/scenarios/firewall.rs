//! Scenarios in which the o2net port of node 1 is filtered from the start and opened after 60 s.

use super::occurrence::{Seconds, node};
use super::{Expect, Scenario, Step, scenario};
use crate::harness::switch::Filter;

const NO_CONNECTION_1: &str = "o2net: No connection established with node 1 after 5.0 seconds, \
    check network and cluster configuration.";
const NO_CONNECTION_2: &str = "o2net: No connection established with node 2 after 5.0 seconds, \
    check network and cluster configuration.";
const CONNECTED: &str = "o2net: Connected to @1";
const ACCEPTED: &str = "o2net: Accepted connection from @2";
const CONNECT_WINDOW: Seconds = 60.0..=61.2;
const NO_DECISION: Expect = Expect::Never { nodes: &[1, 2], text: "fencing this node" };

pub(super) const SCENARIOS: &[Scenario] = &[
    scenario("9-drop", "port of node 1 filtered, no answer")
        .nodes(2)
        .until(66.0)
        .before(&[Step::Filter(1, Filter::Drop)])
        .steps(&[(60.0, Step::Open(1))])
        .expect(&[
            Expect::Attempts { to: 1, count: (10, 12) },
            node(2).logs(NO_CONNECTION_1).first_within(7.0..=10.5).times(10..=12),
            node(1).logs(NO_CONNECTION_2).first_within(7.0..=10.5).times(10..=12),
            // The next connection attempt can come up to 5.12 s after the port is opened. With real kernels,
            // it came after 0.5 s.
            node(2).logs(CONNECTED).first_within(60.0..=65.2).once(),
            node(1).logs(ACCEPTED).first_within(60.0..=65.2).once(),
            NO_DECISION,
            Expect::Members(&[1, 2]),
        ]),
    scenario("9-icmp", "port of node 1 filtered, ICMP")
        .nodes(2)
        .until(66.0)
        .before(&[Step::Filter(1, Filter::Unreachable)])
        .steps(&[(60.0, Step::Open(1))])
        .expect(&[
            // The range is wide because an attempt can take a second longer on a busy host. TCP does not
            // abort an attempt if the ICMP error arrives while the first SYN is still being sent. The attempt
            // then lasts until the SYN is retransmitted.
            Expect::Attempts { to: 1, count: (30, 60) },
            node(2).logs("o2net: Connection to @1 shutdown, state 7").first_within(2.0..=4.3).times(30..=60),
            node(2).logs(NO_CONNECTION_1).first_within(7.0..=10.5).times(8..=12),
            node(1).logs(NO_CONNECTION_2).first_within(7.0..=10.5).times(10..=12),
            node(2).logs(CONNECTED).first_within(CONNECT_WINDOW).once(),
            node(1).logs(ACCEPTED).first_within(CONNECT_WINDOW).once(),
            NO_DECISION,
            Expect::Members(&[1, 2]),
        ]),
    scenario("9-reset", "port of node 1 filtered, RST")
        .nodes(2)
        .until(66.0)
        .before(&[Step::Filter(1, Filter::Reset)])
        .steps(&[(60.0, Step::Open(1))])
        .expect(&[
            Expect::Attempts { to: 1, count: (50, 60) },
            node(2).logs("o2net: Connection to @1 shutdown, state 7").first_within(2.0..=4.3).times(50..=60),
            node(2).logs(NO_CONNECTION_1).first_within(7.0..=10.5).times(8..=12),
            node(1).logs(NO_CONNECTION_2).first_within(7.0..=10.5).times(10..=12),
            node(2).logs(CONNECTED).first_within(CONNECT_WINDOW).once(),
            node(1).logs(ACCEPTED).first_within(CONNECT_WINDOW).once(),
            NO_DECISION,
            Expect::Members(&[1, 2]),
        ]),
];
