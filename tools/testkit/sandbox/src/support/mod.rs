//! Building blocks that several parts of the sandbox use. They know nothing of those parts.

pub(crate) mod background;
pub(crate) mod block_devices;
pub(crate) mod copy;
pub(crate) mod errors;
pub(crate) mod host_programs;
pub(crate) mod locked_mounts;
pub(crate) mod mount_helpers;
pub(crate) mod run_in_child;
pub(crate) mod seccomp_notify;
pub(crate) mod unshare;
