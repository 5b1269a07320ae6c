//! A consumer that simulates a mounted file system. Like a real one, it keeps the region in use until it is
//! unmounted or its node goes down, even if the stack removes the node's own symlink.

use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, Builder, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::json;
use uo2cb_control::{Client, Failure};
use uo2cb_fast_clock::unix_now;
use uo2cb_lab::LabDir;
use uo2cb_lab::client::send_request;
use uo2cb_lab::rpc::LabRequest;
use uo2cb_protocol::{Edge, Line, Request};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The state of the `slow` fault on one node, which all of its consumers share.
#[derive(Default)]
pub(crate) struct Slowness {
    pub(crate) is_slow: AtomicBool,
    /// The number of the stack's calls that had to wait for a slow acknowledgement.
    pub(crate) delayed_calls: AtomicUsize,
}

#[derive(Clone, Copy, PartialEq, Default)]
enum Status {
    #[default]
    Mounting,
    Mounted,
    Unmounted,
}

#[derive(Default)]
struct State {
    status: Status,
    /// When the node's own symlink was removed, as Unix time.
    lost_membership: Option<Duration>,
    has_rejoined: bool,
}

struct Volume {
    lab_dir: LabDir,
    node: u8,
    /// The PID of the node's process.
    process: u32,
    region: String,
    connection: UnixStream,
    state: Mutex<State>,
}

impl Volume {
    /// Tells the supervisor, whose checker treats a mounted node as a writer. Returns false if it refuses.
    fn report(&self, status: Status) -> bool {
        let Self { node, process, .. } = *self;
        let request = LabRequest::Mount {
            node,
            process,
            region: self.region.clone(),
            mounted: status == Status::Mounted,
        };
        send_request(&self.lab_dir, request).is_ok()
    }

    /// Returns whether the volume is mounted.
    fn mount(&self) -> bool {
        let mut state = self.state.lock();
        if state.status == Status::Mounting && self.report(Status::Mounted) {
            state.status = Status::Mounted;
        }
        state.status == Status::Mounted
    }

    /// The checker learns of the unmount before the stack can.
    fn unmount(&self) {
        let mut state = self.state.lock();
        if state.status == Status::Mounted {
            self.report(Status::Unmounted);
        }
        state.status = Status::Unmounted;
        // This fails if the node has already exited.
        let _ = self.connection.shutdown(Shutdown::Both);
    }

    /// Acknowledges events until the connection ends. Returns immediately if the node is not a member.
    fn serve(&self, mut client: Client, slowness: &Slowness) -> Result<(), Failure> {
        let name = format!("n{}", self.node);
        let Line { holding, .. } = client.receive_line()?;
        if !holding.is_some_and(|holding| holding.up.iter().any(|up| up.node.name == name)) || !self.mount() {
            return Ok(());
        }

        client.disable_timeout()?;
        loop {
            let Some(event) = client.receive_line()?.event else { continue };
            if event.node.name == name {
                let mut state = self.state.lock();
                state.has_rejoined |= event.edge == Edge::Up && state.status == Status::Mounted;
                state.lost_membership.get_or_insert_with(|| unix_now(None));
            }

            if slowness.is_slow.load(Ordering::Relaxed) {
                slowness.delayed_calls.fetch_add(1, Ordering::Relaxed);
            }
            while slowness.is_slow.load(Ordering::Relaxed) && self.state.lock().status == Status::Mounted {
                thread::sleep(POLL_INTERVAL);
            }
            client.send(&json!({"delivered": event.number}))?;
        }
    }
}

/// Dropping a consumer releases the region.
pub(crate) struct Consumer {
    thread: JoinHandle<()>,
    volume: Arc<Volume>,
}

impl Consumer {
    /// Starts a consumer on `node`, whose process has the PID `process`.
    pub(crate) fn start(
        lab_dir: &LabDir,
        node: u8,
        process: u32,
        region: &str,
        slowness: Arc<Slowness>,
    ) -> Result<Self, Failure> {
        let mut client = Client::connect(&lab_dir.control_socket(process))?;
        let connection = client.sender()?;
        client.request(&Request::Hold { region: region.into(), priority: 0 })?;

        let lab_dir = lab_dir.clone();
        let volume = Arc::new(Volume {
            lab_dir,
            node,
            process,
            region: region.into(),
            connection,
            state: Mutex::default(),
        });

        let served = Arc::clone(&volume);
        let serve = move || {
            let _ = served.serve(client, &slowness);
            served.unmount();
        };
        Ok(Self { thread: Builder::new().name("consumer".into()).spawn(serve)?, volume })
    }

    pub(crate) fn has_exited(&self) -> bool {
        self.thread.is_finished()
    }

    /// Whether the node has confirmed that the region is in use, and it still is.
    pub(crate) fn is_holding(&self) -> bool {
        self.volume.state.lock().status == Status::Mounted
    }

    /// When the stack removed the node's own symlink under the mount, as Unix time.
    pub(crate) fn lost_membership(&self) -> Option<Duration> {
        self.volume.state.lock().lost_membership
    }

    /// Returns the region, once, if the stack has created the node's own symlink again under the mount.
    pub(crate) fn take_rejoin(&self) -> Option<String> {
        std::mem::take(&mut self.volume.state.lock().has_rejoined).then(|| self.volume.region.clone())
    }

    /// Unmounts the file system.
    pub(crate) fn release(&self) {
        self.volume.unmount();
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.release();
    }
}
