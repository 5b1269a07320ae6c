//! Names the files of a new node in the runtime directory, and removes the files of dead nodes.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use uo2cb_fast_clock::FastClock;
use uo2cb_sys::error::with_context;
use uo2cb_sys::escape::escape_path;

use super::node_record::remove_expired;
use super::runtime_dir::{files_with_extension, is_private_dir, pid_in_name, runtime_dirs};
use super::socket_file::{StaleSocket, remove_record};

/// How many logs of exited nodes are kept.
const MAX_OLD_LOGS: usize = 8;

/// Returns an unused path for this process's control socket, in a directory that is private to this user.
/// Also removes stale files of killed nodes from that directory.
///
/// To get the path of the node's log, change the socket's extension to `.log`.
pub fn new_socket() -> io::Result<PathBuf> {
    let mut failure = io::Error::from(io::ErrorKind::NotFound);
    for dir in runtime_dirs() {
        match DirBuilder::new().mode(0o700).create(&dir) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
                failure = with_context(escape_path(&dir), &error);
            }
            _ if !is_private_dir(&dir) => {
                let message =
                    format!("{}: must be a directory owned by this user with mode 0700", escape_path(&dir));
                failure = io::Error::new(io::ErrorKind::PermissionDenied, message);
            }
            _ => {
                for socket in files_with_extension(&dir, "sock") {
                    remove_stale_socket(&socket);
                }
                remove_stale_files(&dir);
                return Ok(unused_socket_path(&dir, std::process::id()));
            }
        }
    }
    Err(failure)
}

/// Removes a socket that a killed node has left behind.
pub(super) fn remove_stale_socket(socket: &Path) {
    if is_generated_name(socket, "sock") {
        let _ = StaleSocket::remove_if_stale(socket);
    }
}

/// Whether [`unused_socket_path`] could have generated this file name. Other files in the directory belong to
/// the user and must not be removed.
fn is_generated_name(path: &Path, extension: &str) -> bool {
    let Some(name) = path.file_stem().and_then(OsStr::to_str) else { return false };
    let (pid, other) = name.split_once('-').unwrap_or((name, "2"));
    let number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    path.extension() == Some(OsStr::new(extension)) && number(pid) && number(other)
}

/// Returns the path `PID.sock` in `dir`, or `PID-N.sock` if the PID is already taken. A node in another PID
/// namespace may have the same PID, and so may the log of an exited node.
fn unused_socket_path(dir: &Path, pid: u32) -> PathBuf {
    let taken = |path: &Path| {
        [path, &path.with_extension("log")].iter().any(|path| fs::symlink_metadata(path).is_ok())
    };
    let mut path = dir.join(format!("{pid}.sock"));
    for other in 2..100 {
        if !taken(&path) {
            break;
        }
        path = dir.join(format!("{pid}-{other}.sock"));
    }
    path
}

/// Whether the process that owns a log is still running. A starting node creates its log before its socket,
/// so a log without a socket is not always stale.
fn is_starting(log: &Path) -> bool {
    pid_in_name(log).is_some_and(|pid| Path::new("/proc").join(pid).exists())
}

/// Whether a file is empty or has `text` near its start. The name alone is not enough, because a user's file
/// such as `2026-12.log` matches the pattern `PID-N.log`.
fn is_empty_or_has(path: &Path, text: &str) -> bool {
    let mut head = Vec::new();
    let mut read = || File::open(path)?.take(256).read_to_end(&mut head);
    path.is_file() && read().is_ok() && (head.is_empty() || String::from_utf8_lossy(&head).contains(text))
}

