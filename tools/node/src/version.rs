//! The version and git commit of this build.

/// The git commit, with a `-dirty` suffix if there were uncommitted changes. `None` if it is unknown.
pub(crate) fn commit() -> Option<&'static str> {
    Some(env!("UO2CB_COMMIT")).filter(|commit| !commit.is_empty())
}

/// The version of this library and, if known, the commit that it was built from, such as `0.1.0
/// (5d8568747b62)`.
pub fn version() -> String {
    let version = env!("CARGO_PKG_VERSION");
    commit().map_or_else(|| version.into(), |commit| format!("{version} ({commit})"))
}
