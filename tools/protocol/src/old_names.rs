//! The released names of items that have been renamed. Each module of this crate re-exports its group.

pub(crate) mod root {
    pub use crate::{
        CheckResult as Checked, CheckViolation as BrokenRule, LinkDelay as Late, LinkLoss as Lost,
        LinkSet as Cables, LogFields as Facts, MirroredRegion as Followed, ObservationGap as Blind,
        ParseTimeError as NoTime, QuorumDecision as Decided, Reproducer as Enough, StartResult as Started,
        Violation as Broken, WaitResult as Waited,
    };
}
