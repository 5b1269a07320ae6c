//! A copy-on-write FUSE overlay for kernel settings directories such as /proc/sys. A value written to a file
//! can be read back from the overlay, but does not reach the kernel.

mod partition_names;
mod value_format;

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use fuser::{
    Config, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner,
    OpenFlags, Owner, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen,
    ReplyWrite, Request, SecurityContext, Session, SessionACL, SetAttr, WriteFlags,
};
use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, Dir, Mode, OFlags, openat, readlinkat, statat};
use rustix::thread::{UnshareFlags, unshare_unsafe};
use uo2cb_fusefs::{MountSpec, NOMINAL_SIZE, ReadReply, attach_for_all_users, default_attr, read_slice};
use uo2cb_sys::error::name_task_limit;
use uo2cb_sys::statx;

use self::value_format::value_after_write;
use crate::disks::listings::SysfsEntries;

const TTL: Duration = Duration::from_secs(1);
/// The overlay uses several threads, so that a slow read of one kernel file does not delay other requests.
const FUSE_THREADS: usize = 3;
/// No settings file accepts more than a page.
const MAX_VALUE_LEN: usize = 4096;

const MOUNT_SPEC: MountSpec = MountSpec { source: "none", subtype: "apart", noexec: false };

/// The differences between the overlay and the underlying kernel directory. Paths are relative to that
/// directory.
#[derive(Debug, Default)]
pub(crate) struct SysctlOverlay {
    /// File contents that override the kernel's. A file that the kernel lacks is added.
    pub texts: Mutex<BTreeMap<PathBuf, Vec<u8>>>,
    /// A directory in which written values are stored. If `None`,
    /// the values are kept in memory and lost when this process exits.
    pub kept: Option<PathBuf>,
    /// Added symlinks and their targets.
    pub links: BTreeMap<PathBuf, PathBuf>,
    /// Files and directories for which writes are passed through to the kernel. Their settings affect only
    /// the namespaces of this process.
    pub own: Vec<PathBuf>,
    /// Returns the current entries of the disks. The kernel's path of a renamed entry is hidden, and a renamed disk's
    /// partitions are renamed to match.
    pub find_disks: Option<fn() -> SysfsEntries>,
    /// Directories that are added, even if they are empty.
    pub directories: Vec<PathBuf>,
    /// Pairs of an entry and an absolute path. The entry is hidden while that path exists.
    pub hidden_if: Vec<(PathBuf, PathBuf)>,
    /// Selects the entries that directory listings omit. They can still be looked up.
    pub is_unlisted: Option<fn(&Path) -> bool>,
}

/// The directory next to [`SysctlOverlay::kept`] that has the former value of each setting that was written.
pub(crate) fn originals_dir(kept: &Path) -> PathBuf {
    kept.with_extension("original")
}

impl SysctlOverlay {
    fn is_hidden(&self, path: &Path) -> bool {
        self.hidden_if.iter().any(|(entry, condition)| path.starts_with(entry) && condition.exists())
    }
}

/// Mounts the overlay on the kernel directory `path`, accessible to all users. It is served until this
/// process exits.
///
/// # Errors
/// The errors of mount(2). The caller needs the privilege to mount.
pub(crate) fn mount(path: &Path, overlay: SysctlOverlay) -> io::Result<()> {
    mount_with_generator(path, overlay, |_| None)
}

/// Returns the current contents of a file in the overlay, or `None` if the file is not a generated one.
pub(crate) type Generator = fn(&Path) -> Option<Vec<u8>>;

/// Like [`mount`], but `generate` can override the contents of a file each time the file is opened.
///
/// # Errors
/// The same as for [`mount`].
pub(crate) fn mount_with_generator(
    path: &Path,
    overlay: SysctlOverlay,
    generate: Generator,
) -> io::Result<()> {
    let path = path.to_owned();
    let (sender, mounted) = mpsc::sync_channel(1);
    let serve = move || match start_session(&path, overlay, generate) {
        Ok(session) => {
            let _ = sender.send(Ok(()));
            let _ = session.run();
        }
        Err(error) => {
            let _ = sender.send(Err(error));
        }
    };
    thread::Builder::new().name("sysctl-overlay".into()).spawn(serve).map_err(name_task_limit)?;
    mounted.recv().unwrap_or_else(|_| Err(io::ErrorKind::BrokenPipe.into()))
}

