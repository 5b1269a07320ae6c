//! Tracks which files in a run's directory a check created, so that no other file is removed or overwritten.
//!
//! A run starts with [`claim`], which verifies that the run will overwrite no file, and then stores a
//! manifest. Before the user is told of the files, [`seal`] adds a checksum for each one. [`clear`] removes a
//! file, and [`rewrite`] replaces it, only if it still has that checksum.
//!
//! A killed run leaves no checksums, and uo2cb 0.3.0 and earlier leave no manifest. In such directories,
//! files are recognized by their name. Some files must also contain a known text, such as the start of a
//! timeline's title. All of the lab counts as the check's own.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use uo2cb_lab::LabDir;
use uo2cb_process::json_line;
use uo2cb_sys::atomic_file::write_atomically;
use uo2cb_sys::error::CommandError;

use crate::lab::artifact_paths::{
    FULL_TIMELINE_FILE, LAB_SUBDIR, MERGED_LOG_FILE, MINIMAL_DIR, REPRO_SCRIPT_FILE, SCHEDULE_FILE,
    SCHEDULE_MAGIC, TIMELINE_FILE, VIOLATION_FILE, failure_path, log_paths, output_path, volume_path,
    write_log_path,
};
use crate::lab::lab_command::run_lab_command;

const MANIFEST: &str = ".uo2cb-check";
/// The subdirectory in which the Pacemaker check places fault markers for its mock agents.
pub(crate) const FAULT_MARKERS: &str = "fail";
/// The files of a Pacemaker scenario, except for the per-node files. The list includes files that only
/// earlier versions of uo2cb wrote.
const SCENARIO_FILES: [&str; 15] = [
    "mocks",
    "node.sh",
    "resource.sh",
    "fence.sh",
    "corosync.conf",
    "cib.xml",
    "addresses",
    "hosts",
    "names",
    "events",
    "intact",
    "together",
    "sbd",
    "healed",
    "uo2cb",
];
/// A checksum covers at most this many bytes, so that a 1 GiB disk image is not read in full.
const MAX_READ_BYTES: u64 = 1 << 20;
const FOREIGN_FILE: &str =
    "not created by a check, or modified since; move it, or choose another directory with --output";

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(tag = "check", rename_all = "lowercase")]
pub(crate) enum Layout {
    Stack { nodes: u8, vm: bool },
    Pacemaker { nodes: u8 },
}

impl Layout {
    /// Returns the relative paths of the existing entries in `dir` that the run might overwrite. Symbolic
    /// links are listed but not followed.
    fn entries(self, dir: &Path) -> Vec<String> {
        let mut paths = vec![dir.join(TIMELINE_FILE)];
        let subdirectory = dir.join(self.subdirectory());
        let (Self::Stack { nodes, .. } | Self::Pacemaker { nodes }) = self;
        paths.extend((1..=nodes).flat_map(|node| [output_path(dir, node), failure_path(dir, node)]));

        let inner: Vec<_> = match self {
            Self::Stack { vm: true, .. } => {
                paths.extend((1..=nodes).map(|node| write_log_path(dir, node)));
                paths.push(volume_path(dir));
                paths.extend([SCHEDULE_FILE, VIOLATION_FILE, MERGED_LOG_FILE].map(|name| dir.join(name)));
                Vec::new()
            }
            Self::Stack { vm: false, .. } => {
                let names =
                    [FULL_TIMELINE_FILE, REPRO_SCRIPT_FILE, SCHEDULE_FILE, VIOLATION_FILE, MERGED_LOG_FILE];
                paths.extend(names.map(|name| dir.join(name)));
                let outputs = (1..=nodes).map(|node| output_path(&subdirectory, node));
                outputs
                    .chain(log_paths(&subdirectory, nodes))
                    .chain([subdirectory.join(MERGED_LOG_FILE)])
                    .collect()
            }
            Self::Pacemaker { .. } => {
                paths.extend(SCENARIO_FILES.map(|name| dir.join(name)));
                let markers =
                    ["ready", "off", "random", "peers", "isolated", "losses", "qdevice", "vote-wait"];
                paths.extend(
                    (1..=nodes).flat_map(|node| markers.map(|name| dir.join(format!("{name}.n{node}")))),
                );
                fault_markers(dir)
            }
        };
        paths.extend(if is_directory(&subdirectory) { inner } else { vec![subdirectory] });

        let existing = paths.iter().filter(|path| path.symlink_metadata().is_ok());
        existing.filter_map(|path| Some(path.strip_prefix(dir).ok()?.to_str()?.to_owned())).collect()
    }

