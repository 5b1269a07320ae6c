//! Path-based access to a node's trees from within the process. No mount is involved.

use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crossbeam_channel::{Receiver, bounded};
use rustix::process::{getegid, geteuid};
use uo2cb_core::tree::{Answer, Attr, FileType, Items, Object, Op, TargetError};
use uo2cb_core::{Caller, ItemId, Name, Refusal, View};
use uo2cb_fast_clock::{FastClock, MAX_SKIP_PER_CALL};

use super::monitor::Monitor;
use super::threads::{self, ThreadKind};
use crate::call_error::CallError;

/// An entry of a directory.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// The entry's name, with invalid UTF-8 escaped.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Whether it is a symbolic link.
    pub is_link: bool,
}

/// One of a node's trees. Paths are relative to the tree's root, with or without a leading `/`, and may
/// contain symlinks. Each method returns the same result as the corresponding system call on a mounted tree,
/// and blocks just as long.
#[derive(Clone, Copy, Debug)]
pub struct Tree<'a> {
    monitor: &'a Monitor,
    view: View,
}

impl<'a> Tree<'a> {
    pub(crate) fn new(monitor: &'a Monitor, view: View) -> Self {
        Self { monitor, view }
    }

    /// Creates a directory, like mkdir(2).
    pub fn mkdir(&self, path: impl AsRef<Path>) -> Result<(), CallError> {
        let path = path.as_ref();
        let result = self.entry(path).and_then(|(dir, name)| self.call(Op::Mkdir { dir, name }));
        result.map(drop).map_err(CallError::of("mkdir", path))
    }

    /// Removes a directory, like rmdir(2).
    pub fn rmdir(&self, path: impl AsRef<Path>) -> Result<(), CallError> {
        let path = path.as_ref();
        let removed = self.entry(path).and_then(|(dir, name)| self.remove(Op::Rmdir { dir, name }));
        removed.map_err(CallError::of("rmdir", path))
    }

    /// Creates `link` pointing to `target`, like symlink(2). Returns when every consumer has handled the
    /// event.
    pub fn symlink(&self, target: impl AsRef<Path>, link: impl AsRef<Path>) -> Result<(), CallError> {
        let target = target.as_ref();
        let link = link.as_ref();
        self.make_link(target, link).map_err(CallError::of("symlink", link))
    }

    fn make_link(&self, target: &Path, link: &Path) -> Result<(), Refusal> {
        let (dir, name) = self.entry(link)?;
        let target = self.find(target, true);
        let target = target.map_err(|refusal| match refusal {
            Refusal::NoSuchEntry | Refusal::Gone => Refusal::TargetMissing,
            Refusal::NotADirectory => Refusal::TargetNotADirectory,
            other => other,
        });
        self.call(Op::Symlink { dir, name, target: target.map_err(TargetError::from) })?;
        Ok(())
    }

    /// Removes a symlink, like unlink(2). Returns when every consumer has handled the event.
    pub fn unlink(&self, path: impl AsRef<Path>) -> Result<(), CallError> {
        let path = path.as_ref();
        let removed = self.entry(path).and_then(|(dir, name)| self.remove(Op::Unlink { dir, name }));
        removed.map_err(CallError::of("unlink", path))
    }

    /// Like [`unlink`](Self::unlink), but on behalf of the process `pid` and without waiting for the result.
    pub(super) fn begin_unlink(&self, path: impl AsRef<Path>, pid: u32) -> Result<(), Refusal> {
        let (dir, name) = self.entry(path.as_ref())?;
        let caller = Caller { pid, ..caller() };
        self.monitor.request(self.view, caller, Op::Unlink { dir, name }, Box::new(drop));
        Ok(())
    }

    /// Reads the text of an attribute.
    pub fn read(&self, path: impl AsRef<Path>) -> Result<String, CallError> {
        self.show(path.as_ref()).map_err(CallError::of("read", path.as_ref()))
    }

