//! Shrunk simulator configurations that once failed. Each test is named after the property that must hold.

use uo2cb_sim::run_config::Kind::*;
use uo2cb_sim::run_config::{ALL, DiskFault, Fault, SimConfig};

use crate::simulation::check;

/// A disk delays a node's heartbeat. The bug was that the node then took two samples in quick succession. As
/// a result, it declared other nodes dead up to 2 s too early.
#[test]
fn samples_after_a_late_beat_are_two_seconds_apart() {
    let faults = vec![
        Fault { node: 2, at: 374_649_300, end: 390_167_852, kind: Disk(2, DiskFault::Hang) },
        Fault { node: ALL, at: 68_699_340, end: 88_201_105, kind: Disk(3, DiskFault::HangDone) },
        Fault { node: 1, at: 362_656_423, end: 374_160_135, kind: Disk(2, DiskFault::Hang) },
        Fault { node: ALL, at: 67_816_649, end: 92_831_401, kind: Disk(0, DiskFault::Hang) },
    ];
    check(SimConfig { seed: 3585, regions: 4, global: true, faults, ..SimConfig::default() });
}

/// A write reaches the disk early but completes late. The bug was that the write timeout counted from the
/// completion. Other nodes counted from when they saw the write, so they declared the writer dead before it
/// self-fenced.
#[test]
fn the_write_timeout_counts_from_the_write() {
    let faults = vec![
        Fault { node: 2, at: 241_453_497, end: 266_599_053, kind: Pause },
        Fault { node: 2, at: 228_475_709, end: 283_322_521, kind: Slow(2_877_442) },
    ];
    check(SimConfig { seed: 1256, global: true, dead_threshold: 12, faults, ..SimConfig::default() });
}

/// A disk hangs just after its region becomes steady. The bug was that the write timeout was not armed yet,
/// so the hang was never detected.
#[test]
fn the_beat_that_makes_it_steady_arms_the_write_timeout() {
    let kind = DiskFault::Slow(2_776_953);
    let faults = vec![Fault { node: ALL, at: 320_059_496, end: 368_541_585, kind: Disk(2, kind) }];
    check(SimConfig { seed: 10, regions: 3, dead_threshold: 3, faults, ..SimConfig::default() });
}

/// A hung read delays a region's final heartbeat block until long after the region's removal. The bug was
/// that the block had the timestamp of the removal.
#[test]
fn the_last_block_has_the_time_of_its_write() {
    let faults = vec![
        Fault { node: 2, at: 323_947_516, end: 325_311_744, kind: Recreate(2) },
        Fault { node: ALL, at: 317_993_655, end: 332_023_088, kind: Disk(2, DiskFault::Hang) },
    ];
    let config = SimConfig { faults, ..SimConfig::default() };
    check(SimConfig { seed: 520, nodes: 3, regions: 3, global: true, dead_threshold: 5, ..config });
}

/// A write takes longer than the write timeout. The bug was that this write could make its region steady. The
/// timeout counts from the start of the write, so it then expired immediately.
#[test]
fn a_write_slower_than_the_timeout_is_not_a_good_beat() {
    let faults = vec![
        Fault { node: ALL, at: 386_575_917, end: 412_719_780, kind: Disk(0, DiskFault::Hang) },
        Fault { node: ALL, at: 313_808_774, end: 352_277_737, kind: Disk(1, DiskFault::Hang) },
        Fault { node: ALL, at: 348_238_425, end: 387_960_197, kind: Disk(0, DiskFault::Slow(1_109_723)) },
        Fault { node: ALL, at: 203_717_629, end: 224_165_173, kind: Disk(1, DiskFault::Slow(2_993_089)) },
        Fault { node: 0, at: 372_850_025, end: 381_239_009, kind: Disk(0, DiskFault::Hang) },
    ];
    let config = SimConfig { faults, ..SimConfig::default() };
    check(SimConfig { seed: 3_011_002, nodes: 3, regions: 2, global: true, dead_threshold: 11, ..config });
}

/// A hung disk blocks the removal of a region, and then the node shuts down. The pending rmdir must get its
/// reply immediately. The region's final heartbeat block must still be written.
#[test]
fn a_shutdown_completes_a_hung_removal() {
    let faults = vec![
        Fault { node: 0, at: 419_474_253, end: 428_713_725, kind: Recreate(1) },
        Fault { node: 0, at: 428_224_150, end: 429_163_678, kind: Shutdown },
        Fault { node: ALL, at: 413_796_995, end: 430_000_000, kind: Disk(1, DiskFault::HangDone) },
    ];
    let config = SimConfig { faults, ..SimConfig::default() };
    check(SimConfig { seed: 920_793, nodes: 2, regions: 2, global: true, dead_threshold: 12, ..config });
}

/// One of three regions fails while its node is paused. The node must still ask the master node to extend the
/// write timeout, although that timeout has already expired.
#[test]
fn a_region_that_failed_during_a_pause_still_negotiates() {
    let faults = vec![
        Fault { node: 1, at: 260_596_097, end: 273_602_165, kind: Pause },
        Fault { node: 1, at: 206_174_698, end: 265_269_929, kind: Disk(0, DiskFault::Slow(2_890_499)) },
    ];
    let config = SimConfig { faults, ..SimConfig::default() };
    check(SimConfig { seed: 13_017, nodes: 2, regions: 3, global: true, dead_threshold: 9, ..config });
}