    fn subdirectory(self) -> &'static str {
        match self {
            Self::Stack { .. } => MINIMAL_DIR,
            Self::Pacemaker { .. } => FAULT_MARKERS,
        }
    }
}

/// The fault markers in a scenario's directory, such as `fail/power.n1`. Earlier versions also wrote
/// `fail/slow.n1` and markers such as `fail/stop.web.n2`.
pub(crate) fn fault_markers(dir: &Path) -> Vec<PathBuf> {
    let is_marker = |name: &str| {
        name.rsplit_once(".n").is_some_and(|(fault, node)| {
            let action = fault.split_once('.').map(|(action, _resource)| action);
            node.parse::<u8>().is_ok()
                && (matches!(fault, "power" | "cut" | "slow") || matches!(action, Some("monitor" | "stop")))
        })
    };
    let entries = fs::read_dir(dir.join(FAULT_MARKERS)).into_iter().flatten().flatten();
    let markers = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_marker));
    markers.map(|entry| entry.path()).collect()
}

#[derive(Serialize, Deserialize)]
struct Manifest {
    /// The directory's name at the time the manifest was written. A directory with a different name is
    /// assumed to be a copy made by the user, and is not cleared.
    name: String,
    created: bool,
    layout: Layout,
    /// The length and CRC-32 of each file. `None` until the run has finished.
    checksums: Option<BTreeMap<String, (u64, u32)>>,
    /// The same for everything below the lab's directory. Manifests before 2.0.0 lack it.
    #[serde(default)]
    lab_checksums: Option<BTreeMap<String, (u64, u32)>>,
    /// The files and subdirectories that [`rewrite`] is changing, so that their checksums do not apply.
    #[serde(default)]
    rewriting: Vec<String>,
}

impl Manifest {
    fn read(dir: &Path) -> Option<Self> {
        let manifest: Self = serde_json::from_slice(&read_regular(&dir.join(MANIFEST))?.1).ok()?;
        (is_directory(dir) && manifest.name == name_of(dir)).then_some(manifest)
    }

    fn write(&self, dir: &Path) -> Result<(), CommandError> {
        let path = dir.join(MANIFEST);
        write_atomically(&path, &json_line(self), None).map_err(|error| CommandError::at(&path, error))
    }

    /// Reconstructs the manifest of a directory that was written by uo2cb 0.3.0 or earlier.
    fn infer_legacy(dir: &Path) -> Option<Self> {
        if !is_directory(dir) || dir.join(MANIFEST).symlink_metadata().is_ok() {
            return None;
        }

        let has = |name, text| read_regular(&dir.join(name)).is_some_and(|(_, start)| contains(&start, text));
        let lab = lab_in(dir);
        let has_node = |node: &u8| {
            lab.as_ref().map_or_else(|| output_path(dir, *node), |lab| lab.node_path(*node, "log")).exists()
        };
        let nodes = (1..=u8::MAX).take_while(has_node).last().unwrap_or(0);

        let layout = if has("node.sh", "LAB_RUN") {
            Layout::Pacemaker { nodes }
        } else if lab.is_some() || has(TIMELINE_FILE, "<title>uo2cb: lab check, ") {
            Layout::Stack { nodes, vm: lab.is_some_and(|lab| lab.node_path(1, "console").exists()) }
        } else {
            return None;
        };
        Some(Self {
            name: name_of(dir),
            created: true,
            layout,
            checksums: None,
            lab_checksums: None,
            rewriting: Vec::new(),
        })
    }

    /// The files in `dir` that the check created and that are unchanged, with their checksums.
    fn owned_files(&self, dir: &Path) -> BTreeMap<String, (u64, u32)> {
        let own = |name: String| {
            let (length, start) = read_regular(&dir.join(&name))?;
            let checksum = (length, crc32fast::hash(&start));
            let is_own = match &self.checksums {
                Some(checksums) if !is_among(&name, &self.rewriting) => {
                    checksums.get(&name) == Some(&checksum)
                }
                // Accept empty files too, because a full disk leaves the check's files empty.
                _ => length == 0 || fixed_content(&name).is_none_or(|text| contains(&start, text)),
            };
            is_own.then_some((name, checksum))
        };
        self.layout.entries(dir).into_iter().filter_map(own).collect()
    }
}