/// Mounts the overlay. Call this on the thread that will serve the overlay.
///
/// That thread gets a private descriptor table, so the FUSE connection closes when the thread exits. This
/// matters if the process is killed while another of its threads waits for a reply from the overlay. Closing
/// the connection releases the waiting thread.
fn start_session(
    path: &Path,
    overlay: SysctlOverlay,
    generate: Generator,
) -> io::Result<Session<OverlayFilesystem>> {
    // SAFETY: this thread has not used any descriptor yet, and it closes only its private copies of the other
    // threads' descriptors.
    unsafe {
        unshare_unsafe(UnshareFlags::FILES)?;
        uo2cb_sys::close_range::close_from(3);
    }
    let directory = statx::open(CWD, path, OFlags::DIRECTORY)?;
    let fuse = attach_for_all_users(directory.as_fd(), MOUNT_SPEC)?;
    let inodes = Mutex::default();
    let open = Mutex::default();
    let next_id = AtomicU64::new(2);
    let filesystem =
        OverlayFilesystem { directory, overlay, generate, disks: Mutex::default(), inodes, open, next_id };
    let mut config = Config::default();
    config.n_threads = Some(FUSE_THREADS);
    Session::from_fd(filesystem, fuse, SessionACL::All, config)
}

struct OverlayFilesystem {
    directory: OwnedFd,
    overlay: SysctlOverlay,
    generate: Generator,
    /// The disks at the last lookup or listing.
    disks: Mutex<Arc<SysfsEntries>>,
    inodes: Mutex<InodeTable>,
    open: Mutex<HashMap<u64, Arc<OpenFile>>>,
    next_id: AtomicU64,
}

#[derive(Default)]
struct InodeTable {
    by_path: HashMap<PathBuf, u64>,
    /// The path and the kernel's lookup count for each inode number.
    paths: HashMap<u64, (PathBuf, u64)>,
}

enum OpenFile {
    Kernel(File),
    Passthrough(File),
    Text(Vec<u8>),
    Directory(Vec<(u64, FileType, OsString)>),
}

fn errno(errno: rustix::io::Errno) -> Errno {
    Errno::from_i32(errno.raw_os_error())
}

impl OverlayFilesystem {
    fn path(&self, ino: INodeNo) -> Result<PathBuf, Errno> {
        if ino == INodeNo::ROOT {
            return Ok(PathBuf::new());
        }
        self.inodes.lock().paths.get(&ino.0).map(|(path, _)| path.clone()).ok_or(Errno::ESTALE)
    }

    fn disks(&self) -> Arc<SysfsEntries> {
        Arc::clone(&self.disks.lock())
    }

    fn refresh_disks(&self) {
        if let Some(find) = self.overlay.find_disks {
            // The lock keeps an older result from replacing a newer one.
            let mut disks = self.disks.lock();
            *disks = Arc::new(find());
        }
    }

    /// Entries that can be removed are not cached.
    fn ttl(&self, path: &Path) -> Duration {
        let removable = self.overlay.hidden_if.iter().any(|(entry, _)| path == entry)
            || path.parent().is_some_and(|parent| parent.ends_with("block"))
            || path.file_name().is_some_and(|name| self.disks().kernel_partition(name).is_some());
        if removable { Duration::ZERO } else { TTL }
    }

    /// The target of a symlink that the overlay adds.
    fn added_link(&self, path: &Path) -> Option<PathBuf> {
        let of_disk =
            || self.disks().links.iter().find(|(link, _)| link == path).map(|(_, target)| target.clone());
        self.overlay.links.get(path).cloned().or_else(of_disk)
    }

