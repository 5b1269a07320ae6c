//! The error of a call that a program makes on its own node.

use std::fmt;
use std::path::{Path, PathBuf};

use uo2cb_core::{Errno, Refusal};
use uo2cb_sys::escape::escape_path;

/// A call that the node has rejected, as the kernel would. `{:?}` gives the same text as `{}`.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{call} {}: {refusal}", escape_path(path))]
pub struct CallError {
    call: &'static str,
    path: PathBuf,
    #[source]
    refusal: Refusal,
}

impl CallError {
    /// Returns the conversion for `map_err`.
    pub(crate) fn of(call: &'static str, path: &Path) -> impl FnOnce(Refusal) -> Self {
        move |refusal| Self { call, path: path.to_owned(), refusal }
    }

    /// The path that the call was given, or the region's name for [`Node::hold`](crate::Node::hold).
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Why the call was rejected.
    pub fn refusal(&self) -> Refusal {
        self.refusal
    }

    /// The errno that the kernel returns for this call.
    pub fn errno(&self) -> Errno {
        self.refusal.errno()
    }
}

impl fmt::Debug for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