    fn show(&self, path: &Path) -> Result<String, Refusal> {
        let (item, attribute) = self.attribute(path)?;
        self.call(Op::Open { item, attribute, read: true, write: false })?;
        self.call(Op::Show { item, attribute }).map(into_text)
    }

    /// Performs one write(2) to an attribute. Returns the number of bytes accepted, which is at most 4095
    /// (4096 in sysfs).
    pub fn write(&self, path: impl AsRef<Path>, data: impl AsRef<[u8]>) -> Result<usize, CallError> {
        let path = path.as_ref();
        let stored = self
            .begin_write(path, data, None)
            .and_then(|receiver| wait_for_reply(self.monitor.fast_clock(), &receiver));
        match stored.map_err(CallError::of("write", path))? {
            Answer::Stored(length) => Ok(length),
            _ => Ok(0),
        }
    }

    /// Like [`write`](Self::write), but does not wait for the reply. `keep_open` is closed when the reply
    /// arrives.
    pub(super) fn begin_write(
        &self,
        path: impl AsRef<Path>,
        data: impl AsRef<[u8]>,
        keep_open: Option<File>,
    ) -> Result<Receiver<Result<Answer, Refusal>>, Refusal> {
        let (item, attribute) = self.attribute(path.as_ref())?;
        self.call(Op::Open { item, attribute, read: false, write: true })?;
        // This closure runs under the monitor's lock, so it must not block. It closes the file on another
        // thread, because close(2) can block on a hung disk.
        let close = move || {
            if let Some(keep_open) = keep_open {
                threads::after_unlock(|| {
                    let _ = threads::spawn("close", ThreadKind::Ordinary, move || drop(keep_open));
                });
            }
        };
        // Identify the caller by its PID instead of its thread ID. The node may look up a descriptor of the
        // caller later, when the calling thread has already exited.
        let caller = Caller { pid: std::process::id(), ..caller() };
        Ok(self.request(caller, Op::Store { item, attribute, data: data.as_ref() }, close))
    }

    /// Lists a directory: its items and links, newest first, followed by its attributes.
    pub fn list(&self, path: impl AsRef<Path>) -> Result<Vec<Entry>, CallError> {
        self.entries(path.as_ref()).map_err(CallError::of("list", path.as_ref()))
    }

    fn entries(&self, path: &Path) -> Result<Vec<Entry>, Refusal> {
        let Object::Dir(dir) = self.find(path, true)? else { return Err(Refusal::NotADirectory) };
        let Answer::Entries(entries) = self.call(Op::List(dir))? else { return Ok(Vec::new()) };
        let entry = |entry: uo2cb_core::tree::DirEntry| Entry {
            name: uo2cb_core::escape_bytes(&entry.name),
            is_dir: entry.object.file_type() == FileType::Directory,
            is_link: entry.object.file_type() == FileType::Symlink,
        };
        Ok(entries.into_iter().map(entry).collect())
    }

    /// Reads the target of a symlink, like readlink(2).
    pub fn readlink(&self, path: impl AsRef<Path>) -> Result<String, CallError> {
        self.target(path.as_ref()).map_err(CallError::of("readlink", path.as_ref()))
    }

    fn target(&self, path: &Path) -> Result<String, Refusal> {
        let Object::Link(link) = self.find(path, false)? else { return Err(Refusal::NotALink) };
        self.call(Op::Readlink(link)).map(into_text)
    }

    /// Returns the attributes of a file without following a final symlink, like lstat(2).
    pub fn stat(&self, path: impl AsRef<Path>) -> Result<Attr, CallError> {
        let path = path.as_ref();
        let found = self.find(path, false).and_then(|object| self.call(Op::Stat(object)));
        match found.map_err(CallError::of("stat", path))? {
            Answer::Attr(attr) => Ok(attr),
            _ => Err(CallError::of("stat", path)(Refusal::Gone)),
        }
    }

    /// Unlike other changes, a removal reaches the kernel's caches through another thread.
    fn remove(&self, op: Op<'_>) -> Result<(), Refusal> {
        self.call(op)?;
        self.monitor.wait_for_unblocked_mounts();
        Ok(())
    }

