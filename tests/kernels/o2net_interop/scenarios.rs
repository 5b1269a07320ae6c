//! The o2net scenarios and their expected behavior. Each is named after the behavior of the peer.

mod accepting;
mod connecting;
mod floods;
mod handshakes;
mod messages;
mod reconfiguration;
mod silent_peers;
mod single_node;

use uo2cb_tests::guest::Error;

use crate::harness::o2net_wire::{Header, REQUEST};
use crate::o2net_interop::scripted_peer::Peer;
use crate::o2net_interop::testbed::Testbed;

/// A scenario's name and the function that runs it. Before and after each scenario, the subject has no
/// connection, and node 6 is the only live peer.
pub(crate) type Scenario = (&'static str, fn(&mut Testbed) -> Result<(), Error>);

pub(crate) fn all() -> Vec<Scenario> {
    [
        accepting::ALL,
        handshakes::ALL,
        messages::ALL,
        reconfiguration::ALL,
        silent_peers::ALL,
        connecting::ALL,
        floods::ALL,
        single_node::ALL,
    ]
    .concat()
}

/// The scenarios that wait for the idle timeout.
pub(crate) const IDLE_TIMEOUT_SCENARIOS: [&str; 9] = [
    "no handshake comes",
    "a peer is silent",
    "half a message, and nothing more",
    "a message comes byte by byte",
    "a peer that does not listen",
    "its peer is silent",
    "its peer's handshake differs",
    "its connection is lost",
    "its peer sends what is no message",
];

/// The node that is alive in all scenarios.
pub(crate) const PEER: u8 = 6;

const LOST: &str = "o2net: No longer connected to node n6 (num 6) at 10.9.0.6:7777";
const SHUTDOWN: &str = "o2net: Connection to node n6 (num 6) at 10.9.0.6:7777 shutdown, state ";

/// A request of a message type for which the subject has no handler.
const UNHANDLED: Header =
    Header { magic: REQUEST, length: 0, kind: 9, pad: 0, sys: 0, status: 0, key: 0, number: 0 };

/// Waits for the two log lines about a connection that the peer closed with FIN (state 8) or RST (state 7).
fn expect_disconnect(env: &Testbed, state: u8) -> Result<(), Error> {
    env.expect_line(&format!("{SHUTDOWN}{state}"))?;
    env.expect_line(LOST).map(drop)
}

/// Waits until the subject itself closes the connection. The subject must log `LOST`, but not `SHUTDOWN`.
fn expect_closed_by_subject(env: &Testbed, peer: &mut Peer) -> Result<(), Error> {
    peer.expect_close()?;
    env.expect_line(LOST)?;
    env.expect_no_line(SHUTDOWN)
}
