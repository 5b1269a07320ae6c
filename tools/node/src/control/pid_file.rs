//! The files that name the last daemon on each mount point. They tell whether a stale mount belongs to the node of a
//! fence record, or to a later node that was killed.

use std::fs;
use std::path::{Path, PathBuf};

use super::fence_record::record_file;
use super::runtime_dir::is_private_dir;

/// A script may keep its own files in the runtime directory, and run `kill $(cat *.pid)`.
const EXTENSION: &str = "uo2cb-pid";

/// The PID file of one mount point. Only a daemon that self-fences or is killed leaves it behind.
#[derive(Debug)]
pub(crate) struct PidFile(PathBuf);

impl PidFile {
    /// Call this before mounting on `point`. `dir` is the directory of the control socket.
    pub(crate) fn create(dir: &Path, point: &Path) -> Option<Self> {
        // Commands ignore a shared directory, and another user could have put a symlink there.
        if !is_private_dir(dir) {
            return None;
        }

        let path = path_for(dir, point);
        // Without the file, a command may merely attribute a kill to an earlier fence.
        if fs::write(&path, format!("{}\n", std::process::id())).is_err() {
            let _ = fs::remove_file(&path);
        }
        Some(Self(path))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // The next daemon may already have replaced the content.
        if read(&self.0) == Some(std::process::id().into()) {
            let _ = fs::remove_file(&self.0);
        }
    }
}

/// The PID of the last daemon that has mounted a tree on `point`, unless that daemon has stopped cleanly.
pub(super) fn last_daemon_at(point: &Path, dirs: &[PathBuf]) -> Option<u64> {
    // Daemons with different environments use different directories.
    let files = dirs.iter().map(|dir| path_for(dir, point)).filter(|file| file.is_file());
    read(&files.max_by_key(|file| fs::metadata(file).and_then(|file| file.modified()).ok())?)
}

fn path_for(dir: &Path, point: &Path) -> PathBuf {
    record_file(dir, point).with_extension(EXTENSION)
}

fn read(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_symlink_in_a_shared_directory_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o777)).unwrap();
        let point = Path::new("/a");
        let target = dir.path().join("target");
        fs::write(&target, "precious").unwrap();
        symlink(&target, path_for(dir.path(), point)).unwrap();

        drop(PidFile::create(dir.path(), point));

        assert_eq!(fs::read_to_string(target).unwrap(), "precious");
    }
}
