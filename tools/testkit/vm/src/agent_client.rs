//! The host-side client of the guest agent. It runs commands in the VM and forwards Unix sockets over
//! virtio-serial.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, bind, connect, socket_with};
use rustix::process::Signal;
use rustix::rand::{GetRandomFlags, getrandom};
use uo2cb_sys::unix_socket;

use super::host_guest_protocol::{Port, Streams, forward_socket, kind, send_error};
use super::host_requests::{Exit, Task};

/// How long the lab supervisor may take to accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs commands in a VM until the VM exits. A cloned `Agent` refers to the same VM.
#[derive(Clone, Debug)]
pub struct Agent {
    port: Arc<Port>,
    sessions: Arc<Sessions>,
    last_id: Arc<AtomicU32>,
    /// The host sockets that the guest may connect to.
    sockets: Arc<OnceLock<Vec<PathBuf>>>,
    /// Connections that are forwarded from this guest are bound to abstract socket addresses with this
    /// prefix. A listener on the host can therefore tell which guest a connection comes from.
    address_prefix: String,
}

/// The active commands and connections by ID, or `None` once the VM has exited.
type Sessions = Mutex<Option<HashMap<u32, Session>>>;

#[derive(Debug)]
enum Session {
    Local {
        streams: Streams,
        exit: Sender<Exit>,
        /// The command's input is read only as long as this socket is open.
        _input_guard: Option<UnixStream>,
    },
    /// A session that is relayed for another process. The first field is the session ID in that process. The
    /// second is a channel that forwards frames (ID, kind and data) to that process.
    Relayed(u32, Sender<(u32, u8, Vec<u8>)>),
}

impl Agent {
    /// Calls `on_control` for each control frame. A control frame has ID 0 and concerns the VM itself.
    pub(super) fn new(stream: OwnedFd, on_control: impl Fn(u8) + Send + 'static) -> io::Result<Self> {
        let port = Arc::new(Port::new(stream.into()));
        let sessions = Arc::new(Mutex::new(Some(HashMap::new())));
        let address_prefix = format!("uo2cb-vm-{}-", random_name()?);
        let agent = Self { port, sessions, last_id: Arc::default(), sockets: Arc::default(), address_prefix };

        let this = agent.clone();
        let listen = move || {
            while let Ok((id, frame, data)) = this.port.receive() {
                if id == 0 {
                    on_control(frame);
                } else if frame == kind::CONNECT {
                    this.connect_to_host(id, &data);
                } else if let Some(sessions) = &mut *this.sessions.lock() {
                    dispatch_frame(sessions, id, frame, data);
                }
            }
            // Dropping the sessions wakes all threads that are waiting for a command.
            this.sessions.lock().take();
        };
        thread::Builder::new().name("agent-client".into()).spawn(listen)?;
        Ok(agent)
    }

    /// Connects to a VM that another process owns. That process listens on the socket at `path` and
    /// [relays](Self::relay) each connection to the VM.
    ///
    /// # Errors
    /// No process is listening on the socket.
    pub fn reach(path: &Path) -> io::Result<Self> {
        Self::through(unix_socket::connect_with_timeout(path, CONNECT_TIMEOUT)?)
    }

