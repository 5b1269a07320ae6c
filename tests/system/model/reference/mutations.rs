//! The reference model's implementation of the calls that change the tree.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_core::Errno;
use uo2cb_core::heartbeat::Edge;
use uo2cb_core::tree::Forbidden;

use super::{Content, Entry, Kind, Opening, Pending, Reference, Res, join, leaf, parent};
use crate::model::shared_inputs::{Call, Resolution, TreeCall, WALL_CLOCK_START, refused, reply};

impl Reference {
    pub(super) fn insert(&mut self, path: &str, content: Content) {
        self.serial += 1;
        let entry = Entry { serial: self.serial, content, texts: BTreeMap::new() };
        self.entries.insert(path.to_owned(), entry);
    }

    pub(super) fn set_text(&mut self, dir: &str, name: &'static str, text: String) {
        if let Some(entry) = self.entries.get_mut(dir) {
            entry.texts.insert(name, text);
        }
    }

    fn remove(&mut self, path: &str) {
        let below = format!("{path}/");
        self.entries.retain(|other, _| other != path && !other.starts_with(&below));
        self.modes.retain(|other, _| other != path && !other.starts_with(&below));
        self.starting.take_if(|(node, _)| *node == path);
        if self.local.take_if(|local| *local == path).is_some() {
            self.out.push("stop listening".to_owned());
        }
        for opening in &mut self.opening {
            opening.dir.take_if(|dir| *dir == path);
        }
        if self.pinned.remove(path) || self.users > 0 {
            self.pin_all();
        }
    }

    /// Returns the outputs of the call in order.
    pub(crate) fn apply(&mut self, now: Duration, call: &Call) -> Vec<String> {
        match call {
            Call::Tree(request, path, tree_call) => {
                let before = self.next_event;
                let result = if self.stopped {
                    Some(Err(Errno::EIO))
                } else {
                    self.tree_call(now, *request, path, tree_call).transpose()
                };

                if let Some(result) = result {
                    if let (Err(errno), Some((call, value))) = (&result, log_fields(tree_call)) {
                        self.out.push(refused(call, path, value, *errno));
                    }
                    // A call that caused an event gets its reply only after all consumers have acknowledged
                    // the event.
                    if self.next_event > before {
                        self.deferred_replies.push((self.next_event, *request, result));
                    } else {
                        self.reply(*request, result);
                    }
                }
            }
            Call::Resolve(request, Resolution::Cancel) => self.cancel(*request),
            Call::Resolve(request, Resolution::Listening(errno)) => {
                if let Some((node, _)) = self.starting.take_if(|(_, asked)| *asked == *request) {
                    self.local = errno.is_none().then_some(node);
                }
                self.finish(*request, *errno);
            }
            Call::Resolve(request, Resolution::Device(errno)) => {
                self.opening.retain(|opening| opening.request != *request);
                if errno.is_none() {
                    self.out.push(format!("close the disk of {request}"));
                }
                self.finish(*request, errno.or(Some(Errno::EINVAL)));
            }
            Call::Subscribe(request, consumer, subscription) => {
                let result = self.subscribe(*consumer, subscription);
                self.reply(*request, result);
            }
            Call::Unsubscribe(consumer) => self.unsubscribe(*consumer),
            Call::Delivered(consumer, event) => {
                if self.queue.first().is_some_and(|first| first.number == *event) {
                    self.acknowledge(*consumer);
                }
            }
            Call::Tick => {}
            Call::Shutdown => self.shut_down(),
        }

        self.deliver_events(now);
        std::mem::take(&mut self.out)
    }

    pub(super) fn reply(&mut self, request: u64, result: Res<String>) {
        self.out.push(reply(request, &result));
    }

