//! Shares selected paths with the host, although they lie in directories that are private to the sandbox. Two
//! kinds of path are shared:
//!
//! - The user's data, for example below /var or /usr.
//! - The paths named in command-line options.

use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use rustix::fs::{Access, CWD, FileType, StatVfs, StatVfsMountFlags, access, fstat, fstatvfs, statvfs};
use rustix::mount::{UnmountFlags, open_tree, unmount};
use uo2cb_sys::error::{CommandError, warn};
use uo2cb_sys::escape::escape_path;

use super::etc_overlay::PRIVATE_DIRS;
use super::terminals;
use crate::paths::{CONFIG, DLM, INTERNAL_DIR, RUN_MEDIA, RUNTIME_DIR, dir_entries, is_system};
use crate::support::errors::with_path;
use crate::support::mount_helpers::{CLONE_TREE, attach, create_mount_point};

/// The names of system directories. A path stays private if all of its components are in this list, as in
/// /usr/local/bin. That holds even for the working or home directory. A leading /var is ignored, so /var/lib
/// stays private too.
const STANDARD_NAMES: [&str; 18] = [
    "bin", "cache", "dev", "etc", "include", "lib", "lib32", "lib64", "libexec", "local", "lock", "log",
    "opt", "run", "sbin", "share", "spool", "usr",
];

/// The system directories in which each subdirectory is a project.
const PROJECT_PARENTS: [&str; 3] = ["/opt", "/usr/local/src", "/usr/src"];

pub(super) const VAR_TMP: &str = "/var/tmp";

/// Canonicalizes the paths given with `--share`. Fails for a path that does not exist, or that would hide
/// files that the sandbox emulates.
pub fn resolve(paths: &[PathBuf]) -> Result<Vec<PathBuf>, CommandError> {
    let sbin = fs::canonicalize("/sbin").unwrap_or_else(|_| "/sbin".into());
    let resolve = |argument: &PathBuf| {
        let invalid = |why: String| CommandError::usage(format!("--share {}: {why}", escape_path(argument)));
        let path = fs::canonicalize(argument).map_err(|error| invalid(error.to_string()))?;
        let needed = [Path::new("/etc"), Path::new("/dev"), Path::new(INTERNAL_DIR), &sbin];
        if let Some(needed) = needed.iter().find(|needed| needed.starts_with(&path)) {
            let needed = needed.display();
            return Err(invalid(format!("the sandbox needs its own {needed}; name a more specific path")));
        }
        let emulated = ["/proc", "/sys", DLM, RUNTIME_DIR].iter().any(|dir| path.starts_with(dir));
        if emulated && !is_configfs_subsystem(&path) {
            return Err(invalid("the sandbox emulates this path; change it from the host instead".into()));
        }
        Ok(path)
    };
    paths.iter().map(resolve).collect()
}

/// Whether `path` is in one of the host's configfs subsystems other than o2cb.
pub fn is_configfs_subsystem(path: &Path) -> bool {
    path.strip_prefix(CONFIG).is_ok_and(|rest| rest.iter().next().is_some_and(|name| name != "cluster"))
}

/// Returns the canonical paths to bind-mount from the host. The candidates are the `named` paths, the
/// user's data directories and the caller's terminals. A candidate is returned only if it lies in a directory that is
/// private to the sandbox. No returned path is below another.
pub(crate) fn paths(named: &[PathBuf], shares_project: bool) -> Vec<PathBuf> {
    let variables =
        ["HOME", "TMPDIR", "SSH_AUTH_SOCK"].into_iter().filter_map(env::var_os).map(PathBuf::from);
    // Include top-level symlinks, because on some distributions /home or /srv is a symlink into /var.
    let links =
        dir_entries(Path::new("/")).filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_symlink()));
    let links = links.map(|entry| entry.path()).filter(|link| !is_system(link) && link.is_dir());
    let data =
        variables.chain(links).chain([VAR_TMP.into(), RUN_MEDIA.into()]).filter(|path| path.is_absolute());
    let cwd = env::current_dir().map(|cwd| if shares_project { project_dir(cwd) } else { cwd });
    let data = data.filter_map(|path| fs::canonicalize(path).ok()).chain(cwd);
    let mut paths: Vec<_> = data.filter(|path| can_be_data(path)).chain(named.iter().cloned()).collect();
    paths.extend(terminals::of_caller());
    paths.retain(|path| is_private(path));
    paths.sort();
    paths.dedup_by(|inner, outer| inner.starts_with(outer));
    paths
}

/// The project that contains `cwd`, or else `cwd` itself. A test in /usr/src/app/tests also writes to its parent.
fn project_dir(cwd: PathBuf) -> PathBuf {
    let is_project =
        |dir: &&Path| PROJECT_PARENTS.iter().any(|parent| dir.parent() == Some(Path::new(parent)));
    cwd.ancestors().find(is_project).filter(|project| can_be_data(project)).unwrap_or(&cwd).to_owned()
}

pub(super) fn is_private(path: &Path) -> bool {
    let is_top_level_file = path.parent() == Some(Path::new("/")) && !path.is_dir();
    is_system(path) || path.starts_with("/run") || path.starts_with("/dev") || is_top_level_file
}

/// Warns if files that could be written to the working directory would not reach the host. `shared` is the result
/// of [`paths`].
pub(crate) fn warn_if_cwd_is_private(shared: &[PathBuf], copies_new_files: bool) {
    let Ok(cwd) = env::current_dir() else { return };
    let is_shared = shared.iter().any(|path| cwd.starts_with(path));
    if is_private(&cwd) && !is_shared && access(&cwd, Access::WRITE_OK).is_ok() {
        let exception = if copies_new_files && can_hold_results(&cwd) {
            ", except for new files directly in it"
        } else {
            ""
        };
        let cwd = escape_path(&cwd);
        warn(&format!(
            "changes to the system directory {cwd} do not reach the host{exception}; to share it, use --share"
        ));
    }
}