    /// Like [`reach`](Self::reach), but uses an existing connection.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn through(stream: UnixStream) -> io::Result<Self> {
        Self::new(stream.into(), drop)
    }

    /// Lets another process run a command in the VM. `client` is the connection that the process has opened
    /// with [`reach`](Self::reach). The command is killed when that process disconnects.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn relay(&self, client: UnixStream) -> io::Result<()> {
        let client = Arc::new(Port::new(OwnedFd::from(client).into()));
        let (sender, frames) = channel::<(u32, u8, Vec<u8>)>();
        let out = client.clone();
        // The `frames` channel is unbounded. If the client stops reading, the flow control of each stream
        // keeps the channel from growing.
        let send_replies = move || {
            for (id, frame, data) in frames {
                if out.send(id, frame, &data).is_err() {
                    break;
                }
            }
            out.shut_down();
        };
        thread::Builder::new().name("relay".into()).spawn(send_replies)?;

        let agent = self.clone();
        let relay = move || {
            let Ok((client_id, frame, data)) = client.receive() else { return };
            let guest_id = agent.next_id();
            agent.add(guest_id, Session::Relayed(client_id, sender));
            let mut sent = agent.port.send(guest_id, frame, &data);
            while let (Ok(()), Ok((_, frame, data))) = (&sent, client.receive()) {
                sent = agent.port.send(guest_id, frame, &data);
            }
            let _ = agent.port.send(guest_id, kind::SIGNAL, &[Signal::KILL.as_raw() as u8]);
        };
        thread::Builder::new().name("relay".into()).spawn(relay).map(drop)
    }

    /// Starts a command with these descriptors as its standard input, output and error. If the command has a
    /// terminal, its standard error goes to `output`.
    ///
    /// # Errors
    /// The process is out of threads or descriptors. An exited VM is not an error here; [`Running::wait`]
    /// reports it.
    pub fn run(&self, task: &Task, [input, output, errors]: [OwnedFd; 3]) -> io::Result<Running> {
        let id = self.next_id();
        let mut streams = Streams::new(&self.port, id);
        let outputs = vec![streams.receive(1, output)?, streams.receive(2, errors)?];
        let mut input_decided = None;
        let exit = self.start(id, kind::START, &task.encode()?, streams, |streams, stop| {
            input_decided = Some(streams.send_input(input, stop)?);
            Ok(())
        })?;
        Ok(Running { control: Control { port: self.port.clone(), id }, exit, outputs, input_decided })
    }

    /// Shares a host directory read-write with the guest, unless the guest has another file system at that
    /// path.
    ///
    /// # Errors
    /// The directory does not exist on the host, or the VM has exited.
    pub fn share(&self, dir: &Path) -> io::Result<()> {
        self.request(kind::SHARE, dir.as_os_str().as_bytes())
    }

    /// Mounts a host directory at `mount_point` in the guest, with support for writable shared mappings. The
    /// guest caches the directory. While the guest uses it, no process outside the guest may write to it.
    ///
    /// # Errors
    /// The host has no such directory, or the guest has exited.
    pub fn share_exclusive(&self, dir: &Path, mount_point: &Path) -> io::Result<()> {
        let paths = [dir, mount_point].map(|path| path.as_os_str().as_bytes());
        self.request(kind::SHARE_EXCLUSIVE, &paths.join(&0))
    }

    /// Sends a request that has no streams, and waits for its result.
    fn request(&self, frame: u8, data: &[u8]) -> io::Result<()> {
        let id = self.next_id();
        let (sender, exit) = channel();
        let streams = Streams::new(&self.port, id);
        self.add(id, Session::Local { streams, exit: sender, _input_guard: None });
        self.port.send(id, frame, data)?;
        match exit.recv() {
            Ok(Exit::Refused(errno)) => Err(io::Error::from_raw_os_error(errno)),
            Ok(_) => Ok(()),
            Err(_) => Err(io::ErrorKind::ConnectionAborted.into()),
        }
    }

    /// Forwards `socket` to the Unix socket at `path` in the guest. `socket` is closed if no process is
    /// listening there.
    ///
    /// # Errors
    /// The process is out of threads or descriptors.
    pub fn connect(&self, path: &Path, socket: &UnixStream) -> io::Result<()> {
        let id = self.next_id();
        let mut streams = Streams::new(&self.port, id);
        streams.receive_to_socket(1, socket)?;
        let path = path.as_os_str().as_bytes();
        let send = |streams: &mut Streams, stop| streams.send(0, socket.try_clone()?.into(), stop).map(drop);
        self.start(id, kind::CONNECT, path, streams, send).map(drop)
    }

    pub(super) fn expose_sockets(&self, sockets: Vec<PathBuf>) {
        let _ = self.sockets.set(sockets);
    }

    /// Whether a process in this guest opened `accepted`, a connection that a listener on the host has
    /// accepted.
    ///
    /// `SO_PEERCRED` cannot identify the guest, because one host process connects on behalf of all its
    /// guests.
    pub fn has_forwarded(&self, accepted: &UnixStream) -> bool {
        let is_own = |name: &[u8]| name.starts_with(self.address_prefix.as_bytes());
        accepted.peer_addr().is_ok_and(|address| address.as_abstract_name().is_some_and(is_own))
    }

    fn connect_for_guest(&self, path: &Path) -> io::Result<UnixStream> {
        let client = socket_with(AddressFamily::UNIX, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        // The address is random, because another user could bind a predictable address first.
        let address = self.address_prefix.clone() + &random_name()?;
        bind(&client, &SocketAddrUnix::new_abstract_name(address.as_bytes())?)?;
        unix_socket::with_short_path(path, |path| Ok(connect(&client, &SocketAddrUnix::new(path)?)?))?;
        Ok(client.into())
    }

    fn connect_to_host(&self, id: u32, path: &[u8]) {
        let path = OsStr::from_bytes(path);
        let is_exposed = self.sockets.get().into_iter().flatten().any(|socket| socket.as_os_str() == path);
        let register =
            |streams| self.add(id, Session::Local { streams, exit: channel().0, _input_guard: None });
        let sessions = self.sessions.clone();
        let on_close = move || drop(sessions.lock().as_mut().and_then(|sessions| sessions.remove(&id)));

        let socket =
            if is_exposed { self.connect_for_guest(path.as_ref()) } else { Err(Errno::CONNREFUSED.into()) };
        if let Err(error) =
            socket.and_then(|socket| forward_socket(&self.port, id, socket, register, on_close))
        {
            // This fails only if the VM has exited.
            let _ = send_error(&self.port, id, &error);
        }
    }

    pub(super) fn send_control(&self, frame: u8, data: &[u8]) -> io::Result<()> {
        self.port.send(0, frame, data)
    }

    fn next_id(&self) -> u32 {
        self.last_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// `send_input` gets a descriptor that becomes readable when the session has ended.
    fn start(
        &self,
        id: u32,
        frame: u8,
        data: &[u8],
        streams: Streams,
        send_input: impl FnOnce(&mut Streams, OwnedFd) -> io::Result<()>,
    ) -> io::Result<Receiver<Exit>> {
        let (sender, exit) = channel();
        let (stop, input_guard) = UnixStream::pair()?;
        // Register the session first, because its output may arrive immediately.
        self.add(id, Session::Local { streams, exit: sender, _input_guard: Some(input_guard) });
        // This fails only if the VM has exited, which all waiting threads notice anyway.
        let _ = self.port.send(id, frame, data);
        if let Some(Session::Local { streams, .. }) =
            self.sessions.lock().as_mut().and_then(|all| all.get_mut(&id))
        {
            send_input(streams, stop.into())?;
        }
        Ok(exit)
    }

    /// Registers a session. If the VM has exited, drops the session instead, which wakes the threads that
    /// wait for it.
    fn add(&self, id: u32, session: Session) {
        if let Some(all) = &mut *self.sessions.lock() {
            all.insert(id, session);
        }
    }
}

fn random_name() -> io::Result<String> {
    let mut bytes = [0; 8];
    getrandom(&mut bytes, GetRandomFlags::empty())?;
    Ok(format!("{:016x}", u64::from_ne_bytes(bytes)))
}

/// Duplicates the standard input, output and error of this process, for use by a command.
///
/// # Errors
/// One of them is closed, or the process is out of descriptors.
pub fn own_streams() -> io::Result<[OwnedFd; 3]> {
    let [input, output, errors] = [rustix::stdio::stdin(), rustix::stdio::stdout(), rustix::stdio::stderr()];
    Ok([input.try_clone_to_owned()?, output.try_clone_to_owned()?, errors.try_clone_to_owned()?])
}

/// A command that is running in a VM.
#[derive(Debug)]
pub struct Running {
    control: Control,
    exit: Receiver<Exit>,
    outputs: Vec<JoinHandle<Result<(), Errno>>>,
    /// See [`Streams::send_input`].
    input_decided: Option<Receiver<()>>,
}

impl Running {
    /// Returns a handle with which any thread can signal the command.
    pub fn control(&self) -> Control {
        self.control.clone()
    }

    /// Waits until the command has exited and all its output has been written. Returns `None` if the VM has
    /// exited. To detect output errors, use [`finish`](Self::finish).
    pub fn wait(self) -> Option<Exit> {
        self.finish().map(|(exit, _)| exit)
    }

    /// Like [`wait`](Self::wait), but also returns whether the output could be written. A reader that has
    /// closed its pipe is not an error.
    pub fn finish(self) -> Option<(Exit, io::Result<()>)> {
        let exit = self.exit.recv().ok()?;
        if let Some(decided) = self.input_decided {
            let _ = decided.recv();
        }

        let mut written = Ok(());
        for output in self.outputs {
            match output.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                Ok(()) | Err(Errno::PIPE) => {}
                Err(errno) => written = Err(errno.into()),
            }
        }
        Some((exit, written))
    }
}

