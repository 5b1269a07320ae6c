//! Opens the log file of a node.

use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;

use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

/// The log path that selects standard error. `uo2cb run` passes it to its daemon.
pub const STDERR: &str = "/dev/stderr";

/// Opens `path` for appending, or duplicates standard error if `path` is [`STDERR`].
pub fn open_log(path: &Path) -> Result<File, CommandError> {
    let opened = if path == Path::new(STDERR) {
        // Duplicate the descriptor. Reopening it would create a separate file offset and overwrite the output
        // of other writers.
        rustix::stdio::stderr().as_fd().try_clone_to_owned().map(File::from)
    } else {
        uo2cb_sys::log_file::open(path)
    };
    opened.map_err(|error| CommandError::new(format!("cannot open log file {}: {error}", escape_path(path))))
}
