//! The settings that describe the sandbox of each run.

use std::ffi::OsString;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use uo2cb_control::CallFault;

/// The options of `uo2cb run` that the check must know.
pub struct SandboxConfig {
    /// The disks, in the order of [`RunDir::disk`](super::RunDir::disk).
    pub disks: Vec<Disk>,
    /// The user's cluster.conf, which may be a pipe.
    pub cluster_conf: Option<PathBuf>,
    /// The user's own call faults.
    pub call_faults: Vec<CallFault>,
    /// Whether the node logs each call.
    pub traces: bool,
    /// Whether sandboxes share no network, clock or log, so that they can run in parallel.
    pub is_independent: bool,
    /// Whether the runs use the ptrace fallback.
    pub is_fallback: bool,
}

/// A disk of `--device` or `--region`.
#[derive(Clone, Serialize, Deserialize)]
pub struct Disk {
    /// The user's file or block device.
    pub image: OsString,
    /// The disk's path in the sandbox's /dev, if it has one.
    pub device: Option<PathBuf>,
}
