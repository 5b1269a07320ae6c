//! Decides whether a command uses the ptrace fallback.
//!
//! The sandbox is preferred to the mounted fallback, and that to the shadow. Each is chosen only after its needs
//! have been tried, so that giving a container more rights never selects a mode that fails.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};
use uo2cb_sys::error::{CommandError, ErrorKind};

use super::mount_probe::try_mount;
use super::policy::{Policy, policy};
use super::problem::Problem;
use crate::namespaces::probe::Needs;

/// How the traced command reaches the trees.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Fallback {
    /// The node mounts its trees through FUSE, and the tracer only rewrites paths.
    Mounted,
    /// The node keeps a shadow of its trees.
    Shadow,
}

/// The decision to use the fallback.
#[derive(Debug)]
pub struct Selection {
    /// The kind of fallback that this host needs.
    pub fallback: Fallback,
    /// Why the sandbox is not used, in a few words.
    cause: String,
}

impl Selection {
    /// Returns `None` if the command can have a sandbox. Fails if it can have neither that nor the fallback.
    pub fn for_run(needs: Needs) -> Result<Option<Self>, CommandError> {
        let policy = policy()?;
        let Some(problem) = Problem::find(&policy, needs) else { return Ok(None) };
        problem.check_fallback(&policy)?;
        Self::despite(&problem).map(Some)
    }

    /// Like [`for_run`](Self::for_run), for a lab on the host's network. A lab that can mount its trees is useful
    /// without any sandbox, so only a lack of FUSE is an error.
    pub fn for_lab() -> Result<Option<Self>, CommandError> {
        let policy = policy()?;
        if policy == Policy::Never {
            return Ok(None);
        }
        let Some(problem) = Problem::find(&policy, Needs::LAB) else { return Ok(None) };

        let selection = Self::despite(&problem)?;
        match problem.check_fallback(&policy) {
            Ok(()) => Ok(Some(selection)),
            Err(_) if selection.fallback == Fallback::Mounted => Ok(None),
            Err(error) => problem.excuse_for_lab(error).map(|()| None),
        }
    }

    /// Like [`for_lab`](Self::for_lab), for a lab with network namespaces. The fallback does not replace these, and is
    /// used in them only on a kernel that is too old for the sandbox, or under another seccomp listener. If the lab's
    /// commands can have neither, this only warns.
    pub fn for_lab_with_network() -> Result<Option<Self>, CommandError> {
        let Some((problem, error)) = Self::network_problem()? else { return Ok(None) };
        if problem.can_trace_in_network(&policy()?) {
            return Ok(Some(Self { fallback: Fallback::Mounted, cause: problem.cause }));
        }
        problem.excuse_for_lab(error).map(|()| None)
    }

    /// Fails unless a lab can have network namespaces, and commands in them.
    pub fn check_network_namespaces() -> Result<(), CommandError> {
        match Self::network_problem()? {
            Some((problem, error)) if !problem.can_trace_in_network(&policy()?) => Err(error),
            _ => Ok(()),
        }
    }

    fn despite(problem: &Problem) -> Result<Self, CommandError> {
        let fallback = match problem.has_fuse().then(try_mount) {
            Some(Ok(true)) => Fallback::Mounted,
            // The attempt has left a blocked thread, so the tracer could not fork.
            Some(Err(error)) if error.kind() == io::ErrorKind::Deadlock => {
                return Err(CommandError::new(format!("cannot use the ptrace fallback: {error}")));
            }
            _ => Fallback::Shadow,
        };
        Ok(Self { fallback, cause: problem.cause.clone() })
    }

    fn network_problem() -> Result<Option<(Problem, CommandError)>, CommandError> {
        let policy = policy()?;
        if policy == Policy::Never {
            return Ok(None);
        }
        let Some(problem) = Problem::find(&policy, Needs::LAB_WITH_NETWORK) else { return Ok(None) };

        let forced =
            if policy == Policy::Force { ", and the ptrace fallback has no network namespaces" } else { "" };
        let error = CommandError::new(format!(
            "{}{forced}; network faults also work in a lab with --vm, which needs QEMU",
            problem.description
        ));
        Ok(Some((problem, CommandError { kind: ErrorKind::Unsupported, ..error })))
    }

    /// Prints the line by which the fallback announces itself. The pytest plugin looks for
    /// "using the ptrace fallback" in it.
    pub fn announce(&self) {
        let _ = writeln!(
            io::stderr(),
            "uo2cb: {}; using the ptrace fallback, which does not isolate the host (uo2cb help platforms)",
            self.cause
        );
    }
}
