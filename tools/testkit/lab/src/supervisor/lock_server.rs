//! Serves the lab's table of the locks in /dlm to the nodes.
//!
//! Each node has a thread that feeds its requests to the table, so a lock changes hands without the event loop.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};
use parking_lot::Mutex;
use uo2cb_fast_clock::{FastClock, MAX_SKIP_PER_CALL, Waiter};
use uo2cb_process::{json_line, spawn};
use uo2cb_protocol::LabNodeState;
use uo2cb_sandbox::lock_table::{Outages, Table};

use super::Supervisor;
use super::lock_views::ViewWatch;
use super::node::Node;

const MAX_REQUEST_BYTES: u64 = 1 << 20;

#[derive(Clone)]
pub(super) struct LockServer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    table: Table,
    /// The connection of each node's current boot. Another thread writes the answers, because a paused node reads none.
    connections: HashMap<u8, Sender<String>>,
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
        self.update(|state| state.table.boot(node));
    }

    pub(super) fn record_exit(&self, node: u8, is_clean: bool) {
        self.update(|state| {
            state.connections.remove(&node);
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
    /// If the node does not answer or no thread can be started, its sandbox sees the connection close.
    pub(super) fn accept_lock_client(&self, num: u8, socket: UnixStream) {
        let Some(pid) = self.nodes.iter().find(|node| node.num == num).and_then(Node::pid) else { return };
        let (answers, lines) = unbounded();
        self.locks.update(|state| drop(state.connections.insert(num, answers.clone())));

        let server = self.locks.clone();
        let control_socket = self.lab_dir.control_socket(pid);
        let names = self.layout.cluster.members.iter().map(|member| member.name.clone()).collect();
        let _ = spawn("lock-requests", move || {
            let receiver = server.clone();
            let report = move |view| receiver.update(|state| state.table.set_view(num, view));
            if (ViewWatch { socket: control_socket, names, report }).start() {
                server.serve(num, socket, &answers, lines);
            }
        });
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