/// Removes the files of exited nodes, except for the most recent logs.
fn remove_stale_files(dir: &Path) {
    let euid = rustix::process::geteuid().as_raw();
    let is_stale = |log: &PathBuf| {
        is_generated_name(log, "log")
            && fs::symlink_metadata(log).is_ok_and(|found| found.is_file() && found.uid() == euid)
            && fs::symlink_metadata(log.with_extension("sock")).is_err()
            && !is_starting(log)
            && is_empty_or_has(log, "uo2cb")
    };
    let mut logs: Vec<_> = files_with_extension(dir, "log").into_iter().filter(is_stale).collect();
    // Read each time only once, because a parallel start may remove a log during the sort.
    logs.sort_by_cached_key(|log| fs::symlink_metadata(log).and_then(|log| log.modified()).ok());
    for log in logs.iter().rev().skip(MAX_OLD_LOGS) {
        let _ = fs::remove_file(log);
    }

    for clock in files_with_extension(dir, "clock") {
        let is_used = || is_starting(&clock) || fs::symlink_metadata(clock.with_extension("sock")).is_ok();
        if is_generated_name(&clock, "clock") && !is_used() && FastClock::open_existing(&clock).is_ok() {
            let _ = fs::remove_file(clock);
        }
    }

    // Remove the files left by the bridges of exited nodes.
    for extension in ["bridge", "regions", "regions-new"] {
        for path in files_with_extension(dir, extension) {
            let node = fs::symlink_metadata(path.with_extension("sock"));
            let is_socket = fs::symlink_metadata(&path).is_ok_and(|found| found.file_type().is_socket());
            let is_ours = is_socket || is_empty_or_has(&path, r#"{"regions":"#);
            if is_generated_name(&path, extension) && node.is_err() && is_ours {
                let _ = fs::remove_file(path);
            }
        }
    }

    for socket in files_with_extension(dir, "mounts").into_iter().map(|record| record.with_extension("")) {
        if is_generated_name(&socket, "sock") && fs::symlink_metadata(&socket).is_err() {
            remove_record(&socket);
        }
    }
    remove_expired(dir);
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    #[test]
    fn generated_names_are_recognized() {
        for (name, extension, ours) in [
            ("7.sock", "sock", true),
            ("7-12.sock", "sock", true),
            ("7.log", "sock", false),
            ("agent.sock", "sock", false),
            ("7-.sock", "sock", false),
            ("-7.log", "log", false),
            ("7a.log", "log", false),
        ] {
            assert_eq!(is_generated_name(Path::new(name), extension), ours, "{name}");
        }
    }

    #[test]
    fn cleanup_keeps_unrelated_files() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let starting = at(&format!("{}.log", std::process::id()));
        fs::write(&starting, "").unwrap();
        // These numbers exceed the maximum PID.
        for number in 5_000_000..5_000_012 {
            fs::write(at(&format!("precious{number}.log")), "").unwrap();
            fs::write(at(&format!("{number}.log")), ["", "uo2cb 0.3.0 started"][number % 2]).unwrap();
        }
        let dated = at("20261226.log");
        fs::write(&dated, "the user's notes").unwrap();
        File::open(&dated).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::write(at("1.sock.mounts"), "").unwrap();
        fs::write(at("precious.mounts"), "").unwrap();
        fs::write(at("1.regions"), "").unwrap();
        fs::write(at("2026.regions"), "north, south").unwrap();

        remove_stale_files(dir.path());

        assert!(starting.exists());
        fs::remove_file(starting).unwrap();
        fs::remove_file(dated).unwrap();
        let logs = files_with_extension(dir.path(), "log");
        assert_eq!(logs.iter().filter(|log| !is_generated_name(log, "log")).count(), 12);
        assert_eq!(logs.len(), 12 + MAX_OLD_LOGS);
        assert!(at("precious.mounts").exists());
        assert!(!at("1.sock.mounts").exists());
        assert!(!at("1.regions").exists());
        assert!(at("2026.regions").exists());

        // A new node must not write to a log that is kept.
        let kept = logs.iter().find(|log| is_generated_name(log, "log")).unwrap();
        let pid = kept.file_stem().unwrap().to_str().unwrap().parse().unwrap();
        assert_eq!(unused_socket_path(dir.path(), pid), at(&format!("{pid}-2.sock")));
    }

    #[test]
    fn parallel_cleanups_keep_only_the_most_recent_logs() {
        let dir = tempfile::tempdir().unwrap();
        // These numbers exceed the maximum PID.
        let log = |number: u64| dir.path().join(format!("{}.log", 5_000_000 + number));

        for _ in 0..20 {
            for number in 0..200 {
                let time = SystemTime::UNIX_EPOCH + Duration::from_secs(number);
                File::create(log(number)).unwrap().set_modified(time).unwrap();
            }

            std::thread::scope(|scope| {
                for _ in 0..8 {
                    scope.spawn(|| remove_stale_files(dir.path()));
                }
            });

            assert_eq!(files_with_extension(dir.path(), "log").len(), MAX_OLD_LOGS);
            assert!((0..200).rev().take(MAX_OLD_LOGS).all(|number| log(number).exists()));
        }
    }
}
