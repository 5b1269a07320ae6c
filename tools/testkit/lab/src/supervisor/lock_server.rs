//! Serves the lab's table of the locks in /dlm to the nodes.
//!
//! Each node has a thread that feeds its requests to the table, so a lock changes hands without the event loop.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
use parking_lot::Mutex;
use uo2cb_fast_clock::{FastClock, MAX_SKIP_PER_CALL, Waiter, unix_now};
use uo2cb_process::{json_line, spawn};
use uo2cb_protocol::{LabNodeState, Time};
use uo2cb_sandbox::lock_table::{Outages, Table};
use uo2cb_sys::error::CommandError;

use super::Supervisor;
use super::lock_views::ViewWatch;

const MAX_REQUEST_BYTES: u64 = 1 << 20;
/// How long the first request of a node waits for the views of nodes that do not answer.
const VIEW_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct LockServer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    table: Table,
    /// The connection of each node's current boot. Another thread writes the answers, because a paused node reads none.
    connections: HashMap<u8, Sender<String>>,
    /// Whether any node has used /dlm. Until then, no event matters.
    is_used: bool,
    /// For each node whose events are passed on, a channel that disconnects once the table has its view.
    watches: HashMap<u8, Receiver<()>>,
    boot_times: BTreeMap<u8, Time>,
    clock: Option<FastClock>,
    is_skipping: bool,
}

impl LockServer {
    pub(super) fn new(clock: Option<&FastClock>) -> Self {
        Self(Arc::new(Mutex::new(State { clock: clock.cloned(), ..State::default() })))
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *self.0.lock();
        change(state);
        for (node, number, answer) in state.table.take_answers() {
            if let Some(connection) = state.connections.get(&node) {
                let _ = connection.send(json_line(&(number, answer)));
            }
        }
        self.skip_to_down_event(state);
    }

    /// Lets a fast clock skip ahead while an open waits for a crashed node. Any other wait ends by the action of a
    /// program, which keeps real time.
    fn skip_to_down_event(&self, state: &mut State) {
        let Some(clock) = &state.clock else { return };
        let was_skipping = std::mem::replace(&mut state.is_skipping, state.table.awaits_down_event());
        if state.is_skipping && !was_skipping {
            let (server, mut waiter) = (self.clone(), Waiter::new(Some(clock)));
            // Without the thread, the wait takes real time.
            let _ = spawn("skip", move || {
                waiter.wait_until(MAX_SKIP_PER_CALL, || !server.0.lock().is_skipping);
            });
        }
    }

    pub(super) fn record_boot(&self, node: u8) {
        self.update(|state| {
            state.boot_times.insert(node, unix_now(state.clock.as_ref()).into());
            state.table.boot(node);
        });
    }

    pub(super) fn record_exit(&self, node: u8, is_clean: bool) {
        self.update(|state| {
            state.connections.remove(&node);
            state.watches.remove(&node);
            if is_clean { state.table.shut_down(node) } else { state.table.lose(node) }
        });
    }

    /// Serves a node until it goes down. `answers` is the sender of `lines`.
    fn serve(&self, node: u8, socket: UnixStream, answers: &Sender<String>, lines: Receiver<String>) {
        let socket = Arc::new(socket);
        let _ = answers.send("\n".into());
        let writer = Arc::clone(&socket);
        let write = move || drop(lines.iter().try_for_each(|line| (&*writer).write_all(line.as_bytes())));
        let is_ready = socket.set_read_timeout(None).and(socket.set_write_timeout(None)).is_ok()
            && spawn("lock-answers", write).is_ok();

        let mut reader = BufReader::new(&*socket);
        let next_request = || {
            let mut line = String::new();
            (&mut reader).take(MAX_REQUEST_BYTES).read_line(&mut line).ok()?;
            serde_json::from_str(&line).ok()
        };
        for (number, request) in is_ready.then(|| std::iter::from_fn(next_request)).into_iter().flatten() {
            self.update(|state| {
                if state.connections.get(&node).is_some_and(|current| current.same_channel(answers)) {
                    state.table.request(node, number, request);
                }
            });
        }
        let _ = socket.shutdown(Shutdown::Both);
    }
}

impl Supervisor {
    /// If no thread can be started, the node's sandbox sees the connection close.
    pub(super) fn accept_lock_client(&self, num: u8, socket: UnixStream) {
        if !self.nodes.iter().any(|node| node.num == num && !node.is_down()) {
            return;
        }
        let (answers, lines) = unbounded();
        self.locks.update(|state| {
            state.is_used = true;
            state.connections.insert(num, answers.clone());
        });
        let Ok(views) = self.watch_views() else { return };

        let server = self.locks.clone();
        let _ = spawn("lock-requests", move || {
            let deadline = Instant::now() + VIEW_TIMEOUT;
            views.iter().for_each(|view| _ = view.recv_deadline(deadline));
            server.serve(num, socket, &answers, lines);
        });
    }

    /// Once /dlm is used, passes the events of all nodes to the table. Returns the channels of those that are not paused.
    pub(super) fn watch_views(&self) -> Result<Vec<Receiver<()>>, CommandError> {
        let state = &mut *self.locks.0.lock();
        let mut views = Vec::new();
        for node in self.nodes.iter().filter(|node| state.is_used && node.state != LabNodeState::Starting) {
            let (num, Some(pid)) = (node.num, node.pid()) else { continue };
            if let Entry::Vacant(entry) = state.watches.entry(num) {
                let (starting, started) = bounded(0);
                let (server, own) = (self.locks.clone(), started.clone());
                let report = move |change| {
                    server.update(|state| {
                        if state.watches.get(&num).is_some_and(|current| current.same_channel(&own)) {
                            state.table.observe(num, change);
                        }
                    });
                };

                let socket = self.lab_dir.control_socket(pid);
                let names = self.layout.cluster.members.iter().map(|member| member.name.clone()).collect();
                let watch = ViewWatch { socket, names, boot_times: state.boot_times.clone(), report };
                spawn("lock-views", move || watch.run(Some(starting)))?;
                entry.insert(started);
            }
            views.extend(state.watches.get(&num).filter(|_| node.state == LabNodeState::Up).cloned());
        }
        Ok(views)
    }

    pub(super) fn report_lock_outages(&self) {
        let paused = self.nodes.iter().filter(|node| node.state == LabNodeState::Paused);
        let cut = self.network.link_table().into_iter().filter(|(_, wire)| wire.cut);
        let outages = Outages {
            paused: paused.map(|node| node.num).collect(),
            cut: cut.map(|(link, _)| link).collect(),
        };
        self.locks.update(|state| state.table.set_outages(outages));
    }
}
