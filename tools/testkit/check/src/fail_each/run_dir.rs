//! The files of one run.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use uo2cb_sys::error::CommandError;

/// The directory through which the check and one run communicate.
pub struct RunDir(PathBuf);

impl RunDir {
    /// Wraps the path of the directory.
    pub fn new(path: PathBuf) -> Self {
        Self(path)
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The run's copy of a disk.
    pub fn disk(&self, index: usize) -> PathBuf {
        self.0.join(format!("disk{index}"))
    }

    /// The copy of a cluster.conf that the user has given as a pipe.
    pub fn cluster_conf(&self) -> PathBuf {
        self.0.join("cluster.conf")
    }

    pub(super) fn write(&self, name: &str, value: &impl Serialize) -> Result<(), CommandError> {
        let path = self.0.join(name);
        let json = serde_json::to_vec(value).map_err(|error| CommandError::at(&path, error))?;
        fs::write(&path, json).map_err(|error| CommandError::at(&path, error))
    }

    pub(super) fn read<T: DeserializeOwned>(&self, name: &str) -> Result<T, CommandError> {
        let path = self.0.join(name);
        let json = fs::read(&path).map_err(|error| CommandError::at(&path, error))?;
        serde_json::from_slice(&json).map_err(|error| CommandError::at(&path, error))
    }
}
