//! Translates between the paths that the command sees and the real ones, without any system call. A path here is
//! absolute, and has no symlinks, no `.` or `..`, and no trailing slash. The root is the empty path.

use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use uo2cb_shadow_socket::{AttributeId, OPEN_DIR, TreeKind};
use uo2cb_sys::mountinfo::Mounts;

use crate::{Config, MOUNT_TABLES, Trees};

pub(super) struct PathMap {
    /// Pairs of a visible and a real path, with the longest visible path first.
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
    /// The paths and images of [`Config::disks`], in their order. They are among `pairs` too.
    pub(super) disks: Vec<(Vec<u8>, Vec<u8>)>,
    roots: [(TreeKind, Vec<u8>); 3],
    /// The FUSE mount points of this node and of all others.
    mount_points: Vec<Vec<u8>>,
    /// The shadow's directory of open attributes. `None` if the trees are mounted.
    pub(super) open_dir: Option<Vec<u8>>,
}

fn bytes(path: PathBuf) -> Vec<u8> {
    path.into_os_string().into_vec()
}

/// If `path` is `top` or lies below it, returns the rest, which is empty or starts with a slash.
fn below<'a>(path: &'a [u8], top: &[u8]) -> Option<&'a [u8]> {
    path.strip_prefix(top).filter(|rest| matches!(rest.first(), None | Some(b'/')))
}

/// If `visible` is a mount table of a process or thread in /proc, returns its name.
pub(super) fn mount_table_name(visible: &[u8]) -> Option<&'static str> {
    let names: Vec<_> = visible.strip_prefix(b"/proc/")?.split(|byte| *byte == b'/').collect();
    let ([process, name] | [process, b"task", _, name]) = names[..] else { return None };
    let is_process = process == b"self" || process.iter().all(u8::is_ascii_digit);
    MOUNT_TABLES.into_iter().find(|table| is_process && table.as_bytes() == name)
}

impl PathMap {
    pub(super) fn new(config: &Config, mounts: &Mounts) -> Self {
        let to_bytes = |(visible, real): &(PathBuf, PathBuf)| (bytes(visible.clone()), bytes(real.clone()));
        let disks: Vec<_> =
            config.disks.iter().map(|disk| (bytes(disk.path.clone()), bytes(disk.image.clone()))).collect();
        let mut pairs: Vec<_> =
            disks.iter().cloned().chain(config.redirections.iter().map(to_bytes)).collect();
        pairs.sort_by_key(|(visible, _)| std::cmp::Reverse(visible.len()));

        let open_dir = match &config.trees {
            Trees::Shadow(dir) => Some(bytes(dir.join(OPEN_DIR))),
            Trees::Mounted(_) => None,
        };
        let mount_points =
            mounts.iter().filter(|mount| mount.ours).map(|mount| bytes(mount.point.clone())).collect();
        Self {
            pairs,
            disks,
            mount_points,
            roots: TreeKind::ALL.map(|tree| (tree, bytes(config.trees.root(tree)))),
            open_dir,
        }
    }

    pub(super) fn has_shadow(&self) -> bool {
        self.open_dir.is_some()
    }

    /// Returns `None` if the path is not redirected.
    pub(super) fn to_real(&self, visible: &[u8]) -> Option<Vec<u8>> {
        let table = mount_table_name(visible).map(|name| format!("/proc/self/{name}"));
        let visible = table.as_ref().map_or(visible, String::as_bytes);
        let ((from, to), rest) = self.pairs.iter().find_map(|pair| Some((pair, below(visible, &pair.0)?)))?;
        (from != to).then(|| [to, rest].concat())
    }

    /// Returns `None` if no other path is redirected to `real`. A disk does not count, because its image stays visible.
    pub(super) fn to_visible(&self, real: &[u8]) -> Option<Vec<u8>> {
        let mut redirected = self.pairs.iter().filter(|pair| pair.0 != pair.1 && !self.disks.contains(pair));
        redirected.find_map(|(from, to)| Some([from, below(real, to)?].concat()))
    }

    /// The index of the first disk whose image has this real path.
    pub(super) fn disk_of_image(&self, real: &[u8]) -> Option<usize> {
        self.disks.iter().position(|(_, image)| image == real)
    }

    /// The index of the disk with this visible path.
    pub(super) fn disk_at(&self, visible: &[u8]) -> Option<usize> {
        self.disks.iter().position(|(disk, _)| disk == visible)
    }

    /// Whether a pair lies below `visible`. Such a directory is searchable even if the host lacks it.
    pub(super) fn leads_to_pair(&self, visible: &[u8]) -> bool {
        self.pairs.iter().any(|(from, _)| below(from, visible).is_some_and(|rest| !rest.is_empty()))
    }

    /// Returns the tree that contains a real path, and the path from the tree's root.
    pub(super) fn tree_of<'a>(&self, real: &'a [u8]) -> Option<(TreeKind, &'a [u8])> {
        self.roots.iter().find_map(|(tree, root)| Some((*tree, below(real, root)?)))
    }

    /// Whether a node serves a real path with FUSE. The tracer must not examine such a path, because a paused node or
    /// a blocked call in the same directory would block it, and with it every traced thread.
    pub(super) fn is_in_mount(&self, real: &[u8]) -> bool {
        !self.has_shadow() && self.tree_of(real).is_some()
            || self.mount_points.iter().any(|point| below(real, point).is_some())
    }

    /// Recognizes the file of an open attribute.
    pub(super) fn attribute_of(&self, real: &[u8]) -> Option<AttributeId> {
        AttributeId::from_file_name(below(real, self.open_dir.as_ref()?)?.get(1..)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_match_of_whole_components_applies() {
        let pairs = [("/run", "/p/run"), ("/run/user", "/run/user"), ("/sys/kernel/config", "/s/config")];
        let config = Config {
            redirections: pairs.map(|(visible, real)| (visible.into(), real.into())).into(),
            trees: Trees::Shadow("/s".into()),
            disks: Vec::new(),
            listed: Vec::new(),
            semaphores: PathBuf::new(),
            reset_pipe: None,
        };
        let map = PathMap::new(&config, &Mounts::default());

        assert_eq!(map.to_real(b"/run/x").unwrap(), b"/p/run/x");
        assert_eq!(map.to_real(b"/run/users").unwrap(), b"/p/run/users");
        assert_eq!(map.to_real(b"/run/user/0"), None);
        assert_eq!(map.to_real(b"/runner"), None);
        assert_eq!(map.to_visible(b"/s/config/cluster").unwrap(), b"/sys/kernel/config/cluster");
        assert_eq!(map.tree_of(b"/s/config/cluster"), Some((TreeKind::Config, &b"/cluster"[..])));
        assert!(map.leads_to_pair(b"/sys/kernel"));
        assert!(!map.leads_to_pair(b"/sys/kernel/config"));
    }
}