    /// Returns the reply, or `None` if the request stays pending.
    fn tree_call(&mut self, now: Duration, request: u64, path: &str, call: &TreeCall) -> Res<Option<String>> {
        let dir = parent(path);
        let name = leaf(path);
        if name.len() > 255 {
            return Err(Errno::ENAMETOOLONG);
        }

        let dots = name == "." || name == "..";
        let exists = dots || self.entries.contains_key(path) || self.attribute(dir, name).is_some();
        match call {
            TreeCall::Mkdir | TreeCall::Symlink(_) if exists => return Err(Errno::EEXIST),
            TreeCall::Mkdir => self.mkdir(dir, path)?,
            TreeCall::Rmdir | TreeCall::Unlink if !exists => return Err(Errno::ENOENT),
            TreeCall::Rmdir => return Ok(self.rmdir(request, path)?.then(|| "done".to_owned())),
            TreeCall::Unlink => match self.entries.get(path).map(|entry| entry.content.clone()) {
                None => return Err(Errno::EPERM),
                Some(Content::Dir(_)) => return Err(Errno::EISDIR),
                Some(Content::Link { target, .. }) => {
                    self.remove(path);
                    self.event(now, request, Edge::Down, &target, dir);
                    return Ok(Some("done".to_owned()));
                }
            },
            TreeCall::Symlink(target) => self.symlink(now, request, path, target)?,
            TreeCall::Store(value) => {
                let value = &value[..value.len().min(4095)];
                let attribute = self.attribute(dir, name).ok_or(Errno::EACCES)?.0;
                if self.store(request, dir, attribute, value)? {
                    return Ok(Some(format!("stored {}", value.len())));
                }
                let dir = dir.to_owned();
                let value = value.to_vec();
                self.pending.push(Pending { request, dir, attribute, value });
                return Ok(None);
            }
            TreeCall::Open(read, write) => {
                let declared = self.attribute(dir, name).map_or(0, |(_, mode, _)| *mode);
                let mode = self.mode(path, declared);
                let none = |bits| mode & bits == 0 || declared & bits == 0;
                let refused = (*write && none(0o222)) || (*read && none(0o444));
                return if refused { Err(Errno::EACCES) } else { Ok(Some("done".to_owned())) };
            }
            TreeCall::Chmod(mode) => drop(self.modes.insert(path.to_owned(), mode & 0o7777)),
            TreeCall::Forbidden(call) => {
                return Err(match call {
                    Forbidden::Rename if exists => Errno::EPERM,
                    Forbidden::Rename => Errno::ENOENT,
                    _ if exists => Errno::EEXIST,
                    Forbidden::NewFile => Errno::EACCES,
                    Forbidden::SpecialFile | Forbidden::HardLink => Errno::EPERM,
                });
            }
            TreeCall::ListRemoved(_) => return Err(Errno::ENOENT),
        }

        let created = self.snapshot().into_iter().find(|(other, ..)| other == path);
        created.map(|(_, attr, _)| Some(format!("{attr:?}"))).ok_or(Errno::ENOENT)
    }

    fn mkdir(&mut self, dir: &str, path: &str) -> Res<()> {
        let too_long = |limit| leaf(path).len() > limit;
        match self.kind(dir) {
            Some(Kind::Clusters) => {
                if self.cluster().is_some() {
                    return Err(Errno::ENOSPC);
                }
                let group = if self.method == "user" { Kind::UserGroup } else { Kind::DiskGroup };
                self.insert(path, Content::Dir(Kind::Cluster));
                self.insert(&join(path, "node"), Content::Dir(Kind::Nodes));
                self.insert(&join(path, "heartbeat"), Content::Dir(group));
            }
            Some(Kind::Nodes) if too_long(64) => return Err(Errno::ENAMETOOLONG),
            Some(Kind::Nodes) => self.insert(path, Content::Dir(Kind::Node)),
            Some(Kind::UserGroup | Kind::DiskGroup) if too_long(32) => return Err(Errno::ENAMETOOLONG),
            Some(Kind::UserGroup) => self.insert(path, Content::Dir(Kind::UserRegion)),
            Some(Kind::DiskGroup) => {
                if self.disk_mode == "global" && self.all(&[Kind::DiskRegion]).len() >= 32 {
                    return Err(Errno::EFBIG);
                }
                self.insert(path, Content::Dir(Kind::DiskRegion));
            }
            _ => return Err(Errno::EPERM),
        }
        Ok(())
    }

    /// Returns false if the rmdir has to wait for a pending write to one of the directory's attributes.
    fn rmdir(&mut self, request: u64, path: &str) -> Res<bool> {
        let kind = self.kind(path).ok_or(Errno::ENOTDIR)?;
        if kind.is_default() {
            return Err(Errno::EPERM);
        }
        if self.is_being_removed(path) {
            return Err(Errno::ENOENT);
        }
        if self.holds(path) > 0 || self.is_link_target(path) {
            return Err(Errno::EBUSY);
        }

        let below = format!("{path}/");
        let stays = |(other, entry): (&String, &Entry)| {
            other.starts_with(&below) && !matches!(entry.content, Content::Dir(kind) if kind.is_default())
        };
        if self.entries.iter().any(stays) {
            return Err(Errno::ENOTEMPTY);
        }

        if self.pending.iter().any(|pending| pending.dir == path) {
            self.pending_rmdirs.push((path.to_owned(), request));
            return Ok(false);
        }
        self.remove(path);
        Ok(true)
    }

