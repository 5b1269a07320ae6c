//! Keeps the files of the shadow in step with the trees.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{
    AtFlags, FileType, Mode, OFlags, fchmod, ftruncate, mkdirat, mknodat, openat, renameat, symlinkat,
    unlinkat,
};
use rustix::io::Errno;
use uo2cb_core::tree::{Change, Object, Tree as EngineTree};
use uo2cb_core::{ItemId, View};
use uo2cb_fusefs::Service;
use uo2cb_shadow_socket::{AttributeId, OPEN_DIR, TreeKind};
use uo2cb_sys::dir_tree;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::procfs::fd_path;

use super::view_of;
use crate::daemon::monitor::Monitor;

/// The name under which a new text is written before it replaces the old one.
const NEW_TEXT: &str = "new";
/// The tracer asks the engine for an object's mode, so the shadow's own modes only have to let this user in.
const FILE_MODE: Mode = Mode::RUSR.union(Mode::WUSR);
const WRITE_FLAGS: OFlags = OFlags::WRONLY.union(OFlags::CLOEXEC);

/// A directory or symlink in the shadow.
struct Item {
    /// The path from the top of the shadow.
    path: PathBuf,
    content: Content,
}

enum Content {
    /// The indexes and paths of the attributes.
    Dir(Vec<(u8, PathBuf)>),
    /// The target.
    Link(Vec<u8>),
}

struct OpenFile {
    text: Vec<u8>,
    /// Set by the first open(2) with `O_RDWR`. The file is then changed in place, so that a descriptor reads what it
    /// has written. Until then it is replaced, so that earlier readers keep their text.
    follows_writes: bool,
}

pub(super) struct ShadowFiles {
    monitor: Arc<Monitor>,
    path: PathBuf,
    root: OwnedFd,
    open_dir: OwnedFd,
    items: HashMap<(View, ItemId), Item>,
    /// For each directory, its files in `open_dir`, by name.
    opened: HashMap<(View, ItemId), HashMap<String, OpenFile>>,
}

impl ShadowFiles {
    pub(super) fn create(dir: &Path, monitor: Arc<Monitor>) -> io::Result<Self> {
        fs::create_dir(dir.join(OPEN_DIR))?;
        let mut files = Self {
            monitor,
            path: dir.into(),
            root: File::open(dir)?.into(),
            open_dir: File::open(dir.join(OPEN_DIR))?.into(),
            items: HashMap::new(),
            opened: HashMap::new(),
        };
        for tree in TreeKind::ALL {
            files.copy(view_of(tree), tree.name().into(), |_| Some(Object::Dir(ItemId::ROOT)))?;
        }
        Ok(files)
    }

    pub(super) fn name(&self) -> String {
        escape_path(&self.path)
    }

    /// The tree may have changed again since `change`. An added entry is copied in its present state, and the later
    /// changes that this anticipates are then ignored.
    pub(super) fn apply(&mut self, view: View, change: &Change) -> io::Result<()> {
        match change {
            Change::Added { parent, name } => {
                let Some(dir) = self.items.get(&(view, *parent)) else { return Ok(()) };
                let path = dir.path.join(OsStr::from_bytes(name.as_bytes()));
                self.copy(view, path, |tree| tree.items().child(*parent, name.as_bytes()))
            }
            Change::Removed { items, .. } => self.remove(view, items),
            Change::Touched(_) => Ok(()),
        }
    }

    /// Copies the object that `find` returns to `path`, with everything below it.
    fn copy(
        &mut self,
        view: View,
        path: PathBuf,
        find: impl Fn(&EngineTree) -> Option<Object>,
    ) -> io::Result<()> {
        let mut new = Vec::new();
        self.monitor.with_tree(view, &mut |tree| match find(tree) {
            Some(object @ (Object::Dir(id) | Object::Link(id))) if !self.items.contains_key(&(view, id)) => {
                list(tree, object, path.clone(), &mut new);
            }
            _ => {}
        });

        for (index, (id, item)) in new.into_iter().enumerate() {
            let create = || match &item.content {
                Content::Dir(_) => mkdirat(&self.root, &item.path, Mode::RWXU),
                Content::Link(target) => symlinkat(&target[..], &self.root, &item.path),
            };
            match create() {
                Err(Errno::EXIST) if self.items.values().all(|other| other.path != item.path) => {
                    self.purge(&item.path)?;
                    create()?;
                }
                // An earlier entry still has the name. Its removal and this entry's addition are in the queue.
                Err(Errno::EXIST) if index == 0 => return Ok(()),
                other => other?,
            }
            if let Content::Dir(attributes) = &item.content {
                for (_, attribute) in attributes {
                    mknodat(&self.root, attribute, FileType::RegularFile, FILE_MODE, 0)?;
                }
            }
            self.items.insert((view, id), item);
        }
        Ok(())
    }