/// Text that every version of uo2cb writes to the file with this name.
fn fixed_content(name: &str) -> Option<&'static str> {
    match name {
        TIMELINE_FILE | FULL_TIMELINE_FILE => Some("<title>uo2cb: "),
        REPRO_SCRIPT_FILE => Some("UO2CB_LAB=by-hand"),
        SCHEDULE_FILE => Some(SCHEDULE_MAGIC),
        VIOLATION_FILE => Some("\"rule\":"),
        "node.sh" | "resource.sh" | "fence.sh" => Some("LAB_RUN"),
        "uo2cb" => Some("\x7fELF"),
        _ => None,
    }
}

/// Removes the files that a check created in `dir`. The caller must hold the lock of the output directory.
pub(crate) fn clear(dir: &Path) -> Result<(), CommandError> {
    let stored = Manifest::read(dir);
    let is_unfinished = stored.as_ref().is_some_and(|manifest| manifest.checksums.is_none());
    let Some(manifest) = stored.or_else(|| Manifest::infer_legacy(dir)) else { return Ok(()) };

    if let Some(lab) = lab_in(dir) {
        // A running lab may be one that the user has started here, so leave it alone.
        // The exception is a manifest without checksums. Its check was killed, so its lab may still be
        // shutting down and can be stopped.
        if !is_unfinished && lab.has_supervisor() {
            let why = "a lab is running here; wait for it, or choose another directory with --output";
            return Err(CommandError::at(&dir.join(LAB_SUBDIR), why));
        }
        run_lab_command(lab.path(), &["down"])?;
    }

    let has_manifest = dir.join(MANIFEST).exists();
    let mut names: Vec<_> = manifest.owned_files(dir).into_keys().collect();
    if has_manifest {
        names.push(MANIFEST.to_owned());
    }
    for name in names {
        let path = dir.join(name);
        fs::remove_file(&path).map_err(|error| CommandError::at(&path, format!("cannot remove: {error}")))?;
    }

    // A directory that still contains the user's files is kept.
    let _ = fs::remove_dir(dir.join(manifest.layout.subdirectory()));
    if manifest.created {
        let _ = fs::remove_dir(dir);
    }
    Ok(())
}

/// Fails if the user has added or changed a file in the stopped lab of an earlier, finished run. [`clear`] would delete
/// it together with the nodes' data.
pub(crate) fn check_lab_unchanged(dir: &Path) -> Result<(), CommandError> {
    let Some(known) = Manifest::read(dir).and_then(|manifest| manifest.lab_checksums) else { return Ok(()) };
    if lab_in(dir).is_none_or(|lab| lab.has_supervisor()) {
        return Ok(());
    }

    match lab_checksums(dir).into_iter().find(|(name, checksum)| known.get(name) != Some(checksum)) {
        Some((name, _)) => Err(CommandError::at(&dir.join(name), FOREIGN_FILE)),
        None => Ok(()),
    }
}

/// Lists everything below the run's lab, except directories. Only a regular file has a checksum other than zero.
fn lab_checksums(dir: &Path) -> BTreeMap<String, (u64, u32)> {
    let mut checksums = BTreeMap::new();
    let device = |path: &Path| path.symlink_metadata().map(|file| file.dev()).ok();
    let lab_device = device(&dir.join(LAB_SUBDIR));
    let mut pending = vec![PathBuf::from(LAB_SUBDIR)];
    while let Some(name) = pending.pop() {
        let path = dir.join(&name);
        if is_directory(&path) {
            // A killed check may have left mounted trees.
            if device(&path) == lab_device {
                let entries = fs::read_dir(&path).into_iter().flatten().flatten();
                pending.extend(entries.map(|entry| name.join(entry.file_name())));
            }
        } else if path.symlink_metadata().is_ok() {
            let checksum = read_regular(&path).map(|(length, start)| (length, crc32fast::hash(&start)));
            checksums.insert(name.to_string_lossy().into_owned(), checksum.unwrap_or_default());
        }
    }
    checksums
}

