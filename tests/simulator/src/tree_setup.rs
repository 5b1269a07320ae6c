//! Configures an engine through its tree, as administration tools do. The fuzz targets also use this module.

use uo2cb_core::tree::{Object, Op};
use uo2cb_core::{Caller, Engine, ItemId, View};

/// The process identity that is passed with every request to the engine.
pub(super) const CALLER: Caller = Caller { pid: 1, uid: 0, gid: 0 };

/// Looks up a path in a tree.
pub(super) fn find(engine: &Engine, view: View, path: &str) -> Option<Object> {
    let items = engine.tree(view).items();
    path.split('/').try_fold(Object::Dir(ItemId::ROOT), |at, name| match at {
        Object::Dir(dir) => items.child(dir, name.as_bytes()),
        Object::Link(_) | Object::Attribute(..) => None,
    })
}

/// The directory at a path of the config tree.
pub(super) fn dir(engine: &Engine, path: &str) -> ItemId {
    match find(engine, View::Config, path) {
        Some(Object::Dir(dir)) => dir,
        other => panic!("setup: {path}: {other:?}"),
    }
}

/// Builds the operation that writes `text` to the file at `path`. If `text` is `None`, the operation creates
/// the directory `path` in the config tree instead.
pub(super) fn call<'a>(engine: &Engine, view: View, path: &'a str, text: Option<&'a str>) -> Op<'a> {
    match (text, find(engine, view, path)) {
        (Some(text), Some(Object::Attribute(item, attribute))) => {
            Op::Store { item, attribute, data: text.as_bytes() }
        }
        (None, None) => {
            let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
            Op::Mkdir { dir: dir(engine, parent), name: name.as_bytes() }
        }
        (_, found) => panic!("setup: {path}: {found:?}"),
    }
}

/// Returns the steps that configure a cluster of `nodes` nodes. Each step is a (path, text) pair for
/// [`call`].
///
/// `own` is the local node. `timeouts` holds the idle timeout, keepalive delay and reconnect delay. The node
/// `wrong_address` gets an unused address.
pub(super) fn cluster(
    nodes: u8,
    own: u8,
    timeouts: [u32; 3],
    wrong_address: Option<u8>,
) -> Vec<(String, Option<String>)> {
    let [idle, keepalive, reconnect] = timeouts;
    let mut calls = vec![("cluster/c".to_owned(), None)];

    // Raise the idle timeout first, and set its final value after the keepalive delay. The idle timeout must
    // exceed the keepalive delay after every write.
    for (file, ms) in [
        ("idle_timeout", 60_000),
        ("keepalive_delay", keepalive),
        ("idle_timeout", idle),
        ("reconnect_delay", reconnect),
    ] {
        calls.push((format!("cluster/c/{file}_ms"), Some(ms.to_string())));
    }

    for num in 0..nodes {
        let dir = format!("cluster/c/node/n{num}");
        let address = format!("10.0.{}.{num}", u8::from(wrong_address == Some(num)));
        calls.push((dir.clone(), None));
        for (file, text) in
            [("ipv4_port", "7777".to_owned()), ("ipv4_address", address), ("num", num.to_string())]
        {
            calls.push((format!("{dir}/{file}"), Some(text)));
        }
    }

    calls.push((format!("cluster/c/node/n{own}/local"), Some("1".to_owned())));
    calls
}

/// Returns the steps that configure a region, except for its device. Each step is a (path, text) pair for
/// [`call`].
pub(super) fn region(name: &str, blocks: u32) -> Vec<(String, Option<String>)> {
    let dir = format!("cluster/c/heartbeat/{name}");
    let files = [("block_bytes", 512), ("start_block", 1), ("blocks", blocks)];
    let files = files.map(|(file, number)| (format!("{dir}/{file}"), Some(number.to_string())));
    [(dir, None)].into_iter().chain(files).collect()
}
