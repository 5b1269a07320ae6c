//! Handles the calls on a shadow. This module makes the checks that the kernel's VFS makes before a file system sees
//! a call, and leaves everything else to the node. As for root, no call is denied because of a file's mode or owner.

use rustix::fs::{FileType, lstat, stat};
use rustix::io::Errno;
use uo2cb_shadow_socket::{Call, Changes, MAX_WRITE_BYTES, Metadata, Target, Time, TreeKind};

use super::action::{Action, Completion, Failure};
use super::cpu::{self, pair};
use super::intercept::Intercepted;
use super::lookup::{Ending, Entry, Found, Place};
use super::syscall_table::{Offset, Operation};

pub(super) struct ShadowCall<'a> {
    pub(super) call: &'a Intercepted<'a>,
    pub(super) real: &'a [u8],
    pub(super) entry: &'a Entry,
    /// Whether the call has a descriptor instead of a path. `real` is then the descriptor's link in /proc.
    pub(super) is_descriptor: bool,
}

impl Entry {
    fn is_dir(&self) -> bool {
        self.file_type == Some(FileType::Directory)
    }

    fn is_root(&self) -> bool {
        matches!(&self.target, Target::Path(_, path) if path.is_empty())
    }

    fn check_exists(&self) -> Result<(), Errno> {
        match self.file_type {
            None => Err(Errno::NOENT),
            Some(_) if self.has_trailing_slash && !self.is_dir() => Err(Errno::NOTDIR),
            Some(_) => Ok(()),
        }
    }

    /// Checks that something other than a directory can be created here.
    fn check_free(&self) -> Result<(), Errno> {
        match self.file_type {
            Some(_) => Err(Errno::EXIST),
            None if self.has_trailing_slash => Err(Errno::NOENT),
            None => Ok(()),
        }
    }

    fn ask(&self, call: Call) -> Action {
        Action::Ask(self.target.clone(), call, Completion::Return)
    }
}

