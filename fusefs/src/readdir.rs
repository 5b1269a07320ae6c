//! Implements readdir with offsets that stay valid while the directory changes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use fuser::FileType;
use uo2cb_core::tree::{Object, Tree};
use uo2cb_core::{ItemId, Refusal};

use crate::{inode, type_conversion};

const AFTER_DOTS: u64 = 2;

/// The read position of a directory handle.
///
/// As in configfs, a position is the number of entries read so far. That number alone does not identify an
/// entry, because entries can be removed between two reads.
///
/// The cursor therefore remembers the objects of the last reply. The next read normally continues after one
/// of these objects, though not always after the last. This also avoids scanning the directory from its
/// start.
#[derive(Default)]
pub(crate) struct DirCursor {
    /// The position at which the last reply started.
    from: u64,
    /// The object that precedes that position.
    before: Option<Object>,
    /// The objects in the last reply.
    returned: Vec<Object>,
    pub(crate) noatime: bool,
}

impl DirCursor {
    pub(crate) fn new(noatime: bool) -> Self {
        Self { noatime, ..Self::default() }
    }

    /// Returns the object that precedes `position`. The outer `None` means that the position was not in the
    /// last reply. The inner `None` means that the position is the start of the listing.
    fn before(&self, position: u64) -> Option<Option<Object>> {
        match usize::try_from(position.checked_sub(self.from)?).ok()? {
            0 => Some(self.before),
            count => Some(Some(*self.returned.get(count - 1)?)),
        }
    }

    /// Calls `add` for each entry of `dir`, starting at `position`. `add` receives the inode number, the next
    /// position, the type and the name. It returns true if the buffer is full, which ends the listing.
    pub(crate) fn fill(
        &mut self,
        tree: &Tree,
        dir: ItemId,
        position: u64,
        mut add: impl FnMut(u64, u64, FileType, &OsStr) -> bool,
    ) -> Result<(), Refusal> {
        let before = match position {
            // Reading from the beginning shows the directory as it is now.
            ..=AFTER_DOTS => None,
            _ => match self.before(position) {
                Some(before) => before,
                // The caller has used seekdir(3) or lseek(2). Find the position by counting the current
                // entries.
                None => {
                    let skipped = usize::try_from(position - AFTER_DOTS - 1).unwrap_or(usize::MAX);
                    let last = tree.entries(dir, None)?.nth(skipped).map(|(last, _)| last);
                    match last {
                        Some(last) => Some(last),
                        None => Some(tree.end_cursor(dir)?),
                    }
                }
            },
        };
        let entries = tree.entries(dir, before)?;

        // The root is its own parent, as in the kernel's listing of a mount.
        let parent = tree.items().parent(dir).unwrap_or(dir);
        for (next_position, (ino, name)) in (1..).zip([(dir, "."), (parent, "..")]) {
            let ino = inode::number(Object::Dir(ino));
            if position < next_position && add(ino, next_position, FileType::Directory, OsStr::new(name)) {
                return Ok(());
            }
        }

        self.from = position.max(AFTER_DOTS);
        self.before = before;
        self.returned.clear();
        for (next_position, (object, name)) in (self.from + 1..).zip(entries) {
            let kind = type_conversion::file_type(object.file_type());
            if add(inode::number(object), next_position, kind, OsStr::from_bytes(name)) {
                break;
            }
            self.returned.push(object);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use uo2cb_core::Now;
    use uo2cb_core::tree::{Attribute, ItemType, NewDirectory, Owner};

    use super::*;

    static PLAIN: ItemType = ItemType {
        name: "plain",
        makes: false,
        links: false,
        attributes: &[Attribute::read_write("first"), Attribute::read_write("last")],
    };

    fn tree(count: usize) -> (Tree, ItemId) {
        let mut tree = Tree::new(Owner::default(), 4096, Now::default());
        let dir = make(&mut tree, ItemId::ROOT, "dir");
        for number in 0..count {
            make(&mut tree, dir, &number.to_string());
        }
        (tree, dir)
    }

    fn make(tree: &mut Tree, dir: ItemId, name: &str) -> ItemId {
        tree.add(dir, name, &NewDirectory::plain(&PLAIN), Now::default()).expect("a directory")
    }

    /// Reads up to `capacity` entries, starting at `position`. Returns each name with the next position. Also
    /// returns how many entries the cursor offered, including any that did not fit.
    fn page(
        (tree, dir): (&Tree, ItemId),
        cursor: &mut DirCursor,
        position: u64,
        capacity: usize,
    ) -> (Vec<(String, u64)>, usize) {
        let mut returned = Vec::new();
        let mut offered = 0;
        let add = |_, next_position, _, name: &OsStr| {
            offered += 1;
            let full = returned.len() == capacity;
            if !full {
                returned.push((name.to_string_lossy().into_owned(), next_position));
            }
            full
        };
        cursor.fill(tree, dir, position, add).expect("a directory");
        (returned, offered)
    }

    #[test]
    fn paged_read_returns_each_entry_once_despite_insertions() {
        const COUNT: usize = 100_000;
        const PAGE_ENTRIES: usize = 100;
        let (mut tree, dir) = tree(COUNT);
        let mut cursor = DirCursor::default();
        let mut position = 0;
        let mut offered = 0;
        let mut names = Vec::new();
        let mut pages = 0;
        loop {
            let (returned, tried) = page((&tree, dir), &mut cursor, position, PAGE_ENTRIES);
            offered += tried;
            let Some((_, next_position)) = returned.last() else { break };
            assert_eq!(*next_position, position + returned.len() as u64);
            position = *next_position;
            names.extend(returned.into_iter().map(|(name, _)| name));
            pages += 1;
            // Add an entry between two reads. The new entry is listed first, and must not shift the entries
            // that are still to be read.
            make(&mut tree, dir, &format!("late{pages}"));
        }
        assert_eq!(offered, COUNT + 4 + pages - 1, "one more for each page that was full");
        let newest_first = (0..COUNT).rev().map(|number| number.to_string());
        let mut expected = vec![".".to_owned(), "..".to_owned()];
        expected.extend(newest_first.chain(["last".into(), "first".into()]));
        assert_eq!(names, expected);
    }
}
