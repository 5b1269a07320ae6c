//! The released names of items that have been renamed. Each module of this crate re-exports its group.

pub(crate) mod hang_detection {
    pub use crate::hang_detection::{
        AdaptiveTimeout as Patience, WaitTarget as Awaited, parallel_map as side_by_side,
        run_with_timeout as within,
    };
}

pub(crate) mod statx {
    pub use crate::statx::FileId as Ident;
}

pub(crate) mod exec_error {
    pub use crate::exec_error::ExecError as NotStarted;
}