/// Clears `dir`, and fails if a run with this layout would overwrite a remaining file.
pub(crate) fn vacate(dir: &Path, layout: Layout) -> Result<(), CommandError> {
    clear(dir)?;
    let lab = dir.join(LAB_SUBDIR);
    let mut obstacles = Vec::new();
    if is_directory(dir) {
        obstacles.extend(layout.entries(dir).iter().map(|name| dir.join(name)).chain([dir.join(MANIFEST)]));
        // `lab up` needs an empty directory.
        match fs::read_dir(&lab) {
            Ok(entries) if is_directory(&lab) => {
                obstacles.extend(entries.flatten().map(|entry| entry.path()))
            }
            _ => obstacles.push(lab),
        }
    } else {
        obstacles.push(dir.into());
    }

    if let Some(path) = obstacles.iter().find(|path| path.symlink_metadata().is_ok()) {
        return Err(CommandError::at(path, FOREIGN_FILE));
    }
    Ok(())
}

pub(crate) fn claim(dir: &Path, layout: Layout) -> Result<(), CommandError> {
    vacate(dir, layout)?;
    let created = !dir.exists();
    fs::create_dir_all(dir).map_err(|error| CommandError::at(dir, error))?;
    Manifest {
        name: name_of(dir),
        created,
        layout,
        checksums: None,
        lab_checksums: None,
        rewriting: Vec::new(),
    }
    .write(dir)
}

/// Adds the checksums of a finished run's files to the manifest. Does nothing if `dir` has no manifest, or if
/// the manifest already has checksums.
pub(crate) fn seal(dir: &Path) {
    let Some(manifest) = Manifest::read(dir).filter(|manifest| manifest.checksums.is_none()) else { return };
    // Ignore a write error, which does not affect the results. `clear` can handle a manifest without
    // checksums.
    let checksums = Some(manifest.owned_files(dir));
    let _ = Manifest { checksums, lab_checksums: Some(lab_checksums(dir)), ..manifest }.write(dir);
}

/// Calls `write`, which may change the files and subdirectories `names` in the sealed directory `dir`. Fails instead
/// if the user has changed one of them.
pub(crate) fn rewrite(
    dir: &Path,
    names: &[&str],
    write: impl FnOnce() -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let Some(mut manifest) = Manifest::read(dir) else {
        return Err(CommandError::at(dir, "moved or removed during the check"));
    };
    let owned = manifest.owned_files(dir);
    for name in manifest.layout.entries(dir) {
        if is_among(&name, names) && !owned.contains_key(&name) {
            return Err(CommandError::at(
                &dir.join(name),
                "modified during the check, so it is not replaced",
            ));
        }
    }

    manifest.rewriting = names.iter().map(ToString::to_string).collect();
    manifest.write(dir)?;
    let written = write();

    manifest.checksums = Some(manifest.owned_files(dir));
    manifest.rewriting.clear();
    written.and(manifest.write(dir))
}

fn is_among(name: &str, entries: &[impl AsRef<Path>]) -> bool {
    entries.iter().any(|entry| Path::new(name).starts_with(entry))
}

fn lab_in(dir: &Path) -> Option<LabDir> {
    let lab = dir.join(LAB_SUBDIR);
    if is_directory(&lab) { LabDir::open(&lab).ok() } else { None }
}

