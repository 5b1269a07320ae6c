//! The protocol between host and guest, which multiplexes commands, their streams and their results over one
//! virtio-serial port.
//!
//! A frame consists of a session ID, a kind, the data length and the data. Integers are little-endian. Each
//! stream may have at most [`WINDOW_BYTES`] unacknowledged bytes, so that a stream without a reader neither
//! blocks the others nor exhausts memory.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};

use parking_lot::{Condvar, Mutex};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, ioctl_fionread, retry_on_intr};
use uo2cb_sys::peek::Peekable;

pub(super) mod kind {
    /// From the guest, repeatedly: the guest has booted and is waiting for its [`Identity`](crate::Identity).
    pub(crate) const BOOTED: u8 = b'B';
    /// Never sent by the guest: the host's console reader uses it to report that the kernel has halted after a panic.
    pub(crate) const HALTED: u8 = b'P';
    /// To the guest: its identity.
    pub(crate) const IDENTITY: u8 = b'I';
    /// From the guest: the agent is ready for commands.
    pub(crate) const READY: u8 = b'H';
    /// To the guest: a [`Task`](crate::Task) to run.
    pub(crate) const START: u8 = b'C';
    /// To the guest: the path of a host directory to share read-write.
    pub(crate) const SHARE: u8 = b'F';
    /// To the guest: a host directory to share, which only this guest writes to. The data is the host path, a
    /// NUL and the mount point.
    pub(crate) const SHARE_EXCLUSIVE: u8 = b'X';
    /// In both directions: the path of a socket. The receiver connects to that socket and forwards streams 0
    /// and 1.
    pub(crate) const CONNECT: u8 = b'N';
    /// To the guest: the number of a signal to send to the command.
    pub(crate) const SIGNAL: u8 = b'S';
    /// To the guest: the new size of the terminal.
    pub(crate) const RESIZE: u8 = b'W';
    /// In both directions: a stream number followed by data. Empty data marks the end of the stream.
    pub(crate) const DATA: u8 = b'D';
    /// In both directions: a stream number and the count of bytes that were consumed. A count of 0 means that
    /// the reader has closed the stream.
    pub(crate) const ACK: u8 = b'T';
    /// A request has finished. The data is the wait status of the command. It is 0 if the request was for a
    /// connection or a shared directory.
    pub(crate) const EXITED: u8 = b'E';
    /// The errno of a request that failed to start a command, share a directory or connect to a socket.
    pub(crate) const FAILED: u8 = b'R';
}

const WINDOW_BYTES: usize = 256 << 10;
const CHUNK_BYTES: usize = 32 << 10;
/// The first data of a command's input. It fits into any pipe.
const OFFER_BYTES: usize = 4096;
const READ_POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
/// The size limit of a frame. Any command fits, because the kernel's limit for arguments and environment is
/// lower.
const MAX_FRAME_BYTES: usize = 16 << 20;

type Delivery = Result<(), Errno>;

#[derive(Debug)]
pub(super) struct Port {
    file: File,
    sending: Mutex<()>,
}

impl AsFd for Port {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

impl Port {
    pub(super) fn new(file: File) -> Self {
        Self { file, sending: Mutex::new(()) }
    }

    pub(super) fn send(&self, id: u32, kind: u8, data: &[u8]) -> io::Result<()> {
        let length = u32::try_from(data.len()).map_err(io::Error::other)?;
        let head = [&id.to_le_bytes()[..], &[kind], &length.to_le_bytes()].concat();
        let _guard = self.sending.lock();
        (&self.file).write_all(&[&head, data].concat())
    }

    /// Shuts down both directions of a port that is a socket.
    pub(super) fn shut_down(&self) {
        let _ = rustix::net::shutdown(&self.file, rustix::net::Shutdown::Both);
    }

