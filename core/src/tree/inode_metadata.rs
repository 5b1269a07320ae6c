//! Inode metadata, as reported by stat(2) and changed by chmod, chown and utimes.

use crate::ids::ItemId;
use crate::time::Timestamp;

/// An object that has an inode.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Object {
    /// A directory.
    Dir(ItemId),
    /// An attribute, identified by its directory and its index in that directory's `ItemType::attributes`.
    Attribute(ItemId, u8),
    /// A symbolic link.
    Link(ItemId),
}

/// Kind of inode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FileType {
    /// Directory.
    Directory,
    /// Regular file: an attribute.
    File,
    /// Symbolic link.
    Symlink,
}

impl Object {
    /// The object's file type.
    pub fn file_type(self) -> FileType {
        match self {
            Self::Dir(_) => FileType::Directory,
            Self::Attribute(..) => FileType::File,
            Self::Link(_) => FileType::Symlink,
        }
    }
}

/// Owner and group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Owner {
    /// User.
    pub uid: u32,
    /// Group.
    pub gid: u32,
}

/// The data of an inode that can change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Meta {
    /// Permission bits with set-id and sticky bits.
    pub mode: u16,
    /// Owner and group.
    pub owner: Owner,
    /// Last access.
    pub atime: Timestamp,
    /// Last change of contents.
    pub mtime: Timestamp,
    /// Last change of the inode.
    pub ctime: Timestamp,
}

impl Meta {
    pub(crate) fn new(mode: u16, owner: Owner, now: Timestamp) -> Self {
        Self { mode, owner, atime: now, mtime: now, ctime: now }
    }

    /// Whether an access at `now` updates atime (`relatime_need_update`). atime is updated if it is not newer
    /// than mtime or ctime, or if it is at least a day old.
    pub fn is_access_due(&self, now: Timestamp) -> bool {
        const DAY: i64 = 24 * 60 * 60;
        self.atime <= self.mtime.max(self.ctime) || now.secs.saturating_sub(self.atime.secs) >= DAY
    }

    pub(crate) fn touch(&mut self, now: Timestamp) {
        self.mtime = now;
        self.ctime = now;
    }
}

/// Everything stat(2) shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Attr {
    /// The object.
    pub object: Object,
    /// Mode, owner, times.
    pub meta: Meta,
    /// The link count: 2 plus the number of subdirectories for a directory, otherwise 1.
    pub nlink: u32,
    /// The size given to [`Tree::new`](super::Tree::new) for an attribute, 0 otherwise.
    pub size: u64,
    /// Whether a write to the object may take a long time. See [`Attribute::is_blocking`](super::Attribute::is_blocking).
    pub is_blocking: bool,
}

/// A new time stamp.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SetTime {
    /// The time of the call.
    Now,
    /// The given time.
    To(Timestamp),
}

impl SetTime {
    fn resolve(self, now: Timestamp) -> Timestamp {
        match self {
            Self::Now => now,
            Self::To(stamp) => stamp,
        }
    }
}

/// The changes that chmod, chown, utimes or truncate make to an inode. FUSE uses one request for all four.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SetAttr {
    /// New permission bits.
    pub mode: Option<u16>,
    /// New owner.
    pub uid: Option<u32>,
    /// New group.
    pub gid: Option<u32>,
    /// New time of access.
    pub atime: Option<SetTime>,
    /// New modification time.
    pub mtime: Option<SetTime>,
    /// New file size. On an attribute it is accepted and updates only the timestamps.
    pub size: Option<u64>,
}

impl SetAttr {
    /// Changes an inode's data at time `now`.
    pub fn apply(&self, meta: &mut Meta, now: Timestamp) {
        if self.size.is_some() {
            meta.mtime = now;
        }
        if let Some(mode) = self.mode {
            meta.mode = mode & 0o7777;
        }
        if let Some(uid) = self.uid {
            meta.owner.uid = uid;
        }
        if let Some(gid) = self.gid {
            meta.owner.gid = gid;
        }
        if let Some(atime) = self.atime {
            meta.atime = atime.resolve(now);
        }
        if let Some(mtime) = self.mtime {
            meta.mtime = mtime.resolve(now);
        }
        meta.ctime = now;
    }
}
