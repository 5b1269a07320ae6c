//! The file systems that only the sandbox of `uo2cb run` mounts. A node uses none of them.

pub(crate) mod dlmfs;
pub(crate) mod generated_file;
pub(crate) mod sysctl_overlay;
