//! The operations of the model test. A numeric argument selects one of the existing objects, modulo the
//! number of objects, so every sequence is valid.

use std::time::Duration;

use uo2cb_core::Errno;
use uo2cb_core::heartbeat::Edge;
use uo2cb_core::tree::Forbidden;
use uo2cb_tests::rng::Rng;

use crate::model::attribute_values::texts;
use crate::model::reference::{Kind, Reference, join, leaf, parent};
use crate::model::shared_inputs::{Call, Resolution, Subscription, TreeCall};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Op {
    Cluster(u8),
    Node(u8),
    Region(u8),
    /// Calls mkdir with an arbitrary name in an arbitrary directory.
    Mkdir(u8, u8),
    /// Calls rmdir on an arbitrary object.
    Rmdir(u8),
    RemoveCluster,
    RemoveNode(u8),
    RemoveRegion(u8),
    /// Sets the port, address and number of a node.
    Configure(u8, u8),
    Local(u8, bool),
    /// Writes all numeric attributes that a disk region needs, and then the attribute `dev`.
    Start(u8),
    /// Writes an arbitrary text to an arbitrary attribute.
    Store(u16, u8),
    Mode(u8),
    /// Links a node into a region, whereas `LinkAny` links arbitrary objects.
    Link(u8, u8, u8),
    LinkAny(u8, u8, u8),
    Unlink(u8),
    UnlinkAny(u8),
    Open(u16, u8),
    Chmod(u16, u16),
    Forbid(u8, u8, u8),
    ListRemoved(u8),
    Listening(u8, bool),
    Device(u8, bool),
    Cancel(u8),
    /// A completion for a request that was never made.
    StaleAnswer,
    /// Subscribes a new consumer. The fields select the region (or all regions), the event filter, the
    /// priority and the timeout.
    Subscribe(u8, u8, u8, u8),
    Unsubscribe(u8),
    Delivered,
    /// An acknowledgment from the wrong consumer, or for an event other than the current one.
    StaleDelivered(u8, u8),
    Wait(u8),
    Shutdown,
}

use Op::*;

const NAMES: [&str; 12] = ["n0", "n1", "r0", "r1", "c0", ".hid", "num", "mode", "node", ".", "..", "a b\n"];

fn name(index: u8) -> String {
    match usize::from(index) % 18 {
        12 => "r".repeat(32),
        13 => "r".repeat(33),
        14 => "n".repeat(64),
        15 => "n".repeat(65),
        16 => "x".repeat(255),
        17 => "x".repeat(256),
        plain => NAMES[plain].to_owned(),
    }
}

fn pick<T: Clone>(all: &[T], index: impl Into<usize>) -> Option<T> {
    if all.is_empty() { None } else { all.get(index.into() % all.len()).cloned() }
}

impl Op {
    pub(crate) fn random(rng: &mut Rng) -> Self {
        let [a, b, c, d] = std::array::from_fn(|_| rng.byte());
        let wide = u16::from(a) << 8 | u16::from(b);

        match rng.below(100) {
            0..2 => Cluster(a),
            2..8 => Node(a),
            8..13 => Region(a),
            13..16 => Mkdir(a, b),
            16..18 => Rmdir(a),
            18 => RemoveCluster,
            19..23 => RemoveNode(a),
            23..26 => RemoveRegion(a),
            26..32 => Configure(a, b),
            32..36 => Local(a, b & 3 != 0),
            36..38 => Start(a),
            38..46 => Store(wide, c),
            46 => Mode(a),
            47..59 => Link(a, b, c),
            59..61 => LinkAny(a, b, c),
            61..67 => Unlink(a),
            67 => UnlinkAny(a),
            68 => Open(wide, c),
            69 => Chmod(wide, u16::from(c) << 8 | u16::from(d)),
            70 => Forbid(a, b, c),
            71 => ListRemoved(a),
            72..77 => Listening(a, b & 3 != 0),
            77 => Device(a, b & 1 != 0),
            78 => Cancel(a),
            79 => StaleAnswer,
            80..86 => Subscribe(a, b, c, d),
            86 => Unsubscribe(a),
            87..96 => Delivered,
            96 => StaleDelivered(a, b),
            97..99 => Wait(a),
            _ if a < 64 => Shutdown,
            _ => Delivered,
        }
    }

