//! Finds out why a command can have no sandbox, and whether the fallback may replace it.

use uo2cb_node::{Error, mountpoint};
use uo2cb_sys::error::{CommandError, warn};

use super::policy::{FALLBACK_VAR, Policy};
use crate::namespaces::probe::{self, Denial, Needs};

const FORCED: &str = "UO2CB_FALLBACK is set to force";

/// The reason why a command gets no sandbox.
pub(super) struct Problem {
    /// A few words for the announcement of the fallback.
    pub(super) cause: String,
    /// The full text for an error, with the remedy.
    pub(super) description: String,
    /// The step of the sandbox that the host denies, if the host does have FUSE.
    denial: Option<Denial>,
}

impl Problem {
    pub(super) fn find(policy: &Policy, needs: Needs) -> Option<Self> {
        if *policy == Policy::Force {
            return Some(Self { cause: FORCED.into(), description: FORCED.into(), denial: None });
        }

        let description = match (mountpoint::open_fuse(), probe::try_sandbox(needs)) {
            // A lack of descriptors or memory is no reason to give up isolation. The sandbox reports it if it lasts.
            (Ok(_) | Err(Error::System(_)), Ok(())) => return None,
            (Ok(_) | Err(Error::System(_)), Err(denial)) => {
                return Some(Self {
                    cause: denial.cause(),
                    description: denial.explain(),
                    denial: Some(denial),
                });
            }
            // The device alone would not help, so do not suggest it separately.
            (Err(Error::NoFuse), Err(denial)) if denial.explain().contains(probe::CONTAINER_OPTIONS) => {
                format!("/dev/fuse does not exist, and uo2cb {}", denial.explain())
            }
            (Err(error), Err(denial)) => format!("{error}; uo2cb also {}", denial.explain()),
            (Err(error), Ok(())) => error.to_string(),
        };
        Some(Self { cause: "/dev/fuse is not available".into(), description, denial: None })
    }

    pub(super) fn has_fuse(&self) -> bool {
        self.denial.is_some()
    }

    /// Whether a lab can create its own namespaces and mounts, and only its commands are affected.
    fn spares_lab(&self) -> bool {
        self.denial.as_ref().is_some_and(|denial| !denial.is_early())
    }

    /// Fails if the fallback is not allowed, or does not work on this host.
    pub(super) fn check_fallback(&self, policy: &Policy) -> Result<(), CommandError> {
        if *policy == Policy::Never {
            return Err(CommandError::new(self.description.clone()));
        }
        let obstacle = match uo2cb_tracer::check_support() {
            Err(error) => error.to_string(),
            Ok(()) if *policy == Policy::Unasked => {
                format!(
                    "or set {FALLBACK_VAR}=allow to use the ptrace fallback, which does not isolate the host"
                )
            }
            Ok(()) => return Ok(()),
        };
        Err(CommandError::new(format!("{}; {obstacle}", self.description)))
    }

    pub(super) fn can_trace_in_network(&self, policy: &Policy) -> bool {
        self.denial.as_ref().is_some_and(Denial::is_missing_call)
            && self.spares_lab()
            && self.check_fallback(policy).is_ok()
    }

    /// Turns `error` into a warning if the lab still works with `lab run --no-sandbox`.
    pub(super) fn excuse_for_lab(&self, error: CommandError) -> Result<(), CommandError> {
        if !self.spares_lab() {
            return Err(error);
        }
        warn(&format!("`lab run` will need --no-sandbox: {}", error.message));
        Ok(())
    }
}
