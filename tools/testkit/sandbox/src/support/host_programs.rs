//! Shared code for the sandbox's replacements of host programs.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use uo2cb_sys::error::CommandError;

pub(crate) const HOST_PROGRAMS: &str = "/run/world/host";

/// Returns a command that runs the host's program `name` instead of the sandbox's replacement.
pub(crate) fn host_program(name: &str) -> Result<Command, CommandError> {
    let path = PathBuf::from_iter([HOST_PROGRAMS, name]);
    if !path.exists() {
        return Err(CommandError::new(format!(
            "this request needs the host's {name}, which is not installed"
        )));
    }
    Ok(Command::new(path))
}

/// Runs a command from [`host_program`], and returns its exit status.
pub(crate) fn run_host_program(command: &mut Command) -> Result<u8, CommandError> {
    let status = command.status();
    let name = Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy();
    let status =
        status.map_err(|error| CommandError::new(format!("cannot run the host's {name}: {error}")))?;
    Ok(status.code().map_or(1, |code| code as u8))
}

/// Returns only on an error.
pub(crate) fn exec(command: &mut Command) -> Result<u8, CommandError> {
    let error = command.exec();
    Err(CommandError::at(Path::new(command.get_program()), error))
}

/// Writes to standard output, and returns the exit status 0. A closed pipe, as with `grep -q`, is not an error.
pub(crate) fn write_output(text: &str) -> Result<u8, CommandError> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(CommandError::new(format!("cannot write to standard output: {error}")))
        }
        _ => Ok(0),
    }
}
