//! Serves the trees to traced programs on a host without FUSE. [`uo2cb_shadow_socket`] describes the shadow
//! and the protocol.
//!
//! One thread owns the shadow. It passes each request to the engine, as a FUSE thread would. The engine's changes and
//! results come back in one queue, so a change is in the shadow before the call that caused it returns.

mod calls;
mod files;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, unbounded};
use rustix::event::{PollFd, PollFlags, poll};
use uo2cb_core::View;
use uo2cb_core::tree::Change;
use uo2cb_shadow_socket::{Connection, Reply, Request, TreeKind};
use uo2cb_sys::event_fd::EventFd;

use self::files::ShadowFiles;
use super::fence;
use super::monitor::Monitor;
use super::shadow_queue::{Event, IS_SHADOW_THREAD, ShadowQueue};
use super::threads::{self, ThreadKind};

/// The pause after accept(2) has failed for lack of descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(10);

pub(crate) fn view_of(tree: TreeKind) -> View {
    match tree {
        TreeKind::Config => View::Config,
        TreeKind::Sysfs => View::Sysfs,
        TreeKind::Debugfs => View::Debugfs,
    }
}

/// Creates the shadow in the empty directory `dir`, and starts its thread.
pub(crate) fn start(dir: &Path, monitor: &Arc<Monitor>) -> io::Result<(ShadowQueue, JoinHandle<()>)> {
    let (sender, events) = unbounded();
    let queue = ShadowQueue { events: sender, wakeup: EventFd::new()? };
    // Subscribe before copying the trees, so that no change is missed.
    monitor.set_shadow(queue.clone());

    let server = Server {
        files: ShadowFiles::create(dir, Arc::clone(monitor))?,
        listener: uo2cb_shadow_socket::listen(dir)?,
        monitor: Arc::clone(monitor),
        queue: queue.clone(),
        events,
        connections: BTreeMap::new(),
        next_connection: 0,
    };
    let thread = threads::spawn("shadow", ThreadKind::Monitor, move || server.run())?;
    Ok((queue, thread))
}

struct Server {
    files: ShadowFiles,
    listener: OwnedFd,
    monitor: Arc<Monitor>,
    queue: ShadowQueue,
    events: Receiver<Event>,
    connections: BTreeMap<u64, Connection>,
    next_connection: u64,
}

impl Server {
    fn run(mut self) {
        IS_SHADOW_THREAD.set(true);
        loop {
            while let Ok(event) = self.events.try_recv() {
                match event {
                    Event::Changed(view, change) => self.apply(view, &change),
                    Event::Answered(connection, call, answer) => {
                        let reply = call.reply(answer, &mut self.files);
                        self.send(connection, &reply);
                    }
                    Event::Barrier(sender) => drop(sender),
                    Event::Stop => return,
                }
            }
            self.serve_sockets();
        }
    }

    /// A shadow that differs from its tree would give wrong results from now on, so the node must not continue.
    fn apply(&mut self, view: View, change: &Change) {
        if let Err(error) = self.files.apply(view, change) {
            fence::self_fence(format_args!("cannot update the shadow in {}: {error}", self.files.name()));
        }
    }

    /// Waits for the sockets or the queue, and takes one request from each connection that has one.
    fn serve_sockets(&mut self) {
        let mut fds =
            vec![PollFd::new(&self.queue.wakeup, PollFlags::IN), PollFd::new(&self.listener, PollFlags::IN)];
        fds.extend(self.connections.values().map(Connection::poll_fd));
        if poll(&mut fds, None).is_err() {
            return;
        }
        let is_ready: Vec<bool> = fds.iter().map(|fd| !fd.revents().is_empty()).collect();
        let numbers: Vec<u64> = self.connections.keys().copied().collect();

        if is_ready[0] {
            self.queue.wakeup.clear();
        }
        if is_ready[1] {
            self.accept();
        }
        for (number, is_ready) in numbers.into_iter().zip(&is_ready[2..]) {
            if *is_ready {
                self.receive(number);
            }
        }
    }

    fn accept(&mut self) {
        let Ok(connection) = Connection::accept(&self.listener) else {
            return std::thread::sleep(ACCEPT_RETRY_DELAY);
        };
        self.connections.insert(self.next_connection, connection);
        self.next_connection += 1;
    }

    fn receive(&mut self, number: u64) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        match connection.flush().and_then(|()| connection.receive::<Request>()) {
            Ok(None) => {}
            Ok(Some(request)) => {
                let queue = self.queue.clone();
                let done = move |call, answer| queue.send(Event::Answered(number, call, answer));
                if let Err(errno) = calls::submit(&self.monitor, &request, done) {
                    self.send(number, &Reply { id: request.id, result: Err(errno.0) });
                }
            }
            Err(_) => drop(self.connections.remove(&number)),
        }
    }

    fn send(&mut self, number: u64, reply: &Reply) {
        if self.connections.get_mut(&number).is_some_and(|connection| connection.send(reply).is_err()) {
            self.connections.remove(&number);
        }
    }
}
