//! Records the call that caused a [`Refusal`], for use in error messages. A `Refusal` has no field for a
//! path, and `?` converts it to an [`Error`](crate::Error) without any context. Each thread therefore keeps
//! its last failed call for each kind of `Refusal` here.

use std::cell::RefCell;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use uo2cb_core::{Refusal, escape_bytes};

struct FailedCall {
    refusal: Refusal,
    text: String,
}

thread_local! {
    /// The last failed call for each distinct `Refusal`. The list stays short, because few distinct errors
    /// occur.
    static LAST_FAILURES: RefCell<Vec<FailedCall>> = const { RefCell::new(Vec::new()) };
}

/// Remembers the call if it has failed, so that `describe` can name it. Returns `result` unchanged.
pub(crate) fn record<T>(call: &str, path: &Path, result: Result<T, Refusal>) -> Result<T, Refusal> {
    if let Err(refusal) = &result {
        let text = format!("{call} {}", escape_bytes(path.as_os_str().as_bytes()));
        LAST_FAILURES.with_borrow_mut(|last| match last.iter_mut().find(|call| call.refusal == *refusal) {
            Some(call) => call.text = text,
            None => last.push(FailedCall { refusal: *refusal, text }),
        });
    }
    result
}

/// Formats the error together with this thread's last call that failed in the same way. The message must not
/// present that call as the cause, because the error may come from an earlier call or from another thread.
pub(crate) fn describe(refusal: Refusal, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    LAST_FAILURES.with_borrow(|last| match last.iter().find(|call| call.refusal == refusal) {
        Some(FailedCall { text, .. }) => write!(f, "{refusal}; last operation with this error: {text}"),
        None => write!(f, "{refusal}"),
    })
}