impl ShadowCall<'_> {
    /// Returns `None` if the kernel can answer from the shadow.
    pub(super) fn decide(&self, operation: Operation) -> Result<Option<Action>, Failure> {
        let entry = self.entry;
        let args = self.call.args;
        let call = match operation {
            Operation::Inspect | Operation::Readlink { .. } | Operation::Statfs => {
                entry.check_exists()?;
                return Ok(None);
            }
            Operation::Refused(errno) => {
                entry.check_exists()?;
                return Err(Errno::from_raw_os_error(errno).into());
            }
            Operation::Sync => {
                self.access()?;
                return match (entry.tree, entry.is_dir()) {
                    (TreeKind::Sysfs, false) | (TreeKind::Debugfs, true) => Ok(Some(Action::Return(0))),
                    _ => Err(Errno::INVAL.into()),
                };
            }
            Operation::Open { flags } => return self.open(args[flags] as i32),
            Operation::Creat => return self.open(libc::O_CREAT | libc::O_WRONLY | libc::O_TRUNC),
            Operation::Stat { buffer } => return self.stat(args[buffer], false),
            Operation::Statx => return self.stat(args[4], true),
            Operation::Write { is_vector, offset } => return self.write(is_vector, offset),

            Operation::Mkdir if entry.file_type.is_some() => return Err(Errno::EXIST.into()),
            Operation::Mkdir => Call::Mkdir,
            Operation::Rmdir => rmdir(entry)?,
            Operation::Unlink => unlink(entry)?,
            Operation::UnlinkAt => match args[2] as i32 {
                0 => unlink(entry)?,
                libc::AT_REMOVEDIR => rmdir(entry)?,
                _ => return Err(Errno::INVAL.into()),
            },
            Operation::Symlink => self.symlink()?,
            Operation::Mknod { mode } if args[mode] as u32 & libc::S_IFMT == libc::S_IFLNK => {
                return Err(Errno::INVAL.into());
            }
            Operation::Mknod { mode } => {
                entry.check_free()?;
                Call::Mknod { is_regular: matches!(args[mode] as u32 & libc::S_IFMT, 0 | libc::S_IFREG) }
            }

            Operation::Chmod { .. } if entry.file_type == Some(FileType::Symlink) => {
                return Err(Errno::OPNOTSUPP.into());
            }
            Operation::Chmod { mode } => {
                self.set_attr(Changes { mode: Some(args[mode] as u16), ..Changes::default() })?
            }
            Operation::Chown { uid } => {
                let id = |index: usize| Some(args[index] as u32).filter(|id| *id != u32::MAX);
                self.set_attr(Changes { uid: id(uid), gid: id(uid + 1), ..Changes::default() })?
            }
            Operation::Truncate => {
                if (args[1] as i64) < 0 || self.is_descriptor && self.access()? & libc::S_IWUSR == 0 {
                    return Err(Errno::INVAL.into());
                }
                self.set_attr(Changes { size: Some(args[1]), ..Changes::default() })?
            }
            Operation::Utimens => match self.times()? {
                [None, None] => return Ok(Some(Action::Return(0))),
                [atime, mtime] => self.set_attr(Changes { atime, mtime, ..Changes::default() })?,
            },
        };
        Ok(Some(entry.ask(call)))
    }

    /// The access mode of the descriptor, as `S_IRUSR` and `S_IWUSR`. Fails for an `O_PATH` descriptor.
    fn access(&self) -> Result<u32, Errno> {
        match lstat(self.real)?.st_mode & (libc::S_IRUSR | libc::S_IWUSR) {
            0 => Err(Errno::BADF),
            access => Ok(access),
        }
    }

    fn open(&self, mut flags: i32) -> Result<Option<Action>, Failure> {
        let entry = self.entry;
        if flags & libc::O_PATH != 0 {
            flags &= libc::O_PATH | libc::O_CLOEXEC | libc::O_DIRECTORY | libc::O_NOFOLLOW;
        }
        let has = |flag| flags & flag == flag;

        if has(libc::O_CREAT) {
            if has(libc::O_DIRECTORY) {
                return Err(Errno::INVAL.into());
            }
            if entry.has_trailing_slash && entry.ending == Ending::Name {
                return Err(Errno::ISDIR.into());
            }
            match entry.file_type {
                None => return Ok(Some(entry.ask(Call::Mknod { is_regular: true }))),
                Some(_) if has(libc::O_EXCL) => return Err(Errno::EXIST.into()),
                Some(FileType::Directory) => return Err(Errno::ISDIR.into()),
                Some(FileType::Symlink) => return Err(Errno::LOOP.into()),
                Some(_) => {}
            }
        }

        entry.check_exists()?;
        match entry.file_type {
            Some(FileType::RegularFile) if has(libc::O_DIRECTORY) => Err(Errno::NOTDIR.into()),
            Some(FileType::RegularFile) => {
                Ok(Some(Action::Ask(entry.target.clone(), Call::Open { flags }, Completion::Open { flags })))
            }
            _ if has(libc::O_TMPFILE) => Err(Errno::OPNOTSUPP.into()),
            _ => Ok(None),
        }
    }

    fn stat(&self, buffer: u64, is_statx: bool) -> Result<Option<Action>, Failure> {
        let entry = self.entry;
        // The node also gets the lookups of missing names, because its trace shows them.
        if entry.file_type.is_some() {
            entry.check_exists()?;
        }
        let text_bytes = match entry.target {
            Target::Attribute(_) => Some(stat(self.real)?.st_size.unsigned_abs()),
            Target::Path(..) => None,
        };
        let completion = Completion::Stat { buffer, is_statx, text_bytes };
        Ok(Some(Action::Ask(entry.target.clone(), Call::Stat, completion)))
    }

    fn write(&self, is_vector: bool, start: Offset) -> Result<Option<Action>, Failure> {
        let [_, address, count, offset, ..] = self.call.args;
        let has_offset = match start {
            Offset::Current => false,
            Offset::Given => true,
            Offset::GivenOrCurrent => offset != u64::MAX,
        };
        if has_offset && (offset as i64) < 0 {
            return Err(Errno::INVAL.into());
        }
        let access = self.access()?;
        if access & libc::S_IWUSR == 0 {
            return Err(Errno::BADF.into());
        }
        if is_vector && count > libc::UIO_MAXIOV as u64 {
            return Err(Errno::INVAL.into());
        }

        let tracee = self.call.lookup.tracee;
        let segments =
            if is_vector { tracee.read_words(address, 2 * count as usize)? } else { vec![address, count] };
        let mut data = Vec::new();
        for segment in segments.chunks_exact(2) {
            data.extend(tracee.read(segment[0], (segment[1] as usize).min(MAX_WRITE_BYTES - data.len()))?);
        }
        if has_offset && (offset as i64).checked_add(data.len() as i64).is_none() {
            return Err(Errno::INVAL.into());
        }
        if data.is_empty() {
            return Ok(Some(Action::Return(0)));
        }

        // Moving the offset costs another stop, and only reads depend on it.
        let is_readable = access & libc::S_IRUSR != 0;
        let completion =
            if is_readable && !has_offset { Completion::AdvanceOffset } else { Completion::Return };
        Ok(Some(Action::Ask(self.entry.target.clone(), Call::Write(data), completion)))
    }

    fn symlink(&self) -> Result<Call, Failure> {
        if self.call.lookup.tracee.read_path(self.call.args[0])?.is_empty() {
            return Err(Errno::NOENT.into());
        }
        self.entry.check_free()?;

        let target = match self.call.symlink_target() {
            Ok(Found { place: Place::Shadow(Entry { target: Target::Path(tree, path), .. }), .. })
                if tree == self.entry.tree =>
            {
                return Ok(Call::Symlink(Ok(path)));
            }
            Ok(target) => stat(&target.real[..]),
            Err(Failure::Errno(errno)) => Err(errno),
            Err(unreadable) => return Err(unreadable),
        };
        Ok(Call::Symlink(Err(match target {
            Ok(found) if FileType::from_raw_mode(found.st_mode) != FileType::Directory => libc::ENOTDIR,
            // The target is a removed directory.
            Ok(found) if found.st_nlink == 0 => libc::ENOENT,
            Ok(_) => libc::EXDEV,
            Err(errno) => errno.raw_os_error(),
        })))
    }

    fn set_attr(&self, changes: Changes) -> Result<Call, Errno> {
        self.entry.check_exists()?;
        if self.is_descriptor {
            self.access()?;
        }
        Ok(Call::SetAttr(changes))
    }

    /// The access and modification times of utimensat(2).
    fn times(&self) -> Result<[Option<Time>; 2], Failure> {
        let mut times = [Some((0, libc::UTIME_NOW)); 2];
        if self.call.args[2] == 0 {
            return Ok(times);
        }

        let words = self.call.lookup.tracee.read_words(self.call.args[2], 4)?;
        for (time, given) in times.iter_mut().zip(words.chunks_exact(2)) {
            match given[1] as i64 {
                libc::UTIME_NOW => {}
                libc::UTIME_OMIT => *time = None,
                nanos @ 0..1_000_000_000 => *time = Some((given[0] as i64, nanos)),
                _ => return Err(Errno::INVAL.into()),
            }
        }
        Ok(times)
    }
}

