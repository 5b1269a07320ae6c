//! The output buffer of one control client. Lines are written immediately if the socket has room, and are
//! otherwise kept in a bounded queue.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;

use parking_lot::Mutex;
use serde_json::Value;
use uo2cb_blockio::Waker;

const MAX_QUEUED_LINES: usize = 64;

/// The output buffer of one client. Its methods never block, so they can be called under the monitor's lock.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) stream: UnixStream,
    queue: Mutex<Queue>,
    waker: Waker,
}

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<Vec<u8>>,
    /// How much of the first line has been written.
    written: usize,
    /// The newest log record that did not fit in the queue, and the number of records dropped before it. The
    /// record reports that number, so the client always learns how many records it missed. The record is sent
    /// before the next line, or when the client catches up.
    deferred: Option<(Vec<u8>, u64)>,
    /// The connection has failed or overflowed, so nothing more is sent.
    broken: bool,
}

impl Queue {
    fn queue_deferred(&mut self) {
        if let Some((line, _)) = self.deferred.take() {
            self.lines.push_back(line);
        }
    }

    /// Discards all further output. The requests that have already arrived can still be read, and are followed by EOF.
    fn break_off(&mut self, stream: &UnixStream) {
        *self = Self { broken: true, ..Self::default() };
        let _ = stream.shutdown(Shutdown::Read);
    }

    fn write(&mut self, mut stream: &UnixStream) {
        while let Some(line) = self.lines.front() {
            match stream.write(&line[self.written..]) {
                Ok(count) if self.written + count == line.len() => {
                    self.lines.pop_front();
                    self.written = 0;
                    if self.lines.is_empty() {
                        self.queue_deferred();
                    }
                }
                Ok(count) => self.written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(_) => self.break_off(stream),
            }
        }
    }
}

impl Outgoing {
    pub(super) fn new(stream: UnixStream, waker: Waker) -> Self {
        Self { stream, queue: Mutex::default(), waker }
    }

    /// Sends a line, or drops the connection if [`MAX_QUEUED_LINES`] lines are already queued.
    pub(super) fn send(&self, line: &Value) {
        self.send_raw(format!("{line}\n").into_bytes());
    }

    /// Sends a line, or drops it if the client has fallen far behind. The argument of `line` is the number of
    /// lines that were dropped before this one.
    pub(super) fn send_droppable(&self, line: impl FnOnce(u64) -> Value) {
        let mut queue = self.queue.lock();
        if queue.lines.len() >= MAX_QUEUED_LINES / 2 {
            let dropped = queue.deferred.as_ref().map_or(0, |(_, dropped)| dropped + 1);
            queue.deferred = Some((format!("{}\n", line(dropped)).into_bytes(), dropped));
            return;
        }
        drop(queue);
        self.send(&line(0));
    }

    /// Like `send`, for a line that is already serialized and ends with a newline.
    pub(super) fn send_raw(&self, line: Vec<u8>) {
        let mut queue = self.queue.lock();
        if queue.lines.len() >= MAX_QUEUED_LINES {
            queue.break_off(&self.stream);
        } else if !queue.broken {
            queue.queue_deferred();
            queue.lines.push_back(line);
            queue.write(&self.stream);
        }
        if queue.broken || !queue.lines.is_empty() {
            self.waker.wake();
        }
    }

    pub(super) fn flush(&self) {
        self.queue.lock().write(&self.stream);
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.queue.lock().lines.is_empty()
    }

    /// Whether all further lines are discarded.
    pub(super) fn is_broken(&self) -> bool {
        self.queue.lock().broken
    }

    /// Shuts the socket down for reading. Queued lines are still sent.
    pub(super) fn stop_reading(&self) {
        let _ = self.stream.shutdown(Shutdown::Read);
        self.waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::thread;

    use serde_json::json;

    use super::*;

    #[test]
    fn every_record_is_delivered_or_counted_even_if_no_record_follows() {
        const RECORDS: u64 = 5000;
        for last_line in [None, Some(json!({"ended": "stopping"}))] {
            let (server, client) = UnixStream::pair().unwrap();
            server.set_nonblocking(true).unwrap();
            let out = Outgoing::new(server, Waker::new().unwrap());

            for _ in 0..RECORDS {
                out.send_droppable(|dropped| json!({"dropped": dropped, "text": "x".repeat(1000)}));
            }
            if let Some(line) = &last_line {
                out.send(line);
            }

            let reader = thread::spawn(|| {
                let lines = BufReader::new(client).lines();
                lines.map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect::<Vec<Value>>()
            });
            while out.has_pending() {
                out.flush();
                thread::sleep(std::time::Duration::from_millis(1));
            }
            drop(out);

            let lines = reader.join().unwrap();
            let dropped: Vec<_> = lines.iter().filter_map(|line| line["dropped"].as_u64()).collect();
            assert!(dropped.last() > Some(&0), "{dropped:?}");
            assert_eq!(dropped.len() as u64 + dropped.iter().sum::<u64>(), RECORDS);
            if last_line.is_some() {
                assert_eq!(lines.last(), last_line.as_ref());
            }
        }
    }
}
