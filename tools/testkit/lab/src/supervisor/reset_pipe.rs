//! Reads the [pipe](uo2cb_sys::reset) through which a node's programs reset their node.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::PathBuf;

use rustix::fs::{CWD, Mode, mkfifoat};
use uo2cb_process::spawn;
use uo2cb_sys::reset::is_reset_command;

/// The pipe of one boot.
pub(super) struct ResetPipe {
    path: PathBuf,
    /// The reader runs until this is closed.
    _writer: File,
}

impl ResetPipe {
    pub(super) fn create(path: PathBuf, on_reset: impl FnOnce() + Send + 'static) -> io::Result<Self> {
        // An earlier attempt may have failed halfway.
        let _ = fs::remove_file(&path);
        mkfifoat(CWD, &path, Mode::RUSR | Mode::WUSR)?;
        let writer = File::options().read(true).write(true).open(&path)?;
        let mut reader = File::open(&path)?;

        let watch = move || {
            let mut buffer = [0; libc::PIPE_BUF];
            while let Ok(length @ 1..) = reader.read(&mut buffer) {
                if buffer[..length].split(|byte| *byte == b'\n').any(is_reset_command) {
                    return on_reset();
                }
            }
        };
        spawn("reset", watch).map_err(|error| io::Error::other(error.message))?;
        Ok(Self { path, _writer: writer })
    }
}

impl Drop for ResetPipe {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}