    fn symlink(&mut self, now: Duration, request: u64, path: &str, to: &Res<String>) -> Res<()> {
        let dir = parent(path);
        if self.kind(dir) != Some(Kind::UserRegion) {
            return Err(Errno::EPERM);
        }

        let target = to.as_ref().map_err(|errno| *errno)?;
        if target.is_empty() {
            return Err(Errno::ENOENT);
        }
        let kind = self.kind(target).ok_or(Errno::ENOTDIR)?;
        if self.is_being_removed(target) {
            return Err(Errno::ENOENT);
        }
        if kind != Kind::Node {
            return Err(Errno::EPERM);
        }
        if self.written(target, "num").is_none() {
            return Err(Errno::EINVAL);
        }

        let same =
            |entry: &Entry| matches!(&entry.content, Content::Link { target: other, .. } if other == target);
        if self.children(dir).iter().any(|(_, entry)| same(entry)) {
            return Err(Errno::EEXIST);
        }

        self.insert(path, Content::Link { target: target.clone(), since: now + WALL_CLOCK_START });
        self.event(now, request, Edge::Up, target, dir);
        Ok(())
    }

    /// Completes a pending store. If an rmdir was waiting only for this store, completes the rmdir too.
    pub(super) fn finish(&mut self, request: u64, errno: Option<Errno>) {
        let Some(at) = self.pending.iter().position(|pending| pending.request == request) else { return };
        let Pending { dir, attribute, value, .. } = self.pending.remove(at);
        if let Some(errno) = errno {
            self.out.push(refused("store", &join(&dir, attribute), Some(&value), errno));
        }

        let rmdir = self.pending_rmdirs.iter().position(|(path, _)| *path == dir);
        let is_busy = self.pending.iter().any(|pending| pending.dir == dir);
        let removed = if is_busy { None } else { rmdir.map(|at| self.pending_rmdirs.remove(at)) };
        if removed.is_some() {
            self.remove(&dir);
        }

        self.reply(request, errno.map_or(Ok(format!("stored {}", value.len())), Err));
        if let Some((_, rmdir)) = removed {
            self.reply(rmdir, Ok("done".to_owned()));
        }
    }

    fn cancel(&mut self, request: u64) {
        if let Some(at) = self.pending_rmdirs.iter().position(|(_, rmdir)| *rmdir == request) {
            let (path, _) = self.pending_rmdirs.remove(at);
            self.out.push(refused("rmdir", &path, None, Errno::EINTR));
            self.reply(request, Err(Errno::EINTR));
        }
        if self.opening.iter().any(|opening| opening.request == request) {
            self.finish(request, Some(Errno::EIO));
        }
    }

    /// Fails the pending writes to `dev`. Called at shutdown and when the local node is unset, because no
    /// region can start after that.
    pub(super) fn stop_regions(&mut self) {
        let serial = |opening: &Opening| Some(self.entries.get(opening.dir.as_ref()?)?.serial);
        let mut waiting: Vec<_> =
            self.opening.iter().filter_map(|opening| Some((serial(opening)?, opening.request))).collect();
        waiting.sort_unstable();
        for (_, request) in waiting {
            self.finish(request, Some(Errno::EIO));
        }
    }

    /// In global mode all regions are pinned as long as any consumer holds one.
    pub(super) fn pin_all(&mut self) {
        if self.users > 0 {
            self.pinned.extend(self.all(&[Kind::DiskRegion]));
        }
    }
}

/// Returns the operation name and the argument that the log shows for a failed call.
fn log_fields(call: &TreeCall) -> Option<(&'static str, Option<&[u8]>)> {
    Some(match call {
        TreeCall::Mkdir => ("mkdir", None),
        TreeCall::Rmdir => ("rmdir", None),
        TreeCall::Unlink => ("unlink", None),
        TreeCall::Symlink(target) => ("symlink", target.as_ref().ok().map(|target| target.as_bytes())),
        TreeCall::Store(value) => ("store", Some(value)),
        TreeCall::Open(..) => ("open", None),
        TreeCall::Chmod(_) => ("change of attributes", None),
        TreeCall::Forbidden(Forbidden::NewFile) => ("create", None),
        TreeCall::Forbidden(Forbidden::SpecialFile) => ("mknod", None),
        TreeCall::Forbidden(Forbidden::HardLink) => ("link", None),
        TreeCall::Forbidden(Forbidden::Rename) => ("rename", None),
        TreeCall::ListRemoved(_) => return None,
    })
}
