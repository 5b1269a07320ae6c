//! Runs one operation sequence on the engine and the reference model, and compares them after every call.

mod compare;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use uo2cb_core::heartbeat::disk::{DiskInfo, DiskRequest, DiskResult, OpenRequest};
use uo2cb_core::heartbeat::{Cause, Event};
use uo2cb_core::net::{CloseCause, NetEvent, NetRequest};
use uo2cb_core::tree::{Answer, Change, FileType, Object, Op as TreeOp, SetAttr};
use uo2cb_core::{
    Action, Caller, Config, ConnectionId, ConsumerId, Engine, Errno, Input, Instant, ItemId, Note, Now,
    Refusal, Reply, RequestId, Subscribe, View,
};

use crate::model::ops::{Ids, Op};
use crate::model::reference::{Reference, leaf, parent};
use crate::model::shared_inputs::{Attr, Call, Resolution, TreeCall, WALL_CLOCK_START, refused, reply};

/// Returns the number of calls. Panics at the first difference between the engine and the model.
pub(crate) fn run(ops: &[Op]) -> u64 {
    let mut run = Run::new();
    for op in ops {
        run.step(*op);
    }
    run.step(Op::Shutdown);
    assert_eq!(run.engine.pending_requests(), 0, "a request is still waiting");
    run.calls
}

struct Run {
    engine: Engine,
    model: Reference,
    ids: Ids,
    mono: Duration,
    /// The engine's id for each path, from the last listing.
    objects: BTreeMap<String, Object>,
    /// The region whose device each request opens.
    opening: BTreeMap<u64, ItemId>,
    removed: Vec<ItemId>,
    /// A simulated dentry cache, as (directory, name) pairs. Every change notification from the engine
    /// updates it.
    cache: BTreeSet<(ItemId, Vec<u8>)>,
    calls: u64,
    /// The connections that the engine has requested. All of them will be refused.
    refused: Vec<ConnectionId>,
    /// Whether the engine is listening for peers. A listening engine may have network timers, which the model
    /// lacks. The engine's next deadline may then be earlier than the model's.
    listens: bool,
}

impl Run {
    fn new() -> Self {
        let now = Now { mono: Instant::at(Duration::ZERO), unix: WALL_CLOCK_START };
        let mut run = Self {
            engine: Engine::new(&Config::default(), Vec::new(), now),
            model: Reference::new(),
            ids: Ids::default(),
            mono: Duration::ZERO,
            objects: BTreeMap::new(),
            opening: BTreeMap::new(),
            removed: Vec::new(),
            cache: BTreeSet::from([(ItemId::ROOT, b"cluster".to_vec())]),
            calls: 0,
            refused: Vec::new(),
            listens: false,
        };
        run.listing();
        run
    }

    fn now(&self) -> Now {
        Now { mono: Instant::at(self.mono), unix: self.mono + WALL_CLOCK_START }
    }

    fn step(&mut self, op: Op) {
        let calls = op.calls(&self.model, &mut self.ids);
        if !calls.is_empty() {
            self.mono += op.delay();
        }
        for call in calls {
            self.calls += 1;
            let expected = self.model.apply(self.mono, &call);
            self.input(&call);
            assert_eq!(self.drain(), expected, "the outputs of {call:?}");
            self.compare();
        }
    }

    fn object(&self, path: &str) -> Object {
        self.objects.get(path).copied().unwrap_or(Object::Dir(ItemId(u64::MAX)))
    }

    fn dir(&self, path: &str) -> ItemId {
        match self.object(path) {
            Object::Dir(id) | Object::Link(id) | Object::Attribute(id, _) => id,
        }
    }