    fn call(&self, op: Op<'_>) -> Result<Answer, Refusal> {
        wait_for_reply(self.monitor.fast_clock(), &self.request(caller(), op, || {}))
    }

    fn request(
        &self,
        caller: Caller,
        op: Op<'_>,
        done: impl FnOnce() + Send + 'static,
    ) -> Receiver<Result<Answer, Refusal>> {
        let (respond, answer) = bounded(1);
        let respond = Box::new(move |result| {
            done();
            let _ = respond.send(result);
        });
        self.monitor.request(self.view, caller, op, respond);
        answer
    }

    fn attribute(&self, path: &Path) -> Result<(ItemId, u8), Refusal> {
        match self.find(path, true)? {
            Object::Attribute(item, attribute) => Ok((item, attribute)),
            Object::Dir(_) | Object::Link(_) => Err(Refusal::IsADirectory),
        }
    }

    /// Resolves a path to its parent directory and its last component.
    fn entry<'p>(&self, path: &'p Path) -> Result<(ItemId, &'p [u8]), Refusal> {
        let path = trimmed(path);
        let split = path.iter().rposition(|byte| *byte == b'/');
        let (parent, name) = split.map_or((&path[..0], path), |at| (&path[..at], &path[at + 1..]));
        match self.walk(parent, true)? {
            Object::Dir(dir) => Ok((dir, name)),
            Object::Attribute(..) | Object::Link(_) => Err(Refusal::NotADirectory),
        }
    }

    fn find(&self, path: &Path, follow: bool) -> Result<Object, Refusal> {
        self.walk(trimmed(path), follow)
    }

    fn walk(&self, path: &[u8], follow: bool) -> Result<Object, Refusal> {
        self.monitor.read(|engine| {
            let items = engine.tree(self.view).items();
            let mut at = Object::Dir(ItemId::ROOT);
            let mut names = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).peekable();
            while let Some(name) = names.next() {
                let Object::Dir(dir) = at else { return Err(Refusal::NotADirectory) };
                at = step(items, dir, name)?;
                if let Object::Link(link) = at {
                    if follow || names.peek().is_some() {
                        at = Object::Dir(items.target(link).ok_or(Refusal::Gone)?);
                    }
                }
            }
            Ok(at)
        })
    }
}

/// On a fast clock, the wait skips time.
pub(super) fn wait_for_reply(
    clock: Option<&FastClock>,
    receiver: &Receiver<Result<Answer, Refusal>>,
) -> Result<Answer, Refusal> {
    if let Some(clock) = clock {
        if receiver.is_empty() {
            // Once `MAX_SKIP_PER_CALL` has been skipped, the wait continues in real time.
            let _ = clock.wait_until(MAX_SKIP_PER_CALL, || !receiver.is_empty());
        }
    }
    receiver.recv().unwrap_or(Err(Refusal::ShuttingDown))
}

fn into_text(answer: Answer) -> String {
    let Answer::Text(text) = answer else { return String::new() };
    String::from_utf8_lossy(&text).into_owned()
}

fn step(items: &Items, dir: ItemId, name: &[u8]) -> Result<Object, Refusal> {
    match name {
        b"." => Ok(Object::Dir(dir)),
        b".." => Ok(Object::Dir(items.parent(dir).unwrap_or(dir))),
        _ if name.len() > Name::MAX => Err(Refusal::NameTooLong),
        _ => items.child(dir, name).ok_or(Refusal::NoSuchEntry),
    }
}

fn trimmed(path: &Path) -> &[u8] {
    let mut path = path.as_os_str().as_bytes();
    while let Some(rest) = path.strip_prefix(b"/") {
        path = rest;
    }
    while let Some(rest) = path.strip_suffix(b"/") {
        path = rest;
    }
    path
}

fn caller() -> Caller {
    Caller { pid: threads::thread_id(), uid: geteuid().as_raw(), gid: getegid().as_raw() }
}