fn name_of(dir: &Path) -> String {
    dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn is_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

/// The length and the first bytes of a regular file. `None` for a symbolic link.
fn read_regular(path: &Path) -> Option<(u64, Vec<u8>)> {
    let length = path.symlink_metadata().ok().filter(fs::Metadata::is_file)?.len();
    let mut start = Vec::new();
    File::open(path).ok()?.take(MAX_READ_BYTES).read_to_end(&mut start).ok()?;
    Some((length, start))
}

fn contains(bytes: &[u8], text: &str) -> bool {
    memchr::memmem::find(bytes, text.as_bytes()).is_some()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    const STACK: Layout = Layout::Stack { nodes: 2, vm: false };
    const TIMELINE: &str = "<title>uo2cb: lab check, seed 1";

    fn write(dir: &Path, names: &str, text: &str) {
        for path in names.split(' ').map(|name| dir.join(name)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    fn list(dir: &Path) -> Vec<String> {
        let expand = |entry: fs::DirEntry| {
            let name = name_of(&entry.path());
            if !is_directory(&entry.path()) {
                return vec![name];
            }
            list(&entry.path()).iter().map(|inner| format!("{name}/{inner}")).collect()
        };
        let mut all: Vec<_> = fs::read_dir(dir).unwrap().flatten().flat_map(expand).collect();
        all.sort();
        all
    }

    #[test]
    fn only_unchanged_files_of_the_check_are_removed() {
        let output = tempfile::tempdir().unwrap();
        let dir = output.path().join("1");
        claim(&dir, STACK).unwrap();
        write(&dir, "n1.out n2.out minimal/n1.log timeline.html", TIMELINE);
        seal(&dir);
        write(&dir, "n2.out n3.out volume minimal/n2.log minimal/a/notes", &TIMELINE.to_uppercase());

        let copy = output.path().join("1-2");
        fs::rename(&dir, &copy).unwrap();
        clear(&copy).unwrap();
        assert!(copy.join("n1.out").exists(), "a renamed directory belongs to the user");

        fs::rename(&copy, &dir).unwrap();
        let message = claim(&dir, STACK).unwrap_err().message;
        assert!(message.contains("1/n2.out: not created by a check"), "{message}");
        assert_eq!(list(&dir), ["minimal/a/notes", "minimal/n2.log", "n2.out", "n3.out", "volume"]);

        fs::remove_file(dir.join("n2.out")).unwrap();
        fs::remove_file(dir.join("minimal/n2.log")).unwrap();
        claim(&dir, STACK).unwrap();
        // Simulate a killed check by not calling `seal`.
        write(&dir, "n1.out n1.failure faults.sh", "output");
        clear(&dir).unwrap();
        assert_eq!(list(&dir), ["faults.sh", "minimal/a/notes", "n3.out", "volume"]);
    }

    #[test]
    fn a_rewrite_neither_replaces_nor_adopts_an_edited_file() {
        let output = tempfile::tempdir().unwrap();
        let dir = output.path().join("1");
        claim(&dir, STACK).unwrap();
        write(&dir, "n1.out n2.out timeline.html", TIMELINE);
        seal(&dir);
        write(&dir, "n1.out", "mine");

        let refused = rewrite(&dir, &["n1.out"], || unreachable!()).unwrap_err();
        assert!(refused.message.contains("n1.out: modified during the check"), "{}", refused.message);

        let minimize = || {
            write(&dir, "n2.out minimal/n1.log", "shorter");
            Ok(())
        };
        rewrite(&dir, &["n2.out", "minimal"], minimize).unwrap();
        clear(&dir).unwrap();
        assert_eq!(list(&dir), ["n1.out"]);
    }

    #[test]
    fn foreign_entries_and_symbolic_links_are_refused_and_kept() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("1");
        let target = parent.path().join("other/1");
        claim(&target, STACK).unwrap();
        write(&target, "n1.out", "output");
        let refused = |name: &str| {
            let message = claim(&dir, STACK).unwrap_err().message;
            assert!(message.contains(&format!("/{name}: not created by a check")), "{message}");
            assert_eq!(list(&target), [MANIFEST, "n1.out"]);
        };

        for name in ["1", "1/lab", "1/minimal", "1/n1.out"] {
            if name != "1" {
                claim(&dir, STACK).unwrap();
            }
            let link = parent.path().join(name);
            symlink(if name == "1/n1.out" { target.join("n1.out") } else { target.clone() }, &link).unwrap();
            refused(name);
            fs::remove_file(link).unwrap();
        }

        for name in ["1/n1.out", "1/timeline.html", "1/lab/notes", "1/.uo2cb-check"] {
            write(parent.path(), name, "mine");
            refused(name);
            fs::remove_file(parent.path().join(name)).unwrap();
        }
    }

    #[test]
    fn directories_of_older_versions_are_recognized() {
        let output = tempfile::tempdir().unwrap();
        let output = output.path();
        write(output, "1/timeline.html 1/n1.out 1/n2.out 2/timeline.html 2/n1.out", TIMELINE);
        write(output, "cut/node.sh cut/fence.sh", "run=$LAB_RUN");
        write(output, "cut/n1.out cut/events cut/ready.n1 cut/fail/stop.web.n1 cut/fail/slow.n1", "");
        let mine =
            "1/faults.sh 1/volume cut/fail/notes cut/ready.txt cut/timeline.html stop/events stop/node.sh";
        write(output, mine, "mine");

        for name in ["1", "2", "cut", "stop"] {
            clear(&output.join(name)).unwrap();
        }

        assert_eq!(list(output).join(" "), mine);
        assert!(!output.join("2").exists(), "the empty directory of seed 2 remains");
    }
}
