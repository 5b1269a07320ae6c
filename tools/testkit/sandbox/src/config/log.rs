//! Where the sandbox's node writes its log.

use std::path::{Path, PathBuf};

use uo2cb_process::log_file::STDERR;

use crate::paths::RUNTIME_DIR;

/// The log of the sandbox's node.
#[derive(Debug)]
pub struct Log {
    /// The path of the log file.
    pub path: PathBuf,
    /// Whether the file outlives the sandbox.
    pub persistent: bool,
    /// Whether lines are JSON objects instead of text.
    pub json: bool,
}

impl Log {
    /// A log at `path`. If `path` is `None`, the log is temporary and is discarded with the sandbox.
    pub fn new(path: Option<PathBuf>, json: bool) -> Self {
        let path = path.map(|path| std::path::absolute(&path).unwrap_or(path));
        let persistent = path.is_some();
        Self { path: path.unwrap_or_else(|| Path::new(RUNTIME_DIR).join("node.log")), persistent, json }
    }

    /// A log that goes to standard error.
    pub fn stderr(json: bool) -> Self {
        Self { path: STDERR.into(), persistent: false, json }
    }
}
