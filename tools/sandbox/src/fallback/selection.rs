//! Decides whether a command uses the ptrace fallback.

use std::io::{self, Write};

use rustix::io::Errno;
use rustix::mount::{MountPropagationFlags, mount_change};
use rustix::process::geteuid;
use rustix::thread::UnshareFlags;
use serde::{Deserialize, Serialize};
use uo2cb_node::{Error, mountpoint};
use uo2cb_sys::error::CommandError;

use crate::isolation::run_in_child;
use crate::namespaces;

/// The environment variable that allows, forces or forbids the fallback.
pub const FALLBACK_VAR: &str = "UO2CB_FALLBACK";
const FORCED: &str = "UO2CB_FALLBACK is set to force";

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
    cause: &'static str,
}

#[derive(PartialEq, Eq)]
enum Policy {
    /// Root has not asked for the fallback. The sandbox promises a private /etc, so root must not lose it unawares.
    Unasked,
    Allow,
    Force,
    Never,
}

fn policy() -> Result<Policy, CommandError> {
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

impl Selection {
    /// Returns `None` if the command can have a sandbox. Fails if it can have neither that nor the fallback.
    pub fn for_run() -> Result<Option<Self>, CommandError> {
        Self::select(false)
    }

    /// Like [`for_run`](Self::for_run), for a lab on the host's network. A lab that can mount its trees is useful
    /// without any sandbox, so only a lack of FUSE is an error.
    pub fn for_lab() -> Result<Option<Self>, CommandError> {
        Self::select(true)
    }

    /// Fails if a lab cannot have network namespaces, for which the fallback has no replacement.
    pub fn check_network_namespaces() -> Result<(), CommandError> {
        let problem = match policy()? {
            Policy::Never => return Ok(()),
            Policy::Force => format!("{FORCED}, and the ptrace fallback has no network namespaces"),
            Policy::Allow | Policy::Unasked => match Self::missing_facility() {
                None => return Ok(()),
                Some((_, problem)) => problem,
            },
        };
        Err(CommandError::new(format!(
            "{problem}; network faults also work in a lab with --vm, which needs QEMU"
        )))
    }

    fn select(needs_only_mounts: bool) -> Result<Option<Self>, CommandError> {
        let policy = policy()?;
        let (selection, problem) = match policy {
            Policy::Never => return Ok(None),
            Policy::Force => (Self { fallback: Fallback::Shadow, cause: FORCED }, FORCED.into()),
            Policy::Allow | Policy::Unasked => match Self::missing_facility() {
                None => return Ok(None),
                Some(missing) => missing,
            },
        };

        let obstacle = match uo2cb_tracer::check_support() {
            Err(error) => error.to_string(),
            Ok(()) if policy == Policy::Unasked => {
                format!(
                    "or set {FALLBACK_VAR}=allow to use the ptrace fallback, which does not isolate the host"
                )
            }
            Ok(()) => return Ok(Some(selection)),
        };
        if needs_only_mounts && selection.fallback == Fallback::Mounted {
            return Ok(None);
        }
        Err(CommandError::new(format!("{problem}; {obstacle}")))
    }

    /// Also returns a description of the problem with its remedy.
    fn missing_facility() -> Option<(Self, String)> {
        let mounting = mountpoint::may_mount(false);
        if let Err(error @ (Error::NoFuse | Error::FuseDenied(_))) = &mounting {
            return Some((
                Self { fallback: Fallback::Shadow, cause: "/dev/fuse is not available" },
                error.to_string(),
            ));
        }

        let errno = probe_namespaces().err()?;
        let can_mount = mounting.is_ok() && mountpoint::may_unmount() && !mountpoint::has_mount_right();
        let fallback = if can_mount { Fallback::Mounted } else { Fallback::Shadow };
        Some((
            Self { fallback, cause: "namespaces are not available" },
            namespaces::explain_error(&errno.into()),
        ))
    }

    /// Prints the line by which the fallback announces itself.
    pub fn announce(&self) {
        let _ = writeln!(
            io::stderr(),
            "uo2cb: {}; using the ptrace fallback, which does not isolate the host (uo2cb help without-privileges)",
            self.cause
        );
    }
}

/// Tries in a child to create a mount namespace and to change it. Under Ubuntu's AppArmor policy, only the change
/// fails. Errors that do not mean a refusal are left for the sandbox to report.
fn probe_namespaces() -> Result<(), Errno> {
    let probe = || {
        namespaces::unshare(UnshareFlags::NEWNS)
            .or_else(|_| namespaces::unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNS))?;
        match mount_change(c"/", MountPropagationFlags::DOWNSTREAM) {
            Err(errno @ (Errno::PERM | Errno::ACCESS)) => Err(errno),
            _ => Ok(()),
        }
    };

    // SAFETY: the closure only makes system calls.
    match unsafe { run_in_child::run(probe) } {
        Err(Errno::AGAIN | Errno::NOMEM | Errno::INTR) => Ok(()),
        other => other,
    }
}