    fn input(&mut self, call: &Call) {
        let now = self.now();
        match call {
            Call::Tree(request, path, call) => self.tree_call(*request, path, call),
            Call::Resolve(request, resolution) => self.resolve(RequestId(*request), resolution),
            Call::Subscribe(request, consumer, subscription) => {
                let subscribe = Subscribe {
                    request: RequestId(*request),
                    consumer: ConsumerId(*consumer),
                    region: subscription.region.as_ref().map(|region| region.as_bytes()),
                    edge: subscription.edge,
                    each_region: false,
                    priority: subscription.priority,
                    ack_timeout: subscription.timeout,
                };
                self.engine.handle(now, Input::Subscribe(subscribe));
            }
            Call::Unsubscribe(consumer) => self.engine.handle(now, Input::Unsubscribe(ConsumerId(*consumer))),
            Call::Delivered(consumer, event) => {
                self.engine.handle(now, Input::Delivered { consumer: ConsumerId(*consumer), event: *event });
            }
            Call::Tick => self.engine.handle_timeout(now),
            Call::Shutdown => self.engine.handle(now, Input::Shutdown),
        }
    }

    fn resolve(&mut self, request: RequestId, resolution: &Resolution) {
        let input = match resolution {
            Resolution::Cancel => Input::Cancel(request),
            Resolution::Listening(errno) => Input::Listening { request, result: errno.map_or(Ok(()), Err) },
            Resolution::Device(errno) => {
                let disk = self.opening.get(&request.0).copied().unwrap_or(ItemId(u64::MAX));
                let result = errno.map_or_else(|| Ok(unusable_disk()), |errno| Err(Refusal::System(errno)));
                Input::Disk(disk, DiskResult::Opened(result))
            }
        };
        self.engine.handle(self.now(), input);
    }

    fn tree_call(&mut self, request: u64, path: &str, call: &TreeCall) {
        let dir = self.dir(parent(path));
        let name = leaf(path).as_bytes();
        let (item, attribute) = match self.object(path) {
            Object::Attribute(id, number) => (id, number),
            Object::Dir(id) | Object::Link(id) => (id, u8::MAX),
        };

        let op = match call {
            TreeCall::Mkdir => TreeOp::Mkdir { dir, name },
            TreeCall::Rmdir => TreeOp::Rmdir { dir, name },
            TreeCall::Unlink => TreeOp::Unlink { dir, name },
            TreeCall::Symlink(target) => {
                let target = target.as_ref().map(|path| self.object(path));
                TreeOp::Symlink { dir, name, target: target.map_err(|errno| Refusal::System(*errno).into()) }
            }
            TreeCall::Store(data) => TreeOp::Store { item, attribute, data },
            TreeCall::Open(read, write) => TreeOp::Open { item, attribute, read: *read, write: *write },
            TreeCall::Chmod(mode) => {
                TreeOp::SetAttr(self.object(path), SetAttr { mode: Some(*mode), ..SetAttr::default() })
            }
            TreeCall::Forbidden(call) => TreeOp::Forbidden { dir, name, call: *call },
            TreeCall::ListRemoved(nth) => {
                let item = self.removed.get(nth % self.removed.len().max(1)).copied();
                TreeOp::List(item.unwrap_or(ItemId(u64::MAX)))
            }
        };

        let caller = Caller { pid: request as u32, uid: 0, gid: 0 };
        let request = RequestId(request);
        self.engine.handle(self.now(), Input::Tree { request, caller, view: View::Config, op });
    }

    /// Refuses every connection that the engine requests, because networking is tested by the simulator
    /// instead.
    fn poll_action(&mut self) -> Option<Action> {
        loop {
            match self.engine.poll_action() {
                Some(Action::Net(NetRequest::Connect { connection, .. })) => self.refused.push(connection),
                Some(action) => return Some(action),
                None => {
                    let closed =
                        NetEvent::Closed(self.refused.pop()?, CloseCause::Reset(Errno(libc::ECONNREFUSED)));
                    self.engine.handle(self.now(), Input::Net(closed));
                }
            }
        }
    }

