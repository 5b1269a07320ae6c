//! Detects clock skew between nodes.
//!
//! Both ends of a connection log when it was established, along with a port number that identifies it. The
//! difference between the two timestamps is the skew.

use std::time::Duration;

use super::node_history::{Handshake, History};
use super::time::format_duration;

/// Clock skew up to this limit is ignored. On a busy host, one node can log a connection this much later than
/// its peer.
const MAX_IGNORED_SKEW: Duration = Duration::from_millis(500);

/// Returns one warning for each pair of nodes whose clocks differ by more than [`MAX_IGNORED_SKEW`].
pub(super) fn warnings(logs: &[History]) -> Vec<String> {
    let mut found = Vec::new();
    for (index, one) in logs.iter().enumerate() {
        for other in &logs[index + 1..] {
            found.extend(warning(one, other));
        }
    }
    found
}

/// Compares the clocks of the nodes that wrote two logs.
fn warning(one: &History, other: &History) -> Option<String> {
    let own = one.writer()?;
    let theirs = other.writer()?;
    if one.cluster != other.cluster || own.is_same_node(&theirs) {
        return None;
    }

    let is_same_connection = |a: &Handshake, b: &Handshake| {
        a.peer.is_same_node(&theirs)
            && b.peer.is_same_node(&own)
            && a.outbound != b.outbound
            && a.port == b.port
    };
    let pairs = one
        .handshakes
        .iter()
        .flat_map(|a| other.handshakes.iter().filter(|b| is_same_connection(a, b)).map(|b| (a.at, b.at)));
    // Ports can be reused, so several pairs of handshakes may match. The pair that is closest in time
    // belongs to a single connection.
    let (a, b) = pairs.min_by_key(|(a, b)| a.abs_diff(*b))?;
    if a.abs_diff(b) <= MAX_IGNORED_SKEW {
        return None;
    }

    let (ahead, behind) = if a > b { (one, other) } else { (other, one) };
    Some(format!(
        "The clock of {} is {} ahead of the clock of {}. The two nodes logged the same connection at {} and {}.",
        ahead.title(),
        format_duration(a.abs_diff(b)),
        behind.title(),
        uo2cb_protocol::utc(a.max(b)),
        uo2cb_protocol::utc(a.min(b)),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_entry::NodeId;

    fn log(own: u8, handshakes: &[(u64, u8, bool, u16)]) -> History {
        let mut history = History::new("log");
        history.local_node = Some(own);
        let handshake = |&(ms, num, outbound, port)| Handshake {
            at: Duration::from_millis(ms),
            peer: NodeId { num, name: None },
            outbound,
            port,
        };
        history.handshakes = handshakes.iter().map(handshake).collect();
        history
    }

    #[test]
    fn skew_is_detected_from_the_timestamps_of_one_connection() {
        let one = || log(1, &[(1_000, 2, false, 77), (9_000, 2, false, 78)]);
        assert_eq!(warnings(&[one(), log(2, &[(1_100, 1, true, 77)])]), [""; 0]);

        let found = warnings(&[one(), log(2, &[(4_000, 1, true, 77), (12_000, 1, true, 78)])]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(
            found[0].starts_with("The clock of node 2 is 3 s ahead of the clock of node 1. "),
            "{found:?}"
        );

        for other in [log(2, &[(4_000, 1, true, 79)]), log(3, &[(4_000, 1, true, 77)]), log(2, &[])] {
            assert_eq!(warnings(&[one(), other]), [""; 0]);
        }
    }
}
