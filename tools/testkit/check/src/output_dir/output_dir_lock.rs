//! Exclusive use of the output directory.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use uo2cb_sys::error::CommandError;

use super::owned_files;

/// How long to wait for the lock. A check that was just killed needs a moment to release it.
const LOCK_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An flock(2) on the output directory itself. There is no lock file, so a killed check leaves no stale lock.
pub(crate) struct OutputLock {
    path: PathBuf,
    created: bool,
    _directory: File,
}

impl OutputLock {
    pub(crate) fn acquire(path: &Path) -> Result<Self, CommandError> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            let is_last_attempt = Instant::now() >= deadline;
            if let Some(lock) = Self::try_acquire(path).map_err(|error| CommandError::at(path, error))? {
                return Ok(lock);
            } else if is_last_attempt {
                let why = "in use by another check; wait for it, or choose another directory with --output";
                return Err(CommandError::at(path, why));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn try_acquire(path: &Path) -> io::Result<Option<Self>> {
        let created = !path.exists();
        fs::create_dir_all(path)?;

        // The directory may disappear between any two of the following calls, because a check removes an
        // empty output directory when it releases the lock.
        let directory = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => return Ok(None),
            locked => locked?,
        }

        let locked = directory.metadata()?;
        let is_current =
            fs::metadata(path).is_ok_and(|now| (now.dev(), now.ino()) == (locked.dev(), locked.ino()));
        if !is_current {
            return Ok(None);
        }
        Ok(Some(Self { path: path.into(), created, _directory: directory }))
    }
}

impl Drop for OutputLock {
    fn drop(&mut self) {
        for entry in fs::read_dir(&self.path).into_iter().flatten().flatten() {
            owned_files::seal(&entry.path());
        }
        if self.created {
            // Removes the directory only if it is empty.
            let _ = fs::remove_dir(&self.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_exclusive_under_any_name_of_the_directory() {
        let parent = tempfile::tempdir().unwrap();
        let [output, alias] = ["check", "alias"].map(|name| parent.path().join(name));

        let lock = OutputLock::acquire(&output).unwrap();
        std::os::unix::fs::symlink(&output, &alias).unwrap();
        assert!(OutputLock::try_acquire(&alias).unwrap().is_none(), "the directory was locked twice");
        assert!(output.exists(), "the failed attempt removed the directory");

        drop(lock);
        assert!(!output.exists(), "the check created the directory, and it is empty");

        fs::create_dir(&output).unwrap();
        drop(OutputLock::acquire(&output).unwrap());
        assert!(output.exists(), "the user created the directory");
    }
}
