//! What the user allows, by the variable `UO2CB_FALLBACK`.

use rustix::process::geteuid;
use uo2cb_sys::error::CommandError;

/// The environment variable that allows, forces or forbids the fallback.
pub const FALLBACK_VAR: &str = "UO2CB_FALLBACK";

#[derive(PartialEq, Eq)]
pub(super) enum Policy {
    /// Root has not asked for the fallback. The sandbox promises a private /etc, so root must not lose it unawares.
    Unasked,
    Allow,
    Force,
    Never,
}

pub(super) fn policy() -> Result<Policy, CommandError> {
    let value = std::env::var_os(FALLBACK_VAR).unwrap_or_default();
    match value.to_str() {
        Some("") if geteuid().is_root() => Ok(Policy::Unasked),
        Some("" | "allow") => Ok(Policy::Allow),
        Some("force") => Ok(Policy::Force),
        Some("never") => Ok(Policy::Never),
        _ => Err(CommandError::usage(format!(
            "invalid value of {FALLBACK_VAR}: expected allow, force or never"
        ))),
    }
}
