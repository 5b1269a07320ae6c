//! The released names of items that have been renamed. Each module of this crate re-exports its group.

pub(crate) mod root {
    pub use crate::{generated_file as text, resolve as caller, sysctl_overlay as apart};
    pub use uo2cb_sys::{
        hang_detection as patience, mountinfo as mounts, procfs, statx as look, which as programs,
    };
}

pub(crate) mod sysctl_overlay {
    pub use crate::sysctl_overlay::SysctlOverlay as Apart;
}
