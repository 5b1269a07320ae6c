//! Provides /dev/log in the sandbox, and forwards its messages to the node's log.

use std::fs::File;
use std::io::{self, Write};
use std::net::Shutdown;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::{Errno, retry_on_intr, write};
use rustix::net::{RecvFlags, recv};
use serde_json::json;
use uo2cb_protocol::utc;
use uo2cb_sys::error::name_task_limit;
use uo2cb_sys::unix_socket::with_short_path;

pub(crate) const SOCKET_PATH: &str = "/dev/log";
/// Longer messages are truncated, as syslogd does.
const MAX_MESSAGE_BYTES: usize = 8192;

pub(crate) struct Forwarder {
    /// The log, if it is a stream such as a pipe or terminal. `None` for a regular file, on which poll(2) is
    /// useless and can block.
    stream: Option<Arc<File>>,
    socket: Arc<UnixDatagram>,
    /// The forwarding thread. If messages could not be written, it returns their number and the last error.
    thread: JoinHandle<Option<(u64, io::Error)>>,
}

pub(crate) fn start(log: File, json: bool) -> io::Result<Forwarder> {
    Forwarder::new(bind(Path::new(SOCKET_PATH))?, log, json)
}

pub(crate) fn bind(path: &Path) -> io::Result<UnixDatagram> {
    let socket = with_short_path(path, |path| UnixDatagram::bind(path))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666))?;
    Ok(socket)
}

impl Forwarder {
    pub(crate) fn new(socket: UnixDatagram, log: File, json: bool) -> io::Result<Self> {
        let socket = Arc::new(socket);
        let log = Arc::new(log);
        let stream = if log.metadata()?.is_file() { None } else { Some(Arc::clone(&log)) };
        let from = Arc::clone(&socket);
        let thread = thread::Builder::new()
            .name("syslog".into())
            .spawn(move || forward(&from, &log, json))
            .map_err(name_task_limit)?;
        Ok(Self { stream, socket, thread })
    }

    /// Whether the log is a pipe or terminal that is full because its reader is slow.
    pub(crate) fn is_log_blocked(&self) -> bool {
        let Some(stream) = &self.stream else { return false };
        poll(&mut [PollFd::new(stream, PollFlags::OUT)], Some(&Timespec::default())) == Ok(0)
    }

    /// Stops accepting messages, waits until the queued ones are written, and warns if any were lost.
    pub(crate) fn finish(self) {
        if let Some(warning) = self.drain() {
            let _ = writeln!(io::stderr(), "uo2cb: {warning}");
        }
    }

    fn drain(self) -> Option<String> {
        let is_stopped = self.socket.shutdown(Shutdown::Read).is_ok();
        let joined = if is_stopped { self.thread.join().ok() } else { None };
        let Some(lost) = joined else {
            return Some(
                "syslog messages may be missing from the log because their forwarding failed".into(),
            );
        };
        lost.map(|(count, error)| {
            format!("{count} syslog messages were dropped because the log is not writable: {error}")
        })
    }
}

/// Forwards messages until the socket is shut down and empty.
fn forward(socket: &UnixDatagram, log: &File, json: bool) -> Option<(u64, io::Error)> {
    let mut buffer = [0; MAX_MESSAGE_BYTES];
    let mut lost = None;
    loop {
        let mut events = [PollFd::new(socket, PollFlags::IN | PollFlags::RDHUP)];
        let is_shut_down = poll(&mut events, None).is_ok() && events[0].revents().contains(PollFlags::RDHUP);
        // After the shutdown, a blocking recv(2) returns 0, which looks like an empty message. A non-blocking
        // recv(2) fails instead, so the two cases can be told apart.
        let length = match recv(socket, &mut buffer, RecvFlags::DONTWAIT) {
            Ok((length, _)) => length,
            Err(_) if is_shut_down => return lost,
            Err(_) => continue,
        };

        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        // Write the whole line with one call, because the daemon writes to the same log.
        if let Err(error) = write_blocking(log, format_line(json, now, &buffer[..length]).as_bytes()) {
            lost = Some((lost.map_or(0, |(count, _)| count) + 1, error));
        }
    }
}

/// Writes all bytes, even if another process that shares the stream has set `O_NONBLOCK`.
fn write_blocking(log: &File, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match retry_on_intr(|| write(log, bytes)) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(Errno::AGAIN) => _ = retry_on_intr(|| poll(&mut [PollFd::new(log, PollFlags::OUT)], None))?,
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

/// Converts a syslog(3) message, such as `<30>Jan  5 07:55:31 program[12]: text`, into a log line.
fn format_line(json: bool, now: Duration, message: &[u8]) -> String {
    let message = String::from_utf8_lossy(message);
    let (priority, rest) =
        message.strip_prefix('<').and_then(|rest| rest.split_once('>')).unwrap_or(("", &message));
    let level = match priority.parse::<u32>().map_or(6, |priority| priority & 7) {
        0..=4 => "WARN",
        7 => "DEBUG",
        _ => "INFO",
    };

    // Drop the message's timestamp, because the log adds its own.
    let dated = rest.get(..16).is_some_and(|date| date.ends_with(' ') && date.matches(':').count() == 2);
    let text = if dated { &rest[16..] } else { rest };
    let text = text.trim_end_matches(['\n', '\0']).replace(|c: char| c.is_control(), " ");

    if json {
        format!("{}\n", json!({"time": utc(now), "level": level, "message": text}))
    } else {
        format!("{} {level:<5} {text}\n", utc(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_messages_reach_a_slow_non_blocking_reader() {
        let (sender, socket) = UnixDatagram::pair().unwrap();
        let (reader, log) = rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).unwrap();
        rustix::io::ioctl_fionbio(&log, true).unwrap();
        while write(&log, &[b'\n'; 4096]).is_ok() {}
        let forwarder = Forwarder::new(socket, log.into(), false).unwrap();
        for message in ["one", "", "three"] {
            sender.send(message.as_bytes()).unwrap();
        }
        assert!(forwarder.is_log_blocked());
        let reader = thread::spawn(|| io::read_to_string(File::from(reader)).unwrap());
        assert_eq!(forwarder.drain(), None);
        let text = reader.join().unwrap();
        let messages: Vec<_> = text.lines().filter_map(|line| Some(line.split_once(" INFO  ")?.1)).collect();
        assert_eq!(messages, ["one", "", "three"]);
    }

    #[test]
    fn syslog_messages_become_log_lines() {
        let time = Duration::from_secs(1);
        let text = |message: &str| format_line(false, time, message.as_bytes());
        let begin = "1970-01-01T00:00:01.000Z";
        assert_eq!(
            text("<28>Jan  5 07:55:31 o2hbmonitor[12]: late\n"),
            format!("{begin} WARN  o2hbmonitor[12]: late\n")
        );
        assert_eq!(text("<30>plain"), format!("{begin} INFO  plain\n"));
        assert_eq!(text("a\nb"), format!("{begin} INFO  a b\n"));
        let umlauts = "\u{e4}".repeat(9);
        assert_eq!(text(&umlauts), format!("{begin} INFO  {umlauts}\n"));
        assert!(format_line(true, time, b"<31>x").contains("\"level\":\"DEBUG\""));
    }
}