    /// Returns the session ID, kind and data. Only one thread may call this.
    pub(super) fn receive(&self) -> io::Result<(u32, u8, Vec<u8>)> {
        let mut head = [0; 9];
        (&self.file).read_exact(&mut head)?;
        let [a, b, c, d, kind, length @ ..] = head;
        let length = u32::from_le_bytes(length) as usize;
        if length > MAX_FRAME_BYTES {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut data = vec![0; length];
        (&self.file).read_exact(&mut data)?;
        Ok((u32::from_le_bytes([a, b, c, d]), kind, data))
    }
}

/// The flow control state of an outgoing stream: the number of unacknowledged bytes, or `None` once the
/// reader has closed the stream.
#[derive(Debug)]
struct Window {
    in_flight: Mutex<Option<usize>>,
    changed: Condvar,
    /// Whether the reader has acknowledged any bytes.
    is_acknowledged: AtomicBool,
}

impl Window {
    /// Waits until fewer than `limit` bytes are unacknowledged. Returns false if the reader has closed the stream.
    fn wait(&self, limit: usize) -> bool {
        let mut in_flight = self.in_flight.lock();
        while in_flight.is_some_and(|count| count >= limit) {
            self.changed.wait(&mut in_flight);
        }
        in_flight.is_some()
    }

    fn change(&self, change: impl FnOnce(usize) -> Option<usize>) {
        let mut in_flight = self.in_flight.lock();
        *in_flight = in_flight.and_then(change);
        self.changed.notify_all();
    }
}

/// The sending end of a stream.
struct Outgoing {
    port: Arc<Port>,
    id: u32,
    stream: u8,
    window: Arc<Window>,
    from: OwnedFd,
    stop: OwnedFd,
}

impl Outgoing {
    /// Returns false if `stop` is readable and `from` has no data pending.
    fn wait_for_data(&self) -> bool {
        let mut fds = [PollFd::new(&self.from, PollFlags::IN), PollFd::new(&self.stop, PollFlags::IN)];
        poll(&mut fds, None).is_err() || !fds[0].revents().is_empty()
    }

    fn send(&self, data: &[u8]) -> io::Result<()> {
        self.window.change(|in_flight| Some(in_flight + data.len()));
        self.port.send(self.id, kind::DATA, &[&[self.stream], data].concat())
    }

    /// Sends the start of the data, but consumes it only when the peer has acknowledged it.
    fn offer(&self) -> io::Result<()> {
        let Some(from) = Peekable::new(self.from.as_fd()) else { return Ok(()) };
        let mut data = [0; OFFER_BYTES];
        let count = loop {
            if !self.wait_for_data() {
                return Err(Errno::PIPE.into());
            }
            match from.peek(&mut data) {
                Ok(count @ 1..) => break count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // `send_all` finds the same, and ends the stream.
                Ok(0) | Err(_) => return Ok(()),
            }
        };

        self.send(&data[..count])?;
        self.window.wait(1);
        if self.window.is_acknowledged.load(Ordering::SeqCst) {
            from.consume(count)
        } else {
            Err(Errno::PIPE.into())
        }
    }

    fn send_all(&self) {
        let mut data = vec![0; CHUNK_BYTES];
        while self.window.wait(WINDOW_BYTES) && self.wait_for_data() {
            match rustix::io::read(&self.from, &mut data[..]) {
                Ok(count @ 1..) if self.send(&data[..count]).is_ok() => {}
                Err(Errno::INTR | Errno::AGAIN) => {}
                // A pty master returns an error once the last slave descriptor has been closed.
                Ok(_) | Err(_) => break,
            }
        }
        // This fails only if the peer is gone.
        let _ = self.send(&[]);
    }
}

/// Waits until a process has read some of the `written` bytes from the pipe. Fails if the pipe has no reader any more,
/// or if `finished` is readable.
fn wait_until_read(pipe: &OwnedFd, written: usize, finished: &OwnedFd) -> Result<(), Errno> {
    loop {
        let mut fds = [PollFd::new(pipe, PollFlags::empty()), PollFd::new(finished, PollFlags::IN)];
        let is_over = retry_on_intr(|| poll(&mut fds, Some(&READ_POLL_INTERVAL)))? > 0;
        if ioctl_fionread(pipe)? < written as u64 {
            return Ok(());
        }
        if is_over {
            return Err(Errno::PIPE);
        }
    }
}

/// One side's streams of a session.
#[derive(Debug)]
pub(super) struct Streams {
    port: Arc<Port>,
    id: u32,
    outgoing: Vec<(u8, Arc<Window>)>,
    incoming: Vec<(u8, Sender<Vec<u8>>)>,
}

impl Streams {
    pub(super) fn new(port: &Arc<Port>, id: u32) -> Self {
        Self { port: port.clone(), id, outgoing: Vec::new(), incoming: Vec::new() }
    }

