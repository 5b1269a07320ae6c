//! Scenarios in which the subject is the only live node.

use std::time::{Duration, Instant};

use uo2cb_tests::guest::Error;

use super::{PEER, Scenario};
use crate::o2net_interop::test_env::{SUBJECT, TestEnv, WAIT_TIMEOUT};

pub(super) const ALL: &[Scenario] = &[("another writer has its slot while it is alone", second_writer)];

/// The only live node must not self-fence when a second writer corrupts its slot. Its heartbeats fail, but it
/// concludes that the writes of all nodes hang, and keeps extending its own write timeout.
fn second_writer(env: &mut TestEnv) -> Result<(), Error> {
    env.leave(PEER)?;
    env.mark();
    let lines = [
        "o2hb: node 5 hb write hung for 6s on region R1 (",
        "o2hb: all nodes hb write hung, maybe region R1 (",
    ];
    let begin = Instant::now();
    // Keep overwriting the slot until each expected line has been logged twice. A fixed duration is not
    // enough: the subject logs a hung write after 6 s (half of the write timeout), and on a busy host a
    // heartbeat between two overwrites can restart that timer.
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
