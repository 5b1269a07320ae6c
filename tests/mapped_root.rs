//! Runs a test as mapped root in new user and mount namespaces, which an ordinary user can create.

use uo2cb_test_support::mapped_root;
use uo2cb_tests::{host_programs, skip};

/// Like [`mapped_root::run`], but skips `body` if FUSE does not work in the namespaces.
pub(crate) fn run_as_mapped_root(test: &str, body: impl FnOnce()) {
    mapped_root::run(test, &host_programs::uo2cb().unwrap(), || {
        match uo2cb_node::mountpoint::may_mount(false) {
            Ok(()) => body(),
            Err(why) => skip(&format!("FUSE in a user namespace: {why}")),
        }
    });
}