/// A handle for controlling a running command. It has no effect after the command has exited.
#[derive(Clone, Debug)]
pub struct Control {
    port: Arc<Port>,
    id: u32,
}

impl Control {
    /// Sends a signal to the command and its descendants.
    pub fn signal(&self, signal: i32) {
        // Sending fails only if the VM has exited.
        let _ = self.port.send(self.id, kind::SIGNAL, &[signal as u8]);
    }

    /// Sets the size of the command's terminal.
    pub fn resize(&self, rows: u16, columns: u16) {
        let _ = self.port.send(self.id, kind::RESIZE, &[rows.to_le_bytes(), columns.to_le_bytes()].concat());
    }
}

fn dispatch_frame(sessions: &mut HashMap<u32, Session>, id: u32, frame: u8, data: Vec<u8>) {
    let is_final = matches!(frame, kind::EXITED | kind::FAILED);
    match sessions.get_mut(&id) {
        Some(Session::Relayed(client_id, client)) => {
            // This fails if the client has disconnected.
            let _ = client.send((*client_id, frame, data));
        }
        Some(Session::Local { streams, .. }) if !is_final => streams.handle(frame, data),
        Some(Session::Local { exit, .. }) => {
            let number = data.as_slice().try_into().map_or(0, i32::from_le_bytes);
            let status = ExitStatus::from_raw(number);
            // This fails if no thread is waiting for the result.
            let _ = exit.send(match status.code() {
                _ if frame == kind::FAILED => Exit::Refused(number),
                Some(code) => Exit::Exited(code),
                None => Exit::Killed(status.signal().unwrap_or_default()),
            });
        }
        None => {}
    }
    if is_final {
        sessions.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_forwarded_connection_is_attributed_to_its_guest() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("socket");
        let listener = UnixListener::bind(&path)?;
        let guests = [UnixStream::pair()?, UnixStream::pair()?].map(|(host, guest)| {
            let agent = Agent::through(host).unwrap();
            agent.expose_sockets(vec![path.clone()]);
            (agent, Port::new(OwnedFd::from(guest).into()))
        });
        let origins = |client: UnixStream| guests.each_ref().map(|(agent, _)| agent.has_forwarded(&client));

        for (id, guest, expected) in [(1, 0, [true, false]), (1, 1, [false, true]), (2, 0, [true, false])] {
            guests[guest].1.send(id, kind::CONNECT, path.as_os_str().as_bytes())?;
            assert_eq!(origins(listener.accept()?.0), expected);
        }

        drop(UnixStream::connect(&path)?);
        assert_eq!(origins(listener.accept()?.0), [false, false]);
        Ok(())
    }
}
