//! Adds the [`Config::listed`](crate::Config::listed) entries to the host's directories. ocfs2-tools and libblkid find
//! a disk by listing /dev and /sys/block.
//!
//! The entries follow the result of a directory's first getdents64(2), so the tracer needs no state.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::action::{Action, Correction, Failure, Rewrite};
use super::intercept::Intercepted;
use super::tracee::{OpenFileInfo, Tracee};

/// The offset of `d_off` in `struct linux_dirent64`, and of `d_name`.
const POSITION_OFFSET: usize = 8;
const NAME_OFFSET: usize = 19;
/// The room that remains for the kernel, which is enough for an entry with the longest name.
const MIN_KERNEL_BYTES: u64 = 280;

/// Handles getdents64(2).
pub(super) fn read_directory(call: &Intercepted<'_>) -> Action {
    let [fd, buffer, size, ..] = call.args;
    let link = call.lookup.tracee.link(fd as i32);
    let Ok(dir) = fs::read_link(OsStr::from_bytes(&link)) else { return Action::Continue };

    let listed = call.config.listed.iter().filter(|path| path.parent() == Some(&dir));
    let entries: Vec<_> = listed.filter_map(|path| encode(call, path)).collect();
    let room = (size as u32 as u64).saturating_sub(entries.iter().map(|entry| entry.len() as u64).sum());
    if entries.is_empty()
        || room < MIN_KERNEL_BYTES
        || OpenFileInfo::of(&link).is_none_or(|file| file.position != 0)
    {
        return Action::Continue;
    }

    let on_success = Some(Correction::AddedEntries { link, buffer, entries });
    Action::Rewrite(Rewrite { values: vec![(2, room)], on_success, ..Rewrite::default() })
}

/// Returns `None` if the host lists that name too, or if the entry has been removed.
fn encode(call: &Intercepted<'_>, path: &Path) -> Option<Vec<u8>> {
    if path.symlink_metadata().is_ok() {
        return None;
    }

    let visible = path.as_os_str().as_bytes();
    let found = fs::symlink_metadata(OsStr::from_bytes(&call.lookup.map.to_real(visible)?)).ok()?;
    let kind = if call.lookup.map.disk_at(visible).is_some() { libc::DT_BLK } else { libc::DT_UNKNOWN };
    let name = path.file_name()?.as_bytes();
    let length = (NAME_OFFSET + name.len() + 1).next_multiple_of(8);

    let mut entry =
        [&found.ino().to_ne_bytes()[..], &[0; 8], &(length as u16).to_ne_bytes(), &[kind], name].concat();
    entry.resize(length, 0);
    Some(entry)
}

/// Writes the entries to `address`, and returns their size. `link` is the descriptor's link in /proc.
pub(super) fn append(
    tracee: Tracee,
    link: &[u8],
    address: u64,
    mut entries: Vec<Vec<u8>>,
) -> Result<usize, Failure> {
    // After seekdir(3), the listing continues with the kernel's next entry.
    let position = OpenFileInfo::of(link).map_or(0, |file| file.position);
    for entry in &mut entries {
        entry[POSITION_OFFSET..][..8].copy_from_slice(&position.to_ne_bytes());
    }

    let bytes = entries.concat();
    tracee.write(address, &bytes)?;
    Ok(bytes.len())
}
