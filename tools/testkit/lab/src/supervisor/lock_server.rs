//! Serves the lab's table of the locks in /dlm to the nodes' sandboxes.
//!
//! Each sandbox has a thread that feeds its requests to the table, so a lock changes hands without the event loop.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Sender, unbounded};
use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use uo2cb_fast_clock::{FastClock, MAX_SKIP_PER_CALL, Waiter};
use uo2cb_process::{json_line, spawn};
use uo2cb_protocol::LabNodeState;
use uo2cb_sandbox::lock_table::{Call, Client, Outages, Request, Table};
use uo2cb_sys::process_handle::ProcessHandle;
use uo2cb_sys::process_tree;

use super::lock_views::ViewWatch;
use super::node::Incarnation;
use super::{Event, Supervisor};

const MAX_REQUEST_BYTES: u64 = 1 << 20;
/// The maximum time between a node closing its connections and the exit of its process.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct LockServer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    table: Table,
    connections: HashMap<Client, Connection>,
    last_id: u64,
    /// Whether the table gets the events of each node's current boot. The node's first sandbox sees to that.
    is_watched: HashMap<u8, Arc<Mutex<bool>>>,
    clock: Option<FastClock>,
    is_skipping: bool,
}

struct Connection {
    socket: Arc<UnixStream>,
    /// Another thread writes the answers, because a paused sandbox reads none.
    answers: Sender<String>,
}

impl LockServer {
    pub(super) fn new(clock: Option<&FastClock>) -> Self {
        Self(Arc::new(Mutex::new(State { clock: clock.cloned(), ..State::default() })))
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let state = &mut *self.0.lock();
        change(state);
        for (client, number, answer) in state.table.take_answers() {
            if let Some(connection) = state.connections.get(&client) {
                let _ = connection.answers.send(json_line(&(number, answer)));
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
            state.is_watched.remove(&node);
            state.table.boot(node);
        });
    }

    pub(super) fn record_shutdown(&self, node: u8) {
        self.update(|state| state.table.shut_down(node));
    }

    /// Serves a sandbox until it ends.
    fn serve(&self, node: u8, socket: UnixStream) -> Client {
        let socket = Arc::new(socket);
        let (answers, lines) = unbounded::<String>();
        let _ = answers.send("\n".into());
        let writer = Arc::clone(&socket);
        let write = move || drop(lines.iter().try_for_each(|line| (&*writer).write_all(line.as_bytes())));
        let is_ready = socket.set_read_timeout(None).and(socket.set_write_timeout(None)).is_ok()
            && spawn("lock-answers", write).is_ok();

        let mut client = Client { node, id: 0 };
        self.update(|state| {
            state.last_id += 1;
            client.id = state.last_id;
            state.connections.insert(client, Connection { socket: Arc::clone(&socket), answers });
        });

        let mut reader = BufReader::new(&*socket);
        let next_request = || {
            let mut line = String::new();
            (&mut reader).take(MAX_REQUEST_BYTES).read_line(&mut line).ok()?;
            serde_json::from_str(&line).ok()
        };
        for (number, request) in is_ready.then(|| std::iter::from_fn(next_request)).into_iter().flatten() {
            self.update(|state| {
                if matches!(request, Request::Call(.., Call::Try(_))) {
                    state.notice_hangups();
                }
                if state.connections.contains_key(&client) {
                    state.table.request(client, number, request);
                }
            });
        }

        let _ = socket.shutdown(Shutdown::Both);
        self.update(|state| state.disconnect(client));
        client
    }
}

impl State {
    fn disconnect(&mut self, client: Client) {
        self.connections.remove(&client);
        self.table.silence(client);
    }

    /// A try-lock must not fail because of a sandbox that has exited, but whose thread has not yet noticed that.
    fn notice_hangups(&mut self) {
        let has_hung_up = |connection: &Connection| {
            poll(&mut [PollFd::new(&*connection.socket, PollFlags::empty())], Some(&Timespec::default()))
                == Ok(1)
        };
        let ended = self.connections.iter().filter(|(_, connection)| has_hung_up(connection));
        for client in Vec::from_iter(ended.map(|(client, _)| *client)) {
            self.disconnect(client);
        }
    }
}

impl Supervisor {
    /// If the node does not answer or no thread can be started, the sandbox sees the connection close.
    pub(super) fn accept_lock_client(&self, num: u8, socket: UnixStream) {
        let Some(node) = self.nodes.iter().find(|node| node.num == num) else { return };
        let Some(pid) = node.pid() else { return };
        let Some(Ok(Some(process))) = process_tree::to_pid(pid).map(ProcessHandle::open) else { return };

        let (server, events) = (self.locks.clone(), self.sender.clone());
        let (incarnation, control_socket) = (node.incarnation(), self.lab_dir.control_socket(pid));
        let names = self.layout.cluster.members.iter().map(|member| member.name.clone()).collect();
        let is_watched = Arc::clone(server.0.lock().is_watched.entry(num).or_default());

        let _ = spawn("lock-requests", move || {
            let receiver = server.clone();
            let report = move |view| receiver.update(|state| state.table.set_view(num, view));
            let mut is_watched = is_watched.lock();
            *is_watched = *is_watched || ViewWatch { socket: control_socket.clone(), names, report }.start();
            if !*is_watched {
                return;
            }
            drop(is_watched);

            let client = server.serve(num, socket);
            // A sandbox may exit because its node has fenced itself, before the node's process does.
            let has_survived = responds(&control_socket) || !process.has_exited(EXIT_TIMEOUT);
            let _ = events.send(Event::LockClientEnded(client, has_survived.then_some(incarnation)));
        });
    }

    /// `survivor` is the node's incarnation, if its daemon has outlived the sandbox.
    pub(super) fn end_lock_client(&self, client: Client, survivor: Option<Incarnation>) {
        let is_running =
            self.nodes.iter().any(|node| Some(node.incarnation()) == survivor && !node.is_signaled());
        self.locks.update(|state| state.table.end(client, is_running));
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

fn responds(socket: &Path) -> bool {
    uo2cb_control::Client::connect(socket).and_then(|mut client| client.node()).is_ok()
}
