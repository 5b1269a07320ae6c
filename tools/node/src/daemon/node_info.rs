//! Information about a node other than its cluster state: version, PID and mounts.

use std::path::{Path, PathBuf};

use uo2cb_core::View;
use uo2cb_protocol as protocol;
use uo2cb_protocol::make;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::mountinfo::{Device, Id, Mount, Mounts};

use crate::version::commit;

#[derive(Clone, Debug)]
pub(crate) struct ServedTree {
    pub(crate) view: View,
    pub(crate) point: PathBuf,
    pub(crate) device: Device,
    /// `None` for a tree in a shadow, which has no mount.
    pub(crate) id: Option<Id>,
}

impl ServedTree {
    /// The tree's topmost mount at its mount point. That path changes if a parent directory is renamed.
    fn mount<'a>(&self, mounts: &'a Mounts) -> Option<&'a Mount> {
        let original = mounts.get(self.id?).filter(|mount| mount.device == self.device);
        let point = original.map_or(&self.point, |mount| &mount.point);

        // In a sandbox, `mount -t configfs` binds the tree there again.
        let is_tree = |mount: &&Mount| mount.device == self.device && mount.root == Path::new("/");
        mounts.iter().filter(is_tree).filter(|mount| mount.point == *point).last().or(original)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct NodeInfo {
    pub(crate) trees: Vec<ServedTree>,
    pub(crate) since: protocol::Time,
}

impl NodeInfo {
    /// Builds the reply to a `node` request.
    pub(crate) fn to_protocol(&self) -> protocol::About {
        let by_view = |value: &dyn Fn(&ServedTree) -> Option<String>| -> protocol::Views {
            self.trees.iter().filter_map(|tree| Some((view(tree.view), value(tree)?))).collect()
        };
        let mounts = Mounts::read().unwrap_or_default();
        make!(protocol::About {
            commit: commit().map(str::to_owned),
            devices: by_view(&|tree| Some(tree.device.to_string())),
            hidden: by_view(&|tree| hidden_reason(&mounts, tree).map(str::to_owned)),
            mounts: by_view(&|tree| Some(escape_path(
                tree.mount(&mounts).map_or(&tree.point, |mount| &mount.point)
            ))),
            pid: std::process::id(),
            protocol: protocol::PROTOCOL,
            since: self.since,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
    }
}

fn view(view: View) -> protocol::View {
    match view {
        View::Config => protocol::View::Config,
        View::Sysfs => protocol::View::Sysfs,
        View::Debugfs => protocol::View::Debugfs,
    }
}

/// If a tree that the daemon still serves is unreachable at its mount point, returns the reason.
fn hidden_reason(mounts: &Mounts, tree: &ServedTree) -> Option<&'static str> {
    match tree.mount(mounts) {
        None if tree.id.is_none() => None,
        None => Some("unmounted in the daemon's mount namespace but still in use elsewhere"),
        Some(mount) if mounts.cover(mount).is_some() => Some("another mount covers it"),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    #[test]
    fn the_reply_escapes_mount_points() {
        let id = Id::of(std::fs::File::open("/").unwrap()).unwrap();
        let point = PathBuf::from(OsString::from_vec(b"/a\n\xff".to_vec()));
        let trees = vec![ServedTree {
            view: View::Sysfs,
            point,
            device: Device { major: 0, minor: 51 },
            id: Some(id),
        }];

        let reply = NodeInfo { trees, since: protocol::Time::default() }.to_protocol();

        assert_eq!(reply.mounts[&protocol::View::Sysfs], "/a\\n\\xff");
        // The tree is reported as hidden, because this test gave it the mount ID of the root file system.
        assert!(reply.hidden.contains_key(&protocol::View::Sysfs));
    }

    #[test]
    fn a_tree_that_is_mounted_again_is_not_hidden() {
        let id = Id::of(std::fs::File::open("/").unwrap()).unwrap();
        let device = Device { major: 0, minor: 51 };
        let tree = ServedTree { view: View::Config, point: "/config".into(), device, id: Some(id) };

        // Each mount has its ID and parent relative to the original mount's ID, its device, root and mount point.
        for (table, expected) in [
            (&[(1, 9, "0:51 / /config")][..], None),
            (&[(0, 9, "0:51 / /config"), (1, 0, "0:52 / /config"), (2, 1, "0:51 / /config")], None),
            (&[(1, 9, "0:51 / /config"), (2, 1, "0:52 / /config")], Some("another")),
            (&[(1, 9, "0:51 / /backup")], Some("unmounted")),
            (&[(1, 9, "0:51 /cluster /config")], Some("unmounted")),
            (&[(1, 9, "0:52 / /config")], Some("unmounted")),
        ] {
            let line = |(own, parent, rest): &(u64, u64, &str)| {
                format!("{} {} {rest} rw - fuse.uo2cb uo2cb rw\n", id.shown() + own, id.shown() + parent)
            };
            let mounts = Mounts::parse(String::from_iter(table.iter().map(line)).as_bytes());

            let first_word = hidden_reason(&mounts, &tree).and_then(|reason| reason.split(' ').next());
            assert_eq!(first_word, expected, "{table:?}");
        }
    }
}
