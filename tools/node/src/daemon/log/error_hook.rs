//! Tells the program that a log is incomplete, which the log itself may be unable to say.

use std::fmt;

/// A function that gets the reason when a write to the log first fails. It runs on the log's writer thread.
pub struct LogErrorHook(pub Box<dyn FnOnce(&str) + Send>);

impl fmt::Debug for LogErrorHook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LogErrorHook")
    }
}
