//! Pins a heartbeat region for a lock domain, as the kernel does.
//!
//! A domain holds a region through the node's control socket. The node then pins the local node and that region,
//! or all regions with global heartbeat. The hold also ends when the sandbox exits, because the socket closes.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;
use uo2cb_control::{Client, Failure};
use uo2cb_process::json_line;
use uo2cb_protocol::Request;

use super::events;

/// How long rmdir(2) waits for a node that does not confirm the release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// A hold on a region. Dropping it waits until the node has released the region.
pub(super) struct Hold {
    socket: UnixStream,
    /// Disconnects when the hold is released.
    ended: Mutex<Receiver<()>>,
}

impl Hold {
    pub(super) fn start(mut client: Client, region: &str) -> Result<Self, Failure> {
        client.request(&Request::Hold { region: region.into(), priority: 0 })?;
        client.receive_line()?;
        client.disable_timeout()?;

        let socket = client.sender()?;
        let (running, ended) = mpsc::channel();
        thread::Builder::new().name("dlm-hold".into()).spawn(move || {
            events::acknowledge(&mut client, drop);
            drop(running);
        })?;
        Ok(Self { socket, ended: Mutex::new(ended) })
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        if io::Write::write_all(&mut self.socket, json_line(&Request::Release).as_bytes()).is_ok() {
            let _ = self.ended.get_mut().recv_timeout(RELEASE_TIMEOUT);
        }
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}
