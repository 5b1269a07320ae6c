//! The per-handle state of open files and directories.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use crate::read_reply::size_of_text;
use crate::readdir::DirCursor;
use crate::type_conversion::read_slice;

/// The cached text of an open attribute. It is `None` before the first read and after a write.
type Page = Option<Vec<u8>>;

struct OpenFile {
    page: Page,
    /// The offset at which the last read ended.
    end: u64,
}

#[derive(Default)]
struct Table {
    next: u64,
    /// Keyed by inode number and handle, so that a range query finds the handles of an inode.
    files: BTreeMap<(u64, u64), OpenFile>,
    /// The most recently opened file, which is not in `files`. Nearly every file is closed before the next
    /// one is opened, so this usually saves an insertion into the map.
    latest: Option<((u64, u64), OpenFile)>,
    directories: FxHashMap<u64, DirCursor>,
}

impl Table {
    fn file(&mut self, ino: u64, handle: u64) -> Option<&mut OpenFile> {
        match &mut self.latest {
            Some((latest, open)) if *latest == (ino, handle) => Some(open),
            _ => self.files.get_mut(&(ino, handle)),
        }
    }
}

#[derive(Default)]
pub(crate) struct Handles(Mutex<Table>);

impl Handles {
    pub(crate) fn open_file(&self, ino: u64, page: Page) -> u64 {
        let mut table = self.0.lock();
        table.next += 1;
        let handle = table.next;
        if let Some((before, open)) = table.latest.replace(((ino, handle), OpenFile { page, end: 0 })) {
            table.files.insert(before, open);
        }
        handle
    }

    /// Reads up to `size` bytes at `offset` from the cached text. Returns `None` if no text is cached, or if
    /// `sequential_only` is set and the read does not continue where the last read ended.
    pub(crate) fn read(
        &self,
        ino: u64,
        handle: u64,
        offset: u64,
        size: u32,
        sequential_only: bool,
    ) -> Option<Vec<u8>> {
        let mut table = self.0.lock();
        let file = table.file(ino, handle)?;
        let is_sequential = offset > 0 && offset == file.end;
        if sequential_only && !is_sequential {
            return None;
        }

        let part = read_slice(file.page.as_ref()?, offset, size).to_vec();
        file.end = offset + part.len() as u64;
        Some(part)
    }

    /// `end` is the offset at which the read that generated the text ended.
    pub(crate) fn set_page(&self, ino: u64, handle: u64, page: Page, end: u64) {
        if let Some(file) = self.0.lock().file(ino, handle) {
            *file = OpenFile { page, end };
        }
    }

    pub(crate) fn close_file(&self, ino: u64, handle: u64) {
        let mut table = self.0.lock();
        if table.latest.take_if(|(latest, _)| *latest == (ino, handle)).is_none() {
            table.files.remove(&(ino, handle));
        }
    }

    /// Returns the size of the longest text that a handle of this inode has cached.
    pub(crate) fn size(&self, ino: u64) -> Option<u64> {
        let table = self.0.lock();
        let latest = table.latest.iter().filter(|(key, _)| key.0 == ino).map(|(_, file)| file);
        let earlier = table.files.range((ino, 0)..=(ino, u64::MAX)).map(|(_, file)| file);
        latest.chain(earlier).filter_map(|file| file.page.as_deref()).map(size_of_text).max()
    }

    pub(crate) fn open_directory(&self, noatime: bool) -> u64 {
        let mut table = self.0.lock();
        table.next += 1;
        let handle = table.next;
        table.directories.insert(handle, DirCursor::new(noatime));
        handle
    }

    pub(crate) fn read_directory<T>(&self, handle: u64, read: impl FnOnce(&mut DirCursor) -> T) -> T {
        match self.0.lock().directories.get_mut(&handle) {
            Some(cursor) => read(cursor),
            None => read(&mut DirCursor::default()),
        }
    }

    pub(crate) fn close_directory(&self, handle: u64) {
        self.0.lock().directories.remove(&handle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_covers_every_open_text_and_is_never_zero() {
        let handles = Handles::default();
        let long = handles.open_file(1, Some(vec![b'x'; 7]));
        handles.open_file(2, Some(vec![b'x'; 9]));
        let empty = handles.open_file(1, Some(Vec::new()));
        assert_eq!(handles.size(1), Some(7));
        handles.close_file(1, long);
        assert_eq!(handles.size(1), Some(1));
        handles.close_file(1, empty);
        assert_eq!(handles.size(1), None);
    }

    #[test]
    fn each_handle_has_its_own_cached_text() {
        let handles = Handles::default();
        let opened = [1, 1, 2].map(|ino| (ino, handles.open_file(ino, None)));
        for (number, (ino, handle)) in (1..).zip(opened) {
            handles.set_page(ino, handle, Some(vec![number, number]), 1);
        }
        for (number, (ino, handle)) in (1..).zip(opened) {
            assert_eq!(handles.read(ino, handle, 2, 9, true), None);
            assert_eq!(handles.read(ino, handle, 1, 9, true), Some(vec![number]));
            assert_eq!(handles.read(ino, handle, 0, 9, false), Some(vec![number, number]));
        }
        for (ino, handle) in [opened[2], opened[0], opened[1]] {
            handles.close_file(ino, handle);
            assert_eq!(handles.read(ino, handle, 0, 9, false), None);
        }
    }
}