    /// The files whose contents the overlay provides.
    fn text_paths(&self) -> Vec<PathBuf> {
        self.overlay
            .texts
            .lock()
            .keys()
            .chain(self.disks().files.iter().map(|(path, _)| path))
            .cloned()
            .collect()
    }

    /// Returns `None` if the entry is hidden.
    fn kernel_path(&self, path: &Path) -> Option<PathBuf> {
        let disks = self.disks();
        let translated = disks.with_kernel_partitions(path)?;
        if self.overlay.is_hidden(path) {
            return None;
        }

        let path = &translated;
        for (visible, kernel) in &disks.renamed {
            if let Ok(rest) = path.strip_prefix(visible) {
                // Avoid a trailing slash, which would make the kernel follow a symlink.
                return Some(kernel.iter().chain(rest).collect());
            }
            if path.starts_with(kernel) {
                return None;
            }
        }
        Some(if path.as_os_str().is_empty() { ".".into() } else { path.into() })
    }

    fn open_kernel_file(&self, path: &Path, flags: OFlags) -> Result<File, Errno> {
        let kernel_path = self.kernel_path(path).ok_or(Errno::ENOENT)?;
        let flags = flags | OFlags::CLOEXEC | OFlags::NONBLOCK;
        Ok(openat(&self.directory, kernel_path, flags, Mode::empty()).map_err(errno)?.into())
    }

    fn attr(&self, ino: INodeNo, path: &Path) -> Result<FileAttr, Errno> {
        if self.overlay.is_hidden(path) {
            return Err(Errno::ENOENT);
        }

        let found =
            self.kernel_path(path).map(|path| statat(&self.directory, path, AtFlags::SYMLINK_NOFOLLOW));
        match found {
            Some(Ok(found)) => {
                let kind = kind(rustix::fs::FileType::from_raw_mode(found.st_mode)).ok_or(Errno::ENOENT)?;
                let size = match found.st_size {
                    0 if kind == FileType::RegularFile => NOMINAL_SIZE,
                    size => size.unsigned_abs(),
                };
                Ok(FileAttr { size, ..default_attr(ino, kind, (found.st_mode & 0o7777) as u16) })
            }
            Some(Err(other)) if other != rustix::io::Errno::NOENT => Err(errno(other)),
            _ if self.added_link(path).is_some() => Ok(default_attr(ino, FileType::Symlink, 0o777)),
            _ if self.overlay.directories.iter().any(|directory| directory.starts_with(path)) => {
                Ok(default_attr(ino, FileType::Directory, 0o755))
            }
            _ => match self.text_paths().iter().find(|known| known.starts_with(path)) {
                Some(known) if known == path => {
                    Ok(FileAttr { size: NOMINAL_SIZE, ..default_attr(ino, FileType::RegularFile, 0o644) })
                }
                Some(_) => Ok(default_attr(ino, FileType::Directory, 0o755)),
                None => Err(Errno::ENOENT),
            },
        }
    }

    fn look_up(&self, parent: INodeNo, name: &OsStr) -> Result<(FileAttr, Duration), Errno> {
        let path = self.path(parent)?.join(name);
        self.refresh_disks();
        let ttl = self.ttl(&path);
        let mut attr = self.attr(INodeNo::ROOT, &path)?;
        let mut inodes = self.inodes.lock();
        let number = *inodes.by_path.entry(path.clone()).or_insert_with(|| self.new_id());
        inodes.paths.entry(number).or_insert((path, 0)).1 += 1;
        attr.ino = INodeNo(number);
        Ok((attr, ttl))
    }

    /// Returns the target of a symlink, with kernel names replaced by their visible names.
    fn link_target(&self, path: &Path) -> Result<PathBuf, Errno> {
        if let Some(target) = self.added_link(path) {
            return Ok(target);
        }
        let disks = self.disks();
        let kernel_path = self.kernel_path(path).ok_or(Errno::ENOENT)?;
        let target = readlinkat(&self.directory, kernel_path, Vec::new()).map_err(errno)?;
        let target = Path::new(OsStr::from_bytes(target.as_bytes()));
        let to_visible = |name: &OsStr| {
            let renamed = disks.renamed.iter().find(|(_, kernel)| kernel.file_name() == Some(name));
            let renamed = renamed.and_then(|(visible, _)| visible.file_name()).unwrap_or(name);
            disks.visible_partition(name).map_or_else(|| renamed.into(), OsString::from)
        };
        Ok(target.iter().map(to_visible).collect())
    }

