//! Isolates the sandbox from the host. A command can change the user's data on the host. All other changes
//! stay inside the sandbox or are refused. Command-line options can share more with the host.
//!
//! The isolation protects against accidents and is not a security boundary. `docs/reference/sandbox.md` lists
//! what is isolated and what is shared. /proc and /sys are isolated in `proc_and_sys.rs`, and /etc in
//! `etc_overlay.rs`.
//!
//! Without user namespaces, or in a chroot, proc and sysfs mounts can be remounted writable. In a chroot whose root is
//! not a mount point, no file system can be remounted or frozen.

mod calling_thread;
pub(super) mod capabilities;
pub(super) mod dev;
pub(super) mod host_mount_table;
pub(super) mod locked_mounts;
mod loop_devices;
pub(super) mod loop_images;
mod mount_syscall_filter;
pub(super) mod run_in_child;
pub(super) mod session_socket_masking;
pub mod shared_paths;
pub mod shm;
pub(super) mod syscall_errno;
pub(super) mod syscall_filter;
pub(super) mod system_dir_overlay;
mod terminals;
