//! The file system operations on a tree, and their results.

use alloc::vec::Vec;

use super::entry_store::Items;
use super::inode_metadata::{Attr, Object, SetAttr};
use crate::error::Refusal;
use crate::ids::ItemId;

/// A file system operation. Directories are identified by id, and names are bytes.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "most fields say by their names what they are")]
pub enum Op<'a> {
    /// stat. Answer: [`Answer::Attr`].
    Stat(Object),
    /// Looks up a name in a directory. Answer: [`Answer::Attr`].
    Lookup { dir: ItemId, name: &'a [u8] },
    /// All entries of a directory, in the order of [`Tree::entries`](super::Tree::entries). Answer: [`Answer::Entries`].
    List(ItemId),
    /// Checks whether an attribute may be opened with the given access mode. Answer: [`Answer::Done`].
    Open { item: ItemId, attribute: u8, read: bool, write: bool },
    /// The text of an attribute. Answer: [`Answer::Text`].
    Show { item: ItemId, attribute: u8 },
    /// One write(2) to an attribute. Answer: [`Answer::Stored`], which may be deferred.
    Store {
        item: ItemId,
        attribute: u8,
        /// The written data. Only the first 4095 bytes are accepted. The writing process must pass the rest
        /// in another write(2).
        data: &'a [u8],
    },
    /// Creates a directory. Answer: [`Answer::Attr`] of the new directory.
    Mkdir { dir: ItemId, name: &'a [u8] },
    /// Removes a directory. Answer: [`Answer::Done`], which may be deferred.
    Rmdir { dir: ItemId, name: &'a [u8] },
    /// Creates a symlink. Answer: [`Answer::Attr`] of the new link.
    Symlink {
        dir: ItemId,
        name: &'a [u8],
        /// The link's target, as resolved by the driver from the caller's path.
        target: Result<Object, TargetError<'a>>,
    },
    /// Removes a symlink. Answer: [`Answer::Done`].
    Unlink { dir: ItemId, name: &'a [u8] },
    /// Reads the target path of a link. Answer: [`Answer::Text`].
    Readlink(ItemId),
    /// Changes an inode, as chmod, chown, utimes and truncate do. Answer: [`Answer::Attr`].
    SetAttr(Object, SetAttr),
    /// Updates atime after a directory was listed or a link was read, if the update is
    /// [due](super::Meta::is_access_due). Answer: [`Answer::Done`].
    Accessed(Object),
    /// fsync(2) of a file or directory that does not support it. Always fails.
    Sync(Object),
    /// A call that configfs never allows.
    Forbidden {
        dir: ItemId,
        /// The name to create, or for a rename the old name.
        name: &'a [u8],
        call: Forbidden,
    },
}

/// The error of resolving a symlink's target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TargetError<'a> {
    /// The error to return to the caller.
    pub refusal: Refusal,
    /// Context for the log: the path, the directory from which it was resolved, and where resolution failed.
    pub detail: Option<&'a str>,
}

impl From<Refusal> for TargetError<'_> {
    fn from(refusal: Refusal) -> Self {
        Self { refusal, detail: None }
    }
}

/// An operation as it appears in the log. The parts are the operation's name, the item's path from the root,
/// and the written data or symlink target, if there is one.
pub type Description = (&'static str, Vec<u8>, Option<Vec<u8>>);

impl Op<'_> {
    /// Whether the operation is a read-only lookup. Failures of such operations are not logged.
    pub fn is_lookup(&self) -> bool {
        matches!(self, Op::Stat(_) | Op::Lookup { .. } | Op::List(_) | Op::Readlink(_) | Op::Accessed(_))
    }

    /// Describes the operation for the log. Returns `None` for internal operations that no process requested.
    pub fn describe(&self, items: &Items) -> Option<Description> {
        let entry = |dir: ItemId, name: &[u8]| {
            let mut path = items.object_path(Object::Dir(dir));
            if !path.is_empty() {
                path.push(b'/');
            }
            path.extend_from_slice(name);
            path
        };
        let attribute = |item, number| items.object_path(Object::Attribute(item, number));

        Some(match *self {
            Op::Accessed(_) => return None,
            Op::Stat(object) => ("stat", items.object_path(object), None),
            Op::Lookup { dir, name } => ("lookup", entry(dir, name), None),
            Op::List(dir) => ("list", items.object_path(Object::Dir(dir)), None),
            Op::Readlink(link) => ("readlink", items.object_path(Object::Link(link)), None),
            Op::Open { item, attribute: number, .. } => ("open", attribute(item, number), None),
            Op::Show { item, attribute: number } => ("read", attribute(item, number), None),
            Op::Store { item, attribute: number, data } => {
                ("store", attribute(item, number), Some(data.to_vec()))
            }
            Op::Mkdir { dir, name } => ("mkdir", entry(dir, name), None),
            Op::Rmdir { dir, name } => ("rmdir", entry(dir, name), None),
            Op::Unlink { dir, name } => ("unlink", entry(dir, name), None),
            Op::Symlink { dir, name, target } => {
                ("symlink", entry(dir, name), target.ok().map(|target| items.object_path(target)))
            }
            Op::SetAttr(object, _) => ("change of attributes", items.object_path(object), None),
            Op::Sync(object) => ("fsync", items.object_path(object), None),
            Op::Forbidden { dir, name, call } => (call.name(), entry(dir, name), None),
        })
    }
}

/// Operations that fail in every directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Forbidden {
    /// A new regular file: open(O_CREAT), mknod.
    NewFile,
    /// mknod of a device, pipe or socket.
    SpecialFile,
    /// link(2).
    HardLink,
    /// rename(2).
    Rename,
}

impl Forbidden {
    fn name(self) -> &'static str {
        match self {
            Self::NewFile => "create",
            Self::SpecialFile => "mknod",
            Self::HardLink => "link",
            Self::Rename => "rename",
        }
    }

    pub(super) fn refusal(self) -> Refusal {
        match self {
            Self::NewFile => Refusal::NoNewFiles,
            Self::SpecialFile => Refusal::NoSpecialFiles,
            Self::HardLink => Refusal::NoHardLinks,
            Self::Rename => Refusal::NoRename,
        }
    }
}

/// The result of a successful operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Success.
    Done,
    /// The metadata that stat(2) reports.
    Attr(Attr),
    /// A listing.
    Entries(Vec<DirEntry>),
    /// The contents of an attribute, or the target path of a link.
    Text(Vec<u8>),
    /// The number of bytes accepted.
    Stored(usize),
}

/// The immediate or deferred result of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The operation is complete.
    Ready(Result<Answer, Refusal>),
    /// A write to an attribute of this item is pending until `Tree::complete_store` is called.
    Storing(ItemId),
    /// The removal of this item is deferred until `Tree::finish_removal` or `Tree::cancel_removal` is called.
    Removing(ItemId),
}

/// An entry of a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    /// The object that the entry refers to.
    pub object: Object,
    /// The entry's name.
    pub name: Vec<u8>,
}
