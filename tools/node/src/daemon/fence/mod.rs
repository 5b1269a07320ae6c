//! Self-fencing: stops this node immediately, before other nodes declare it dead and take over its resources.
//!
//! [`exit`] runs the registered hooks and terminates the process. The hooks include the
//! [fence action](super::fence_action), which is prepared at node startup.

pub(super) mod exit;
pub(super) mod identity;
mod unmount_hook;

pub(crate) use exit::{
    FenceHook, arm_exit_deadline, block_if_fencing, fatal_signals, prepare, register, self_fence,
};
pub use exit::{STATUS, self_fence_with_volume_in_use};
pub(crate) use identity::{IdentityUpdater, Names, NodeIdentity};
pub(crate) use unmount_hook::MountGuard;
