//! The released names of items that have been renamed. Each module of this crate re-exports its group.

pub(crate) mod root {
    pub use crate::{
        Exit as End, KillScope as Stay, Snapshot as Frozen, VmConfig as Plan, run_if_guest_init as be_init,
    };
}
