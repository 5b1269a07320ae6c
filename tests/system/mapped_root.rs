//! Runs a test as mapped root in new user and mount namespaces, which an ordinary user can create.

use uo2cb_test_support::{Need, mapped_root};
use uo2cb_tests::host_programs;

/// Like [`mapped_root::run`], for a test that needs FUSE in the namespaces.
pub(crate) fn run_as_mapped_root(test: &str, body: impl FnOnce()) {
    mapped_root::run(test, &host_programs::uo2cb().unwrap(), || {
        Need::Fuse.require();
        body();
    });
}
