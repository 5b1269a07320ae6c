//! Proxy threads, which make a region's `o2hb-REGION` thread (its [task](super::region_pid)) visible in the
//! PID namespace of a lab sandbox.
//!
//! The sandbox's init process listens in the daemon's runtime directory, on a socket that is named after the
//! sandbox's PID namespace. The task connects and sends its name and I/O priority. Init starts a proxy thread
//! with that name and priority, and the proxy replies with its thread ID. From then on, each side sends its
//! priority whenever it changes. The proxy exits when the connection closes.

use std::ffi::CStr;
use std::fmt::Display;
use std::fs;
use std::io::{self, Read, Write};
use std::net::Shutdown;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uo2cb_blockio::IoPriority;
use uo2cb_sys::unix_socket::{connect_with_timeout, with_short_path};

use crate::daemon::threads::thread_id;

/// Size of a thread name, including the terminating NUL (`TASK_COMM_LEN`).
pub(super) const NAME_BYTES: usize = 16;
/// How often a thread rereads its own I/O priority, which another process may have changed.
pub(super) const SYNC_INTERVAL: Duration = Duration::from_millis(500);
/// How long the daemon waits for a sandbox's init process, which may be stopped.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The inode number of the PID namespace of a thread, or of "self".
pub(super) fn pid_namespace(thread: impl Display) -> io::Result<u64> {
    Ok(fs::metadata(format!("/proc/{thread}/ns/pid"))?.ino())
}

pub(super) fn socket_path(runtime_dir: &Path, pid_namespace: u64) -> PathBuf {
    runtime_dir.join(format!("{pid_namespace}.pidns"))
}

pub(super) fn rename_thread(name: &[u8; NAME_BYTES]) {
    if let Ok(name) = CStr::from_bytes_until_nul(name) {
        // PR_SET_NAME fails only for an invalid pointer.
        let _ = rustix::thread::set_name(name);
    }
}

/// One end of the connection between a region's `o2hb-REGION` thread and its proxy.
pub(super) struct Connection {
    stream: UnixStream,
    /// The proxy's thread ID in the sandbox.
    pub(super) thread: u32,
    /// The last priority that either end has sent.
    priority: IoPriority,
}

impl Connection {
    /// Asks the sandbox that listens on `socket` for a proxy of the calling thread.
    pub(super) fn request(socket: &Path, name: &[u8; NAME_BYTES]) -> io::Result<Self> {
        let mut stream = connect_with_timeout(socket, REPLY_TIMEOUT)?;
        let priority = IoPriority::current();
        stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
        stream.write_all(&[&name[..], &priority.0.to_ne_bytes()].concat())?;
        let thread = u32::from_ne_bytes(read_array(&stream)?);
        stream.set_nonblocking(true)?;
        Ok(Self { stream, thread, priority })
    }

    /// Turns the calling thread into a proxy, with the name and priority that the daemon sends.
    fn accept(mut stream: UnixStream) -> io::Result<Self> {
        rename_thread(&read_array(&stream)?);
        let priority = adopt(IoPriority(u16::from_ne_bytes(read_array(&stream)?)));
        let thread = thread_id();
        stream.write_all(&thread.to_ne_bytes())?;
        stream.set_nonblocking(true)?;
        Ok(Self { stream, thread, priority })
    }

    /// Returns the newest priority that has arrived, if any, and whether the connection is still open.
    pub(super) fn receive(&mut self) -> (Option<IoPriority>, bool) {
        let mut newest = None;
        loop {
            match read_array(&self.stream) {
                Ok(bytes) => self.priority = *newest.insert(IoPriority(u16::from_ne_bytes(bytes))),
                Err(error) => return (newest, error.kind() == io::ErrorKind::WouldBlock),
            }
        }
    }

    pub(super) fn send_if_changed(&mut self) -> io::Result<()> {
        let current = IoPriority::current();
        if std::mem::replace(&mut self.priority, current) == current {
            return Ok(());
        }
        self.stream.write_all(&current.0.to_ne_bytes())
    }
}

