//! Gives each of several commands a copy of standard input, and consumes only as much as one of them has read.
//!
//! Each command reads from a pipe that holds one chunk, so the pipe becomes writable when the command has read that
//! chunk. The newest chunk is only peeked at. It is consumed once a command has read it.

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::os::fd::OwnedFd;
use std::process::Stdio;
use std::thread::{self, JoinHandle};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{Errno, ioctl_fionread, retry_on_intr, write};
use rustix::param::page_size;
use rustix::pipe::{PipeFlags, fcntl_setpipe_size, pipe_with};
use rustix::stdio::stdin;
use uo2cb_sys::peek::Peekable;

/// How far one command may read ahead of another that still has its input open.
const MAX_LEAD_BYTES: usize = 64 << 20;

pub(crate) struct SharedInput {
    is_shared: bool,
    readers: Vec<Reader>,
}

/// The thread that copies the input.
pub(crate) struct Copier(Option<(OwnedFd, JoinHandle<io::Result<()>>)>);

/// One command's pipe.
struct Reader {
    pipe: OwnedFd,
    /// The position in the input up to which the pipe has been filled.
    sent: usize,
    /// Whether the pipe may hold unread bytes.
    is_busy: bool,
}

impl SharedInput {
    pub(crate) fn new(commands: usize) -> Self {
        Self { is_shared: commands > 1, readers: Vec::new() }
    }

    /// Returns the standard input for another command.
    pub(crate) fn next_stream(&mut self) -> io::Result<Stdio> {
        if self.is_shared && stdin().is_terminal() {
            // A line that is typed cannot be offered without taking it from the caller's shell.
            return Ok(Stdio::null());
        }
        if !self.is_shared || Peekable::new(stdin()).is_none() {
            return Ok(Stdio::inherit());
        }

        let (reader, pipe) = pipe_with(PipeFlags::CLOEXEC)?;
        fcntl_setpipe_size(&pipe, page_size())?;
        self.readers.push(Reader { pipe, sent: 0, is_busy: false });
        Ok(reader.into())
    }

    pub(crate) fn start(self) -> io::Result<Copier> {
        let Some(input) = Peekable::new(stdin()) else { return Ok(Copier(None)) };
        if self.readers.is_empty() {
            return Ok(Copier(None));
        }

        let (stop, running) = pipe_with(PipeFlags::CLOEXEC)?;
        let mut copy = InputCopy {
            input,
            readers: self.readers,
            bytes: VecDeque::new(),
            start: 0,
            consumed: 0,
            has_ended: false,
        };
        let thread = thread::Builder::new().name("input".into()).spawn(move || copy.run(&stop))?;
        Ok(Copier(Some((running, thread))))
    }
}

impl Copier {
    /// Call this after the commands have exited. The rest of the input is left to the caller.
    pub(crate) fn finish(self) -> io::Result<()> {
        let Some((running, thread)) = self.0 else { return Ok(()) };
        drop(running);
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

struct InputCopy {
    input: Peekable<'static>,
    /// The pipes that are still open.
    readers: Vec<Reader>,
    /// The input from the position `start` on, as far as it is known.
    bytes: VecDeque<u8>,
    start: usize,
    /// The position up to which the input has been consumed.
    consumed: usize,
    has_ended: bool,
}

impl InputCopy {
    fn end(&self) -> usize {
        self.start + self.bytes.len()
    }

    fn run(&mut self, stop: &OwnedFd) -> io::Result<()> {
        while !self.readers.is_empty() {
            let wants_input =
                !self.has_ended && self.consumed == self.end() && self.bytes.len() < MAX_LEAD_BYTES;
            let mut fds = vec![PollFd::new(stop, PollFlags::IN)];
            for reader in &self.readers {
                // Without events, poll(2) still reports that the command has closed the pipe.
                fds.push(PollFd::new(
                    &reader.pipe,
                    if reader.is_busy { PollFlags::OUT } else { PollFlags::empty() },
                ));
            }
            if wants_input {
                fds.push(PollFd::new(&self.input, PollFlags::IN));
            }
            retry_on_intr(|| poll(&mut fds, None))?;
            let events: Vec<_> = fds.iter().map(PollFd::revents).collect();

            self.consume_what_was_read()?;
            if !events[0].is_empty() {
                break;
            }
            if wants_input && events.last().is_some_and(|events| !events.is_empty()) {
                self.peek()?;
            }
            self.fill_pipes(&events[1..]);
        }
        Ok(())
    }

    fn consume_what_was_read(&mut self) -> io::Result<()> {
        let mut furthest = self.consumed;
        for reader in &mut self.readers {
            let unread = ioctl_fionread(&reader.pipe)? as usize;
            reader.is_busy = unread > 0;
            furthest = furthest.max(reader.sent.saturating_sub(unread));
        }

        self.input.consume(furthest - self.consumed)?;
        self.consumed = furthest;
        Ok(())
    }

    fn peek(&mut self) -> io::Result<()> {
        let mut chunk = vec![0; page_size()];
        match self.input.peek(&mut chunk) {
            Ok(0) => self.has_ended = true,
            Ok(count) => self.bytes.extend(&chunk[..count]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) if self.end() == 0 && means_no_input(&error) => self.has_ended = true,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Writes the next chunk to each empty pipe, and closes the pipes that are finished. `events` starts with the poll
    /// result of each pipe.
    fn fill_pipes(&mut self, events: &[PollFlags]) {
        let end = self.end();
        let mut events = events.iter();
        self.readers.retain_mut(|reader| {
            if events.next().is_some_and(|events| events.contains(PollFlags::ERR)) {
                return false;
            }
            if !reader.is_busy && reader.sent < end {
                let unsent = self.bytes.range(reader.sent - self.start..);
                let chunk: Vec<u8> = unsent.take(page_size()).copied().collect();
                let Ok(count) = write(&reader.pipe, &chunk) else { return false };
                reader.sent += count;
                reader.is_busy = true;
            }
            !(self.has_ended && reader.sent == end)
        });

        let oldest = self.readers.iter().map(|reader| reader.sent).min().unwrap_or(end);
        self.bytes.drain(..oldest - self.start);
        self.start = oldest;
    }
}

/// nohup(1) passes a descriptor that is open only for writing, and a service may inherit a socket without a peer. That
/// must not fail a command that reads nothing.
fn means_no_input(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::BADF | Errno::CONNRESET | Errno::NOTCONN | Errno::INVAL)
    )
}