    /// Drains the engine's actions and formats them like the outputs of the reference model.
    fn drain(&mut self) -> Vec<String> {
        let mut out = Vec::new();
        while let Some(action) = self.poll_action() {
            out.extend(match action {
                Action::Reply { request, result } => Some(reply(
                    request.0,
                    &result.map(|reply| self.format_reply(reply)).map_err(Refusal::errno),
                )),
                Action::Deliver { consumer, event } => Some(format_event(consumer, event)),
                Action::Evicted { consumer } => Some(format!("{} is evicted", consumer.0)),
                Action::Changed { view: View::Config, change, .. } => {
                    self.update_cache(change);
                    None
                }
                Action::Listen { request, address, port, .. } => {
                    self.listens = true;
                    Some(format!("listen at {address}:{port} for {}", request.0))
                }
                Action::StopListening => {
                    self.listens = false;
                    Some("stop listening".to_owned())
                }
                Action::Disk(disk, DiskRequest::Open(OpenRequest { request, descriptor, .. })) => {
                    self.opening.insert(request.0, disk);
                    Some(format!("open disk {descriptor} for {}", request.0))
                }
                Action::Disk(disk, DiskRequest::Close) => {
                    let last = self.opening.iter().rev().find(|(_, opened)| **opened == disk);
                    Some(format!("close the disk of {}", last.map_or(u64::MAX, |(request, _)| *request)))
                }
                Action::Note(Note::Refused { call, path, value, refusal, .. }) => {
                    Some(refused(call, &text(&path), value.as_deref(), refusal.errno()))
                }
                Action::Stopped => Some("stopped".to_owned()),
                Action::Disk(_, DiskRequest::Slots(..))
                | Action::Net(_)
                | Action::Watched(..)
                | Action::Fence { .. }
                | Action::Changed { .. }
                | Action::Note(_) => None,
            });
        }
        out
    }

    fn update_cache(&mut self, change: Change) {
        match change {
            Change::Added { parent, name } => {
                self.cache.insert((parent, name.as_bytes().to_vec()));
            }
            Change::Removed { parent, name, items } => {
                self.cache.remove(&(parent, name.as_bytes().to_vec()));
                self.cache.retain(|(parent, _)| !items.contains(parent));
                self.removed.extend(items);
            }
            Change::Touched(_) => {}
        }
    }

    fn format_reply(&self, reply: Reply) -> String {
        match reply {
            Reply::Tree(Answer::Done) => "done".to_owned(),
            Reply::Tree(Answer::Stored(length)) => format!("stored {length}"),
            Reply::Tree(Answer::Attr(attr)) => format!("{:?}", attr_of(&attr)),
            Reply::Tree(answer) => format!("{answer:?}"),
            Reply::Subscribed(up) => {
                let items = self.engine.tree(View::Config).items();
                let up = up.into_iter().map(|up| {
                    let region = up.region.and_then(|region| items.name(region));
                    let region = region.map(|name| text(name.as_bytes())).unwrap_or_default();
                    (region, up.node.num.get(), text(up.node.name.as_bytes()), up.since)
                });
                format!("{:?}", up.collect::<Vec<_>>())
            }
        }
    }
}

fn format_event(consumer: ConsumerId, event: Event) -> String {
    let Event { number, edge, node, region, cause, at, .. } = event;
    // Only symlinks cause events here, because no disk heartbeat runs.
    let (Cause::Linked(pid) | Cause::Unlinked(pid)) = cause else { panic!("{cause:?}") };
    let region = region.map(|region| text(region.name.as_bytes())).unwrap_or_default();
    let consumer = consumer.0;
    let num = node.num;
    let node = text(node.name.as_bytes());
    format!("{consumer} receives: {number} {edge} {num} {node} {region} {pid} {at:?}")
}

/// A device whose sectors are too large for any region. This keeps regions from starting, because heartbeats
/// are not tested here.
fn unusable_disk() -> DiskInfo {
    DiskInfo { name: "vda".to_owned(), sector_bytes: 8192, regular_file: false, generation: 1, pid: 1 }
}

fn attr_of(attr: &uo2cb_core::tree::Attr) -> Attr {
    let kind = match attr.object.file_type() {
        FileType::Directory => 'd',
        FileType::File => 'f',
        FileType::Symlink => 'l',
    };
    (kind, attr.meta.mode, attr.nlink, attr.size)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
