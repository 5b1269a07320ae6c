//! The sandbox's part of `uo2cb reset`.
//!
//! Before the command starts, the sandbox records its [`InitialState`] in a file next to the daemon's control
//! socket. `uo2cb reset` runs inside the sandbox, and changes whatever differs from that record.

mod mounts;
mod semaphores;
mod settings;

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::system::{sethostname, uname};
use serde::{Deserialize, Serialize};
use uo2cb_control::{Client, Failure, Found, sockets_in};
use uo2cb_sys::dir_tree::SavedFiles;
use uo2cb_sys::error::CommandError;

use self::mounts::SavedMounts;
use crate::config::Sandbox;
use crate::paths::{
    CLUSTER_CONF, CONFIG, DLM, RESET_MARKER, RUNTIME_DIR, STATE, WRITTEN_SETTINGS, backup_mount, files_dir,
    in_root,
};
use crate::rootfs::shared_paths;
use crate::support::errors::{ignore_missing, with_path};
use crate::{kernel_modules, services};

/// The places where distributions keep o2cb's configuration.
pub const O2CB_FILES: [&str; 4] =
    ["/etc/ocfs2", "/etc/default/o2cb", "/etc/sysconfig/o2cb", "/etc/conf.d/o2cb"];

/// The state of a sandbox or of the fallback before its command started.
#[derive(Debug, Serialize, Deserialize)]
pub struct InitialState {
    files: SavedFiles,
    /// The result of [`describe_node`].
    node: BTreeSet<String>,
    kind: SandboxKind,
}

#[derive(Debug, Serialize, Deserialize)]
enum SandboxKind {
    Namespaces {
        /// The result of [`namespace_ids`].
        ids: Vec<PathBuf>,
        hostname: OsString,
        mounts: SavedMounts,
    },
    Fallback {
        /// The directory in which the tracer records the keys of the node's semaphores.
        semaphores: OsString,
    },
}

/// Returns the sandbox's node if `mount` is its configfs mount point. This also works while configfs is unmounted.
pub fn own_node(mount: &Path) -> Option<Found> {
    if mount == Path::new(CONFIG) && Path::new(STATE).is_dir() {
        kernel_modules::sandbox_node()
    } else {
        None
    }
}

fn record_path(socket: &Path) -> PathBuf {
    socket.with_extension("initial")
}

/// Explains why the record beside `socket` cannot be parsed. The sandbox and its daemon run the same executable.
fn unreadable_record(socket: &Path) -> CommandError {
    let status = match Client::connect(socket).and_then(|mut client| client.state()) {
        Ok(status) => status,
        Err(failure) => return failure.into(),
    };
    let commit = status.commit.map(|commit| format!(" ({commit})")).unwrap_or_default();
    let sandbox_version = status.version + &commit;
    let own_version = uo2cb_node::version();

    if sandbox_version == own_version {
        let why = "the record of the sandbox's initial state is damaged; start a new sandbox";
        return CommandError::at(&record_path(socket), why);
    }
    CommandError::new(format!(
        "cannot reset a sandbox that was started by uo2cb {sandbox_version}, because this is uo2cb {own_version}; \
         use the same uo2cb for `run` and `reset`"
    ))
}

/// The directory with the private files of the node that records its semaphores in `semaphores`.
fn fallback_files_dir(semaphores: &Path) -> PathBuf {
    files_dir(semaphores.parent().unwrap_or(semaphores))
}

/// Identifies the namespaces of this process that a reset changes.
fn namespace_ids() -> io::Result<Vec<PathBuf>> {
    ["mnt", "ipc", "uts"].iter().map(|name| fs::read_link(Path::new("/proc/self/ns").join(name))).collect()
}

fn hostname() -> OsString {
    OsStr::from_bytes(uname().nodename().to_bytes()).into()
}

/// One line for each file of the daemon's trees and for each hold. This makes no call on the trees.
fn describe_node(client: &mut Client) -> Result<BTreeSet<String>, Failure> {
    let entries = client.snapshot()?.entries.into_iter();
    let mut lines: BTreeSet<_> = entries.map(|entry| format!("{:?} {:?}", entry.path, entry.text)).collect();
    for region in client.state()?.regions {
        lines.extend((1..=region.holds).map(|number| format!("hold {number} of {:?}", region.name)));
    }
    Ok(lines)
}

impl InitialState {
    /// Records the state of the sandbox that this process is in.
    pub(crate) fn save_sandbox(sandbox: &Sandbox, modules_unloaded: bool) -> io::Result<()> {
        let paths =
            O2CB_FILES.into_iter().chain(services::configuration_dirs()).chain([STATE, WRITTEN_SETTINGS]);
        let paths = paths.map(PathBuf::from).chain([backup_mount(DLM)]);

        let mut shared = sandbox.shared_paths.clone();
        shared.push(sandbox.log.path.clone());
        let files =
            SavedFiles::save(Path::new("/"), paths, &shared_paths::paths(&shared, !sandbox.is_trial))?;

        let mounts = SavedMounts::save(modules_unloaded)?;
        let kind = SandboxKind::Namespaces { ids: namespace_ids()?, hostname: hostname(), mounts };
        Self::write(files, kind, Path::new(RUNTIME_DIR))
    }

