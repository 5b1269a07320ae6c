//! Scenarios in which the subject is the only live node.

use std::time::{Duration, Instant};

use uo2cb_tests::guest::Error;

use super::{PEER, Scenario};
use crate::o2net_interop::testbed::{SUBJECT, Testbed, WAIT_TIMEOUT};

pub(super) const ALL: &[Scenario] = &[("another writer has its slot while it is alone", second_writer)];

/// The subject is the only live node, and a second writer corrupts its slot. The subject must not self-fence.
/// It treats its failed heartbeats as a hung write. No other node has to agree, so it keeps extending its own
/// write timeout.
fn second_writer(env: &mut Testbed) -> Result<(), Error> {
    env.leave(PEER)?;
    env.mark();

    let lines = [
        "o2hb: node 5 hb write hung for 6s on region R1 (",
        "o2hb: all nodes hb write hung, maybe region R1 (",
    ];
    let begin = Instant::now();
    // Keep overwriting the slot until each expected line has been logged twice. The subject logs a hung write
    // after 6 s without a good heartbeat. On a busy host, a heartbeat may succeed between two overwrites and
    // restart those 6 s. A fixed duration would therefore not be enough.
    while begin.elapsed() < Duration::from_secs(20) || lines.iter().any(|message| env.count(message) < 2) {
        if begin.elapsed() > WAIT_TIMEOUT {
            return Err(format!("{:?} lines {lines:?}", lines.map(|message| env.count(message))).into());
        }
        env.beats.overwrite(SUBJECT, Duration::from_millis(400), Duration::from_secs(20));
    }

    env.expect_line("Heartbeat generation mismatch on device (")?;
    let most = begin.elapsed().as_secs() / 6 + 1;
    for message in lines {
        let count = env.count(message);
        if count as u64 > most {
            return Err(format!("{count} lines {message:?}").into());
        }
    }
    env.expect_no_line("Heartbeat write timeout")?;

    env.up(PEER)?;
    env.establish(PEER).map(drop)
}
