//! Read-only queries on the reference model.

use std::time::Duration;

use super::{Attribute, Content, Entry, Kind, Pending, Reference, join, leaf, parent};
use crate::model::shared_inputs::SnapshotEntry;

impl Reference {
    pub(crate) fn kind(&self, path: &str) -> Option<Kind> {
        match self.entries.get(path)?.content {
            Content::Dir(kind) => Some(kind),
            Content::Link { .. } => None,
        }
    }

    pub(crate) fn all(&self, kinds: &[Kind]) -> Vec<String> {
        let is = |path: &&String| self.kind(path).is_some_and(|kind| kinds.contains(&kind));
        self.entries.keys().filter(is).cloned().collect()
    }

    pub(crate) fn regions(&self) -> Vec<String> {
        self.all(&[Kind::DiskRegion, Kind::UserRegion])
    }

    pub(crate) fn dirs(&self) -> Vec<String> {
        self.entries.keys().filter(|path| self.kind(path).is_some()).cloned().collect()
    }

    pub(crate) fn links(&self) -> Vec<String> {
        self.entries.keys().filter(|path| self.kind(path).is_none()).cloned().collect()
    }

    pub(crate) fn cluster(&self) -> Option<String> {
        self.all(&[Kind::Cluster]).pop()
    }

    pub(crate) fn pending(&self, listening: bool) -> Vec<u64> {
        let wanted = |pending: &&Pending| (pending.attribute == "local") == listening;
        self.pending.iter().filter(wanted).map(|pending| pending.request).collect()
    }

    /// The requests for which a device is being opened. A request stays in the list until the open completes,
    /// even if the request has already been answered.
    pub(crate) fn opening(&self) -> Vec<u64> {
        self.opening.iter().map(|opening| opening.request).collect()
    }

    pub(crate) fn cancelable(&self) -> Vec<u64> {
        self.pending_rmdirs.iter().map(|(_, request)| *request).chain(self.pending(false)).collect()
    }

    pub(crate) fn consumers(&self) -> Vec<u64> {
        self.consumers.iter().map(|consumer| consumer.id).collect()
    }

    pub(crate) fn unacked(&self) -> Option<(u64, u64)> {
        Some((self.unacked.first()?.consumer, self.queue.first()?.number))
    }

    pub(crate) fn stopped(&self) -> bool {
        self.stopped
    }

    pub(crate) fn deadline(&self) -> Option<Duration> {
        let slow = if self.next_may_join() { self.slow } else { None };
        self.unacked.iter().filter_map(|delivery| delivery.deadline).chain(slow).min()
    }

    pub(super) fn children(&self, dir: &str) -> Vec<(&String, &Entry)> {
        let inside = |path: &str| !path.is_empty() && parent(path) == dir;
        let mut children: Vec<_> = self.entries.iter().filter(|(path, _)| inside(path)).collect();
        children.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.serial));
        children
    }

    pub(super) fn attribute(&self, dir: &str, name: &str) -> Option<&'static Attribute> {
        self.kind(dir)?.attributes().iter().find(|(attribute, ..)| *attribute == name)
    }

    pub(super) fn mode(&self, path: &str, otherwise: u16) -> u16 {
        self.modes.get(path).copied().unwrap_or(otherwise)
    }

    pub(super) fn written(&self, dir: &str, name: &str) -> Option<&String> {
        self.entries.get(dir)?.texts.get(name)
    }

    pub(super) fn text(&self, dir: &str, name: &str) -> String {
        match name {
            "heartbeat_mode" => format!("{}\n", self.method),
            "heartbeat_available_modes" => "disk\nuser\n".to_owned(),
            "dead_threshold" => format!("{}\n", self.dead_threshold),
            "mode" => format!("{}\n", self.disk_mode),
            "local" => format!("{}\n", u8::from(self.local.as_deref() == Some(dir))),
            _ => match (self.written(dir, name), self.attribute(dir, name)) {
                (Some(text), _) => text.clone(),
                (None, Some((.., first))) => (*first).to_owned(),
                (None, None) => String::new(),
            },
        }
    }

    pub(super) fn number(&self, dir: &str, name: &str) -> u64 {
        self.text(dir, name).trim().parse().unwrap_or(0)
    }

    /// The whole tree in listing order.
    pub(crate) fn snapshot(&self) -> Vec<SnapshotEntry> {
        let mut all = Vec::new();
        self.walk("", &mut all);
        all
    }

    fn walk(&self, path: &str, all: &mut Vec<SnapshotEntry>) {
        let children = self.children(path);
        let item = match &self.entries[path].content {
            Content::Dir(_) => {
                let dirs =
                    children.iter().filter(|(_, entry)| matches!(entry.content, Content::Dir(_))).count();
                (path.to_owned(), ('d', self.mode(path, 0o755), 2 + dirs as u32, 0), None)
            }
            Content::Link { target, .. } => {
                let up = "../".repeat(parent(path).split('/').count());
                (path.to_owned(), ('l', self.mode(path, 0o777), 1, 0), Some(format!("{up}{target}")))
            }
        };
        all.push(item);

        for (child, _) in &children {
            self.walk(child, all);
        }
        for (name, mode, _) in self.kind(path).map_or(&[][..], Kind::attributes).iter().rev() {
            let file = join(path, name);
            let attr = ('f', self.mode(&file, *mode), 1, 4096);
            all.push((file, attr, Some(self.text(path, name))));
        }
    }

    /// The nodes that are up, as (region, node number, node name, up since).
    pub(crate) fn up(&self) -> Vec<(String, u64, String, Duration)> {
        let mut regions = self.regions();
        regions.sort_by_key(|path| self.entries[path].serial);
        let mut up = Vec::new();
        for region in regions {
            let mut here = Vec::new();
            for (_, entry) in self.children(&region) {
                if let Content::Link { target, since } = &entry.content {
                    here.push((region.clone(), self.number(target, "num"), leaf(target).to_owned(), *since));
                }
            }
            here.sort_by_key(|(_, num, ..)| *num);
            up.extend(here);
        }
        up
    }

    /// The number of pins on a directory: one for each consumer that pins it, plus one if global heartbeat
    /// pins it.
    pub(crate) fn holds(&self, path: &str) -> u32 {
        let pins = self.consumers.iter().flat_map(|consumer| &consumer.pins).filter(|pin| *pin == path);
        pins.count() as u32 + u32::from(self.pinned.contains(path))
    }

    /// The number of requests that have no reply yet.
    pub(crate) fn waiting(&self) -> usize {
        self.pending.len() + self.pending_rmdirs.len() + self.deferred_replies.len()
    }

    pub(super) fn is_link_target(&self, path: &str) -> bool {
        self.entries
            .values()
            .any(|entry| matches!(&entry.content, Content::Link { target, .. } if target == path))
    }

    /// Whether an rmdir is pending for the directory at `path`. A default group is removed with its parent,
    /// so the parent is checked instead.
    pub(super) fn is_being_removed(&self, path: &str) -> bool {
        let default = self.kind(path).is_some_and(Kind::is_default) && path != "cluster" && !path.is_empty();
        let item = if default { parent(path) } else { path };
        self.pending_rmdirs.iter().any(|(dir, _)| dir == item)
    }
}