    /// Translates the operation into calls for the model's current state. Returns no calls if the operation
    /// needs a kind of object that does not exist.
    pub(crate) fn calls(self, model: &Reference, ids: &mut Ids) -> Vec<Call> {
        if let Some(calls) = self.on_tree(model) {
            return calls.into_iter().map(|(path, call)| Call::Tree(ids.request(), path, call)).collect();
        }
        self.non_tree_call(model, ids).into_iter().collect()
    }

    fn on_tree(self, model: &Reference) -> Option<Vec<(String, TreeCall)>> {
        use TreeCall::{Mkdir as Make, Rmdir as Remove, Symlink, Unlink as Delete};
        let nodes = || model.all(&[Kind::Node]);
        let group = |name| model.cluster().map(|cluster| join(&cluster, name));

        let (path, call) = match self {
            Cluster(n) => (format!("cluster/c{}", n % 2), Make),
            Node(n) => (join(&group("node")?, &format!("n{}", n % 5)), Make),
            Region(n) => (join(&group("heartbeat")?, &format!("r{}", n % 3)), Make),
            Mkdir(dir, n) => (join(&pick(&model.dirs(), dir)?, &name(n)), Make),
            Rmdir(n) => (pick(&everything(model), n)?, Remove),
            RemoveCluster => (model.cluster()?, Remove),
            RemoveNode(n) => (pick(&nodes(), n)?, Remove),
            RemoveRegion(n) => (pick(&model.regions(), n)?, Remove),
            Configure(node, n) => {
                // Occasionally write only the first one or two attributes.
                let files = match n {
                    0..240 => 3,
                    240..250 => 2,
                    250.. => 1,
                };

                let dir = pick(&nodes(), node)?;
                let n = n % 5;
                let address = format!("10.0.0.{n}\n");
                let values =
                    [("ipv4_port", "7777\n"), ("ipv4_address", &address), ("num", &format!("{n}\n"))];
                return Some(stores(&dir, &values[..files]));
            }
            Local(node, on) => {
                return Some(stores(&pick(&nodes(), node)?, &[("local", if on { "1\n" } else { "0\n" })]));
            }
            Start(region) => {
                let dir = pick(&model.all(&[Kind::DiskRegion]), region)?;
                // Sometimes fewer slots than there are node numbers.
                let blocks = if region < 192 { "255\n" } else { "2\n" };
                let numbers =
                    [("block_bytes", "512\n"), ("start_block", "1\n"), ("blocks", blocks), ("dev", "4\n")];
                return Some(stores(&dir, &numbers));
            }
            Mode(n) => {
                let word = if n % 4 == 0 { "disk\n" } else { "user\n" };
                return Some(stores("cluster", &[("heartbeat_mode", word)]));
            }
            Store(n, text) => (pick(&attributes(model), n)?, TreeCall::Store(pick(&texts(), text)?)),
            Link(region, node, n) => {
                let dir = pick(&model.all(&[Kind::UserRegion]), region)?;
                let node = pick(&nodes(), node)?;
                let name = if n % 4 == 0 { format!("n{}", n % 5) } else { leaf(&node).to_owned() };
                (join(&dir, &name), Symlink(Ok(node)))
            }
            LinkAny(dir, n, target) => {
                let target = match target % 8 {
                    0 => Err(Errno::ENOENT),
                    1 => Err(Errno::EPERM),
                    2 | 3 => Ok(pick(&attributes(model), target / 8)?),
                    _ => Ok(pick(&[model.links(), model.dirs()].concat(), target / 8)?),
                };
                let dir = if n < 128 { pick(&model.dirs(), dir)? } else { pick(&model.regions(), dir)? };
                (join(&dir, &name(n)), Symlink(target))
            }
            Unlink(n) => (pick(&model.links(), n)?, Delete),
            UnlinkAny(n) => {
                let path = pick(&everything(model), n)?;
                let name = if n % 8 == 0 { name(n / 8) } else { leaf(&path).to_owned() };
                // The kernel resolves `.` and `..` itself.
                let name = if name.starts_with('.') && name.len() < 3 { "missing" } else { &name };
                (join(parent(&path), name), Delete)
            }
            Open(n, bits) => (pick(&attributes(model), n)?, TreeCall::Open(bits & 1 != 0, bits & 2 != 0)),
            Chmod(n, mode) => (pick(&everything(model), n)?, TreeCall::Chmod(mode)),
            Forbid(dir, n, call) => {
                let calls =
                    [Forbidden::NewFile, Forbidden::SpecialFile, Forbidden::HardLink, Forbidden::Rename];
                (join(&pick(&model.dirs(), dir)?, &name(n)), TreeCall::Forbidden(pick(&calls, call)?))
            }
            ListRemoved(n) => (String::new(), TreeCall::ListRemoved(n.into())),
            _ => return None,
        };

        Some(vec![(path, call)])
    }

