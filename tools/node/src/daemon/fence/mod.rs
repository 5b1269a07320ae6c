//! Self-fencing: stops this node immediately, before other nodes declare it dead and take over its resources.
//!
//! [`fence_exit`](super::fence_exit) runs the registered hooks and terminates the process. The hooks include the
//! [`FenceAction`], which is prepared at node startup.

mod action;
mod exec_action;
mod reboot_action;
mod unmount_hook;
mod watchdog;

pub use action::FenceAction;
pub(crate) use action::PreparedAction;
pub(crate) use unmount_hook::MountGuard;
pub(crate) use watchdog::StopKind;