fn rmdir(entry: &Entry) -> Result<Call, Errno> {
    match (entry.ending, entry.file_type) {
        (Ending::Dot, _) => Err(Errno::INVAL),
        (Ending::DotDot, _) => Err(Errno::NOTEMPTY),
        _ if entry.is_root() => Err(Errno::BUSY),
        (_, None) => Err(Errno::NOENT),
        (_, Some(FileType::Directory)) => Ok(Call::Rmdir),
        (_, Some(_)) => Err(Errno::NOTDIR),
    }
}

fn unlink(entry: &Entry) -> Result<Call, Errno> {
    entry.check_exists()?;
    if entry.is_dir() { Err(Errno::ISDIR) } else { Ok(Call::Unlink) }
}

/// Returns `None` if neither file is in the shadow.
pub(super) fn link(source: &Found, destination: &Found) -> Result<Option<Action>, Errno> {
    if let Place::Shadow(source) = &source.place {
        source.check_exists()?;
    }
    if let Place::Shadow(destination) = &destination.place {
        destination.check_free()?;
    }
    Ok(in_one_tree(source, destination)?.map(|(_, destination)| destination.ask(Call::Link)))
}

/// Returns `None` if neither file is in the shadow.
pub(super) fn rename(source: &Found, destination: &Found, flags: u32) -> Result<Option<Action>, Errno> {
    let Some((from, to)) = in_one_tree(source, destination)? else { return Ok(None) };
    if [from, to].iter().any(|entry| entry.is_root() && entry.ending == Ending::Name) {
        return Err(Errno::XDEV);
    }
    if from.ending != Ending::Name || to.ending != Ending::Name {
        return Err(Errno::BUSY);
    }
    from.check_exists()?;

    let is_below = |inner: &Found, outer: &Found| inner.real.starts_with(&[&outer.real[..], b"/"].concat());
    let is_exchange = flags & libc::RENAME_EXCHANGE != 0;
    match to.file_type {
        Some(_) if flags & libc::RENAME_NOREPLACE != 0 => Err(Errno::EXIST),
        None if is_exchange => Err(Errno::NOENT),
        _ if to.has_trailing_slash && !from.is_dir() => Err(Errno::NOTDIR),
        _ if is_below(destination, source) => Err(Errno::INVAL),
        _ if is_below(source, destination) => Err(if is_exchange { Errno::INVAL } else { Errno::NOTEMPTY }),
        _ if source.real == destination.real => Ok(Some(Action::Return(0))),
        Some(_) if !is_exchange && from.is_dir() && !to.is_dir() => Err(Errno::NOTDIR),
        Some(_) if !is_exchange && !from.is_dir() && to.is_dir() => Err(Errno::ISDIR),
        _ => Ok(Some(from.ask(Call::Rename))),
    }
}

