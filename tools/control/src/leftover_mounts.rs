//! Finds the mounts that this runtime directory's nodes have left, and ignores other jobs' mounts.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use uo2cb_sys::escape::escape_path;
use uo2cb_sys::hang_detection::parallel_map;
use uo2cb_sys::mountinfo::{Device, Mounts};

use super::client::Client;
use super::lab_discovery::{has_own_runtime_dir, records_of_own_lab, supervisors};
use super::mounted_tree::{MountedTree, wait_while_mounting};
use super::node_record::{EXTENSION, NodeRecord, TreeRecord, is_running, path_beside, path_for};
use super::path_handle::canonical;
use super::runtime_dir::{files_with_extension, private_runtime_dirs, sockets};

/// The stale mounts of the record's daemon. The parents of its mount points may have been renamed.
fn stale_mounts_of(record: &NodeRecord, mounts: &Mounts) -> Vec<PathBuf> {
    let stale_point = |recorded: &TreeRecord| {
        let original = recorded.point();
        let device = recorded.device().or_else(|| Some(mounts.top(&original)?.device))?;
        let point = mounts.points_of(device).find(|point| point.file_name() == original.file_name())?;
        // The kernel reuses device numbers. If the recorded directory is still there, the mount has not moved.
        if point != original && canonical(&original).is_ok() {
            return None;
        }
        let tree = MountedTree::at(point).ok()??;
        (tree.device == device && tree.is_dead(point)).then(|| point.to_owned())
    };
    record.mounts.iter().filter_map(stale_point).collect()
}

/// The records of the daemons that may have exited without a clean stop, with their names.
fn abandoned_records(files: Vec<PathBuf>) -> impl Iterator<Item = (PathBuf, NodeRecord)> {
    let read = |file: PathBuf| {
        let record = NodeRecord::read(&file).filter(|record| !record.restarted)?;
        // A killed daemon releases its lock only after it has closed its socket. The mounts of a daemon that is
        // starting or stopping instead are not stale.
        let is_serving = is_running(&file) && Client::connect(Path::new(&record.socket)).is_ok();
        (!is_serving).then_some((file, record))
    };
    files.into_iter().filter_map(read)
}

fn all_record_files() -> Vec<PathBuf> {
    private_runtime_dirs().iter().flat_map(|dir| files_with_extension(dir, EXTENSION)).collect()
}

/// The stale mounts that the nodes of this process's runtime directories, and of their labs, have left.
pub fn own_stale_mounts() -> Vec<PathBuf> {
    // The fusermount3 of a node that was killed during its start may still be mounting.
    let trees = abandoned_records(all_record_files()).flat_map(|(_, record)| record.mounts);
    let pending: BTreeSet<_> =
        trees.filter(|tree| tree.device().is_none()).map(|tree| tree.point()).collect();
    parallel_map(pending, wait_while_mounting);

    let mounts = Mounts::read().unwrap_or_default();
    let parents: BTreeSet<_> =
        mounts.iter().filter(|mount| mount.ours).filter_map(|mount| mount.point.parent()).collect();
    let mut files = all_record_files();
    files.extend(
        parallel_map(parents.into_iter().map(Path::to_owned), records_of_own_lab).into_iter().flatten(),
    );

    let records = abandoned_records(files);
    let points: BTreeSet<_> = records.flat_map(|(_, record)| stale_mounts_of(&record, &mounts)).collect();
    points.into_iter().collect()
}

/// The record for the mount point `point` in its lab, unless a supervisor still manages that lab's nodes.
fn record_in_killed_lab(point: &Path) -> Option<PathBuf> {
    let lab = point.parent()?;
    let is_for_point = |file: &PathBuf| file.parent().is_some_and(|dir| *file == path_for(dir, point));
    let file = records_of_own_lab(lab.to_owned()).into_iter().find(is_for_point)?;
    supervisors().iter().all(|(_, dir)| dir != lab).then_some(file)
}

