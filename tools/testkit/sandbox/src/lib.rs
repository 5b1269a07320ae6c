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
//!     ├ disk server   one for each disk of `--device`
//!     ├ daemon   `uo2cb mount`, in its own session; absent if the sandbox uses a running daemon
//!     └ command  in the parent's process group if that is a terminal's foreground group, or else in init's
//! ```
//!
//! Startup has four steps:
//!
//! 1. `namespaces`: the parent creates the PID namespace and forks init. An ordinary user first needs a user
//!    namespace.
//! 2. `rootfs`: init builds a new root directory from the host's root and the emulated parts, and calls
//!    pivot_root(2). Changes to the system stay inside the sandbox.
//! 3. `processes::daemon`: init starts the daemon, which mounts its trees at the kernel's paths.
//! 4. `processes::user_command`: init starts the command, and waits until the command or the daemon exits.
//!
//! A sandbox leaves nothing behind, however its processes are killed. Its mounts, processes, semaphores and
//! private files disappear when init exits, and init is killed when the parent exits. Loop devices are
//! detached when their last descriptor is closed. Init never accesses the trees. If it did, its exit would
//! have to wait for the daemon, which may be paused.
//!
//! A lab node has one sandbox for each boot, which has no command of its own ([`Sandbox::hold_on_lab_node`]). Each
//! [`NodeCommand`] enters it. The file system with its root directory and its private system directories belongs to the
//! lab, and outlasts the sandbox.
//!
//! On a host without namespaces or FUSE, [`Sandbox::run_traced`] uses the ptrace [`fallback`] instead.
//!
//! Each module is one job, and imports only from the rows below it:
//!
//! | Modules | Job |
//! |---|---|
//! | `fallback` | Runs a command under ptrace instead |
//! | `processes` | The parent, init, the daemon and the command |
//! | `reset` | `uo2cb reset` |
//! | `rootfs` | The root directory, with /dev, /etc, /proc, /sys and the replaced programs |
//! | `leases` | What a command on a lab node adds only for as long as it runs |
//! | `namespaces` | Creates the namespaces, and finds out whether the host allows that |
//! | `syscall_filter` | statfs(2), and the system calls that could change the host |
//! | `disks`, `dlm`, `kernel_modules`, `services` | `--device` and loop devices, /dlm, `modprobe`, and `systemctl` |
//! | `config`, `file_server` | What callers ask for, and the process that serves the sandbox's own FUSE file systems |
//! | `paths`, `support` | Well-known paths, and building blocks |
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod config;
mod disks;
mod dlm;
pub mod fallback;
mod file_server;
mod kernel_modules;
mod leases;
pub mod namespaces;
mod paths;
mod processes;
pub mod reset;
mod rootfs;
mod services;
mod support;
pub mod syscall_filter;

pub use config::boot_id::{BootIdentity, machine_id};
pub use config::device::Device;
pub use config::log::Log;
pub use config::{ClusterFiles, Environment, Net, Sandbox, TreeSource, etc_hosts, o2cb_defaults};
pub use dlm::{events as node_events, table as lock_table};
pub use namespaces::probe::Needs;
pub use paths::{CLUSTER_CONF, reset_pipe};
pub use processes::daemon::UNUSED_FAULT_STATUS;
pub use processes::node_command::NodeCommand;
pub use processes::user_command::{command_line, not_started};
pub use rootfs::etc_overlay::{HOSTNAME, HOSTS, MACHINE_ID};
pub use rootfs::replacement_programs::run_helper;
pub use rootfs::shared_paths;
