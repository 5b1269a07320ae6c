//! The guest agent. It runs commands for the host and forwards Unix sockets in both directions.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::{CommandExt as _, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, open};
use rustix::io::Errno;
use rustix::mount::mount_bind;
use rustix::pipe::{PipeFlags, pipe_with};
use rustix::process::{Pid, Signal, kill_process_group, setsid};
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use rustix::termios::{Winsize, tcsetwinsize};
use rustix::thread::{UnshareFlags, unshare_unsafe};

use super::shared_dirs::Shares;
use crate::host_guest_protocol::{Port, Streams, forward_socket, kind, send_error};
use crate::host_requests::{KillScope, Task};

/// The parent cgroup of all commands except those with `KillScope::System`.
pub(super) const USERS_CGROUP: &str = "/sys/fs/cgroup/users";

/// The wait status that is reported if a command succeeded, but its changes to a shared directory could not
/// be written to the host.
const SYNC_FAILED: i32 = 125 << 8;

struct Session {
    /// The command's process group, or `None` for a connection.
    group: Option<Pid>,
    streams: Streams,
    terminal: Option<OwnedFd>,
    /// Set for a connection that is forwarded to the host. Dropping the guard stops the thread that reads the
    /// client's socket.
    _input_guard: Option<UnixStream>,
}

impl Session {
    fn connection(streams: Streams) -> Self {
        Self { group: None, streams, terminal: None, _input_guard: None }
    }
}

enum Entry {
    /// The request is still being set up, and its frames are queued here. Flow control limits the size of the
    /// queue.
    Pending(Vec<(u8, Vec<u8>)>),
    Active(Session),
}

type Sessions = Arc<Mutex<HashMap<u32, Entry>>>;

/// Serves requests until the host disconnects. `sockets` are the host sockets to expose in the guest.
pub(super) fn serve(port: Port, shares: Shares, sockets: Vec<PathBuf>) -> io::Result<Infallible> {
    let port = Arc::new(port);
    let shares = Arc::new(shares);
    let sessions = Sessions::default();
    for (index, path) in sockets.into_iter().enumerate() {
        expose_host_socket(&port, &sessions, FIRST_GUEST_ID + index as u32 * IDS_PER_SOCKET, path)?;
    }
    port.send(0, kind::READY, &[])?;

    loop {
        let (id, frame, data) = port.receive()?;
        if !matches!(frame, kind::START | kind::SHARE | kind::SHARE_EXCLUSIVE | kind::CONNECT) {
            dispatch_frame(&mut sessions.lock(), id, frame, data);
            continue;
        }

        // Each request gets its own thread, because one request may wait for a later one. For example, a
        // command may wait for an OCFS2 lock that a dead node holds. That command blocks until a later one
        // removes the dead node's heartbeat symlink.
        sessions.lock().insert(id, Entry::Pending(Vec::new()));
        let fail = {
            let port = port.clone();
            let sessions = sessions.clone();
            move |error: io::Error| {
                sessions.lock().remove(&id);
                // This fails only if the host has disconnected, which also stops the main loop.
                let _ = send_error(&port, id, &error);
            }
        };

        let port = port.clone();
        let sessions = sessions.clone();
        let shares = shares.clone();
        let on_error = fail.clone();
        let work = move || handle(&port, id, frame, &data, &sessions, &shares).unwrap_or_else(on_error);
        if let Err(error) = thread::Builder::new().name("request".into()).spawn(work) {
            fail(error);
        }
    }
}

fn handle(
    port: &Arc<Port>,
    id: u32,
    frame: u8,
    data: &[u8],
    sessions: &Sessions,
    shares: &Shares,
) -> io::Result<()> {
    let path = |bytes| Path::new(OsStr::from_bytes(bytes));
    let status = match frame {
        kind::START => run(port, id, data, sessions, shares)?,
        kind::SHARE => shares.share(path(data)).map(|()| 0)?,
        kind::SHARE_EXCLUSIVE => {
            let separator = memchr::memchr(0, data).ok_or(io::ErrorKind::InvalidData)?;
            shares.share_exclusive(path(&data[..separator]), path(&data[separator + 1..])).map(|()| 0)?
        }
        _ => {
            let socket = UnixStream::connect(path(data))?;
            let table = sessions.clone();
            let register = |streams| activate(sessions, id, Session::connection(streams));
            return forward_socket(port, id, socket, register, move || drop(table.lock().remove(&id)));
        }
    };

    sessions.lock().remove(&id);
    port.send(id, kind::EXITED, &status.to_le_bytes())
}