    /// Starts a thread that reads `from` and sends the data to the peer as stream number `stream`. The thread
    /// stops at EOF, or when `stop` is readable and `from` has no data pending.
    pub(super) fn send(&mut self, stream: u8, from: OwnedFd, stop: OwnedFd) -> io::Result<JoinHandle<()>> {
        let outgoing = self.add_outgoing(stream, from, stop);
        thread::Builder::new().name("stream".into()).spawn(move || outgoing.send_all())
    }

    /// Like [`send`](Self::send), for a command's standard input. If possible, `from` is consumed only after the
    /// command has begun to read. The returned channel is closed when that is decided.
    pub(super) fn send_input(&mut self, from: OwnedFd, stop: OwnedFd) -> io::Result<Receiver<()>> {
        let outgoing = self.add_outgoing(0, from, stop);
        let (undecided, decided) = channel();
        let send = move || {
            let offered = outgoing.offer();
            drop(undecided);
            if offered.is_ok() {
                outgoing.send_all();
            }
        };
        thread::Builder::new().name("stream".into()).spawn(send).map(|_| decided)
    }

    fn add_outgoing(&mut self, stream: u8, from: OwnedFd, stop: OwnedFd) -> Outgoing {
        let in_flight = Mutex::new(Some(0));
        let window =
            Arc::new(Window { in_flight, changed: Condvar::new(), is_acknowledged: AtomicBool::new(false) });
        self.outgoing.push((stream, window.clone()));
        Outgoing { port: self.port.clone(), id: self.id, stream, window, from, stop }
    }

    /// Starts a thread that writes the data of stream number `stream` to `to`. When the stream ends or `self`
    /// is dropped, the thread writes the remaining data and exits. It exits early on a write error, and
    /// returns that error.
    pub(super) fn receive(&mut self, stream: u8, to: OwnedFd) -> io::Result<JoinHandle<Result<(), Errno>>> {
        self.receive_with(stream, move |data, acknowledge| acknowledge(write_all(&to, data)))
    }

    /// The counterpart of [`send_input`](Self::send_input). It acknowledges the first data only when the command has
    /// read from the pipe `to`, or has `finished`. The returned lock is held while that acknowledgement is due.
    pub(super) fn receive_input(&mut self, to: OwnedFd, finished: OwnedFd) -> io::Result<Arc<Mutex<()>>> {
        let lock = Arc::new(Mutex::new(()));
        let mut first = Some((Arc::clone(&lock), finished));
        self.receive_with(0, move |data, acknowledge| match first.take() {
            Some((lock, finished)) => {
                let _due = lock.lock();
                acknowledge(write_all(&to, data).and_then(|()| wait_until_read(&to, data.len(), &finished)))
            }
            None => acknowledge(write_all(&to, data)),
        })?;
        Ok(lock)
    }

    /// Calls `deliver` for each piece of data. It must pass its result through its second argument, which tells the peer.
    fn receive_with(
        &mut self,
        stream: u8,
        mut deliver: impl FnMut(&[u8], &dyn Fn(Delivery) -> Delivery) -> Delivery + Send + 'static,
    ) -> io::Result<JoinHandle<Delivery>> {
        let (sender, queue) = channel::<Vec<u8>>();
        self.incoming.push((stream, sender));
        let port = self.port.clone();
        let id = self.id;
        let receive = move || {
            for data in queue {
                let acknowledge = |written: Delivery| {
                    let consumed = if written.is_ok() { data.len() - 1 } else { 0 };
                    // This fails only if the peer is gone.
                    let _ =
                        port.send(id, kind::ACK, &[&[stream], &(consumed as u32).to_le_bytes()[..]].concat());
                    written
                };
                deliver(&data[1..], &acknowledge)?;
            }
            Ok(())
        };
        thread::Builder::new().name("stream".into()).spawn(receive)
    }

    /// Like [`receive`](Self::receive), but writes to a socket and shuts down its write side at the end of
    /// the stream.
    pub(super) fn receive_to_socket(&mut self, stream: u8, socket: &UnixStream) -> io::Result<()> {
        let written = self.receive(stream, socket.try_clone()?.into())?;
        let socket = socket.try_clone()?;
        let finish = move || {
            // Ignore both results. The thread does not panic, and the socket may already be closed.
            let _ = written.join();
            let _ = socket.shutdown(Shutdown::Write);
        };
        thread::Builder::new().name("stream".into()).spawn(finish).map(drop)
    }

