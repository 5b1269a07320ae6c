//! The numbers by which `--only-faults` selects the steps of a generated schedule. Users have recorded them, so they
//! never change. A number only identifies a step, and says nothing about what the step does.

pub(super) const FIRST_BASIC_FAULT: usize = 1;
pub(super) const GROUP_PARTITION: usize = 61;
pub(super) const RELEASED_FENCE_EPISODE: FenceNumbers = FenceNumbers { cause: 62, device: 63 };
pub(super) const TERM_STACK: usize = 64;
pub(super) const LOSS_DURING_LAST_CHANGE: usize = 65;
pub(super) const PAUSE_DURING_JOIN: usize = 66;
pub(super) const KILL_DURING_JOIN: usize = 67;
pub(super) const RENUMBER: usize = 68;
pub(super) const FENCE_EPISODE: FenceNumbers = FenceNumbers { cause: 69, device: 70 };
pub(super) const FIRST_CRASH: usize = 71;
pub(super) const FIRST_DELAY: usize = 81;
/// The reboots of a [join race](super::join_race). Only their variants exist.
pub(super) const FIRST_REBOOT: usize = 91;
pub(super) const FIRST_MOUNT: usize = 101;
pub(super) const FIRST_TRIAL: usize = 1001;
/// The trials from this number on [wait for states](super::trial_timing).
pub(super) const FIRST_TIMED_TRIAL: usize = 2001;
pub(super) const FREEZE_TRIAL: usize = 3001;
pub(super) const NUMBERS_PER_TRIAL: usize = 10;

/// The numbers of the two steps of a [fence episode](super::episodes::fence_episode).
#[derive(Clone, Copy)]
pub(super) struct FenceNumbers {
    /// The fault that gives the stack a reason to fence.
    pub(super) cause: usize,
    /// The fault of the fence device.
    pub(super) device: usize,
}

/// The number of the [variant](super::variants) of a step for one node.
pub(super) fn of_variant(original: usize, node: u8) -> usize {
    original + 10_000 * usize::from(node)
}