    /// Records the state of the fallback whose private files are below `root`.
    pub(crate) fn save_fallback(
        root: &Path,
        tracer: &uo2cb_tracer::Config,
        runtime_dir: &Path,
    ) -> io::Result<()> {
        // The tracer leads these names to the host's files, even relative to a descriptor of a private directory.
        let kept = tracer.redirections.iter().filter(|(visible, real)| visible == real);
        let shared: Vec<_> = kept.map(|(visible, _)| in_root(root, visible)).collect();

        let semaphores = &tracer.semaphores;
        let paths = O2CB_FILES.into_iter().chain(["/proc/sys"]).map(|path| in_root(root, path));
        let files = SavedFiles::save(&fallback_files_dir(semaphores), paths, &shared)?;
        Self::write(files, SandboxKind::Fallback { semaphores: semaphores.into() }, runtime_dir)
    }

    fn write(files: SavedFiles, kind: SandboxKind, runtime_dir: &Path) -> io::Result<()> {
        // The command has not started yet, so this is the only socket. If the daemon has already exited, the caller reports that.
        let Some(socket) = sockets_in(runtime_dir).pop() else { return Ok(()) };
        let node =
            Client::connect(&socket).and_then(|mut client| describe_node(&mut client)).unwrap_or_default();
        let path = record_path(&socket);
        fs::write(&path, serde_json::to_vec(&Self { files, node, kind })?).map_err(with_path(&path))
    }

    /// Returns `None` if `uo2cb run` has not started the node.
    ///
    /// # Errors
    /// Fails if this process is outside the node's sandbox, where the recorded paths lead to other files. Also fails if
    /// another build of uo2cb has written a record that this one cannot read.
    pub fn of(node: &Found) -> Result<Option<Self>, CommandError> {
        let path = record_path(&node.socket);
        let record = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            other => other.map_err(|error| CommandError::at(&path, error))?,
        };
        let state: Self = serde_json::from_slice(&record).map_err(|_| unreadable_record(&node.socket))?;

        if let SandboxKind::Namespaces { ids, .. } = &state.kind {
            if namespace_ids().ok().as_ref() != Some(ids) {
                return Err(CommandError::new(
                    "cannot reset a sandbox from other namespaces; run `uo2cb reset` directly under `uo2cb run`",
                ));
            }
        }
        Ok(Some(state))
    }

    /// One line for each thing that a reset would restore. A line changes with the thing's contents.
    pub fn changes(&self, client: &mut Client) -> Result<Vec<String>, CommandError> {
        let failed =
            |error| CommandError::new(format!("cannot compare the sandbox with its initial state: {error}"));
        let mut changes: Vec<_> = describe_node(client)?.symmetric_difference(&self.node).cloned().collect();
        // A call fault that has been injected may have served its purpose.
        let unused = client.add_call_faults(&[])?.into_iter().filter(|fault| fault.injected == 0);
        changes.extend(unused.map(|fault| format!("call fault {}", fault.rule)));

        let top = match &self.kind {
            SandboxKind::Fallback { semaphores } => fallback_files_dir(Path::new(semaphores)),
            SandboxKind::Namespaces { hostname: initial_hostname, mounts, .. } => {
                changes.extend(mounts.changes().map_err(failed)?);
                if hostname() != *initial_hostname {
                    changes.push(format!("host name {:?}", hostname()));
                }
                changes.extend(settings::changes().map_err(failed)?);
                "/".into()
            }
        };

        for file in self.files.changes(&top).map_err(failed)? {
            // `o2cb remove-cluster` leaves an empty file. Settings have been compared by their values.
            // Stopping the unconfigured service is a cleanup.
            let is_harmless = file.is_new_and_empty && file.path.ends_with(&CLUSTER_CONF[1..])
                || file.path.starts_with(WRITTEN_SETTINGS)
                || file.path == services::disabled_start::state_file();
            if !is_harmless {
                changes.push(format!("{:?} {:x}", file.path, file.checksum));
            }
        }
        Ok(changes)
    }

    /// Restores the recorded state. Call this after the daemon has been reset.
    ///
    /// # Errors
    /// Names the first thing that could not be restored. Another call continues from there.
    pub fn restore(&self) -> Result<(), CommandError> {
        self.try_restore().map_err(|error| CommandError::new(format!("the reset is incomplete: {error}")))
    }

    fn try_restore(&self) -> io::Result<()> {
        match &self.kind {
            SandboxKind::Fallback { semaphores } => {
                self.files.restore(&fallback_files_dir(Path::new(semaphores)))?;
                semaphores::remove_recorded(Path::new(semaphores))
            }
            SandboxKind::Namespaces { hostname: initial_hostname, mounts, .. } => {
                mounts.restore()?;
                settings::restore_in_kernel()?;
                if hostname() != *initial_hostname {
                    sethostname(initial_hostname.as_bytes())?;
                }

                fs::write(RESET_MARKER, "")?;
                let restored = self.files.restore(Path::new("/"));
                ignore_missing(fs::remove_file(RESET_MARKER))?;
                restored?;
                semaphores::remove_all()
            }
        }
    }
}
