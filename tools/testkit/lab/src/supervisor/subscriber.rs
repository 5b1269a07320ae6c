//! Sends snapshots of the lab to a client without blocking the event loop.

use std::io::{self, ErrorKind, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use crate::rpc::{LabSnapshot, to_json};

/// How often to retry a client whose socket is full.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A client that receives a snapshot whenever the lab's state changes. A slow client misses intermediate states.
pub(super) struct Subscriber {
    region: String,
    client: UnixStream,
    last: Option<LabSnapshot>,
    /// The rest of the last snapshot's line.
    unsent: Vec<u8>,
}

impl Subscriber {
    pub(super) fn new(client: &UnixStream, region: String) -> io::Result<Self> {
        client.set_nonblocking(true)?;
        Ok(Self { region, client: client.try_clone()?, last: None, unsent: Vec::new() })
    }

    /// Sends the current snapshot of the client's region, if it has changed and the client can accept it.
    pub(super) fn notify(&mut self, current: impl FnOnce(&str) -> LabSnapshot) -> io::Result<()> {
        self.flush()?;
        if !self.unsent.is_empty() {
            return Ok(());
        }

        let snapshot = current(&self.region);
        if self.last.as_ref() != Some(&snapshot) {
            self.unsent = format!("{}\n", to_json(&snapshot)).into_bytes();
            self.last = Some(snapshot);
        }
        self.flush()
    }

    /// When to call `notify` again even if nothing changes.
    pub(super) fn next_timeout(&self) -> Option<Duration> {
        (!self.unsent.is_empty()).then_some(RETRY_INTERVAL)
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.unsent.is_empty() {
            match self.client.write(&self.unsent) {
                Ok(written) => drop(self.unsent.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::thread;

    use super::*;

    #[test]
    fn a_slow_client_gets_whole_snapshots_and_then_the_latest() {
        let (server, client) = UnixStream::pair().unwrap();
        let mut subscriber = Subscriber::new(&server, "R".into()).unwrap();
        // One snapshot is larger than the socket's buffer.
        let large =
            |links| LabSnapshot { links, misnamed_node: Some("x".repeat(4 << 20)), ..Default::default() };
        for links in 1..=3 {
            subscriber.notify(|_| large(links)).unwrap();
        }

        let reader = thread::spawn(|| {
            let parse =
                |line: io::Result<String>| serde_json::from_str::<LabSnapshot>(&line.unwrap()).unwrap();
            BufReader::new(client).lines().map(|line| parse(line).links).collect::<Vec<_>>()
        });
        while let Some(timeout) = subscriber.next_timeout() {
            thread::sleep(timeout);
            subscriber.notify(|_| large(3)).unwrap();
        }
        drop((subscriber, server));
        assert_eq!(reader.join().unwrap(), [1, 3]);
    }
}
