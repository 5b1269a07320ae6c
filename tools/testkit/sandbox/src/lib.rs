//! The sandbox of `uo2cb run` and `uo2cb lab run`: private Linux namespaces in which a node's trees appear at
//! the kernel's paths, so that unmodified programs such as ocfs2-tools can use the node.
//!
//! This crate is internal to uo2cb and unstable: any release may change it. Programs use the `uo2cb` crate.
//!
//! This crate sits above the node and the FUSE file systems, and below the lab and the command line. Callers
//! describe a sandbox with [`Sandbox`], choose the source of its trees with [`TreeSource`] and its network
//! with [`Net`], and then call [`Sandbox::run`].
//!
//! A sandbox consists of these processes:
//!
//! ```text
//! caller, as a shell
//! └ parent   this process; stays outside the namespaces, in the caller's process group; forwards signals,
//!   │        restores the terminal, and exits with the command's status
//!   └ init   PID 1 of a new PID namespace; creates the other namespaces; serves statfs(2) and /dev/log
//!     ├ file server   serves /sys, /proc/sys, /dlm and the lists in /proc, which it cannot see itself
//!     ├ daemon   `uo2cb mount`, in its own session; absent if the sandbox uses a running daemon
//!     └ command  in the parent's process group if that is a terminal's foreground group, or else in init's
//! ```
//!
//! Startup has four steps:
//!
//! 1. `namespaces`: the parent creates the PID namespace and forks init. An ordinary user first needs a user
//!    namespace.
//! 2. `rootfs`: init builds a new root directory from the host's root and the emulated parts, and calls
//!    pivot_root(2). Changes to the system stay inside the sandbox; see `isolation`.
//! 3. `daemon_process`: init starts the daemon, which mounts its trees at the kernel's paths.
//! 4. `user_command`: init starts the command, and waits until the command or the daemon exits.
//!
//! A sandbox leaves nothing behind, however its processes are killed. Its mounts, processes, semaphores and
//! private files disappear when init exits, and init is killed when the parent exits. Loop devices are
//! detached when their last descriptor is closed. Init never accesses the trees. If it did, its exit would
//! have to wait for the daemon, which may be paused.
//!
//! On a host without namespaces or FUSE, [`Sandbox::run_traced`] uses the ptrace [`fallback`] instead.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod boot_id;
mod config;
mod configfs_passthrough;
mod daemon_process;
mod disk_images;
mod dlm_locks;
mod dlm_pins;
pub mod etc_hosts;
mod etc_overlay;
pub mod fallback;
mod file_disks;
mod file_server;
mod fuse;
mod host_identity;
mod init;
pub mod isolation;
mod job_control;
mod kernel_modules;
mod launch;
mod modprobe_replacement;
mod module_files;
mod mount_helpers;
pub mod namespaces;
mod network;
pub mod o2cb_defaults;
mod parent_link;
mod parent_process;
mod partition_devices;
mod paths;
mod pid_offset;
mod probe;
mod proc_and_sys;
mod proc_files;
mod replacement_programs;
mod replacement_support;
pub mod reset;
mod rootfs;
mod services;
pub mod statfs;
mod syslog;
mod user_command;

pub use boot_id::{BootIdentity, machine_id};
pub use config::{ClusterFiles, Environment, Net, Sandbox, TreeSource};
pub use daemon_process::UNUSED_FAULT_STATUS;
pub use disk_images::Device;
pub use etc_overlay::{HOSTNAME, HOSTS, MACHINE_ID};
pub use paths::CLUSTER_CONF;
pub use probe::Needs;
pub use replacement_programs::run_helper;
pub use syslog::Log;
pub use user_command::{command_line, not_started};
