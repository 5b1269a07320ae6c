//! Provides the thread whose ID appears in a region's `pid` attribute. This thread is called the region's
//! task.
//!
//! The kernel runs one thread per region, called `o2hb-REGION`, and `ocfs2_hb_ctl -P` sets that thread's I/O
//! priority. In uo2cb, one thread may do the I/O of several regions. To give the tool a target, each region
//! also has a task with the same name as the kernel's thread. The I/O thread adopts the task's priority.
//!
//! Commands on a lab node run in PID namespaces that do not contain the daemon. When such a command reads
//! `pid`, the region's task requests a [proxy](super::region_pid_proxy) in that namespace and returns the
//! proxy's thread ID.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use uo2cb_core::tree::Answer;
use uo2cb_core::{Errno, Name, Refusal};
use uo2cb_fusefs::Respond;
use uo2cb_sys::escape::strip_errno;

use super::region_pid_proxy::{Connection, NAME_BYTES, SYNC_INTERVAL, pid_namespace, socket_path};
use crate::daemon::log::Log;
use crate::daemon::threads::thread_id;

/// How many reads of the `pid` attribute can be queued. Any more fail with EBUSY.
const MAX_PENDING_READS: usize = 256;

/// A read of `pid` by the thread `reader`.
pub(super) struct PidRead {
    pub(super) reader: u32,
    pub(super) respond: Respond,
}

pub(super) struct Task {
    name: [u8; NAME_BYTES],
    reads: Receiver<PidRead>,
    /// The directory in which sandboxes create their proxy sockets.
    runtime_dir: Option<PathBuf>,
    /// The proxies by the inode number of their PID namespace.
    proxies: HashMap<u64, Connection>,
    log: Log,
}

impl Task {
    /// Creates the task, and a sender for reads of `pid`. The task ends when the sender is dropped.
    pub(super) fn new(region: &Name, runtime_dir: Option<PathBuf>, log: Log) -> (Self, Sender<PidRead>) {
        let mut name = [0; NAME_BYTES];
        let bytes = b"o2hb-".iter().chain(region.as_bytes()).take(NAME_BYTES - 1);
        for (to, from) in name.iter_mut().zip(bytes) {
            *to = *from;
        }
        let (queue, reads) = bounded(MAX_PENDING_READS);
        (Self { name, reads, runtime_dir, proxies: HashMap::new(), log }, queue)
    }

    pub(super) fn rename_thread(&self) {
        super::region_pid_proxy::rename_thread(&self.name);
    }

    pub(super) fn run(mut self) {
        loop {
            let read = if self.proxies.is_empty() {
                self.reads.recv().map_err(RecvTimeoutError::from)
            } else {
                self.reads.recv_timeout(SYNC_INTERVAL)
            };
            self.sync_priority();
            match read {
                Ok(PidRead { reader, respond }) => respond(self.answer(reader)),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Exchanges priority changes with the proxies, and forgets those whose sandbox has exited.
    fn sync_priority(&mut self) {
        self.proxies.retain(|_, proxy| {
            let (priority, is_open) = proxy.receive();
            if let Some(Err(error)) = priority.map(|priority| priority.apply()) {
                self.log.warn(&format!("cannot set the heartbeat's I/O priority: {}", strip_errno(&error)));
            }
            is_open
        });
        self.proxies.retain(|_, proxy| proxy.send_if_changed().is_ok());
    }

    fn answer(&mut self, reader: u32) -> Result<Answer, Refusal> {
        let proxy = self.proxy_for(reader).map_err(|error| {
            let why = strip_errno(&error);
            self.log.warn(&format!("cannot show the heartbeat thread in the sandbox of pid {reader}: {why}"));
            Refusal::System(Errno::EIO)
        })?;
        let id = proxy.unwrap_or_else(thread_id);
        Ok(Answer::Text(format!("{id}\n").into_bytes()))
    }

    /// The thread ID of the proxy in the reader's PID namespace. None if that namespace is not a lab sandbox.
    fn proxy_for(&mut self, reader: u32) -> io::Result<Option<u32>> {
        let (Some(dir), Ok(namespace)) = (&self.runtime_dir, pid_namespace(reader)) else { return Ok(None) };
        if let Some(proxy) = self.proxies.get(&namespace) {
            return Ok(Some(proxy.thread));
        }
        match Connection::request(&socket_path(dir, namespace), &self.name) {
            Ok(proxy) => Ok(Some(self.proxies.entry(namespace).or_insert(proxy).thread)),
            // No sandbox is listening, so `reader` is not in a sandbox. ECONNREFUSED means that a killed
            // sandbox with the same namespace number has left its socket file behind.
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