/// Completes the setup of a request, and delivers the frames that have arrived for it.
fn activate(sessions: &Sessions, id: u32, session: Session) {
    let mut sessions = sessions.lock();
    if let Some(Entry::Pending(frames)) = sessions.insert(id, Entry::Active(session)) {
        for (frame, data) in frames {
            dispatch_frame(&mut sessions, id, frame, data);
        }
    }
}

/// The first session ID that the guest allocates. Lower IDs belong to the host, which counts from 1. From
/// this ID on, each exposed host socket gets its own range of `IDS_PER_SOCKET` IDs.
const FIRST_GUEST_ID: u32 = 1 << 31;
const IDS_PER_SOCKET: u32 = 1 << 20;

/// Makes the host's socket at `path` usable in the guest. Listens at the same path, and forwards each
/// connection to the host.
fn expose_host_socket(port: &Arc<Port>, sessions: &Sessions, first_id: u32, path: PathBuf) -> io::Result<()> {
    let listen_path = PathBuf::from(format!("/run/host-{first_id}"));
    let listener = UnixListener::bind(&listen_path)?;
    // The host's socket file is visible at this path but unusable in the guest, so mount over it.
    mount_bind(&listen_path, &path)?;
    let port = port.clone();
    let sessions = sessions.clone();
    let accept = move || {
        for (count, client) in (0..).zip(listener.incoming().flatten()) {
            // If this fails, the client sees its connection closed.
            let _ = forward_to_host(&port, &sessions, first_id + count % IDS_PER_SOCKET, &path, client);
        }
    };
    thread::Builder::new().name("socket-accept".into()).spawn(accept).map(drop)
}

fn forward_to_host(
    port: &Arc<Port>,
    sessions: &Sessions,
    id: u32,
    path: &Path,
    client: UnixStream,
) -> io::Result<()> {
    let mut streams = Streams::new(port, id);
    streams.receive_to_socket(1, &client)?;
    let (stop, input_guard) = UnixStream::pair()?;
    activate(sessions, id, Session { _input_guard: Some(input_guard), ..Session::connection(streams) });
    port.send(id, kind::CONNECT, path.as_os_str().as_bytes())?;
    if let Some(Entry::Active(session)) = sessions.lock().get_mut(&id) {
        session.streams.send(0, client.into(), stop.into())?;
    }
    Ok(())
}

fn dispatch_frame(sessions: &mut HashMap<u32, Entry>, id: u32, frame: u8, data: Vec<u8>) {
    let session = match sessions.get_mut(&id) {
        Some(Entry::Pending(frames)) => return frames.push((frame, data)),
        Some(Entry::Active(_)) if matches!(frame, kind::EXITED | kind::FAILED) => {
            sessions.remove(&id);
            return;
        }
        Some(Entry::Active(session)) => session,
        // Ignore late frames for a command that has just exited.
        None => return,
    };

    match (frame, &data[..]) {
        (kind::SIGNAL, [signal]) => {
            if let Some((group, signal)) = session.group.zip(Signal::from_named_raw((*signal).into())) {
                // This fails if the command has just exited.
                let _ = kill_process_group(group, signal);
            }
        }
        (kind::RESIZE, &[a, b, c, d]) => {
            if let Some(terminal) = &session.terminal {
                // On failure, the command continues with the old size.
                let _ = resize(terminal, (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d])));
            }
        }
        _ => session.streams.handle(frame, data),
    }
}

fn run(port: &Arc<Port>, id: u32, data: &[u8], sessions: &Sessions, shares: &Shares) -> io::Result<i32> {
    let task = Task::decode(data)?;
    if task.kill_scope != KillScope::System {
        shares.drop_dentry_cache();
    }

    let (program, arguments) = task.args.split_first().ok_or(io::ErrorKind::InvalidData)?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(task.environment).current_dir(task.cwd);
    let terminal = task.terminal.map(open_pty).transpose()?;
    let cgroup = if task.kill_scope == KillScope::System { None } else { Some(Cgroup::new(id)?) };

    // `running` is closed after the command has exited, which tells the output threads to stop. They must not
    // wait for EOF, because background processes could keep the output open forever.
    let (finished, running) = pipe_with(PipeFlags::CLOEXEC)?;
    let mut streams = Streams::new(port, id);
    let Connected { stdio, outputs, input_lock } = connect(terminal.as_ref(), &finished, &mut streams)?;
    let terminal = terminal.map(|(master, _)| master);

    let mut child =
        spawn(command, stdio.each_ref().map(|fd| fd.as_fd()), cgroup.as_ref(), terminal.is_some())?;
    let [input, output, errors] = stdio;
    drop((input, output));
    let group = Some(Pid::from_child(&child));
    activate(sessions, id, Session { group, terminal, ..Session::connection(streams) });

    let mut status = child.wait().map_or(libc::SIGKILL, ExitStatusExt::into_raw);
    if let (Some(cgroup), KillScope::Command) = (&cgroup, task.kill_scope) {
        let _ = fs::write(cgroup.0.join("cgroup.kill"), "1");
    }
    if let Err(error) = shares.sync() {
        // If this write fails, the exit status still reports the failure.
        let _ = writeln!(
            File::from(errors),
            "uo2cb: cannot write a shared directory's changes to the host: {error}"
        );
        if status == 0 {
            status = SYNC_FAILED;
        }
    }

    drop(running);
    // The host must learn before the exit status whether the command has read its input.
    drop(input_lock.lock());
    for output in outputs {
        output.join().map_err(|_| Errno::IO)?;
    }
    Ok(status)
}

