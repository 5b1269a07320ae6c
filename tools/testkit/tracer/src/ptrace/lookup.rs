//! Looks up a path as the traced thread should see it. Symlinks can lead into and out of redirected directories, as
//! /var/run and /dev/fd do, so the path is walked one component at a time.

use std::os::fd::AsRawFd;

use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags, lstat, open, openat2, readlinkat, stat};
use rustix::io::Errno;
use uo2cb_shadow_socket::{AttributeId, Target, TreeKind};

use super::action::Failure;
use super::disk_calls::DISK_FLAG;
use super::path_map::PathMap;
use super::syscall_table::Follow;
use super::tracee::{OpenFileInfo, Tracee};

const MAX_SYMLINKS: usize = 40;
const DELETED_SUFFIX: &[u8] = b" (deleted)";

/// The file that a path or descriptor leads to. It need not exist.
pub(super) struct Found {
    /// A real path that leads to the file.
    pub(super) real: Vec<u8>,
    /// Whether the kernel would find another file under the thread's own path.
    pub(super) is_redirected: bool,
    pub(super) place: Place,
}

pub(super) enum Place {
    Outside,
    /// A directory that has been removed from the shadow.
    Removed,
    /// The file disk with this index.
    Disk(usize),
    Mounted(TreeKind),
    Shadow(Entry),
}

/// An object in the shadow, or a free name in one of its directories.
pub(super) struct Entry {
    pub(super) tree: TreeKind,
    pub(super) target: Target,
    /// `None` for a free name.
    pub(super) file_type: Option<FileType>,
    pub(super) ending: Ending,
    pub(super) has_trailing_slash: bool,
}

/// The last component of a path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Name,
    Dot,
    DotDot,
}

/// The file behind a link in /proc/PID.
enum OpenFile {
    /// The file has this visible path.
    At(Vec<u8>),
    Attribute(AttributeId),
    /// A directory that has been removed from the shadow.
    Removed,
    /// No visible path leads to the file. It is a pipe, has been deleted, or is hidden by a redirection.
    Unnamed,
}

pub(super) struct Lookup<'a> {
    pub(super) map: &'a PathMap,
    pub(super) tracee: Tracee,
}

/// The state of one lookup.
struct Walk<'a> {
    lookup: &'a Lookup<'a>,
    /// The visible path so far.
    current: Vec<u8>,
    /// The remaining components, last one first.
    remaining: Vec<Vec<u8>>,
    is_redirected: bool,
    has_trailing_slash: bool,
    file_type: Option<FileType>,
    ending: Ending,
    /// A real path that leads through mounts and back to the root. The kernel checks its components.
    detour: Vec<u8>,
}

fn pop_name(path: &mut Vec<u8>) {
    path.truncate(path.iter().rposition(|byte| *byte == b'/').unwrap_or(0));
}

fn read_link(path: &[u8]) -> Result<Vec<u8>, Errno> {
    Ok(readlinkat(CWD, path, Vec::new())?.into_bytes())
}

fn is_region(tree: TreeKind, path: &[u8]) -> bool {
    let names: Vec<_> = path.split(|byte| *byte == b'/').collect();
    tree == TreeKind::Config && matches!(names[..], [b"", b"cluster", _, b"heartbeat", _])
}

/// Whether `path` is in the directory of a process in /proc, whose symlinks lead directly to open files.
pub(super) fn is_in_process_dir(path: &[u8]) -> bool {
    path.strip_prefix(b"/proc/").is_some_and(|rest| rest.first().is_some_and(u8::is_ascii_digit))
}

