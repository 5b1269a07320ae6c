//! Decides whether a command uses the ptrace fallback.
//!
//! The sandbox is preferred to the mounted fallback, and that to the shadow. Each is chosen only after its needs
//! have been tried, so that giving a container more rights never selects a mode that fails.

use std::io::{self, Write};
use std::path::Path;

use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use uo2cb_node::{Error, mountpoint};
use uo2cb_sys::error::{CommandError, ErrorKind, warn};

use super::PrivateDir;
use crate::probe::{self, Needs};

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
    cause: String,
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
    pub fn for_run(needs: Needs) -> Result<Option<Self>, CommandError> {
        let policy = policy()?;
        let Some(problem) = Problem::find(&policy, needs) else { return Ok(None) };
        problem.check_fallback(&policy)?;
        problem.select().map(Some)
    }

    /// Like [`for_run`](Self::for_run), for a lab on the host's network. A lab that can mount its trees is useful
    /// without any sandbox, so only a lack of FUSE is an error.
    pub fn for_lab() -> Result<Option<Self>, CommandError> {
        let policy = policy()?;
        if policy == Policy::Never {
            return Ok(None);
        }
        let Some(problem) = Problem::find(&policy, Needs::LAB) else { return Ok(None) };

        let selection = problem.select()?;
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

/// The reason why a command gets no sandbox.
struct Problem {
    /// A few words for the announcement of the fallback.
    cause: String,
    /// The full text for an error, with the remedy.
    description: String,
    has_fuse: bool,
    /// Whether a lab can create its own namespaces and mounts, and only its commands are affected.
    spares_lab: bool,
    is_old_kernel: bool,
}

impl Problem {
    fn find(policy: &Policy, needs: Needs) -> Option<Self> {
        if *policy == Policy::Force {
            return Some(Self {
                cause: FORCED.into(),
                description: FORCED.into(),
                has_fuse: false,
                spares_lab: false,
                is_old_kernel: false,
            });
        }

        let description = match (mountpoint::open_fuse(), probe::try_sandbox(needs)) {
            // A lack of descriptors or memory is no reason to give up isolation. The sandbox reports it if it lasts.
            (Ok(_) | Err(Error::System(_)), Ok(())) => return None,
            (Ok(_) | Err(Error::System(_)), Err(denial)) => {
                return Some(Self {
                    cause: denial.cause(),
                    description: denial.explain(),
                    has_fuse: true,
                    spares_lab: !denial.is_early(),
                    is_old_kernel: denial.is_missing_call(),
                });
            }
            // The device alone would not help, so do not suggest it separately.
            (Err(Error::NoFuse), Err(denial)) if denial.explain().contains(probe::CONTAINER_OPTIONS) => {
                format!("/dev/fuse does not exist, and uo2cb {}", denial.explain())
            }
            (Err(error), Err(denial)) => format!("{error}; uo2cb also {}", denial.explain()),
            (Err(error), Ok(())) => error.to_string(),
        };
        Some(Self {
            cause: "/dev/fuse is not available".into(),
            description,
            has_fuse: false,
            spares_lab: false,
            is_old_kernel: false,
        })
    }

    /// Fails if the fallback is not allowed, or does not work on this host.
    fn check_fallback(&self, policy: &Policy) -> Result<(), CommandError> {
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

    fn can_trace_in_network(&self, policy: &Policy) -> bool {
        self.is_old_kernel && self.spares_lab && self.check_fallback(policy).is_ok()
    }

    /// Turns `error` into a warning if the lab still works with `lab run --no-sandbox`.
    fn excuse_for_lab(&self, error: CommandError) -> Result<(), CommandError> {
        if !self.spares_lab {
            return Err(error);
        }
        warn(&format!("`lab run` will need --no-sandbox: {}", error.message));
        Ok(())
    }

    fn select(&self) -> Result<Selection, CommandError> {
        let fallback = match self.has_fuse.then(try_mount) {
            Some(Ok(true)) => Fallback::Mounted,
            // The attempt has left a blocked thread, so the tracer could not fork.
            Some(Err(error)) if error.kind() == io::ErrorKind::Deadlock => {
                return Err(CommandError::new(format!("cannot use the ptrace fallback: {error}")));
            }
            _ => Fallback::Shadow,
        };
        Ok(Selection { fallback, cause: self.cause.clone() })
    }
}

/// Whether this process can mount and unmount a tree without a new namespace, by itself or through fusermount3.
/// Fails if there is no temporary directory in which to try it, or if the attempt deadlocks in the kernel.
pub fn try_mount() -> io::Result<bool> {
    if !may_mount_and_unmount() {
        return Ok(false);
    }
    let (_dir, [point, ..]) = PrivateDir::with_mount_points()?;
    match uo2cb_fusefs::mount_and_unmount(&point) {
        Err(error) if error.kind() == io::ErrorKind::Deadlock => Err(error),
        result => Ok(result.is_ok()),
    }
}

/// Like [`try_mount`], on a given empty directory. AppArmor can allow fusermount3 to mount only below some paths.
pub fn try_mount_on(point: &Path) -> bool {
    may_mount_and_unmount() && uo2cb_fusefs::mount_and_unmount(point).is_ok()
}

fn may_mount_and_unmount() -> bool {
    mountpoint::may_mount(false).is_ok() && mountpoint::may_unmount()
}
