//! Parses the flag names that operation lists use for system calls.

use rustix::fs::{Access, FileType, FlockOperation, OFlags, RenameFlags};

use super::Failure;

/// Parses comma-separated open(2) flags, such as `rw,trunc`.
pub(super) fn open(names: &str) -> Result<OFlags, Failure> {
    let mut flags = OFlags::CLOEXEC;
    for name in names.split(',') {
        flags |= match name {
            "r" => OFlags::RDONLY,
            "w" => OFlags::WRONLY,
            "rw" => OFlags::RDWR,
            // This access mode sets both `O_WRONLY` and `O_RDWR`. Linux then requires read and write
            // permission, but the descriptor can neither read nor write.
            "acc3" => OFlags::from_bits_retain(3),
            "creat" => OFlags::CREATE,
            "excl" => OFlags::EXCL,
            "trunc" => OFlags::TRUNC,
            "append" => OFlags::APPEND,
            "sync" => OFlags::SYNC,
            "nonblock" => OFlags::NONBLOCK,
            "direct" => OFlags::DIRECT,
            "directory" => OFlags::DIRECTORY,
            "nofollow" => OFlags::NOFOLLOW,
            "noatime" => OFlags::NOATIME,
            "path" => OFlags::PATH,
            "tmpfile" => OFlags::TMPFILE,
            _ => return Err(Failure::Invalid),
        };
    }
    Ok(flags)
}

/// Each file type, with its name in `mknod` operations and its letter in directory listings.
const KINDS: [(FileType, &str, char); 7] = [
    (FileType::RegularFile, "reg", 'r'),
    (FileType::Directory, "dir", 'd'),
    (FileType::Symlink, "lnk", 'l'),
    (FileType::Fifo, "fifo", 'p'),
    (FileType::Socket, "sock", 's'),
    (FileType::CharacterDevice, "chr", 'c'),
    (FileType::BlockDevice, "blk", 'b'),
];

pub(super) fn file_type(name: &str) -> Result<FileType, Failure> {
    KINDS.iter().find(|kind| kind.1 == name).map(|kind| kind.0).ok_or(Failure::Invalid)
}

pub(super) fn letter(file_type: FileType) -> char {
    KINDS.iter().find(|kind| kind.0 == file_type).map_or('?', |kind| kind.2)
}

pub(super) fn rename(names: Option<&str>) -> Result<RenameFlags, Failure> {
    let mut flags = RenameFlags::empty();
    for name in names.into_iter().flat_map(|names| names.split(',')) {
        flags |= match name {
            "noreplace" => RenameFlags::NOREPLACE,
            "exchange" => RenameFlags::EXCHANGE,
            "whiteout" => RenameFlags::WHITEOUT,
            _ => return Err(Failure::Invalid),
        };
    }
    Ok(flags)
}

/// Parses an access(2) mode, which is any combination of `rwx`, or `f` to test for existence.
pub(super) fn access(letters: &str) -> Result<Access, Failure> {
    let mut rights = Access::empty();
    for letter in letters.chars() {
        rights |= match letter {
            'f' => Access::EXISTS,
            'r' => Access::READ_OK,
            'w' => Access::WRITE_OK,
            'x' => Access::EXEC_OK,
            _ => return Err(Failure::Invalid),
        };
    }
    Ok(rights)
}

pub(super) fn lock(name: &str) -> Result<FlockOperation, Failure> {
    Ok(match name {
        "shared" => FlockOperation::NonBlockingLockShared,
        "exclusive" => FlockOperation::NonBlockingLockExclusive,
        "unlock" => FlockOperation::NonBlockingUnlock,
        _ => return Err(Failure::Invalid),
    })
}
