//! Formats the state of a daemon as styled text: the table cells and the lines around the table.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use uo2cb::protocol::{Member, Node, PeerPhase, Region, RegionPhase, Status, make};

use super::model::{Daemon, Health};
use super::styled_text::{BAD, DIM, GOOD, PLAIN, Span, WARNING};
use crate::cli::status_text::{
    HOLD, QUORUM, describe_quorum, describe_recovery, join_or_none, name_and_number,
};

/// A displayed age, such as "3 s ago", keeps growing between two responses of the daemon. This is the limit
/// of that growth.
const MAX_EXTRAPOLATION: Duration = Duration::from_secs(2);

/// A cell with the columns LAST SEEN and TIMEOUT, after `prefix`. Its color shows how close the timeout is.
fn age(prefix: &str, ms: u64, timeout_ms: u64) -> Span {
    let style = if ms * 2 <= timeout_ms {
        GOOD
    } else if ms * 4 <= timeout_ms * 3 {
        WARNING
    } else {
        BAD
    };
    let last_seen = format!("{} s ago", ms / 1000);
    Span::styled(format!("{prefix}{last_seen:<9} {} s", timeout_ms / 1000), style)
}

/// The label of a daemon's tab: its name and any problem.
pub(super) fn tab(node: &Daemon, now: Instant) -> Span {
    let name = node.name();
    match node.health(now) {
        Health::New => Span::styled(name, DIM),
        Health::Responsive if has_warning(node, now) => Span::styled(format!("{name}!"), WARNING),
        Health::Responsive => Span::styled(name, GOOD),
        Health::Unresponsive(_) => Span::styled(format!("{name} unresponsive"), BAD),
        Health::Stopped => Span::styled(format!("{name} stopped"), DIM),
        Health::Dead => Span::styled(format!("{name} dead"), BAD),
    }
}

fn has_warning(daemon: &Daemon, now: Instant) -> bool {
    daemon.status.regions.iter().any(|region| region.phase == Some(RegionPhase::Silent))
        || daemon.status.net.peers.iter().any(|peer| peer.warning.is_some())
        || notices(daemon, now).iter().any(|notice| notice.style == WARNING)
}

pub(super) fn header(daemon: &Daemon) -> String {
    let cluster = match (daemon.local(), &daemon.status.cluster) {
        (Some(local), Some(cluster)) => {
            format!("{} in cluster {}", name_and_number(&local.name, local.num), cluster.name)
        }
        (None, Some(cluster)) => format!("no local node yet, cluster {}", cluster.name),
        _ => "no cluster yet".into(),
    };
    let mode =
        daemon.status.heartbeat_mode.as_ref().map_or_else(String::new, |mode| format!(", {mode} heartbeat"));
    let mount = daemon.mount.as_ref().map_or_else(String::new, |mount| format!(", {mount}"));
    format!("{cluster}{mode}, pid {}{mount}", daemon.pid.unwrap_or_default())
}

/// The notices below the table. Problems come first.
pub(super) fn notices(daemon: &Daemon, now: Instant) -> Vec<Span> {
    let mut lines = Vec::new();
    if let Some(problem) = health_problem(daemon, now) {
        lines.push(Span::styled(problem, BAD));
    }
    lines.extend(region_warnings(&daemon.status));

    // Omit the quorum line if all heartbeating nodes are connected.
    let all_connected =
        daemon.status.quorum.as_ref().is_some_and(|quorum| quorum.heartbeating == quorum.connected);
    let quorum = describe_quorum(&daemon.status).into_iter();
    for (topic, text) in quorum.filter(|(topic, _)| !all_connected || *topic != QUORUM) {
        let style = if topic == HOLD { WARNING } else { PLAIN };
        lines.push(Span::styled(format!("{topic} {text}"), style));
    }
    lines
}

/// Explains why the screen does not show the daemon's current state.
fn health_problem(daemon: &Daemon, now: Instant) -> Option<String> {
    match daemon.health(now) {
        Health::New => Some("Waiting for the node to respond.".to_owned()),
        Health::Responsive => None,
        Health::Unresponsive(time) => {
            let why = daemon.error.as_ref().map_or_else(String::new, |why| format!(" ({why})"));
            Some(format!("No response for {} s{why}. Showing the last known state.", time.as_secs()))
        }
        Health::Stopped => Some("The node has stopped. Showing the last known state.".into()),
        Health::Dead => {
            Some("The daemon was killed, crashed or fenced. Showing the last known state.".into())
        }
    }
}

