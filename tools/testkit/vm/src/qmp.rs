//! A client for QMP, QEMU's line-based JSON monitor protocol.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, IoSlice};
use std::mem::MaybeUninit;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::cmsg_space;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Error;

/// The speed limit for saving a snapshot, in bytes per second. This value is effectively unlimited. QEMU's
/// default is lower, because it is meant for migration over a network.
const MIGRATION_BANDWIDTH: u64 = 100 << 30;

pub(super) struct Monitor {
    lines: BufReader<UnixStream>,
    timeout: Duration,
    /// The last migration status that QEMU has reported.
    migration: String,
}

/// A message from QEMU: a result, an error or an event. In QEMU's initial greeting, all these fields are
/// absent.
#[derive(Deserialize)]
struct QmpMessage {
    #[serde(rename = "return")]
    returned: Option<Value>,
    error: Option<QmpError>,
    event: Option<String>,
    #[serde(default)]
    data: Value,
}

#[derive(Deserialize)]
struct QmpError {
    desc: String,
}

impl Monitor {
    /// Negotiates the QMP session. `timeout` limits each wait for data from QEMU.
    pub(super) fn new(stream: &UnixStream, timeout: Duration) -> Result<Self, Error> {
        stream.set_read_timeout(Some(timeout))?;
        let lines = BufReader::new(stream.try_clone()?);
        let mut monitor = Self { lines, timeout, migration: String::new() };
        monitor.call("qmp_capabilities", &json!({}), None)?;
        Ok(monitor)
    }

    /// Saves the VM's state to a file. The VM stays paused afterwards.
    pub(super) fn save(&mut self, file: &mut File) -> Result<(), Error> {
        let events = json!({"capabilities": [{"capability": "events", "state": true}]});
        self.call("migrate-set-capabilities", &events, None)?;
        self.call("migrate-set-parameters", &json!({"max-bandwidth": MIGRATION_BANDWIDTH}), None)?;

        let (mut state, theirs) = UnixStream::pair()?;
        state.set_read_timeout(Some(self.timeout))?;
        self.call("getfd", &json!({"fdname": "state"}), Some(theirs))?;
        self.call("migrate", &json!({"uri": "fd:state"}), None)?;
        // QEMU closes its end when the migration has completed or failed.
        io::copy(&mut state, file)?;

        loop {
            match self.migration.as_str() {
                "completed" => return Ok(()),
                "failed" | "cancelled" => {
                    let status = self.call("query-migrate", &json!({}), None)?;
                    let reason = status["error-desc"].as_str().unwrap_or("QEMU reported no reason");
                    return Err(Error::new(reason));
                }
                _ => drop(self.receive()?),
            }
        }
    }

    /// `file` is a descriptor to pass along with the command.
    fn call(&mut self, name: &str, arguments: &Value, file: Option<UnixStream>) -> Result<Value, Error> {
        let line = format!("{}\n", json!({"execute": name, "arguments": arguments}));
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        let files: Vec<_> = file.iter().map(|file| file.as_fd()).collect();
        if !files.is_empty() {
            control.push(SendAncillaryMessage::ScmRights(&files));
        }
        // A short write cannot occur, because the line is much smaller than the socket buffer.
        sendmsg(self.lines.get_ref(), &[IoSlice::new(line.as_bytes())], &mut control, SendFlags::NOSIGNAL)
            .map_err(io::Error::from)?;

        loop {
            match self.receive()? {
                QmpMessage { returned: Some(answer), .. } => return Ok(answer),
                QmpMessage { error: Some(error), .. } => {
                    return Err(Error::new(format!("{name}: {}", error.desc)));
                }
                _ => {}
            }
        }
    }

    fn receive(&mut self) -> Result<QmpMessage, Error> {
        let mut line = String::new();
        if self.lines.read_line(&mut line)? == 0 {
            return Err(Error::new("QEMU has exited"));
        }
        let message: QmpMessage = serde_json::from_str(&line).map_err(io::Error::from)?;
        if message.event.as_deref() == Some("MIGRATION") {
            message.data["status"].as_str().unwrap_or_default().clone_into(&mut self.migration);
        }
        Ok(message)
    }
}