fn in_one_tree<'a>(one: &'a Found, other: &'a Found) -> Result<Option<(&'a Entry, &'a Entry)>, Errno> {
    match (&one.place, &other.place) {
        (Place::Shadow(one), Place::Shadow(other)) if one.tree == other.tree => Ok(Some((one, other))),
        (Place::Shadow(_), _) | (_, Place::Shadow(_)) => Err(Errno::XDEV),
        _ => Ok(None),
    }
}

/// Returns the bytes of a `struct stat` or a `struct statx`.
pub(super) fn encode(metadata: &Metadata, is_statx: bool) -> Vec<u8> {
    const BLOCK_BYTES: u64 = 4096;
    let Metadata { device: (major, minor), inode, mode, links, uid, gid, size, atime, mtime, ctime } =
        *metadata;
    let times =
        |times: &[Time]| times.iter().flat_map(|time| [time.0 as u64, time.1 as u64]).collect::<Vec<_>>();

    let mut words = Vec::new();
    if is_statx {
        words.extend([
            pair(libc::STATX_BASIC_STATS, BLOCK_BYTES as u32),
            0,
            pair(links, uid),
            pair(gid, mode),
        ]);
        words.extend([inode, size, 0, 0]);
        words.extend(times(&[atime, (0, 0), ctime, mtime]));
        words.extend([0, pair(major, minor)]);
        words.resize(size_of::<libc::statx>() / 8, 0);
    } else {
        words.extend([rustix::fs::makedev(major, minor), inode]);
        words.extend(cpu::stat_words(metadata));
        words.extend([size, BLOCK_BYTES, 0]);
        words.extend(times(&[atime, mtime, ctime]));
        words.resize(size_of::<libc::stat>() / 8, 0);
    }
    words.into_iter().flat_map(u64::to_ne_bytes).collect()
}