    /// If `path` is the `uevent` file of a renamed partition, returns the file's contents with the new name.
    fn partition_uevent(&self, path: &Path) -> Option<Vec<u8>> {
        if !path.ends_with("uevent") {
            return None;
        }
        let name = path.parent()?.file_name()?;
        let kernel = self.disks().kernel_partition(name)?;
        Some(String::from_utf8_lossy(&self.read_kernel_file(path)?).replace(&kernel, name.to_str()?).into())
    }

    fn is_passthrough(&self, path: &Path) -> bool {
        self.overlay.own.iter().any(|own| path.starts_with(own))
    }

    fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    fn insert_handle(&self, open: OpenFile) -> FileHandle {
        let handle = self.new_id();
        self.open.lock().insert(handle, Arc::new(open));
        FileHandle(handle)
    }

    fn get_handle(&self, handle: FileHandle) -> Result<Arc<OpenFile>, Errno> {
        self.open.lock().get(&handle.0).cloned().ok_or(Errno::EBADF)
    }

    fn open_file(&self, ino: INodeNo, flags: OpenFlags) -> Result<OpenFile, Errno> {
        let path = self.path(ino)?;
        let mode = flags.0 & libc::O_ACCMODE;
        // Like the kernel, deny writes to a read-only file even for root.
        if mode != libc::O_RDONLY && self.attr(ino, &path)?.perm & 0o222 == 0 {
            return Err(Errno::EACCES);
        }

        if mode != libc::O_RDONLY && self.is_passthrough(&path) {
            match self.open_kernel_file(&path, OFlags::from_bits_retain(mode as u32)) {
                // This user may lack permission to open the kernel's file, even for a setting of the
                // process's own namespace. The overlay then stores the written value itself.
                Err(Errno::EACCES | Errno::EPERM) => {}
                opened => return opened.map(OpenFile::Passthrough),
            }
        }

        match self.overlay_value(&path).or_else(|| self.partition_uevent(&path)) {
            Some(text) => Ok(OpenFile::Text(text)),
            // Writes never reach the kernel, so a write-only open does not need to open the kernel's file.
            None if mode == libc::O_WRONLY => Ok(OpenFile::Text(Vec::new())),
            None => self.open_kernel_file(&path, OFlags::RDONLY).map(OpenFile::Kernel),
        }
    }

    fn write_file(&self, ino: INodeNo, open: &OpenFile, offset: u64, data: &[u8]) -> Result<usize, Errno> {
        if let OpenFile::Passthrough(file) = open {
            let path = self.path(ino)?;
            if let Some(before) = self.read_kernel_file(&path) {
                self.record_original(&path, &before)?;
            }
            return file.write_at(data, offset).map_err(Errno::from);
        }
        if data.len() > MAX_VALUE_LEN {
            return Err(Errno::EINVAL);
        }
        let path = self.path(ino)?;
        let before = self.overlay_value(&path).or_else(|| self.read_kernel_file(&path));
        // If the file has no readable value, a write is a command and not a new value. Such a write succeeds,
        // but is discarded.
        let Some(before) = before else { return Ok(data.len()) };
        if let Some(text) = value_after_write(&before, data)? {
            self.record_original(&path, &before)?;
            self.store_value(path, text)?;
        }
        Ok(data.len())
    }

    fn overlay_value(&self, path: &Path) -> Option<Vec<u8>> {
        if let Some(text) = (self.generate)(path) {
            return Some(text);
        }

        let kept = self.overlay.kept.as_ref().and_then(|kept| fs::read(kept.join(path)).ok());
        let of_disk =
            || self.disks().files.iter().find(|(file, _)| file == path).map(|(_, text)| text.clone().into());
        kept.or_else(|| self.overlay.texts.lock().get(path).cloned()).or_else(of_disk)
    }

