//! Failpoints: named locations in the code that tests can make panic.

use std::sync::OnceLock;

static ENABLED: OnceLock<String> = OnceLock::new();

/// Makes the named failpoint panic when it is reached. To find the valid names, search for calls to `hit`.
pub fn panic_at(name: &str) {
    let _ = ENABLED.set(name.to_owned());
}

#[inline]
pub(crate) fn hit(name: &str) {
    if let Some(enabled) = ENABLED.get() {
        assert!(enabled != name, "on purpose");
    }
}