    fn remove(&mut self, view: View, ids: &[ItemId]) -> io::Result<()> {
        // An item has a higher ID than its parent.
        let mut ids = ids.to_vec();
        ids.sort_unstable();

        for id in ids.into_iter().rev() {
            for name in self.opened.remove(&(view, id)).unwrap_or_default().into_keys() {
                unlinkat(&self.open_dir, name, AtFlags::empty())?;
            }
            let Some(item) = self.items.remove(&(view, id)) else { continue };
            let Content::Dir(attributes) = item.content else {
                self.unlink(&item.path, AtFlags::empty())?;
                continue;
            };
            for (_, attribute) in attributes {
                self.unlink(&attribute, AtFlags::empty())?;
            }
            self.unlink(&item.path, AtFlags::REMOVEDIR)?;
        }
        Ok(())
    }

    fn unlink(&self, path: &Path, flags: AtFlags) -> io::Result<()> {
        unlinkat(&self.root, path, flags).or_else(|_| self.purge(path))
    }

    /// Removes whatever is at `path`. A file can enter the shadow without a traced call, as a core dump does.
    fn purge(&self, path: &Path) -> io::Result<()> {
        dir_tree::remove(&Path::new(&fd_path(&self.root)).join(path))
    }

    /// Provides the file for an open(2) of an attribute with the access mode `access`, and returns its name.
    pub(super) fn open(&mut self, id: AttributeId, access: i32, text: Vec<u8>) -> Result<String, Errno> {
        let dir = (view_of(id.tree), ItemId(id.item));
        if !self.items.contains_key(&dir) {
            return Err(Errno::NOENT);
        }
        let name = id.file_name(access != libc::O_WRONLY);
        let opened = self.opened.entry(dir).or_default();
        let is_in_place = opened.get(&name).is_some_and(|file| file.follows_writes);
        let follows_writes = is_in_place || access == libc::O_RDWR;
        if let Some(file) = opened.get_mut(&name).filter(|file| file.text == text) {
            file.follows_writes = follows_writes;
            return Ok(name);
        }

        let path = if is_in_place { &name } else { NEW_TEXT };
        let file = File::from(openat(&self.open_dir, path, OFlags::CREATE | WRITE_FLAGS, FILE_MODE)?);
        fchmod(&file, FILE_MODE)?;
        file.write_all_at(&text, 0).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
        ftruncate(&file, text.len() as u64)?;
        renameat(&self.open_dir, path, &self.open_dir, &name)?;
        opened.insert(name.clone(), OpenFile { text, follows_writes });
        Ok(name)
    }

    /// Gives the attribute's `O_RDWR` descriptors its present text.
    pub(super) fn reread(&mut self, id: AttributeId) -> Result<(), Errno> {
        let (view, item) = (view_of(id.tree), ItemId(id.item));
        let file = self.opened.get(&(view, item)).and_then(|opened| opened.get(&id.file_name(true)));
        if file.is_some_and(|file| file.follows_writes) {
            if let Some(text) = self.monitor.attribute_text(view, item, id.index) {
                self.open(id, libc::O_RDWR, text)?;
            }
        }
        Ok(())
    }

    /// Makes inotify report a write to the attribute, by truncating its empty file.
    pub(super) fn notify_write(&self, id: AttributeId) {
        let item = self.items.get(&(view_of(id.tree), ItemId(id.item)));
        let Some(Item { content: Content::Dir(attributes), .. }) = item else { return };
        if let Some((_, path)) = attributes.iter().find(|(index, _)| *index == id.index) {
            // The write has taken effect, so it must not fail now.
            let _ = openat(&self.root, path, OFlags::TRUNC | WRITE_FLAGS, Mode::empty());
        }
    }
}

/// Appends `object` and then the directories and symlinks below it.
fn list(tree: &EngineTree, object: Object, path: PathBuf, all: &mut Vec<(ItemId, Item)>) {
    let dir = match object {
        Object::Dir(dir) => dir,
        Object::Link(link) => {
            let content = Content::Link(tree.items().link_text(link).unwrap_or_default());
            return all.push((link, Item { path, content }));
        }
        Object::Attribute(..) => return,
    };

    let mut attributes = Vec::new();
    let mut children = Vec::new();
    for (child, name) in tree.entries(dir, None).into_iter().flatten() {
        let path = path.join(OsStr::from_bytes(name));
        match child {
            Object::Attribute(_, index) => attributes.push((index, path)),
            Object::Dir(_) | Object::Link(_) => children.push((child, path)),
        }
    }

    all.push((dir, Item { path, content: Content::Dir(attributes) }));
    for (child, path) in children {
        list(tree, child, path, all);
    }
}