    fn non_tree_call(self, model: &Reference, ids: &mut Ids) -> Option<Call> {
        Some(match self {
            Listening(n, ok) => {
                let result = Resolution::Listening((!ok).then_some(Errno(99)));
                Call::Resolve(pick(&model.pending(true), n)?, result)
            }
            Device(n, ok) => {
                Call::Resolve(pick(&model.opening(), n)?, Resolution::Device((!ok).then_some(Errno(6))))
            }
            Cancel(n) => Call::Resolve(pick(&model.cancelable(), n)?, Resolution::Cancel),
            StaleAnswer => Call::Resolve(ids.request(), Resolution::Listening(None)),
            Subscribe(region, edge, priority, timeout) => {
                let region = match region % 8 {
                    0..3 => None,
                    3 => Some("none".to_owned()),
                    _ => Some(leaf(&pick(&model.regions(), region / 8)?).to_owned()),
                };
                let edge = [None, None, Some(Edge::Up), Some(Edge::Down)][usize::from(edge % 4)];
                let timeout = (timeout % 3 == 0).then(|| Duration::from_millis(u64::from(timeout)));
                let subscription =
                    Subscription { region, edge, priority: i32::from(priority % 3) - 1, timeout };
                Call::Subscribe(ids.request(), ids.consumer(), subscription)
            }
            Unsubscribe(n) => Call::Unsubscribe(pick(&model.consumers(), n)?),
            Delivered => {
                let (consumer, event) = model.unacked()?;
                Call::Delivered(consumer, event)
            }
            StaleDelivered(consumer, event) => {
                let (running, current) = model.unacked().unwrap_or((0, 0));
                let event = if event % 2 == 0 { current } else { u64::from(event / 2) };
                let other =
                    pick(&model.consumers(), consumer).filter(|other| *other != running || event != current);
                Call::Delivered(other.unwrap_or(999), event)
            }
            Wait(_) => Call::Tick,
            Shutdown => Call::Shutdown,
            _ => return None,
        })
    }

    pub(crate) fn delay(self) -> Duration {
        match self {
            Wait(ms) => Duration::from_millis(u64::from(ms)),
            _ => Duration::from_millis(1),
        }
    }
}

#[derive(Default)]
pub(crate) struct Ids {
    requests: u64,
    consumers: u64,
}

impl Ids {
    pub(crate) fn request(&mut self) -> u64 {
        self.requests += 1;
        self.requests
    }

    fn consumer(&mut self) -> u64 {
        self.consumers += 1;
        self.consumers
    }
}

fn stores(dir: &str, values: &[(&str, &str)]) -> Vec<(String, TreeCall)> {
    values.iter().map(|(name, value)| (join(dir, name), TreeCall::Store(value.as_bytes().to_vec()))).collect()
}

fn attributes(model: &Reference) -> Vec<String> {
    let of = |dir: String| {
        let names = model.kind(&dir).map_or(&[][..], Kind::attributes).iter();
        names.map(|(name, ..)| join(&dir, name)).collect::<Vec<_>>()
    };
    model.dirs().into_iter().flat_map(of).collect()
}

/// All paths except the root.
fn everything(model: &Reference) -> Vec<String> {
    let entries = model.entries.keys().filter(|path| !path.is_empty()).cloned();
    entries.chain(attributes(model)).collect()
}
