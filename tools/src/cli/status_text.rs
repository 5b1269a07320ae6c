//! Short descriptions of nodes, regions, connections and quorum, shared by several subcommands.

use uo2cb::protocol::{self, Disk, Member, Peer, PeerPhase, Recovery, Region, RegionPhase};

pub(super) fn name_and_number(name: &str, num: Option<u8>) -> String {
    format!("{name} ({})", or_dash(num))
}

pub(super) fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |value| value.to_string())
}

pub(super) fn repeat_suffix(times: u64) -> String {
    if times > 1 { format!(" ({times} times in a row)") } else { String::new() }
}

pub(super) fn describe_recovery(recovery: &Recovery) -> String {
    let took = recovery.took_ms.map_or_else(
        || "in progress, most I/O on the volume is blocked".into(),
        |took| format!("took {} s", seconds(took)),
    );
    format!("of {} at {}: {took}", node_title(recovery.name.as_deref(), recovery.num), recovery.time)
}

pub(super) fn describe_region(region: &Region) -> String {
    match (&region.disk, &region.phase) {
        (Some(disk), phase) => describe_with_device(phase.as_ref(), disk),
        (None, Some(phase)) => describe_without_device(phase),
        (None, None) => "not started (no device)".into(),
    }
}

pub(super) fn describe_without_device(phase: &RegionPhase) -> String {
    match phase {
        RegionPhase::Incomplete => "not started (block_bytes, start_block or blocks is not set)".into(),
        RegionPhase::NoDevice => "not started (dev is not set)".into(),
        RegionPhase::Opening => "opening its device".into(),
        RegionPhase::Stopping => "stopping (writing the final heartbeat)".into(),
        other => other.to_string(),
    }
}

/// Describes the state of a region that has a device. `phase` is `None` if the node runs uo2cb's first
/// release, which does not report phases.
pub(super) fn describe_with_device(phase: Option<&RegionPhase>, disk: &Disk) -> String {
    match phase {
        Some(RegionPhase::Reading) => "reading its slots".into(),
        Some(RegionPhase::Starting) => {
            let ms = |time: Option<u64>| time.unwrap_or_default();
            // Round outward, so that the range in seconds covers the exact range.
            let least = ms(disk.start_at_least_in_ms) / 1000;
            let most = ms(disk.start_at_most_in_ms).div_ceil(1000);
            format!(
                "starting (steady in {least} to {most} s; successful heartbeats needed: {}, attempts \
                 left: {})",
                disk.beats_left, disk.beats_limit
            )
        }
        Some(RegionPhase::Silent) => {
            let silent = disk.silent_in_ms.unwrap_or_default();
            format!("silent for {silent} ms (write timeout {} ms)", disk.write_timeout_in_ms)
        }
        Some(other) => other.to_string(),
        None => if disk.steady { "steady" } else { "starting" }.into(),
    }
}

/// A disk heartbeat is overdue above this age. Each node writes and reads every 2 s, and a read can just miss a
/// peer's write, so a healthy heartbeat can appear to be 4 s old.
const MAX_HEALTHY_HEARTBEAT_AGE_MS: u64 = 5000;

/// Returns the age of the member's last disk heartbeat if the next heartbeat is overdue.
pub(super) fn overdue_heartbeat_age_ms(member: &Member) -> Option<u64> {
    member.beat_ms_ago.filter(|age| *age > MAX_HEALTHY_HEARTBEAT_AGE_MS)
}

/// Whether a node is up, but overdue in each of its regions. One working region keeps a node up.
pub(super) fn is_node_overdue(status: &protocol::Status, num: u8) -> bool {
    let members = status.regions.iter().flat_map(|region| &region.up);
    let freshest = members.filter(|member| member.num == num).min_by_key(|member| member.beat_ms_ago);
    freshest.and_then(overdue_heartbeat_age_ms).is_some()
}

/// The topic of the line that lists the heartbeating and the connected nodes.
pub(super) const QUORUM: &str = "quorum";

/// The topic of a line about a quorum hold.
pub(super) const HOLD: &str = "hold";