/// Whether `cwd` is a private working directory whose new files are meant for the host. Files that configure the host,
/// or that belong to the sandbox's processes in /run and /dev, are not.
pub(super) fn can_hold_results(cwd: &Path) -> bool {
    cwd == Path::new("/") || is_system(cwd) && !can_be_data(cwd) && !is_reserved(cwd)
}

fn is_reserved(path: &Path) -> bool {
    ["/boot", "/efi", INTERNAL_DIR].iter().chain(&PRIVATE_DIRS).any(|dir| path.starts_with(dir))
}

/// Whether the canonical `path` can hold the user's data, as opposed to the system's programs and settings.
fn can_be_data(path: &Path) -> bool {
    let rest = path.strip_prefix("/var").unwrap_or(path);
    let is_standard =
        rest.iter().all(|name| name == "/" || STANDARD_NAMES.iter().any(|known| name == *known));
    let is_device = path.starts_with("/dev") && !path.starts_with("/dev/shm");
    // Exclude /run/user/UID, because its sockets must stay hidden. `share_run_user` shares its regular files.
    let is_session = path.ancestors().take(2).any(|dir| dir == Path::new("/run/user"));
    !(is_standard
        || path.iter().count() <= 2
        || is_session
        || is_reserved(path)
        || is_device
        || path == Path::new(RUNTIME_DIR))
}

/// Detached copies of the host's mounts at some paths.
pub(super) struct HostMounts(pub(super) Vec<(PathBuf, OwnedFd)>);

impl HostMounts {
    /// Copies the mounts at `paths`. Must be called in the sandbox's mount namespace, before pivot_root(2).
    pub(super) fn open(paths: &[PathBuf]) -> io::Result<Self> {
        Self::open_with(paths, |path| Ok(open_tree(CWD, path, CLONE_TREE)?))
    }

    pub(super) fn open_with(
        paths: &[PathBuf],
        clone: impl Fn(&Path) -> io::Result<OwnedFd>,
    ) -> io::Result<Self> {
        let mut mounts = Vec::new();
        for path in paths {
            match clone(path) {
                Ok(tree) => mounts.push((path.clone(), tree)),
                // Skip paths that are inaccessible or missing on the host. For example, the working directory
                // is inaccessible without search permission on its parent. A region's disk is missing if it
                // exists only in the sandbox.
                Err(error) if matches!(error.raw_os_error(), Some(libc::EACCES | libc::ENOENT)) => {}
                Err(error) => return Err(with_path(path)(error)),
            }
        }
        Ok(Self(mounts))
    }

    /// Attaches the copied host mounts at their paths in a new sandbox. Skips paths that are already shared.
    pub(super) fn attach(self) -> io::Result<()> {
        for (path, tree) in &self.0 {
            let attached = match is_shared(path, tree) {
                Ok(false) if terminals::is_pseudo_terminal(path) => {
                    terminals::attach(path, tree, true).map(drop)
                }
                Ok(false) => attach_at(path, tree),
                other => other.map(drop),
            };
            attached.map_err(with_path(path))?;
        }
        Ok(())
    }
}

/// Whether the sandbox already has the host's `tree` at `path`.
pub(super) fn is_shared(path: &Path, tree: &OwnedFd) -> io::Result<bool> {
    let host = fstat(tree)?;
    let restrictions = |found: StatVfs| found.f_flag & (StatVfsMountFlags::RDONLY | StatVfsMountFlags::NODEV);
    Ok(fs::metadata(path).is_ok_and(|found| (found.dev(), found.ino()) == (host.st_dev, host.st_ino))
        && restrictions(statvfs(path)?) == restrictions(fstatvfs(tree)?))
}

pub(super) fn attach_at(path: &Path, tree: &OwnedFd) -> io::Result<()> {
    // An earlier command may have shared this path, and the host may have deleted and recreated it since.
    if fs::metadata(path).is_ok_and(|found| found.nlink() == 0) {
        unmount(path, UnmountFlags::DETACH)?;
    }
    create_mount_point(path, FileType::from_raw_mode(fstat(tree)?.st_mode).is_dir())?;
    attach(tree, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_project_of_the_working_directory_is_shared() {
        for (cwd, shared) in [
            ("/usr/src/app/tests/unit", "/usr/src/app"),
            ("/usr/local/src/app/tests", "/usr/local/src/app"),
            ("/opt/app/bin", "/opt/app"),
            ("/opt/lib/app", "/opt/lib/app"),
            ("/usr/src", "/usr/src"),
            ("/usr/lib/python3/app", "/usr/lib/python3/app"),
        ] {
            assert_eq!(project_dir(cwd.into()), Path::new(shared));
        }
    }

    #[test]
    fn system_directories_are_never_data() {
        let data =
            "/var/tmp /var/lib/jenkins /usr/src /usr/src/app /opt/app /var/www /run/user/1000/x /dev/shm/x";
        data.split(' ').for_each(|path| assert!(can_be_data(Path::new(path)), "{path}"));
        let system = "/ /nix /var /var/lib /var/log /usr /usr/sbin /usr/local/bin /opt /etc/ocfs2 /boot/grub /run \
                      /run/lock /run/user/1000 /dev /dev/mapper /var/spool/cron/crontabs";
        system.split(' ').for_each(|path| assert!(!can_be_data(Path::new(path)), "{path}"));
    }
}
