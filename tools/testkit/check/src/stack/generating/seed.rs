//! The draws and tables that all parts of the generator derive from a seed.

use std::time::Duration;

use uo2cb_sys::random::Random;

use crate::stack::config::StackConfig;

/// Any this many consecutive seeds cover the table.
pub(crate) const SEEDS_PER_TABLE: u64 = 20;
/// The minimum length of the period in which faults are injected.
pub(super) const MIN_SCHEDULE_LENGTH: Duration = Duration::from_secs(12);
/// The length of the fault injection period, as a multiple of the failure detection time.
const SCHEDULE_LENGTH_FACTOR: u32 = 5;
/// The durations of short faults, which heal before the stack can detect them.
const SHORT_DURATIONS_MS: [u64; 2] = [50, 500];
/// The durations of long faults, in percent of the failure detection time.
pub(super) const DURATION_PERCENTS: [u32; 4] = [65, 120, 180, 250];
/// Which of its basic faults a run with a workload keeps. Joins and leaves make progress only in a cluster that works,
/// so most such runs get fewer faults.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum FaultShare {
    None,
    OneIn(usize),
    All,
}

pub(super) const FAULT_SHARE_BY_SEED: [FaultShare; 5] =
    [FaultShare::None, FaultShare::OneIn(3), FaultShare::OneIn(2), FaultShare::OneIn(3), FaultShare::All];

/// A part of a schedule that has its own random [`sequence`]. Changing a value changes the steps of every seed.
#[derive(Clone, Copy)]
pub(crate) enum Part {
    Mounts = 1,
    GroupPartition = 2,
    TermStack = 4,
    FenceEpisode = 5,
    HasGroupPartition = 6,
    HasTermStack = 7,
    HasEarlyDeviceFault = 8,
    DeviceIndex = 9,
    HasLateFenceFailure = 10,
    HasRenumbering = 11,
    ServiceCuts = 12,
}

/// Returns the entry of `table` for `seed`. Consecutive seeds cycle through the table.
pub(crate) fn entry_for_seed<T: Copy>(table: &[T], seed: u64) -> T {
    table[(seed % table.len() as u64) as usize]
}

/// The position of `seed` among [`SEEDS_PER_TABLE`] consecutive seeds.
pub(crate) fn table_index(seed: u64) -> usize {
    (seed.wrapping_sub(1) % SEEDS_PER_TABLE) as usize
}

pub(crate) fn schedule_length(detection_time: Duration) -> Duration {
    MIN_SCHEDULE_LENGTH.max(detection_time * SCHEDULE_LENGTH_FACTOR)
}

/// Returns the node that the last phase of a run kills permanently.
pub(crate) fn final_kill(seed: u64, nodes: u8) -> u8 {
    1 + Random(seed).below(nodes.into()) as u8
}

/// Returns the random sequence for one part of a schedule. Separate sequences keep the parts independent.
pub(crate) fn sequence(seed: u64, part: Part) -> Random {
    Random(seed ^ ((part as u64) << 56))
}

/// Whether the run has a workload and no basic faults.
pub(crate) fn omits_basic_faults(seed: u64, config: &StackConfig) -> bool {
    config.regions > 0 && entry_for_seed(&FAULT_SHARE_BY_SEED, seed) == FaultShare::None
}

/// Picks a short or a long duration, and scales it to between 80 and 129 %.
pub(super) fn draw_duration(random: &mut Random, detection_time: Duration) -> Duration {
    let mut durations = SHORT_DURATIONS_MS.map(Duration::from_millis).to_vec();
    durations.extend(DURATION_PERCENTS.map(|percent| detection_time * percent / 100));

    let duration = *random.pick(&durations);
    let percent = 80 + random.below(50) as u32;
    duration * percent / 100
}
