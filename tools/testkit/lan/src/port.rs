//! The ports of the switch, and the queue of delayed frames.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use super::{af_packet, frame};

/// How many frames a port queues while its peer is not reading. Any more are dropped, as in a hardware
/// switch.
const MAX_QUEUED_FRAMES: usize = 256;

/// The connection behind a port. Both methods are non-blocking and fail with [`ErrorKind::WouldBlock`]
/// instead of waiting.
pub trait Link: AsFd + Send + Sync + fmt::Debug {
    /// Reads the next frame into the buffer, and returns its length.
    ///
    /// # Errors
    /// No frame is available, or the peer is gone.
    fn receive(&self, into: &mut [u8]) -> io::Result<usize>;

    /// Sends a frame.
    ///
    /// # Errors
    /// The peer's buffer is full, or the peer is gone.
    fn send(&self, frame: &[u8]) -> io::Result<()>;
}

/// A packet socket or a tap device.
impl Link for File {
    fn receive(&self, into: &mut [u8]) -> io::Result<usize> {
        match af_packet::receive(self, into) {
            Err(error) if error.raw_os_error() == Some(libc::ENOTSOCK) => (&*self).read(into),
            other => other,
        }
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        (&*self).write(frame).map(drop)
    }
}

/// One end of a socket pair, whose other end is the network interface of a VM.
impl Link for UnixDatagram {
    fn receive(&self, into: &mut [u8]) -> io::Result<usize> {
        self.recv(into)
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        self.send(frame).map(drop)
    }
}

#[derive(Debug)]
pub(super) struct Port {
    pub(super) node: u8,
    link: Box<dyn Link>,
    queue: Mutex<VecDeque<Vec<u8>>>,
}

impl Port {
    pub(super) fn new(node: u8, link: Box<dyn Link>) -> Self {
        Self { node, link, queue: Mutex::default() }
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.link.as_fd()
    }

    /// Fails if the peer is permanently gone, for example because the interface was removed.
    pub(super) fn receive(&self, into: &mut [u8]) -> io::Result<Option<usize>> {
        match self.link.receive(into) {
            Ok(length) => Ok(Some(length).filter(|length| *length > 0)),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) fn send(&self, frame: &[u8]) {
        let mut queue = self.queue.lock();
        if (!queue.is_empty() || !self.try_send(frame)) && queue.len() < MAX_QUEUED_FRAMES {
            queue.push_back(frame.to_vec());
        }
    }

    /// Sends as many queued frames as possible. Returns whether the queue is now empty.
    pub(super) fn flush(&self) -> bool {
        let mut queue = self.queue.lock();
        while queue.front().is_some_and(|frame| self.try_send(frame)) {
            queue.pop_front();
        }
        queue.is_empty()
    }

    /// Sends a frame. Returns false only if the peer's buffer is full. If the peer is gone, drops the frame
    /// and returns true.
    fn try_send(&self, frame: &[u8]) -> bool {
        !self.link.send(frame).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
    }
}

/// How many frames can be delayed at a time. Any more are dropped.
const MAX_DELAYED_FRAMES: usize = 16 * 1024;

/// A frame with its source and destination ports.
type Frame = (Arc<Port>, Arc<Port>, Vec<u8>);

/// The delayed frames, ordered by due time and then by arrival.
#[derive(Default)]
pub(super) struct DelayedFrames {
    frames: BTreeMap<(Instant, u64), Frame>,
    count: u64,
    /// For each pair of source and destination port: the number of delayed frames, and their total TCP
    /// payload in bytes.
    totals: BTreeMap<(u8, u8), (usize, usize)>,
    /// The entries of `totals` that have changed since [`take_changes`](Self::take_changes).
    changed: BTreeSet<(u8, u8)>,
}

impl DelayedFrames {
    pub(super) fn add(&mut self, due: Instant, from: &Arc<Port>, to: &Arc<Port>, bytes: &[u8]) {
        if self.frames.len() < MAX_DELAYED_FRAMES {
            self.count += 1;
            self.frames.insert((due, self.count), (Arc::clone(from), Arc::clone(to), bytes.to_vec()));
            let (frames, payload) = self.total_mut(from, to);
            (*frames, *payload) = (*frames + 1, *payload + frame::tcp_payload_len(bytes));
        }
    }

    fn total_mut(&mut self, from: &Port, to: &Port) -> &mut (usize, usize) {
        self.changed.insert((from.node, to.node));
        self.totals.entry((from.node, to.node)).or_default()
    }

    /// Returns the port pairs whose delayed frames have changed since the last call. Each pair comes with its
    /// delayed TCP payload in bytes, or with `None` if it has no delayed frames.
    pub(super) fn take_changes(&mut self) -> Vec<((u8, u8), Option<u32>)> {
        let payload =
            |pair| self.totals.get(&pair).filter(|(frames, _)| *frames > 0).map(|(_, bytes)| *bytes as u32);
        std::mem::take(&mut self.changed).into_iter().map(|pair| (pair, payload(pair))).collect()
    }

    /// A due frame is dropped if its ports are no longer connected.
    pub(super) fn deliver(&mut self, now: Instant, connected: impl Fn(&Arc<Port>, &Arc<Port>) -> bool) {
        while let Some(next) = self.frames.first_entry().filter(|next| next.key().0 <= now) {
            let (from, to, bytes) = next.remove();
            let (frames, payload) = self.total_mut(&from, &to);
            (*frames, *payload) = (*frames - 1, *payload - frame::tcp_payload_len(&bytes));
            if connected(&from, &to) {
                to.send(&bytes);
            }
        }
    }

    /// When the next frame is due.
    pub(super) fn next(&self) -> Option<Instant> {
        self.frames.first_key_value().map(|((due, _), _)| *due)
    }
}