/// The warnings about the regions' disks, and about the regions' state in the kernel.
fn region_warnings(status: &Status) -> Vec<Span> {
    let mut lines = Vec::new();
    let mut warn = |region: &str, message: &str| {
        lines.push(Span::styled(format!("{region}: {message}"), WARNING));
    };

    for region in &status.regions {
        for warning in region.disk.iter().flat_map(|disk| &disk.warnings) {
            warn(&region.name, warning);
        }
    }

    for mirrored in status.kernel.iter().flatten() {
        for recovery in mirrored.recoveries.iter().filter(|recovery| recovery.took_ms.is_none()) {
            warn(&mirrored.region, &format!("recovery {}", describe_recovery(recovery)));
        }

        // Show the kernel's live nodes only if they differ from the nodes that are up in the daemon's region.
        let nums = |members: &[Member]| members.iter().map(|member| member.num).collect::<BTreeSet<_>>();
        let region = status.regions.iter().find(|region| region.name == mirrored.region);
        let live = nums(&mirrored.live);
        if region.is_some_and(|region| nums(&region.up) != live) {
            warn(&mirrored.region, &format!("live nodes in the kernel: {}", join_or_none(live, " ")));
        }
    }
    lines
}

/// Returns the table rows, sorted by node number. There is a row for each configured node, and for each
/// unconfigured node that is up in one of `regions`. The `name` field holds the label of the row.
pub(super) fn members(status: &Status, regions: &[&Region]) -> Vec<Node> {
    let configured = status.cluster.iter().flat_map(|cluster| &cluster.nodes);
    let row = |name, num, local| make!(Node { name, num, local });
    let configured = configured.map(|node| row(name_and_number(&node.name, node.num), node.num, node.local));
    let up = regions.iter().flat_map(|region| &region.up).filter(|up| !up.configured);
    let up = up
        .map(|up| row(format!("{}, removed", name_and_number(&up.name, Some(up.num))), Some(up.num), false));
    let mut members: Vec<_> = configured.chain(up).collect();
    members.sort_by_key(|member| (member.num.is_none(), member.num));
    members.dedup_by_key(|member| (member.num, member.name.clone()));
    members
}

/// Formats the table cells of one daemon at one instant.
#[derive(Debug)]
pub(super) struct Cells<'a> {
    status: &'a Status,
    /// The milliseconds since the daemon's response, which are added to all ages.
    elapsed_ms: u64,
}

impl<'a> Cells<'a> {
    pub(super) fn new(daemon: &'a Daemon, now: Instant) -> Self {
        let grows = daemon.health(now) == Health::Responsive;
        let elapsed = if grows { daemon.status_age(now).min(MAX_EXTRAPOLATION) } else { Duration::ZERO };
        Self { status: &daemon.status, elapsed_ms: elapsed.as_millis().try_into().unwrap_or_default() }
    }

    pub(super) fn connection(&self, node: &Node) -> Span {
        if node.local {
            return Span::styled("this node", DIM);
        }
        let Some(peer) = self.status.net.peers.iter().find(|peer| Some(peer.num) == node.num) else {
            return Span::styled("-", DIM);
        };
        match (&peer.phase, peer.heard_ms_ago, peer.idle_timeout_ms) {
            (PeerPhase::None, ..) => Span::styled("none", WARNING),
            (PeerPhase::Lost, ..) => Span::styled("lost", BAD),
            (phase, Some(heard), Some(idle)) => {
                age(&format!("{:<10} ", phase.to_string()), heard + self.elapsed_ms, idle)
            }
            (phase, ..) => Span::styled(phase.to_string(), WARNING),
        }
    }

    pub(super) fn heartbeat(&self, region: &Region, node: &Node) -> Span {
        let up = region.up.iter().find(|up| Some(up.num) == node.num);
        let disk = region.disk.as_ref();
        let (ms, limit) = if node.local {
            (disk.and_then(|disk| disk.elapsed_time_in_ms), disk.map(|disk| disk.write_timeout_in_ms))
        } else {
            (up.and_then(|up| up.beat_ms_ago), disk.map(|disk| disk.dead_ms.into()))
        };

        match (ms, limit, up, &region.phase) {
            (Some(ms), Some(limit), ..) => age("", ms + self.elapsed_ms, limit),
            (_, _, Some(_), _) => Span::styled("up", GOOD),
            (_, _, None, None | Some(RegionPhase::Steady | RegionPhase::Silent)) => Span::styled("down", DIM),
            _ => Span::styled("-", DIM),
        }
    }
}

/// The phase of a region, and whether it is mounted or otherwise in use.
pub(super) fn phase(status: &Status, region: &Region) -> Span {
    let starts =
        region.disk.as_ref().and_then(|disk| disk.start_at_least_in_ms.zip(disk.start_at_most_in_ms));
    let (text, style) = match (&region.phase, starts) {
        (None, _) => (format!("{} mode", region.method), DIM),
        (Some(RegionPhase::Starting), Some((least, most))) => {
            (format!("starting {}-{} s", least.div_ceil(1000), most.div_ceil(1000)), WARNING)
        }
        (Some(RegionPhase::Steady), _) => ("steady".to_owned(), GOOD),
        (Some(RegionPhase::Silent), _) => ("silent".into(), BAD),
        (Some(phase), _) => (phase.to_string(), WARNING),
    };

    let mut mirrored = status.kernel.iter().flatten();
    let mounted = mirrored.any(|mirrored| mirrored.region == region.name && mirrored.mounted.is_some());
    let usage = if mounted {
        ", mounted"
    } else if region.holds > 0 {
        ", in use"
    } else {
        ""
    };
    Span::styled(text + usage, style)
}