/// Starts a command from a thread with a private descriptor table, which holds only the command's streams.
///
/// The child must not inherit the pipes of other commands. Close-on-exec is not enough, because the child can
/// block in chdir(2) or execve(2) while those pipes are still open. The other commands would then not see the
/// end of their input, and a concurrent spawn would not return.
fn spawn(
    mut command: Command,
    stdio: [BorrowedFd<'_>; 3],
    cgroup: Option<&Cgroup>,
    has_terminal: bool,
) -> io::Result<Child> {
    let spawn = move || {
        // SAFETY: this thread uses no descriptor of the shared table except `stdio`, and passes none to other threads.
        unsafe { unshare_unsafe(UnshareFlags::FILES) }?;
        dup2_stdin(stdio[0]).and(dup2_stdout(stdio[1])).and(dup2_stderr(stdio[2]))?;
        // SAFETY: this closes only this thread's copies of the descriptors.
        unsafe { uo2cb_sys::close_range::close_from(3) };

        let procs_file = cgroup.map(Cgroup::open_procs_file).transpose()?;
        let prepare = move || {
            setsid()?;
            if let Some(file) = &procs_file {
                rustix::io::write(file, b"0")?;
            }
            if has_terminal {
                rustix::process::ioctl_tiocsctty(rustix::stdio::stdin())?;
            }
            Ok(())
        };
        // SAFETY: between fork and exec, the closure makes only system calls.
        unsafe { command.pre_exec(prepare) };
        command.spawn()
    };

    thread::scope(|scope| {
        let thread = thread::Builder::new().name("spawn".into()).spawn_scoped(scope, spawn)?;
        thread.join().map_err(|_| Errno::IO)?
    })
}

/// The cgroup that contains a command and all its descendants.
struct Cgroup(PathBuf);

impl Cgroup {
    fn new(id: u32) -> io::Result<Self> {
        let cgroup = Self(Path::new(USERS_CGROUP).join(id.to_string()));
        fs::create_dir(&cgroup.0)?;
        Ok(cgroup)
    }

    /// A process joins the cgroup by writing 0 to this file.
    fn open_procs_file(&self) -> io::Result<File> {
        File::options().write(true).open(self.0.join("cgroup.procs"))
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // This fails while the cgroup still has processes. A leaked cgroup uses little memory.
        let _ = fs::remove_dir(&self.0);
    }
}

struct Connected {
    /// The command's standard input, output and error.
    stdio: [OwnedFd; 3],
    /// The threads that forward its output.
    outputs: Vec<thread::JoinHandle<()>>,
    /// See [`Streams::receive_input`].
    input_lock: Arc<Mutex<()>>,
}

fn connect(
    terminal: Option<&(OwnedFd, OwnedFd)>,
    finished: &OwnedFd,
    streams: &mut Streams,
) -> io::Result<Connected> {
    if let Some((master, slave)) = terminal {
        streams.receive(0, master.try_clone()?)?;
        let output = streams.send(1, master.try_clone()?, finished.try_clone()?)?;
        let stdio = [slave.try_clone()?, slave.try_clone()?, slave.try_clone()?];
        return Ok(Connected { stdio, outputs: vec![output], input_lock: Arc::default() });
    }

    let (input_reader, input_writer) = pipe_with(PipeFlags::CLOEXEC)?;
    let (output_reader, output_writer) = pipe_with(PipeFlags::CLOEXEC)?;
    let (error_reader, error_writer) = pipe_with(PipeFlags::CLOEXEC)?;

    let input_lock = streams.receive_input(input_writer, finished.try_clone()?)?;
    let outputs = vec![
        streams.send(1, output_reader, finished.try_clone()?)?,
        streams.send(2, error_reader, finished.try_clone()?)?,
    ];
    Ok(Connected { stdio: [input_reader, output_writer, error_writer], outputs, input_lock })
}

fn open_pty(size: (u16, u16)) -> io::Result<(OwnedFd, OwnedFd)> {
    let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
    unlockpt(&master)?;
    resize(&master, size)?;
    let slave = ptsname(&master, Vec::new())?;
    let slave = open(slave, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty())?;
    Ok((master, slave))
}

fn resize(terminal: &OwnedFd, (rows, columns): (u16, u16)) -> io::Result<()> {
    let size = Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    Ok(tcsetwinsize(terminal, size)?)
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::net::Shutdown;
    use std::os::fd::AsRawFd as _;

    use uo2cb_test_support::Need;
    use uo2cb_test_support::create_executable::script;
    use uo2cb_test_support::poll::until;

    use super::*;
    use crate::{Agent, Exit, Running};

    /// Runs the guest agent in a thread of this process, and returns a client for it. Only commands with
    /// [`KillScope::System`] work. For other commands the agent would remount directories and create a
    /// cgroup, which needs a real guest.
    fn agent() -> Agent {
        let (host, guest) = UnixStream::pair().unwrap();
        // The agent syncs the shared directories after each command, and syncing /proc costs nothing.
        let shares = Shares::new("/proc", "/proc", "/proc").unwrap();
        thread::spawn(move || serve(Port::new(OwnedFd::from(guest).into()), shares, Vec::new()));
        Agent::through(host).unwrap()
    }

    fn start(agent: &Agent, program: impl Into<OsString>, input: OwnedFd) -> Running {
        let task = Task { kill_scope: KillScope::System, ..Task::new(program, [""; 0]) };
        let null = || File::options().write(true).open("/dev/null").unwrap().into();
        agent.run(&task, [input, null(), null()]).unwrap()
    }

    #[uo2cb_test_needs::needs(Unshare)]
    #[test]
    fn input_is_consumed_only_if_the_command_reads() {
        Need::Unshare.require();
        let agent = agent();
        for (program, rest) in [("true", "text"), ("cat", "")] {
            let (mut writer, reader) = UnixStream::pair().unwrap();
            writer.write_all(b"text").unwrap();
            drop(writer);

            assert_eq!(
                start(&agent, program, reader.try_clone().unwrap().into()).wait(),
                Some(Exit::Exited(0))
            );
            assert_eq!(io::read_to_string(reader).unwrap(), rest, "{program}");
        }
    }

    #[uo2cb_test_needs::needs(Unshare)]
    #[test]
    fn a_blocked_command_start_does_not_delay_other_commands() {
        Need::Unshare.require();
        let dir = tempfile::tempdir().unwrap();
        let agent = agent();
        let program = dir.path().join("program");
        script(&program, "#!/bin/sh\nread status; exit $status\n");
        let (earlier_input, input) = UnixStream::pair().unwrap();
        let earlier = start(&agent, "cat", input.into());

        // Take a write lease on the program, so that execve(2) blocks. The kernel then signals the lease
        // holder. `F_SETSIG` selects SIGURG for this, because SIGURG is ignored by default.
        const F_SETSIG: libc::c_int = 10;
        let leased = File::open(&program).unwrap();
        // SAFETY: none of these commands takes a pointer.
        let fcntl =
            |command, argument: libc::c_int| unsafe { libc::fcntl(leased.as_raw_fd(), command, argument) };
        assert_eq!(fcntl(F_SETSIG, libc::SIGURG), 0);
        assert_eq!(fcntl(libc::F_SETLEASE, libc::F_WRLCK), 0);
        let (mut blocked_input, input) = UnixStream::pair().unwrap();
        blocked_input.write_all(b"7\n").unwrap();
        let blocked = start(&agent, &program, input.into());
        until("execve waits for the lease", || fcntl(libc::F_GETLEASE, 0) != libc::F_WRLCK);

        earlier_input.shutdown(Shutdown::Write).unwrap();
        assert_eq!(earlier.wait(), Some(Exit::Exited(0)));
        let later = start(&agent, "true", File::open("/dev/null").unwrap().into());
        assert_eq!(later.wait(), Some(Exit::Exited(0)));
        // The lease must still be held. An expired lease would mean that the other commands had waited for
        // the blocked command.
        assert_eq!(fcntl(libc::F_SETLEASE, libc::F_UNLCK), 0);
        assert_eq!(blocked.wait(), Some(Exit::Exited(7)));
    }
}