    pub(super) fn handle(&mut self, frame: u8, data: Vec<u8>) {
        let Some((&stream, rest)) = data.split_first() else { return };
        if frame == kind::ACK {
            let count = rest.try_into().map_or(0, |bytes| u32::from_le_bytes(bytes) as usize);
            if let Some((_, window)) = self.outgoing.iter().find(|(number, _)| *number == stream) {
                window.is_acknowledged.fetch_or(count > 0, Ordering::SeqCst);
                window.change(|in_flight| (count > 0).then(|| in_flight.saturating_sub(count)));
            }
        } else if rest.is_empty() {
            self.incoming.retain(|(number, _)| *number != stream);
        } else if let Some((_, queue)) = self.incoming.iter().find(|(number, _)| *number == stream) {
            // This fails if the writing thread has stopped, in which case the peer has already been notified.
            let _ = queue.send(data);
        }
    }
}

/// Forwards a local socket to the peer as streams 0 and 1, and passes these streams to `register`. Calls
/// `on_close` when the socket has no more data to send.
pub(super) fn forward_socket(
    port: &Arc<Port>,
    id: u32,
    socket: UnixStream,
    register: impl FnOnce(Streams),
    on_close: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let mut streams = Streams::new(port, id);
    streams.receive_to_socket(0, &socket)?;
    let (stop, input_guard) = UnixStream::pair()?;
    let sender = streams.send(1, socket.into(), stop.into())?;
    register(streams);

    let port = port.clone();
    let wait = move || {
        let _ = sender.join();
        drop(input_guard);
        on_close();
        // This fails only if the peer is gone.
        let _ = port.send(id, kind::EXITED, &[0; 4]);
    };
    thread::Builder::new().name("socket".into()).spawn(wait).map(drop)
}

pub(super) fn send_error(port: &Port, id: u32, error: &io::Error) -> io::Result<()> {
    port.send(id, kind::FAILED, &error.raw_os_error().unwrap_or(libc::EINVAL).to_le_bytes())
}

impl Drop for Streams {
    fn drop(&mut self) {
        for (_, window) in &self.outgoing {
            window.change(|_| None);
        }
    }
}

/// Writes all of `data`, even if another process has made the descriptor non-blocking.
fn write_all(to: &OwnedFd, mut data: &[u8]) -> Result<(), Errno> {
    while !data.is_empty() {
        match rustix::io::write(to, data) {
            Ok(count) => data = &data[count..],
            Err(Errno::INTR) => {}
            Err(Errno::AGAIN) => drop(poll(&mut [PollFd::new(to, PollFlags::OUT)], None)),
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unread_stream_does_not_block_other_streams() -> io::Result<()> {
        let (here, there) = UnixStream::pair()?;
        let ports = [here, there].map(|end| Arc::new(Port::new(OwnedFd::from(end).into())));
        let [mut sender, mut receiver] = [0, 1].map(|end: usize| Streams::new(&ports[end], 1));

        let (unread, full) = UnixStream::pair()?;
        let (mut read, output) = UnixStream::pair()?;
        receiver.receive(1, full.into())?;
        receiver.receive(2, output.into())?;
        let (ended, open) = UnixStream::pair()?;
        sender.send(1, File::open("/dev/zero")?.into(), ended.try_clone()?.into())?;
        let (input, mut writer) = UnixStream::pair()?;
        sender.send(2, input.into(), ended.into())?;

        for (port, mut streams) in ports.into_iter().zip([sender, receiver]) {
            thread::spawn(move || {
                while let Ok((_, frame, data)) = port.receive() {
                    streams.handle(frame, data);
                }
            });
        }

        let sent = vec![7; 4 * WINDOW_BYTES];
        let expected = sent.clone();
        thread::spawn(move || writer.write_all(&sent));
        let mut received = Vec::new();
        read.read_to_end(&mut received)?;

        assert!(received == expected, "received {} bytes that differ from those sent", received.len());
        drop((unread, open));
        Ok(())
    }
}
