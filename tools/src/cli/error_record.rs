//! Prints the error of a command as JSON, if the program that started the command has asked for that.

use std::env;
use std::io::{Write, stderr};

use uo2cb_protocol::error_record::{ErrorRecord, REQUEST_VAR};
use uo2cb_sys::error::{CommandError, ErrorKind};
use uo2cb_sys::process_tree::check_single_threaded;

/// Returns whether a record was requested. Removes the request from the environment, because it does not apply
/// to the commands that this process starts. Call this before any thread is started.
pub(super) fn take_request() -> bool {
    if env::var_os(REQUEST_VAR).is_none() {
        return false;
    }
    if check_single_threaded().is_ok() {
        // SAFETY: the process has only one thread, so nothing reads the environment concurrently.
        unsafe { env::remove_var(REQUEST_VAR) };
    }
    true
}

pub(super) fn print(error: &CommandError) {
    let record = ErrorRecord {
        message: error.printable_message(),
        timed_out: error.kind == ErrorKind::Timeout,
        unsupported: error.kind == ErrorKind::Unsupported,
    };
    // Ignore a closed standard error, because the exit status still signals a failure.
    let _ = stderr().write_all(record.into_line().as_bytes());
}
