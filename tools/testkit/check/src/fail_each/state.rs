//! Observes what a command can change in its sandbox: the trees, private files, processes and disks.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use uo2cb_protocol::TreeEntry;
use uo2cb_sandbox::reset::O2CB_FILES;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::procfs;

use super::execution::running_descendants;
use super::run_dir::RunDir;
use super::sandbox_config::Disk;
use super::{disks, runtime_hooks};

/// The private files and directories that are observed, apart from o2cb's configuration.
const OTHER_FILES: [&str; 5] = ["/proc/sys/fs/ocfs2/nm/hb_ctl_path", "/dlm", "/dev/shm", "/run", "/run/lock"];
/// The directories of uo2cb and the host, and the caches of libblkid and libmount.
const SKIPPED: [&str; 8] = [
    runtime_hooks::DIR,
    "/run/uo2cb",
    "/run/world",
    "/run/user",
    "/run/secrets",
    "/run/systemd",
    "/run/blkid",
    "/run/mount",
];
const MAX_ENTRIES: usize = 100_000;
/// Of a longer file, only the size is compared.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// The entries by name. The name is a path, except for processes and disks. Paths in a tree are relative to its root.
pub(super) type State = BTreeMap<String, Entry>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) text: String,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(super) enum Kind {
    /// A directory or symlink in a tree. The text of a symlink is the name of its target.
    Item,
    Attribute,
    /// A file with o2cb's configuration.
    Configuration,
    /// Any other private file.
    File,
    /// A private directory, or a lock file or backup among the configuration files.
    Auxiliary,
    Process,
    /// A range of a disk. A range of zeros has no entry.
    Disk,
    /// A range of a disk that overlaps the blocks of a running region.
    Heartbeat,
}

impl Kind {
    pub(super) fn has_path(self) -> bool {
        !matches!(self, Self::Process | Self::Disk | Self::Heartbeat)
    }
}

pub(super) fn observe(tree: Vec<TreeEntry>, dir: &RunDir, disks: &[Disk]) -> Result<State, CommandError> {
    let mut state = State::new();
    for TreeEntry { path, text, .. } in tree {
        let entry = match (text, path.rsplit('/').next()) {
            (None, _) => Entry { kind: Kind::Item, text: linked_node(&path).unwrap_or_default() },
            // These follow from `dev` and `cluster_stack`.
            (_, Some("pid" | "active_cluster_plugin")) => continue,
            // The name of a loop device differs from run to run.
            (Some(text), Some("dev")) if !text.is_empty() => {
                Entry { kind: Kind::Attribute, text: "set".into() }
            }
            (Some(text), _) => Entry { kind: Kind::Attribute, text: text.trim_end().into() },
        };
        state.insert(path, entry);
    }

    let configuration = O2CB_FILES.map(|path| (path, Kind::Configuration));
    for (path, kind) in configuration.into_iter().chain(OTHER_FILES.map(|path| (path, Kind::File))) {
        if let Ok(metadata) = fs::metadata(path) {
            add_files(Path::new(path), kind, metadata.dev(), &mut state);
        }
    }
    if state.len() > MAX_ENTRIES {
        return Err(CommandError::new(format!("the sandbox has more than {MAX_ENTRIES} files to compare")));
    }

    for (pid, _) in running_descendants() {
        let name = procfs::name(pid.as_raw_nonzero().get().unsigned_abs()).unwrap_or_default();
        let mut name = format!("process {}", String::from_utf8_lossy(&name).trim_end());
        while state.contains_key(&name) {
            name.insert_str(0, "another ");
        }
        state.insert(name, Entry { kind: Kind::Process, text: String::new() });
    }

    let areas = heartbeat_areas(&state);
    for (index, disk) in disks.iter().enumerate().filter(|(index, _)| !dir.disk(*index).is_symlink()) {
        let image = Path::new(&disk.image);
        let checksums =
            disks::checksums(disk, &dir.disk(index)).map_err(|error| CommandError::at(image, error))?;
        for (range, checksum) in checksums {
            let name = format!("disk {} at offset {}", escape_path(image), range.start);
            let has_heartbeats = areas.iter().any(|area| area.start < range.end && range.start < area.end);
            let kind = if has_heartbeats { Kind::Heartbeat } else { Kind::Disk };
            state.insert(name, Entry { kind, text: checksum.to_string() });
        }
    }
    Ok(state)
}

/// The bytes that the running regions occupy on their disks.
fn heartbeat_areas(state: &State) -> Vec<Range<u64>> {
    let mut areas = Vec::new();
    for (path, entry) in state {
        if entry.kind != Kind::Attribute || entry.text.is_empty() {
            continue;
        }
        let Some(region) = path.strip_suffix("/dev") else { continue };

        let number = |name| state.get(&format!("{region}/{name}"))?.text.parse::<u64>().ok();
        let [size, first, count] =
            ["block_bytes", "start_block", "blocks"].map(|name| number(name).unwrap_or(0));
        areas.push(first.saturating_mul(size)..first.saturating_add(count).saturating_mul(size));
    }
    areas
}

fn linked_node(path: &str) -> Option<String> {
    let target = fs::read_link(Path::new("/sys/kernel/config").join(path)).ok()?;
    Some(target.file_name()?.to_string_lossy().into_owned())
}

/// Stays on the file system `device`, because a mount below a private directory is shared with the host.
fn add_files(path: &Path, kind: Kind, device: u64, state: &mut State) {
    let Ok(metadata) = path.symlink_metadata() else { return };
    let is_log = metadata.is_file() && path.extension().is_some_and(|extension| extension == "log");
    let is_skipped = is_log || SKIPPED.iter().any(|skipped| path == Path::new(skipped));
    if is_skipped || metadata.dev() != device || state.len() > MAX_ENTRIES {
        return;
    }

    let mut contents = Vec::new();
    if metadata.is_file() && metadata.len() > MAX_FILE_BYTES {
        contents = format!("{} bytes", metadata.len()).into();
    } else if metadata.is_file() && !path.starts_with("/dlm") {
        // An unreadable file counts as empty. In /dlm, open(2) would take a lock.
        let _ = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut contents));
    } else if let Ok(target) = fs::read_link(path) {
        contents = escape_path(&target).into();
    }
    let text = String::from_utf8_lossy(&contents).into_owned();

    // Directories, lock files and backups hold no configuration.
    let has_suffix = [".lock", ".bak", ".old", "~"].iter().any(|end| path.to_string_lossy().ends_with(end));
    let is_auxiliary = metadata.is_dir() || (kind == Kind::Configuration && has_suffix);
    let own_kind = if is_auxiliary { Kind::Auxiliary } else { kind };
    state.insert(path.to_string_lossy().into_owned(), Entry { kind: own_kind, text });

    if metadata.is_dir() {
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            add_files(&entry.path(), kind, device, state);
        }
    }
}
