//! Binds and connects Unix sockets whose paths may be longer than `sun_path`.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with};

/// The size of `sun_path` minus the terminating NUL.
const MAX_SOCKET_PATH_LEN: usize = 107;

/// Calls `operation` with a form of `path` that fits into `sun_path`. A path that is too long is shortened
/// through `/proc/self/fd`.
pub fn with_short_path<T>(path: &Path, operation: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    if path.as_os_str().as_bytes().len() <= MAX_SOCKET_PATH_LEN {
        return operation(path);
    }
    let dir = File::open(path.parent().unwrap_or(Path::new(".")))?;
    let name = Path::new(path.file_name().unwrap_or(OsStr::new("")));
    operation(&Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name))
}

/// Connects to a Unix socket. Fails with `WouldBlock` if the listen backlog stays full for `timeout`.
pub fn connect_with_timeout(path: &Path, timeout: Duration) -> io::Result<UnixStream> {
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    set_socket_timeout(&socket, Timeout::Send, Some(timeout))?;
    with_short_path(path, |path| Ok(connect(&socket, &SocketAddrUnix::new(path)?)?))?;
    Ok(socket.into())
}
