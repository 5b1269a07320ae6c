//! The file systems that only the sandbox of `uo2cb run` mounts. A node uses none of them.

pub mod dlmfs;
pub mod generated_file;
pub mod sysctl_overlay;
