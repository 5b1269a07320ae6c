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

use crate::o2net_interop::test_env::TestEnv;

/// Before and after each scenario, the subject has no connection and node 6 is the only live peer.
pub(crate) type Scenario = (&'static str, fn(&mut TestEnv) -> Result<(), Error>);

pub(crate) fn all() -> Vec<Scenario> {
    let basic = [
        accepting::ALL,
        handshakes::ALL,
        messages::ALL,
        reconfiguration::ALL,
        silent_peers::ALL,
        connecting::ALL,
    ];
    [basic.concat(), [floods::ALL, single_node::ALL].concat()].concat()
}

/// The node that is alive in all scenarios.
pub(crate) const PEER: u8 = 6;

const LOST: &str = "o2net: No longer connected to node n6 (num 6) at 10.9.0.6:7777";
const SHUTDOWN: &str = "o2net: Connection to node n6 (num 6) at 10.9.0.6:7777 shutdown, state ";

/// Waits for the two log lines about a connection that the peer closed with FIN (state 8) or RST (state 7).
fn expect_disconnect(env: &TestEnv, state: u8) -> Result<(), Error> {
    env.expect_line(&format!("{SHUTDOWN}{state}"))?;
    env.expect_line(LOST)?;
    Ok(())
}
