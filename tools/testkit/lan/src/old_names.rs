//! The released names of items that have been renamed. Each module of this crate re-exports its group.

pub(crate) mod root {
    pub use crate::{Impairment as Wire, RingPort as Cable, netns as space};
}
