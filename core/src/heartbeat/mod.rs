//! The generic heartbeat layer, and the heartbeat methods that register with it.
//!
//! A [`Method`] determines which nodes are alive and which are members of each region. The [`Layer`] tracks
//! the regions of all methods and the nodes that are up in each, so the rest of the stack does not depend on
//! the active method.

pub mod disk;
mod method_context;
mod method_registry;
mod method_trait;
mod region_membership;
#[cfg(test)]
mod tests;
mod user_method;

use alloc::boxed::Box;
use alloc::vec::Vec;

pub use self::disk::Disk;
pub use self::method_context::Context;
pub(crate) use self::method_registry::Heartbeat;
pub use self::method_trait::{AsAny, Method};
pub use self::region_membership::{Layer, Region};
pub use self::user_method::User;
pub use crate::messages::node_event::{Cause, Edge, Event, EventScope, NodeEdge, NodeName, RegionName};
pub use crate::standalone::kernel_mirror;

/// Longest name of a region, in bytes (`O2HB_MAX_REGION_NAME_LEN`).
pub const REGION_NAME_MAX: usize = 32;

/// The default heartbeat methods, in order of registration. The first one is active until another is
/// selected.
pub fn methods() -> Vec<Box<dyn Method>> {
    Vec::from([Box::new(Disk::default()) as Box<dyn Method>, Box::new(User)])
}

/// The methods of the mainline kernel 6.1: only `disk`.
pub fn mainline_methods() -> Vec<Box<dyn Method>> {
    Vec::from([Box::new(Disk::default()) as Box<dyn Method>])
}

#[doc(hidden)]
pub use crate::old_names::heartbeat::*;