impl Lookup<'_> {
    /// Whether the file behind a link in /proc has been removed. A file's own name can end with the suffix too.
    fn is_deleted(&self, link: &[u8], text: &[u8]) -> bool {
        if !text.ends_with(DELETED_SUFFIX) {
            return false;
        }
        if self.map.is_in_mount(text) {
            return openat2(CWD, text, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), ResolveFlags::CACHED)
                .is_err();
        }
        let identity = |found: rustix::fs::Stat| (found.st_dev, found.st_ino);
        lstat(text).map(identity).ok().is_none_or(|id| stat(link).map(identity) != Ok(id))
    }

    /// Reads a link of the traced thread in /proc.
    fn read_own_link(&self, link: &[u8]) -> Result<Vec<u8>, Failure> {
        read_link(link).map_err(|errno| match errno {
            Errno::ACCESS | Errno::PERM => Failure::Unreadable,
            Errno::NOENT => Errno::BADF.into(),
            other => other.into(),
        })
    }

    /// The disk that the link in /proc with this text leads to.
    fn disk_of(&self, link: &[u8], text: &[u8]) -> Option<usize> {
        let disk = self.map.disk_of_image(text)?;
        (OpenFileInfo::of(link)?.flags & DISK_FLAG != 0).then_some(disk)
    }

    /// The visible path for a link in /proc, if that differs from the link's text.
    fn to_visible(&self, link: &[u8], text: &[u8]) -> Option<Vec<u8>> {
        match self.disk_of(link, text) {
            Some(disk) => Some(self.map.disks[disk].0.clone()),
            None => self.map.to_visible(text),
        }
    }

    fn classify(&self, link: &[u8], text: Vec<u8>) -> OpenFile {
        if let Some(id) = self.map.attribute_of(&text) {
            return OpenFile::Attribute(id);
        }
        if !text.starts_with(b"/") {
            return OpenFile::Unnamed;
        }
        if self.is_deleted(link, &text) {
            let was_in_shadow = self.map.has_shadow() && self.map.tree_of(&text).is_some();
            return if was_in_shadow { OpenFile::Removed } else { OpenFile::Unnamed };
        }
        match self.to_visible(link, &text) {
            Some(visible) => OpenFile::At(visible),
            None if self.map.to_real(&text).is_some() => OpenFile::Unnamed,
            None if text == b"/" => OpenFile::At(Vec::new()),
            None => OpenFile::At(text),
        }
    }

    /// The text that the thread should get for a link in /proc/PID, if it differs from the kernel's.
    pub(super) fn visible_target(&self, link: &[u8]) -> Option<Vec<u8>> {
        let text = read_link(link).ok()?;
        let visible = self.to_visible(link, &text)?;
        if self.is_deleted(link, &text) { None } else { Some(visible) }
    }

    /// Finds the file of a descriptor, or the working directory. The result's `real` is the link in /proc.
    pub(super) fn descriptor(&self, fd: i32) -> Result<Found, Failure> {
        let link = self.tracee.link(fd);
        let text = match self.read_own_link(&link) {
            Err(Failure::Errno(_)) => Vec::new(),
            other => other?,
        };

        let place = match (self.map.attribute_of(&text), self.map.tree_of(&text)) {
            (Some(id), _) => Place::Shadow(Entry::of_attribute(id, false)),
            (None, Some((tree, _))) if !self.map.has_shadow() => Place::Mounted(tree),
            (None, Some((tree, path))) if !self.is_deleted(&link, &text) => Place::Shadow(Entry {
                tree,
                target: Target::Path(tree, path.into()),
                file_type: Some(FileType::from_raw_mode(lstat(&text[..])?.st_mode)),
                ending: Ending::Dot,
                has_trailing_slash: false,
            }),
            _ => self.disk_of(&link, &text).map_or(Place::Outside, Place::Disk),
        };
        Ok(Found { real: link, is_redirected: false, place })
    }

    /// Looks up a path that is not empty. `dir` is a descriptor or `AT_FDCWD`.
    pub(super) fn path(&self, dir: i32, path: &[u8], follow: Follow) -> Result<Found, Failure> {
        let mut walk = Walk {
            lookup: self,
            current: Vec::new(),
            remaining: Vec::new(),
            is_redirected: false,
            has_trailing_slash: false,
            file_type: Some(FileType::Directory),
            ending: Ending::Dot,
            detour: Vec::new(),
        };
        walk.push(path);

        if !path.starts_with(b"/") {
            let link = self.tracee.link(dir);
            let text = self.read_own_link(&link)?;
            if let Some(found) = walk.enter_open_file(&link, text)? {
                return Ok(found);
            }
        }
        Ok(walk.run(follow)?)
    }
}

impl Entry {
    fn of_attribute(id: AttributeId, has_trailing_slash: bool) -> Self {
        let file_type = Some(FileType::RegularFile);
        Self {
            tree: id.tree,
            target: Target::Attribute(id),
            file_type,
            ending: Ending::Name,
            has_trailing_slash,
        }
    }
}