    fn store_value(&self, path: PathBuf, text: Vec<u8>) -> Result<(), Errno> {
        let Some(kept) = &self.overlay.kept else {
            self.overlay.texts.lock().insert(path, text);
            return Ok(());
        };
        write_with_parents(&kept.join(path), &text)
    }

    /// Saves a setting's value in the [`originals_dir`] before the first write changes it.
    fn record_original(&self, path: &Path, text: &[u8]) -> Result<(), Errno> {
        let Some(kept) = &self.overlay.kept else { return Ok(()) };
        let file = originals_dir(kept).join(path);
        if file.exists() { Ok(()) } else { write_with_parents(&file, text) }
    }

    /// Returns `None` if the file has no readable value.
    fn read_kernel_file(&self, path: &Path) -> Option<Vec<u8>> {
        let mut text = vec![0; MAX_VALUE_LEN];
        let length = self.open_kernel_file(path, OFlags::RDONLY).ok()?.read_at(&mut text, 0).ok()?;
        text.truncate(length);
        Some(text)
    }

    /// The returned numbers only distinguish the entries and are not real inode numbers.
    fn list(&self, ino: INodeNo) -> Result<Vec<(u64, FileType, OsString)>, Errno> {
        let path = self.path(ino)?;
        self.refresh_disks();
        let disks = self.disks();
        let mut all = BTreeMap::new();
        if let Ok(directory) = self.open_kernel_file(&path, OFlags::RDONLY | OFlags::DIRECTORY) {
            for entry in Dir::read_from(directory).map_err(errno)? {
                let entry = entry.map_err(errno)?;
                let name = OsStr::from_bytes(entry.file_name().to_bytes());
                let is_hidden = |name: &OsStr| self.kernel_path(&path.join(name)).is_none();
                let partition = disks.visible_partition(name);
                let name = match &partition {
                    Some(partition) if is_hidden(name) => OsStr::new(partition),
                    _ => name,
                };
                let is_visible = name == "." || name == ".." || !is_hidden(name);
                if !is_visible {
                    continue;
                }
                if let Some(kind) = kind(entry.file_type()) {
                    all.insert(name.to_owned(), kind);
                }
            }
        }

        let texts = self.text_paths();
        let of_disks = disks.renamed.iter().chain(&disks.links).map(|(visible, _)| visible);
        let added =
            texts.iter().chain(self.overlay.links.keys()).chain(of_disks).chain(&self.overlay.directories);
        for name in added.filter_map(|added| added.strip_prefix(&path).ok()?.iter().next()) {
            if let Ok(attr) = self.attr(INodeNo::ROOT, &path.join(name)) {
                all.insert(name.to_owned(), attr.kind);
            }
        }
        if let Some(is_unlisted) = self.overlay.is_unlisted {
            all.retain(|name, _| name == "." || name == ".." || !is_unlisted(&path.join(name)));
        }
        Ok((1..).zip(all).map(|(number, (name, kind))| (number, kind, name)).collect())
    }
}

fn write_with_parents(file: &Path, text: &[u8]) -> Result<(), Errno> {
    if let Some(parent) = file.parent() {
        fs::create_dir_all(parent)?;
    }
    Ok(fs::write(file, text)?)
}

fn kind(kind: rustix::fs::FileType) -> Option<FileType> {
    match kind {
        rustix::fs::FileType::Directory => Some(FileType::Directory),
        rustix::fs::FileType::RegularFile => Some(FileType::RegularFile),
        rustix::fs::FileType::Symlink => Some(FileType::Symlink),
        _ => None,
    }
}