/// A timer runs late and reports a connection as idle just as the connection closes. The bug was in the
/// simulator, which had already discarded the connection and so rejected the report.
#[test]
fn a_connection_may_be_reported_idle_as_it_closes() {
    let faults = vec![
        Fault { node: 1, at: 220_538_315, end: 276_817_030, kind: Crash },
        Fault { node: 0, at: 325_615_608, end: 353_428_955, kind: Slow(1_670_536) },
    ];
    let config = SimConfig { timeouts: [5000, 1000, 1000], faults, ..SimConfig::default() };
    check(SimConfig { seed: 20_005_941, nodes: 2, user: true, dead_threshold: 4, ..config });
}

/// A short partition is followed by a long one before TCP has retransmitted the lost data. The connection has
/// therefore been silent since the short partition.
#[test]
fn idle_time_may_start_before_the_partition() {
    let faults = vec![
        Fault { node: 1, at: 119_034_389, end: 177_952_408, kind: Blackhole(0) },
        Fault { node: 1, at: 107_044_729, end: 115_337_018, kind: Blackhole(0) },
    ];
    let config = SimConfig { faults, ..SimConfig::default() };
    check(SimConfig { seed: 20_007_020, nodes: 2, global: true, dead_threshold: 6, buffer: 150, ..config });
}

/// Stale reads make a node appear dead in one region, and later in a second region. The stale reads in the
/// first region have ended by then. The node still appears dead there, because one new block is not enough to
/// mark it alive again.
#[test]
fn stale_reads_may_affect_regions_in_succession() {
    let stale = |disk, at, end| Fault { node: ALL, at, end, kind: Disk(disk, DiskFault::StaleRead) };
    let faults = vec![
        Fault { node: 1, at: 34_103_367, end: 74_959_560, kind: Crash },
        Fault { node: 0, at: 143_126_953, end: 144_326_722, kind: Crash },
        stale(1, 274_764_528, 292_484_071),
        stale(0, 283_954_259, 318_218_157),
    ];
    let config = SimConfig { buffer: 150, exits: true, faults, ..SimConfig::default() };
    check(SimConfig { seed: 50_014_018, nodes: 2, regions: 2, dead_threshold: 6, ..config });
}

/// Node A's read hangs. Meanwhile, node B gets a timeout extension for a hung write, and then writes again.
/// When A's read finally completes, it returns B's old block.
#[test]
fn a_read_from_before_an_extension_may_complete_late() {
    let hang = |node, at, end| Fault { node, at, end, kind: Disk(1, DiskFault::HangDone) };
    let faults = vec![hang(0, 32_497_453, 54_476_466), hang(1, 46_782_321, 92_769_642)];
    let config = SimConfig { timeouts: [10_000, 2000, 2000], exits: true, faults, ..SimConfig::default() };
    check(SimConfig { seed: 50_049_689, nodes: 2, regions: 3, global: true, dead_threshold: 8, ..config });
}

/// A node's write timeout may expire before its quorum decision is due. Here the node's disk returns errors
/// until just before a partition. The write timeout expires during the partition, and the node self-fences.
#[test]
fn a_write_timeout_may_expire_after_the_disk_recovers() {
    let faults = vec![
        Fault { node: 0, at: 62_574_545, end: 104_550_248, kind: Blackhole(1) },
        Fault { node: 0, at: 42_815_535, end: 62_168_573, kind: Disk(0, DiskFault::Error) },
    ];
    let config = SimConfig { timeouts: [10_000, 2000, 2000], exits: true, faults, ..SimConfig::default() };
    check(SimConfig { seed: 50_052_964, nodes: 2, dead_threshold: 12, ..config });
}

/// A slow node removes a symlink and recreates it. The bug was that the two calls ran in reverse order, so
/// the symlink was missing at the end.
#[test]
fn a_slow_node_makes_and_removes_links_in_order() {
    let faults = vec![
        Fault { node: 1, at: 350_677_606, end: 352_571_102, kind: Leave(0) },
        Fault { node: 1, at: 320_888_784, end: 356_000_865, kind: Slow(2_891_705) },
    ];
    let config = SimConfig { faults, ..SimConfig::default() };
    check(SimConfig { seed: 50_168_453, nodes: 2, user: true, dead_threshold: 6, exits: true, ..config });
}

/// A node removes a region and is then told to shut down. A hung disk delays the shutdown until the region is
/// due to be recreated. The node must not recreate the region.
#[test]
fn a_region_is_not_recreated_during_shutdown() {
    let faults = vec![
        Fault { node: 1, at: 106_703_538, end: 109_333_841, kind: Shutdown },
        Fault { node: 1, at: 77_756_306, end: 119_217_281, kind: Disk(2, DiskFault::HangDone) },
        Fault { node: 1, at: 102_119_959, end: 109_454_951, kind: Recreate(1) },
    ];
    let config = SimConfig { timeouts: [5000, 1000, 1000], exits: true, faults, ..SimConfig::default() };
    check(SimConfig { seed: 50_389_969, nodes: 2, regions: 3, global: true, dead_threshold: 9, ..config });
}

/// A node may need twice the idle timeout to detect a one-way partition. Here traffic from B to A is lost.
///
/// 1. A keepalive request from A is in flight when the partition begins. It restarts B's idle timer.
/// 2. B's response is lost, so A sends nothing for one idle timeout.
/// 3. A's next message restarts B's idle timer just before the timer would expire.
#[test]
fn a_message_in_flight_may_double_the_idle_time() {
    let faults = vec![
        Fault { node: 0, at: 40_640_563, end: 98_646_089, kind: Delay(1, 36_403) },
        Fault { node: 1, at: 40_640_563, end: 98_646_089, kind: Delay(0, 36_403) },
        Fault { node: 1, at: 99_860_972, end: 180_440_548, kind: Blackhole(0) },
    ];
    let config = SimConfig { faults, ..SimConfig::default() };
    check(SimConfig { seed: 55_092_482, nodes: 2, regions: 3, dead_threshold: 12, ..config });
}