/// Returns the topic and the text of each line about quorum: the node lists, the holds and the last decision.
pub(super) fn describe_quorum(status: &protocol::Status) -> Vec<(&'static str, String)> {
    let Some(quorum) = &status.quorum else { return Vec::new() };
    let mut lines = Vec::new();
    // Omit the node lists if there are no peers, because a lone node makes no quorum decision.
    if !status.net.peers.is_empty() {
        let (overdue, on_time): (Vec<u8>, Vec<u8>) =
            quorum.heartbeating.iter().partition(|num| is_node_overdue(status, **num));
        let mut text = format!("heartbeating: {}", join_or_none(on_time, " "));
        if !overdue.is_empty() {
            text += &format!("; overdue: {}", join_or_none(overdue, " "));
        }

        let connected = join_or_none(&quorum.connected, " ");
        lines.push((QUORUM, format!("{text}; connected: {connected}")));
    }

    let waits = if quorum.pending { "; delaying a quorum decision" } else { "" };
    for hold in quorum_holds(status) {
        let node = node_title(hold.name.as_deref(), hold.num);
        // Quorum calls a node heartbeating until the node is declared dead.
        let why = if quorum.heartbeating.contains(&hold.num) && is_node_overdue(status, hold.num) {
            "heartbeat overdue, and no working connection"
        } else {
            &hold.why
        };
        lines.push((HOLD, format!("{node} for {} s: {why}{waits}", seconds(hold.for_ms))));
    }

    if let Some(decided) = &quorum.decided {
        lines.push(("decision", format!("{}: {}", decided.time, decided.text)));
    }
    lines
}

/// The quorum holds to report. A node without a heartbeat region has a hold on itself, which matters only if it
/// delays a decision.
pub(super) fn quorum_holds(status: &protocol::Status) -> Vec<&protocol::Hold> {
    let Some(quorum) = &status.quorum else { return Vec::new() };
    let local = status.cluster.iter().flat_map(|cluster| &cluster.nodes).find(|node| node.local);
    let local = local.and_then(|local| local.num);
    quorum.holds.iter().filter(|hold| quorum.pending || local != Some(hold.num)).collect()
}

/// Formats a node as `n1 (1)`, or as `node 1` without a name.
///
/// `name` is `None` if the node is no longer configured.
pub(super) fn node_title(name: Option<&str>, num: u8) -> String {
    name.map_or_else(|| format!("node {num}"), |name| format!("{name} ({num})"))
}

pub(super) fn describe_connection(peer: &Peer) -> String {
    let since = peer.since.map(|since| since.to_string()).unwrap_or_default();
    match &peer.phase {
        PeerPhase::None => "not connected".into(),
        PeerPhase::Connecting => format!("connecting since {since}"),
        PeerPhase::Handshake => format!("waiting for the handshake since {since}"),
        PeerPhase::Lost => "disconnected".into(),
        phase => {
            let direction = if peer.made == Some(true) { "outbound" } else { "inbound" };
            let last_seen = seconds(peer.heard_ms_ago.unwrap_or_default());
            format!("{phase} ({direction}) since {since}, last seen {last_seen} s ago")
        }
    }
}

pub(super) fn seconds(ms: u64) -> String {
    format!("{}.{}", ms / 1000, ms % 1000 / 100)
}

pub(super) fn join_or_none(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    let items: Vec<_> = items.into_iter().map(|one| one.to_string()).collect();
    if items.is_empty() { "none".into() } else { items.join(separator) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn region_phases_are_described() {
        let starting = json!({"beats_left": 2, "beats_limit": 7, "start_at_least_in_ms": 2900,
            "start_at_most_in_ms": 12_100});
        for (phase, disk, expected) in [
            ("incomplete", None, "not started (block_bytes, start_block or blocks is not set)"),
            ("no device", None, "not started (dev is not set)"),
            ("opening", None, "opening its device"),
            ("stopping", None, "stopping (writing the final heartbeat)"),
            ("reading", Some(json!({})), "reading its slots"),
            (
                "starting",
                Some(starting),
                "starting (steady in 2 to 13 s; successful heartbeats needed: 2, attempts left: 7)",
            ),
        ] {
            let region = json!({"phase": phase, "disk": disk});
            assert_eq!(describe_region(&serde_json::from_value(region).unwrap()), expected);
        }
    }
}