/// If the last node on `dir` was killed or has self-fenced, returns its stale mounts. `stale` is the tree that is
/// still mounted on `dir`, if any.
///
/// `uo2cb umount` removes all these mounts together, but a script may name each of them separately. So this takes only
/// the record's name for `dir`, and finds a killed node once for each of its mount points.
pub fn take_stale_mounts(dir: &Path, stale: Option<MountedTree>) -> Option<Vec<PathBuf>> {
    let point = stale.and_then(|tree| tree.point()).or_else(|| canonical(dir).ok())?;
    let mounts = Mounts::read().ok()?;
    let mut files: Vec<_> = private_runtime_dirs().iter().map(|dir| path_for(dir, &point)).collect();
    files.extend(record_in_killed_lab(&point));
    let is_of_tree = |record: &NodeRecord| {
        let may_be = |tree: MountedTree, recorded: &TreeRecord| {
            recorded.device().is_none_or(|device| device == tree.device)
        };
        record.stopped.is_none()
            && stale.is_none_or(|tree| record.mounts.iter().any(|recorded| may_be(tree, recorded)))
    };

    // Without a stale mount, only the lock shows that the daemon is not still starting.
    let is_gone = |file: &Path| stale.is_some() || !is_running(file);
    if let Some((file, record)) =
        abandoned_records(files).find(|(file, record)| is_gone(file) && is_of_tree(record))
    {
        // The reason for a self-fence stays.
        if record.why.is_none() {
            let _ = fs::remove_file(file);
        }
        return Some(stale_mounts_of(&record, &mounts));
    }

    // The mounts have moved, so the record has no name for them yet.
    stale?;
    let records = abandoned_records(all_record_files()).filter(|(_, record)| is_of_tree(record));
    let mut found = records.map(|(file, record)| (file, stale_mounts_of(&record, &mounts)));
    let (file, points) = found.find(|(_, points)| points.contains(&point))?;
    for other in points.iter().filter(|other| **other != point) {
        let _ = fs::hard_link(&file, path_for(file.parent()?, other));
    }
    Some(points)
}

/// This user's running nodes whose control sockets are not in a runtime directory of this process, other than those of
/// labs.
#[derive(Debug)]
pub struct UnreachableTrees(Vec<(PathBuf, Device)>);

impl UnreachableTrees {
    /// `dead` has the stale mounts.
    pub fn find(dead: &[PathBuf]) -> Self {
        let user = rustix::process::geteuid().as_raw();
        let records = sockets().into_iter().filter_map(|socket| NodeRecord::read(&path_beside(&socket)));
        let reachable: Vec<_> = records.flat_map(|record| record.trees()).collect();
        let labs: Vec<_> = supervisors().into_iter().map(|(_, dir)| dir).collect();

        let mut trees = Vec::new();
        for mount in
            Mounts::read().unwrap_or_default().iter().filter(|mount| mount.ours && mount.owner == Some(user))
        {
            let is_reachable = reachable.iter().any(|(_, device)| *device == mount.device);
            let is_in_lab = labs.iter().any(|lab| mount.point.parent() == Some(lab));
            if !is_reachable && !is_in_lab && !dead.contains(&mount.point) {
                trees.push((mount.point.clone(), mount.device));
            }
        }
        Self(trees)
    }

    /// Describes the trees, if there are any.
    pub fn describe(&self) -> Option<String> {
        let points: Vec<_> = self.0.iter().map(|(point, _)| escape_path(point)).collect();
        (!points.is_empty()).then(|| {
            format!(
                "your nodes on {} use another runtime directory, or have lost their control sockets; set \
                 UO2CB_RUNTIME_DIR to reach them, or stop them with umount(8) or `fusermount3 -u`",
                points.join(", ")
            )
        })
    }

    /// Takes out the trees of the daemons that have this process's `UO2CB_RUNTIME_DIR`, but whose sockets have been
    /// removed. Returns the PID and the mount point for each.
    pub fn take_lost(&mut self) -> Vec<(u32, PathBuf)> {
        let mut lost = Vec::new();
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten().filter(|_| !self.0.is_empty());
        let pids: Vec<u32> =
            processes.filter_map(|process| process.file_name().to_str()?.parse().ok()).collect();

        for pid in pids.into_iter().filter(|pid| has_own_runtime_dir(*pid)) {
            let records = open_records(pid).filter(|record| !Path::new(&record.socket).exists());
            for (_, device) in records.flat_map(|record| record.trees()) {
                lost.extend(
                    self.0.iter().filter(|tree| tree.1 == device).map(|(point, _)| (pid, point.clone())),
                );
                self.0.retain(|tree| tree.1 != device);
            }
        }
        lost
    }
}

/// A daemon keeps its record open, even if the runtime directory has been emptied.
fn open_records(pid: u32) -> impl Iterator<Item = NodeRecord> {
    let is_record = |link: &PathBuf| {
        let target = fs::read_link(link).unwrap_or_default();
        target.extension().is_some_and(|extension| extension.as_bytes().starts_with(EXTENSION.as_bytes()))
    };
    let links =
        fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().map(|entry| entry.path());
    links.filter(is_record).filter_map(|link| NodeRecord::read_descriptor(&link))
}
