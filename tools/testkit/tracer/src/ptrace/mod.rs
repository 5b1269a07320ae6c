//! The tracer. A stop passes through these modules:
//!
//! - `event_loop` waits for stops and for the node's replies, and changes the registers through `tracee`.
//! - `syscall_table` says what the arguments of a call mean. `filter` is generated from it.
//! - `intercept` decides what happens to the call. It finds the call's file with `lookup` and `path_map`, and leaves
//!   the calls on a shadow to `shadow_calls`, and those on a disk to `disk_calls` and `disk_locks`. `listings`
//!   adds the disks to the host's directories, and `mount_table` generates /proc/mounts and its relatives.
//! - `signals` hides the effects that tracing has on signals.
//! - `cpu` has the little that depends on the CPU.

mod action;
mod cpu;
mod disk_calls;
mod disk_locks;
mod event_loop;
mod filter;
mod intercept;
mod listings;
mod lookup;
mod mount_table;
mod path_map;
mod shadow_calls;
mod signals;
mod spawn;
mod syscall_table;
mod tracee;

pub use event_loop::Tracer;
pub use spawn::check_support;
