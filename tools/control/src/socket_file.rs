//! Control socket files: connecting, binding, and removing stale sockets left by killed nodes.

use std::fs::{self, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use uo2cb_sys::dir_tree::TempDir;
use uo2cb_sys::escape::{escape_path, strip_errno};
use uo2cb_sys::unix_socket::{connect_with_timeout, with_short_path};

use super::node_record::path_beside;

/// Reads the PID from a socket's file name. This identifies a node that does not accept connections.
///
/// The PID may come from another PID namespace, and then names an unrelated process here. So this function
/// returns `None` unless the process has `/dev/fuse` open.
pub(super) fn pid_from_socket_name(socket: &Path) -> Option<u32> {
    let name = socket.file_stem()?.to_str()?;
    let pid = name.split('-').next()?.parse().ok()?;
    let mut open = fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
    let serves = open.any(|fd| fs::read_link(fd.path()).is_ok_and(|file| file == Path::new("/dev/fuse")));
    serves.then_some(pid)
}

pub(super) fn error_with_path(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {}", escape_path(path), strip_errno(error)))
}

/// The socket appears at `path` only once it is listening, because a client that found it earlier would remove it as
/// stale.
fn bind_at(path: &Path) -> io::Result<UnixListener> {
    let parent = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let mut temp_dir = TempDir::create(parent, ".uo2cb-")?;
    let temp_path = temp_dir.path().join("socket");
    let bound = bind_and_link(&temp_path, path);

    // Unlike a recursive removal, these calls also work if the bind has failed for lack of descriptors.
    temp_dir.keep();
    let _ = fs::remove_file(&temp_path);
    let _ = fs::remove_dir(temp_dir.path());
    drop(temp_dir);

    bound
}

fn bind_and_link(temp_path: &Path, path: &Path) -> io::Result<UnixListener> {
    let socket = with_short_path(temp_path, |path| UnixListener::bind(path))?;
    fs::set_permissions(temp_path, fs::Permissions::from_mode(0o600))?;
    // Use link(2), because rename(2) could replace the socket of another node.
    fs::hard_link(temp_path, path)?;
    Ok(socket)
}

/// The PID of a socket's peer (`SO_PEERCRED`). Returns `None` if the peer is not visible in this PID
/// namespace.
pub fn peer_pid(socket: &UnixStream) -> Option<u32> {
    // Use libc, because rustix assumes a nonzero PID. The kernel returns 0 for a peer outside this PID
    // namespace.
    let mut peer = libc::ucred { pid: 0, uid: 0, gid: 0 };
    let mut length = size_of::<libc::ucred>() as libc::socklen_t;
    let level = libc::SOL_SOCKET;
    let option = libc::SO_PEERCRED;
    // SAFETY: the kernel writes at most `length` bytes to `peer`, which contains only integers.
    let result = unsafe {
        libc::getsockopt(socket.as_raw_fd(), level, option, (&raw mut peer).cast(), &raw mut length)
    };
    if result != 0 {
        return None;
    }
    u32::try_from(peer.pid).ok().filter(|pid| *pid > 0)
}

/// Listens on `path` with mode 0600, replacing a stale socket.
///
/// # Errors
/// Fails with `AlreadyExists` if the path is taken by anything other than a stale socket. Also fails if the
/// socket cannot be created.
pub fn listen(path: &Path) -> io::Result<UnixListener> {
    StaleSocket::remove_if_stale(path)?;
    bind_at(path).map_err(|error| error_with_path(path, &error))
}

/// A socket file that belongs to this user and has no listener. The field is the file's metadata from when it
/// was found to be stale.
#[derive(Debug)]
pub(super) struct StaleSocket(Metadata);

impl StaleSocket {
    pub(super) fn remove_if_stale(path: &Path) -> io::Result<()> {
        match Self::at(path) {
            Some(stale) => stale.remove(path),
            None => Ok(()),
        }
    }

    /// Returns `Some` if `path` is a stale socket. Does not follow symlinks.
    fn at(path: &Path) -> Option<Self> {
        let found = fs::symlink_metadata(path).ok()?;
        if !found.file_type().is_socket() || found.uid() != rustix::process::geteuid().as_raw() {
            return None;
        }
        let refused = connect_with_timeout(path, Duration::from_secs(1)).err()?;
        (refused.kind() == io::ErrorKind::ConnectionRefused).then_some(Self(found))
    }

    /// Removes the socket unless another file has replaced it since the check. Also removes the name of its
    /// node's record.
    fn remove(self, path: &Path) -> io::Result<()> {
        let now = fs::symlink_metadata(path)?;
        if (now.dev(), now.ino()) != (self.0.dev(), self.0.ino()) || !now.file_type().is_socket() {
            return Ok(());
        }
        fs::remove_file(path)?;
        remove_record(path);
        Ok(())
    }
}

/// Removes the name that a node's record has beside its socket.
pub fn remove_record(socket: &Path) {
    let record = path_beside(socket);
    let euid = rustix::process::geteuid().as_raw();
    if fs::symlink_metadata(&record).is_ok_and(|found| found.is_file() && found.uid() == euid) {
        let _ = fs::remove_file(record);
    }
}

#[cfg(test)]
mod tests {
    use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, socket_with};

    use super::*;

    #[test]
    fn long_socket_paths_work() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("d".repeat(120));
        fs::create_dir(&deep).unwrap();
        let path = deep.join("a.sock");
        assert!(UnixListener::bind(&path).is_err());
        let _listener = with_short_path(&path, |path| UnixListener::bind(path)).unwrap();
        assert!(path.exists());
        connect_with_timeout(&path, Duration::from_secs(1)).unwrap();
    }

    #[test]
    fn only_sockets_without_a_listener_are_stale() {
        let dir = tempfile::tempdir().unwrap();
        let [socket, file, link, none] = ["a.sock", "file", "link", "none"].map(|name| dir.path().join(name));
        fs::write(&file, "precious").unwrap();
        let listener = UnixListener::bind(&socket).unwrap();
        std::os::unix::fs::symlink(&socket, &link).unwrap();
        assert!([&socket, &file, &link, &none].iter().all(|path| StaleSocket::at(path).is_none()));
        drop(listener);
        // Poll, because another test may have forked a child. That child keeps the listener open until it
        // calls execve(2).
        uo2cb_test_support::poll::until("the listener is closed", || StaleSocket::at(&socket).is_some());
        assert!([&file, &link].iter().all(|path| StaleSocket::at(path).is_none()));
        // Another socket replaces the stale one after the check.
        let stale = StaleSocket::at(&socket).unwrap();
        fs::remove_file(&socket).unwrap();
        let _listener = UnixListener::bind(&socket).unwrap();
        fs::write(path_beside(&socket), "").unwrap();
        // The new socket may reuse the inode number. It is then indistinguishable from the stale one and is
        // removed.
        let same = fs::symlink_metadata(&socket).unwrap().ino() == stale.0.ino();
        stale.remove(&socket).unwrap();
        if !same {
            assert!(socket.exists(), "the new socket was removed");
            assert!(path_beside(&socket).exists(), "the new socket's record was removed");
        }
    }

    #[test]
    fn listen_replaces_only_a_stale_socket() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.sock");
        let first = listen(&path).unwrap();
        assert_eq!(listen(&path).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        connect_with_timeout(&path, Duration::from_secs(1)).unwrap();
        drop(first);
        uo2cb_test_support::poll::until("the stale socket is replaced", || listen(&path).is_ok());
    }

    #[test]
    fn connect_times_out_on_a_full_backlog() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.sock");
        let socket =
            socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None).unwrap();
        rustix::net::bind(&socket, &SocketAddrUnix::new(&path).unwrap()).unwrap();
        rustix::net::listen(&socket, 0).unwrap();
        let timeout = Duration::from_millis(50);
        let mut held = Vec::new();
        let error = loop {
            match connect_with_timeout(&path, timeout) {
                Ok(stream) => held.push(stream),
                Err(error) => break error,
            }
            assert!(held.len() < 100);
        };
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        assert!(StaleSocket::at(&path).is_none());
    }
}