impl Filesystem for OverlayFilesystem {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.look_up(parent, name) {
            Ok((attr, ttl)) => reply.entry(&ttl, &attr, Generation(0)),
            Err(errno) => reply.error(errno),
        }
    }

    fn forget(&self, _: &Request, ino: INodeNo, lookups: u64) {
        let mut inodes = self.inodes.lock();
        if let Some((_, count)) = inodes.paths.get_mut(&ino.0) {
            *count = count.saturating_sub(lookups);
            if *count == 0 {
                let path = inodes.paths.remove(&ino.0).map(|(path, _)| path);
                path.and_then(|path| inodes.by_path.remove(&path));
            }
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.path(ino).and_then(|path| self.attr(ino, &path)) {
            Ok(attr) => reply.attr(&TTL, &attr),
            Err(errno) => reply.error(errno),
        }
    }

    /// Accepts and ignores size and time changes, because shells truncate a file before they write to it.
    /// Changes of mode or owner fail with `EPERM`.
    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        if changes.mode.is_some() || changes.uid.or(changes.gid).is_some() {
            return reply.error(Errno::EPERM);
        }
        self.getattr(request, ino, handle, reply);
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        match self.path(ino).and_then(|path| self.link_target(&path)) {
            Ok(target) => reply.data(target.as_os_str().as_bytes()),
            Err(errno) => reply.error(errno),
        }
    }

    /// Files cannot be created, as in the kernel's directories.
    fn create(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: fuser::Mode,
        _: fuser::Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        reply.error(Errno::EACCES);
    }

    fn mkdir(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: fuser::Mode,
        _: fuser::Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        reply.error(Errno::EPERM);
    }

    fn unlink(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.error(Errno::EPERM);
    }

    fn rmdir(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.error(Errno::EPERM);
    }

    fn open(&self, _: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        match self.open_file(ino, flags) {
            // The file size is not known in advance. With direct I/O, the kernel ignores the size and trusts
            // the length that each read returns.
            Ok(open) => reply.opened(self.insert_handle(open), FopenFlags::FOPEN_DIRECT_IO),
            Err(errno) => reply.error(errno),
        }
    }

    fn read(
        &self,
        request: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let Some(reply) = ReadReply::accept(request, MOUNT_SPEC.subtype, ino, owner, reply) else { return };
        match self.get_handle(handle).as_deref() {
            Ok(OpenFile::Text(text)) => reply.data(read_slice(text, offset, size)),
            Ok(OpenFile::Kernel(file) | OpenFile::Passthrough(file)) => {
                let mut data = vec![0; size as usize];
                match file.read_at(&mut data, offset) {
                    Ok(length) => reply.data(&data[..length]),
                    Err(error) => reply.error(error.into()),
                }
            }
            Ok(OpenFile::Directory(_)) => reply.error(Errno::EISDIR),
            Err(errno) => reply.error(*errno),
        }
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // FUSE passes the nominal size as the offset of an appending write. The kernel's files ignore `O_APPEND`.
        let offset = if flags.0 & libc::O_APPEND == 0 { offset } else { 0 };
        match self.get_handle(handle).and_then(|open| self.write_file(ino, &open, offset, data)) {
            Ok(length) => reply.written(length as u32),
            Err(errno) => reply.error(errno),
        }
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.open.lock().remove(&handle.0);
        reply.ok();
    }

    fn opendir(&self, _: &Request, ino: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        match self.list(ino) {
            Ok(list) => reply.opened(self.insert_handle(OpenFile::Directory(list)), FopenFlags::empty()),
            Err(errno) => reply.error(errno),
        }
    }

    fn readdir(&self, _: &Request, _: INodeNo, handle: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        match self.get_handle(handle).as_deref() {
            Ok(OpenFile::Directory(list)) => {
                let rest = list.iter().skip(usize::try_from(offset).unwrap_or(usize::MAX));
                for (number, kind, name) in rest {
                    if reply.add(INodeNo(*number), *number, *kind, name) {
                        break;
                    }
                }
                reply.ok();
            }
            _ => reply.error(Errno::EBADF),
        }
    }

    fn releasedir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        self.open.lock().remove(&handle.0);
        reply.ok();
    }
}
