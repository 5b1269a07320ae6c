//! Builds the `regions` part of the status.

use std::path::Path;
use std::time::Duration;

use uo2cb_core::heartbeat::NodeName;
use uo2cb_core::heartbeat::disk::{BeatCount, DiskStatus, Findings, OwnSlotMismatch};
use uo2cb_core::{DiskPhase, Errno, Instant, NodeNum, RegionStatus, escape_bytes};
use uo2cb_protocol::{Disk, Failure, Member, OtherDeadTime, Region, RegionPhase, make, utc};
use uo2cb_sys::escape::escape_path;

use super::ms;
use crate::daemon::monitor::Monitor;

/// Number of regions that are read per acquisition of the monitor's lock.
const BATCH_SIZE: usize = 16;

pub(super) fn all(monitor: &Monitor) -> Vec<Region> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let batch = monitor.read(|engine| engine.regions_after(after, BATCH_SIZE));
        let Some(last) = batch.last() else { return all };
        after = Some(last.id);
        let now = monitor.now();
        all.extend(batch.iter().map(|one| {
            let device_path = if one.disk.is_some() { monitor.disks.device_path(one.id) } else { None };
            let mut region = region(one, device_path.as_deref(), now);
            if let Some(disk) = &mut region.disk {
                disk.direct = monitor.disks.is_direct(one.id);
            }
            region
        }));
    }
}

pub(super) fn region(region: &RegionStatus, device_path: Option<&Path>, now: Instant) -> Region {
    let count = region.beat_count;
    // A disk has its own counters, and a method such as `user` counts nothing.
    let has_counters = region.disk.is_none() && count != BeatCount::default();

    make!(Region {
        name: escape_bytes(region.name.as_bytes()),
        method: region.method.into(),
        holds: region.holds,
        pins: region.pins,
        phase: region.phase.map(|phase| region_phase(phase, region.disk.as_ref(), now)),
        disk: region.disk.as_ref().map(|status| Box::new(disk(status, count, device_path, now))),
        up: region.up.iter().map(|(node, since)| member(region, node, *since, now)).collect(),
        good_beats: has_counters.then_some(count.good),
        failed_beats: has_counters.then_some(count.failed),
        late_ms: has_counters.then_some(ms(count.late)),
    })
}

fn member(region: &RegionStatus, node: &NodeName, since: Duration, now: Instant) -> Member {
    let beats = region.disk.as_ref().map_or(&[][..], |disk| &disk.beats);
    let beat = beats.binary_search_by_key(&node.num, |(num, _)| *num).ok().map(|at| beats[at].1);
    make!(Member {
        name: node.name.to_string(),
        num: node.num.get(),
        since: since.into(),
        beat_ms_ago: beat.map(|beat| ms(now.since(beat))),
        configured: !region.unconfigured.contains(node.num),
    })
}

/// A steady region whose disk hangs is reported as silent.
fn region_phase(phase: DiskPhase, disk: Option<&DiskStatus>, now: Instant) -> RegionPhase {
    let silent = disk.is_some_and(|disk| disk.time_without_heartbeat(now).is_some());
    if silent { RegionPhase::Silent } else { phase.as_str().into() }
}

/// Splits the target of a `/proc/self/fd` link into the path and whether the file was deleted. Does not
/// access the file system, which may be hung.
fn split_deleted_suffix(link_target: &Path) -> (String, bool) {
    let text = escape_path(link_target);
    match text.strip_suffix(" (deleted)") {
        Some(path) => (path.to_owned(), true),
        None => (text, false),
    }
}

fn disk(disk: &DiskStatus, count: BeatCount, device_path: Option<&Path>, now: Instant) -> Disk {
    let (path, deleted) = device_path.map(split_deleted_suffix).unzip();
    let (least, most) = disk.remaining_start_time(now).unzip();
    let Findings { own_slot, failed, dead_ms, unconfigured } = &disk.findings;
    let other_dead_time = |&(num, dead_ms): &(NodeNum, u32)| make!(OtherDeadTime { num: num.get(), dead_ms });

    make!(Disk {
        device: disk.device.clone(),
        path,
        deleted: deleted.unwrap_or(false),
        pid: disk.pid,
        block_bytes: disk.block_bytes,
        start_block: disk.start_block,
        blocks: disk.blocks,
        steady: disk.steady,
        beats_left: disk.beats_left,
        beats_limit: disk.attempts_left,
        dead_ms: disk.dead_ms,
        write_timeout_in_ms: ms(disk.write_timeout),
        elapsed_time_in_ms: disk.last_good.map(|good| ms(now.since(good))),
        silent_in_ms: disk.time_without_heartbeat(now).map(ms),
        start_at_least_in_ms: least.map(ms),
        start_at_most_in_ms: most.map(ms),
        own_slot: own_slot.as_ref().map(self::own_slot),
        good_beats: count.good,
        failed_beats: count.failed,
        late_ms: ms(count.late),
        last_failure: failed.as_ref().map(failure),
        strangers: unconfigured.iter().map(NodeNum::get).collect(),
        other_dead_ms: dead_ms.iter().map(other_dead_time).collect(),
        warnings: warnings(disk),
    })
}

fn own_slot(slot: &OwnSlotMismatch) -> uo2cb_protocol::OwnSlot {
    let found = slot.found;
    make!(uo2cb_protocol::OwnSlot {
        time: slot.at.into(),
        meaning: slot.likely_cause().to_owned(),
        beats: slot.beats,
        node: found.node,
        generation: format!("{:#x}", found.generation),
        seq: format!("{:#x}", found.seq),
    })
}

fn failure((at, errno): &(Duration, Errno)) -> Failure {
    make!(Failure { time: (*at).into(), errno: errno.to_string() })
}

fn warnings(disk: &DiskStatus) -> Vec<String> {
    let mut warnings = Vec::new();
    if disk.start_must_fail() {
        warnings.push(format!(
            "the region can no longer become steady (successful heartbeats needed: {}, attempts left: {})",
            disk.beats_left, disk.attempts_left
        ));
    }

    if let Some(slot) = &disk.findings.own_slot {
        let found = slot.found;
        warnings.push(format!(
            "this node's slot {} (last at {}, heartbeats affected: {}; found node {}, generation \
             {:#x}, seq {:#x})",
            slot.likely_cause(),
            utc(slot.at),
            slot.beats,
            found.node,
            found.generation,
            found.seq
        ));
    }

    if let Some((at, errno)) = &disk.findings.failed {
        warnings.push(format!("a heartbeat failed, most recently at {} ({errno})", utc(*at)));
    }
    for num in disk.findings.unconfigured.iter() {
        warnings.push(format!("node {num} is heartbeating in this region but is not configured"));
    }

    let timeout = ms(disk.write_timeout);
    for (num, theirs) in &disk.findings.dead_ms {
        let danger = if u64::from(*theirs) <= timeout {
            format!(" and self-fences only after {timeout} ms")
        } else {
            String::new()
        };
        warnings.push(format!(
            "node {num} declares peers dead after {theirs} ms, but this node does so after {} \
             ms{danger}; dead_threshold must be the same on all nodes",
            disk.dead_ms
        ));
    }
    warnings
}
