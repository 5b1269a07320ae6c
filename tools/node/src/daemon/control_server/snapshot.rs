//! Answers the request `snapshot`. It reads the engine's trees, so it needs no mount and leaves no trace.

use uo2cb_core::tree::{Object, Tree};
use uo2cb_core::{ItemId, View, escape_bytes};
use uo2cb_protocol::{TreeEntry, TreeSnapshot, make};

use crate::daemon::monitor::Monitor;

pub(super) fn take(monitor: &Monitor) -> TreeSnapshot {
    let mut entries = Vec::new();
    for view in [View::Config, View::Sysfs] {
        let mut objects = Vec::new();
        monitor.read(|engine| list(engine.tree(view), ItemId::ROOT, "", &mut objects));

        for (path, object) in objects {
            let text = match object {
                Object::Attribute(item, index) => {
                    Some(monitor.attribute_text(view, item, index).unwrap_or_default())
                }
                Object::Dir(_) | Object::Link(_) => None,
            };
            let text = text.map(|text| String::from_utf8_lossy(&text).into_owned());
            entries.push(make!(TreeEntry { path, text }));
        }
    }

    let history = monitor.call_faults.history();
    make!(TreeSnapshot { calls: history.calls, entries, omitted_calls: history.omitted })
}

fn list(tree: &Tree, dir: ItemId, prefix: &str, objects: &mut Vec<(String, Object)>) {
    for (object, name) in tree.entries(dir, None).into_iter().flatten() {
        let path = format!("{prefix}{}", escape_bytes(name));
        if let Object::Dir(child) = object {
            list(tree, child, &format!("{path}/"), objects);
        }
        objects.push((path, object));
    }
}
