//! Self-fencing: stops this node immediately, before other nodes declare it dead and take over its resources.
//!
//! [`exit`] runs the registered hooks and terminates the process. The hooks include the
//! [`FenceAction`], which is prepared at node startup.

mod action;
mod exec_action;
mod exit;
mod identity;
mod reboot_action;
mod record_writer;
mod unmount_hook;
mod watchdog;

pub use action::FenceAction;
pub(crate) use action::PreparedAction;
pub use exit::STATUS;
pub(crate) use exit::{
    FenceHook, arm_exit_deadline, block_if_fencing, fatal_signals, prepare, register, self_fence,
    self_fence_with_volume_in_use,
};
pub(crate) use identity::{IdentityUpdater, Names, NodeIdentity};
pub(crate) use record_writer::RecordWriter;
pub(crate) use unmount_hook::MountGuard;
pub(crate) use watchdog::StopKind;