fn read_array<const BYTES: usize>(mut stream: &UnixStream) -> io::Result<[u8; BYTES]> {
    let mut bytes = [0; BYTES];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}

/// Applies `priority` to the calling proxy thread, and returns the priority that the thread really has. The
/// two can differ, because an unprivileged sandbox cannot use the real-time class.
///
/// The proxy must remember the returned value. If it remembered `priority`, it would report the difference to
/// the daemon as a change.
fn adopt(priority: IoPriority) -> IoPriority {
    match priority.apply() {
        Ok(()) => priority,
        Err(_) => IoPriority::current(),
    }
}

fn run_proxy(stream: UnixStream) -> io::Result<()> {
    let mut connection = Connection::accept(stream)?;
    let interval = Timespec::try_from(SYNC_INTERVAL).map_err(io::Error::other)?;
    loop {
        let mut readable = [PollFd::new(&connection.stream, PollFlags::IN)];
        rustix::io::retry_on_intr(|| poll(&mut readable, Some(&interval)))?;
        connection.send_if_changed()?;
        let (priority, is_open) = connection.receive();
        if !is_open {
            return Ok(());
        }
        if let Some(priority) = priority {
            connection.priority = adopt(priority);
        }
    }
}

/// A proxy thread and a duplicate of its socket.
type Proxy = (JoinHandle<io::Result<()>>, UnixStream);

/// A server that starts proxy threads in this process's PID namespace. Each proxy represents one of the
/// daemon's `o2hb-REGION` threads. Dropping the server sends the last I/O priority changes to the daemon.
#[derive(Debug)]
pub struct HeartbeatProxies {
    socket: PathBuf,
    proxies: Arc<Mutex<Vec<Proxy>>>,
}

impl HeartbeatProxies {
    /// Starts listening in `runtime_dir`, the directory of the daemon's control socket.
    ///
    /// # Errors
    /// Fails if the socket or the thread cannot be created.
    pub fn serve(runtime_dir: &Path) -> io::Result<Self> {
        let socket = socket_path(runtime_dir, pid_namespace("self")?);
        // Remove a stale socket. An earlier sandbox may have left one, because the inode numbers of
        // namespaces are reused. If the removal fails, bind(2) reports the error.
        let _ = fs::remove_file(&socket);
        let listener = with_short_path(&socket, |path| UnixListener::bind(path))?;
        let server = Self { socket, proxies: Arc::default() };
        // The daemon must be able to connect regardless of this process's umask. Mode 0666 is safe, because
        // other users cannot enter the directory.
        fs::set_permissions(&server.socket, fs::Permissions::from_mode(0o666))?;

        let proxies = Arc::clone(&server.proxies);
        thread::Builder::new().name("proxies".into()).spawn(move || {
            loop {
                // A failure is not logged here. The daemon logs it when its request gets no reply.
                if start_proxy(&listener, &proxies).is_err() {
                    thread::sleep(SYNC_INTERVAL);
                }
            }
        })?;
        Ok(server)
    }
}

fn start_proxy(listener: &UnixListener, proxies: &Mutex<Vec<Proxy>>) -> io::Result<()> {
    let (stream, _) = listener.accept()?;
    let duplicate = stream.try_clone()?;
    let mut proxies = proxies.lock();
    proxies.retain(|(thread, _)| !thread.is_finished());
    proxies.push((thread::Builder::new().spawn(move || run_proxy(stream))?, duplicate));
    Ok(())
}

impl Drop for HeartbeatProxies {
    fn drop(&mut self) {
        // Errors are ignored. These calls fail only if the lab or the region is gone, and then the priority
        // no longer matters.
        let _ = fs::remove_file(&self.socket);
        for (thread, stream) in self.proxies.lock().drain(..) {
            if stream.shutdown(Shutdown::Read).is_ok() {
                let _ = thread.join();
            }
        }
    }
}
