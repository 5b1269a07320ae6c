//! The cases with mounts are in tests/cli/interface/user_files.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, mkdirat};

use super::{TempDir, remove};
use crate::statx;

fn user_dir(path: PathBuf) -> PathBuf {
    fs::create_dir(&path).unwrap();
    fs::write(path.join("notes"), "mine").unwrap();
    path
}

/// Returns a directory as a killed process leaves it.
fn leftover(parent: &Path) -> PathBuf {
    let mut dir = TempDir::create_marked(parent, "x-").unwrap();
    dir.keep();
    dir.path().into()
}

#[test]
fn removal_follows_no_symlink_and_removes_read_only_directories() {
    let parent = tempfile::tempdir().unwrap();
    let project = user_dir(parent.path().join("project"));
    let tree = user_dir(parent.path().join("tree"));
    let locked = user_dir(tree.join("locked"));
    symlink(&project, locked.join("link")).unwrap();
    fs::set_permissions(&locked, Permissions::from_mode(0o000)).unwrap();
    symlink(&project, parent.path().join("link")).unwrap();

    for name in ["tree", "link/", "missing", "missing/too"] {
        remove(&parent.path().join(name)).unwrap();
    }
    assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 1);
    assert!(project.join("notes").exists());
}

#[test]
fn depth_is_not_limited_by_descriptors_or_path_length() {
    let parent = tempfile::tempdir().unwrap();
    let mut tree = TempDir::create(parent.path(), "").unwrap();
    let mut fd = statx::open(rustix::fs::CWD, tree.path(), OFlags::empty()).unwrap();
    for _ in 0..1100 {
        mkdirat(&fd, "deep", Mode::RWXU).unwrap();
        fd = statx::open(&fd, "deep", OFlags::empty()).unwrap();
    }
    drop(fd);

    tree.remove().unwrap();
    assert!(!tree.path().exists());
}

#[test]
fn directory_that_took_the_name_of_a_temporary_one_is_kept() {
    let parent = tempfile::tempdir().unwrap();
    let mut dir = TempDir::create(parent.path(), "").unwrap();
    fs::write(dir.path().join("result"), "").unwrap();
    fs::rename(dir.path(), parent.path().join("saved")).unwrap();
    let project = user_dir(dir.path().into());

    let error = dir.remove().unwrap_err().to_string();

    assert!(error.contains("another directory has replaced it"), "{error}");
    assert!(project.join("notes").exists(), "the user's directory was emptied");
    assert!(parent.path().join("saved/result").exists(), "the renamed directory was emptied");
}

#[test]
fn older_directory_that_was_moved_in_is_kept() {
    let parent = tempfile::tempdir().unwrap();
    let project = user_dir(parent.path().join("project"));
    let birth = |path: &Path| path.metadata().unwrap().created().unwrap();
    // The clock of a file system advances in ticks.
    let mut dirs = std::iter::repeat_with(|| TempDir::create(parent.path(), "").unwrap());
    let mut dir = dirs.find(|dir| birth(dir.path()) > birth(&project)).unwrap();
    let own = user_dir(dir.path().join("own"));
    fs::rename(project, own.join("project")).unwrap();

    let error = dir.remove().unwrap_err().to_string();

    assert!(error.contains("own/project: this directory was moved here"), "{error}");
    assert!(own.join("project/notes").exists(), "the older directory was emptied");
    assert!(!own.join("notes").exists(), "the file beside the older directory was kept");
}

#[test]
fn directory_that_gains_an_entry_during_its_removal_keeps_its_marker() {
    let parent = tempfile::tempdir().unwrap();
    for create in [TempDir::create_marked, TempDir::create] {
        let dir = create(parent.path(), "").unwrap();
        let read_marker = || fs::read_to_string(dir.path().join(".uo2cb-temporary")).ok();
        let marker = read_marker();
        fs::create_dir(dir.path().join("runtime")).unwrap();

        assert!(dir.remove_emptied().is_err());
        assert_eq!(read_marker(), marker);
    }
}

#[test]
fn only_an_unlocked_directory_with_its_own_marker_is_abandoned() {
    let parent = tempfile::tempdir().unwrap();
    let parent = parent.path();
    let _in_use = TempDir::create_marked(parent, "x-").unwrap();
    user_dir(parent.join("x-report"));
    fs::rename(leftover(parent), parent.join("x-renamed")).unwrap();

    // A directory that has taken over both the name and the marker.
    let replaced = leftover(parent);
    fs::rename(&replaced, parent.join("x-old")).unwrap();
    let marker = user_dir(replaced).join(".uo2cb-temporary");
    fs::rename(parent.join("x-old/.uo2cb-temporary"), marker).unwrap();

    let abandoned = leftover(parent);
    // A child that another test has forked holds the lock until its exec.
    let lock = fs::File::open(&abandoned).unwrap();
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::LockExclusive).unwrap();
    rustix::fs::flock(&lock, rustix::fs::FlockOperation::Unlock).unwrap();

    let found: Vec<PathBuf> = TempDir::abandoned(parent, "x-").map(|dir| dir.path().into()).collect();
    assert!(!abandoned.exists());
    assert_eq!(found, [abandoned]);
}