impl Walk<'_> {
    /// Puts the components of a path or symlink target before the remaining ones.
    fn push(&mut self, path: &[u8]) {
        if self.remaining.is_empty() && path.ends_with(b"/") {
            self.has_trailing_slash = true;
        }
        if path.starts_with(b"/") {
            self.current.clear();
        }
        self.remaining
            .extend(path.rsplit(|byte| *byte == b'/').filter(|name| !name.is_empty()).map(Vec::from));
        self.file_type = Some(FileType::Directory);
    }

    fn real(&mut self) -> Vec<u8> {
        let real = self.lookup.map.to_real(&self.current);
        self.is_redirected |= real.is_some();
        real.unwrap_or_else(|| self.current.clone())
    }

    fn run(mut self, follow: Follow) -> Result<Found, Errno> {
        let map = self.lookup.map;
        let mut symlinks = 0;
        while let Some(name) = self.remaining.pop() {
            if self.file_type != Some(FileType::Directory) {
                self.remaining.push(name);
                let errno = if self.file_type.is_some() { Errno::NOTDIR } else { Errno::NOENT };
                return self.fail(errno);
            }
            if !self.step(&name) {
                continue;
            }

            let is_last = self.remaining.is_empty();
            if !is_last && map.leads_to_pair(&self.current) {
                continue;
            }
            let real = self.real();
            if map.is_in_mount(&real) {
                if self.pass_through_mount(&real) {
                    continue;
                }
                return Ok(self.leave_to_kernel(real));
            }

            let tree = map.tree_of(&real).map(|(tree, _)| tree);
            let is_followed = !is_last
                || follow == Follow::Always
                || follow == Follow::OnlyWithSlash && self.has_trailing_slash;
            if !is_followed && tree.is_none() {
                break;
            }
            self.file_type = match lstat(&real[..]) {
                Ok(found) => Some(FileType::from_raw_mode(found.st_mode)),
                Err(Errno::NOENT) => None,
                // Unlike the shadow's file system, sysfs has no limit for a name.
                Err(Errno::NAMETOOLONG) if tree == Some(TreeKind::Sysfs) => None,
                Err(errno) => return self.fail(errno),
            };
            if self.file_type != Some(FileType::Symlink) || !is_followed {
                continue;
            }

            symlinks += 1;
            let target = match read_link(&real) {
                Ok(target) if symlinks <= MAX_SYMLINKS => target,
                other => return self.fail(other.err().unwrap_or(Errno::LOOP)),
            };
            if !is_in_process_dir(&real) {
                pop_name(&mut self.current);
                self.push(&target);
            } else if let Some(found) = self.enter_open_file(&real, target)? {
                return Ok(found);
            }
        }
        self.finish()
    }

    /// If `..` leads the rest of the path out of the mount that contains `real`, skips the components up to there.
    fn pass_through_mount(&mut self, real: &[u8]) -> bool {
        let map = self.lookup.map;
        let real_of = |visible: &[u8]| map.to_real(visible).unwrap_or_else(|| visible.into());
        let mut visible = self.current.clone();
        let mut detour = real.to_vec();

        for (index, name) in self.remaining.iter().enumerate().rev() {
            detour.extend([b"/", &name[..]].concat());
            match &name[..] {
                b"." => {}
                b".." => {
                    pop_name(&mut visible);
                    // Only a node's symlink leads below a region, and its target is one level higher.
                    if map.tree_of(&real_of(&visible)).is_some_and(|(tree, path)| is_region(tree, path)) {
                        pop_name(&mut visible);
                    }
                }
                _ => visible.extend([b"/", &name[..]].concat()),
            }

            if !map.is_in_mount(&real_of(&visible)) {
                let depth = real.iter().filter(|byte| **byte == b'/').count();
                self.detour.extend(detour.into_iter().chain(b"/..".repeat(depth)));
                self.remaining.truncate(index);
                self.current = visible;
                self.ending = Ending::DotDot;
                return true;
            }
        }
        false
    }

    /// Applies one component to the visible path. Returns whether the file has to be examined.
    fn step(&mut self, name: &[u8]) -> bool {
        self.ending = match name {
            b"." => Ending::Dot,
            b".." => Ending::DotDot,
            _ => Ending::Name,
        };
        match self.ending {
            Ending::Dot => return false,
            Ending::DotDot => {
                pop_name(&mut self.current);
                return false;
            }
            Ending::Name => {}
        }

        // /proc/self would lead to the tracer.
        if self.current == b"/proc" && matches!(name, b"self" | b"thread-self") && !self.remaining.is_empty()
        {
            self.current.extend(format!("/{}", self.lookup.tracee.0).as_bytes());
            return false;
        }
        self.current.push(b'/');
        self.current.extend(name);
        true
    }

    /// Continues at the file behind a link in /proc. Returns the result if the lookup ends there.
    fn enter_open_file(&mut self, link: &[u8], text: Vec<u8>) -> Result<Option<Found>, Errno> {
        let mut file = self.lookup.classify(link, text);
        let mut removed = link.to_vec();

        // Only `..` leads out of a removed directory. Its parent may have been removed and created again too.
        while let OpenFile::Removed = file {
            match self.remaining.pop().as_deref() {
                None => return Ok(Some(Found { place: Place::Removed, ..self.leave_to_kernel(removed) })),
                Some(b".") => continue,
                Some(b"..") => removed.extend(b"/.."),
                Some(_) => return Err(Errno::NOENT),
            }
            let parent = open(&removed[..], OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
            let link = format!("/proc/self/fd/{}", parent.as_raw_fd()).into_bytes();
            file = self.lookup.classify(&link, read_link(&link)?);
            self.ending = Ending::DotDot;
        }

        match file {
            OpenFile::At(visible) => {
                self.current = visible;
                // The kernel rejects a descriptor that is not a directory, but only if it sees the descriptor.
                let real = self.real();
                let is_mounted = self.lookup.map.is_in_mount(&real);
                // The name of a removed attribute may belong to a new one by now.
                if is_mounted && self.remaining.is_empty() {
                    return Ok(Some(Found { real: link.into(), ..self.leave_to_kernel(real) }));
                }
                self.file_type = Some(FileType::Directory);
                if self.is_redirected && !is_mounted {
                    self.file_type = Some(FileType::from_raw_mode(lstat(&real[..])?.st_mode));
                }
                Ok(None)
            }
            OpenFile::Attribute(_) if !self.remaining.is_empty() => Err(Errno::NOTDIR),
            OpenFile::Attribute(id) => {
                let place = Place::Shadow(Entry::of_attribute(id, self.has_trailing_slash));
                Ok(Some(Found { real: link.into(), is_redirected: self.is_redirected, place }))
            }
            OpenFile::Removed | OpenFile::Unnamed => Ok(Some(self.leave_to_kernel(link.into()))),
        }
    }

    /// Appends the rest of the path to `real`.
    fn leave_to_kernel(&mut self, mut real: Vec<u8>) -> Found {
        let map = self.lookup.map;
        let place = match map.tree_of(&real) {
            Some((tree, _)) if !map.has_shadow() => Place::Mounted(tree),
            _ => map.disk_at(&self.current).map_or(Place::Outside, Place::Disk),
        };

        while let Some(name) = self.remaining.pop() {
            real.push(b'/');
            real.extend(name);
        }
        if self.has_trailing_slash || real.is_empty() {
            real.push(b'/');
        }
        real.splice(..0, self.detour.drain(..));
        Found { real, is_redirected: self.is_redirected, place }
    }

    /// If the path has nothing to do with the tracer, the kernel reports the error itself.
    fn fail(mut self, errno: Errno) -> Result<Found, Errno> {
        let real = self.real();
        if self.is_redirected || self.lookup.map.tree_of(&real).is_some() {
            return Err(errno);
        }
        Ok(self.leave_to_kernel(real))
    }

    fn finish(mut self) -> Result<Found, Errno> {
        let real = self.real();
        let map = self.lookup.map;
        let entry = match (map.attribute_of(&real), map.tree_of(&real)) {
            (Some(id), _) => Entry::of_attribute(id, self.has_trailing_slash),
            (None, Some((tree, path))) if map.has_shadow() => Entry {
                tree,
                target: Target::Path(tree, path.into()),
                file_type: self.file_type,
                ending: self.ending,
                has_trailing_slash: self.has_trailing_slash,
            },
            _ => {
                // Keep rmdir(2) and rename(2) from acting on a path that ends with a dot.
                if self.ending != Ending::Name {
                    self.remaining.push(b".".into());
                }
                return Ok(self.leave_to_kernel(real));
            }
        };
        Ok(Found { real, is_redirected: self.is_redirected, place: Place::Shadow(entry) })
    }
}
