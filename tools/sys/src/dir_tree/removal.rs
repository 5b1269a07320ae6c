//! The walk that removes a tree. It uses no recursion and a constant number of descriptors, so depth is no limit.

use std::ffi::{OsStr, OsString};
use std::io;

use rustix::fs::AtFlags;

use super::path_fd::{Identity, PathFd};

/// A directory that the walk has left for one of its subdirectories.
struct Ancestor {
    identity: Identity,
    subdirectory: OsString,
    remaining: Vec<OsString>,
}

/// Removes `names` from `top`, with everything below them. Continues after an error, and returns the first one.
pub(super) fn remove_entries(top: &PathFd, names: Vec<OsString>) -> io::Result<()> {
    let mut ancestors = Vec::new();
    // `None` stands for `top`.
    let mut current = None;
    let mut remaining = names;
    let mut result = Ok(());

    loop {
        let dir = current.as_ref().unwrap_or(top);
        if let Some(name) = remaining.pop() {
            match unlink_or_enter(dir, &name) {
                Ok(Some((subdirectory, names))) => {
                    ancestors.push(Ancestor { identity: dir.identity, subdirectory: name, remaining });
                    current = Some(subdirectory);
                    remaining = names;
                }
                Ok(None) => {}
                // Another process has removed the entry.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => result = result.and(Err(error)),
            }
            continue;
        }

        let Some(ancestor) = ancestors.pop() else { return result };
        current = if ancestors.is_empty() { None } else { Some(dir.leave(ancestor.identity)?) };
        let parent = current.as_ref().unwrap_or(top);
        result = result.and(parent.unlink(&ancestor.subdirectory, AtFlags::REMOVEDIR));
        remaining = ancestor.remaining;
    }
}

/// Removes `name` unless it is a directory. Returns a directory together with its entries.
fn unlink_or_enter(dir: &PathFd, name: &OsStr) -> io::Result<Option<(PathFd, Vec<OsString>)>> {
    match dir.unlink(name, AtFlags::empty()) {
        Err(error) if error.kind() == io::ErrorKind::IsADirectory => {}
        other => return other.map(|()| None),
    }

    let subdirectory = dir.enter(name)?;
    subdirectory.make_writable();
    let names = subdirectory.names()?;
    Ok(Some((subdirectory, names)))
}
