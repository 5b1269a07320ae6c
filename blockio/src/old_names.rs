//! The released names of items that have been renamed. Each module of this crate re-exports its group.

pub(crate) mod root {
    pub use crate::{BufferSizes as Room, SelectedQueue as Best, select_queue as best};
}
