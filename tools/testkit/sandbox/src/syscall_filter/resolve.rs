//! Resolves the path of an intercepted call without contacting the daemon.
//!
//! Outside the trees, the path is looked up one component at a time, as the caller would. Inside a tree,
//! nothing is looked up, and only the depth is tracked. Each name adds 1 to the depth, even if no such file
//! exists, and `..` subtracts 1.

use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::thread;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, ResolveFlags, openat2, readlinkat, statat};
use rustix::io::{self, Errno};
use rustix::process::geteuid;
use uo2cb_core::Caller;
use uo2cb_fusefs::resolve::{Met, Names, Walker, follow, is_dumpable, take_on_rights};
use uo2cb_sys::statx::{self, FileId, Kind, Link};

use super::statfs::TypedTree;

const NAME_MAX: usize = 255;
/// A lookup with `RESOLVE_CACHED` also fails with EAGAIN if any mount on the host changes during the call.
const CACHED_LOOKUP_ATTEMPTS: usize = 16;

#[derive(Debug)]
pub(super) enum Target {
    Tree(TypedTree),
    /// The target is not in a tree, and the call can be left to the kernel.
    Elsewhere,
    /// The target is not in a tree, but the path passes through one, so the kernel would contact the daemon.
    ThroughTree(Arc<OwnedFd>),
}

/// Where a path leads.
#[derive(Clone, Debug)]
pub(super) enum Location {
    /// To this object, which is not in a tree.
    Outside(Arc<OwnedFd>),
    /// To an object that is known to belong to a tree, such as the tree's root.
    Tree,
    /// To a name inside a tree. The name was not looked up, so another file system may be mounted there.
    BelowTree,
}

#[derive(Debug)]
pub(super) struct Resolver {
    trees: Vec<TypedTree>,
    proc: OwnedFd,
    /// The root directory of this process, which may differ from the caller's.
    root: Arc<OwnedFd>,
    uid: u32,
    dumpable: bool,
}

impl Resolver {
    pub(super) fn new(trees: Vec<TypedTree>) -> io::Result<Self> {
        let open = |path| statx::open(CWD, path, OFlags::DIRECTORY);
        let proc = open(c"/proc")?;
        let root = Arc::new(open(c"/")?);
        Ok(Self { trees, proc, root, uid: geteuid().as_raw(), dumpable: is_dumpable() })
    }

    /// The sandbox's /proc. It stays usable if the command unmounts or covers /proc.
    pub(super) fn proc(&self) -> &OwnedFd {
        &self.proc
    }

    /// Resolves `path` for statfs(2), as `thread` would. An error is the errno that the kernel would return.
    pub(super) fn path(&self, thread: u32, path: &[u8]) -> io::Result<Target> {
        let Ok(mut walk) = self.start(thread, libc::AT_FDCWD, path) else { return Ok(Target::Elsewhere) };
        match walk.follow_as_caller(path) {
            Ok(Position::Inside(tree, ..)) => Ok(Target::Tree(tree)),
            Ok(Position::Outside(fd)) if walk.crossed_tree => Ok(Target::ThroughTree(fd)),
            Err(errno) if walk.crossed_tree => Err(errno),
            Ok(Position::Outside(_)) | Err(_) => Ok(Target::Elsewhere),
        }
    }

    /// Resolves `path` as `thread` would. A relative or empty path starts at `dir`, which is a descriptor of
    /// that thread or `AT_FDCWD`.
    pub(super) fn locate(&self, thread: u32, dir: i32, path: &[u8]) -> io::Result<Location> {
        Ok(match self.start(thread, dir, path)?.follow_as_caller(path)? {
            Position::Outside(object) => Location::Outside(object),
            Position::Inside(_, _, 0) => Location::Tree,
            Position::Inside(..) => Location::BelowTree,
        })
    }

    pub(super) fn descriptor(&self, thread: u32, fd: u32) -> io::Result<Target> {
        let id = FileId::at(&self.proc, format!("{thread}/fd/{fd}"))?;
        Ok(self.tree(&id).map_or(Target::Elsewhere, Target::Tree))
    }

    /// Prepares a walk from the directory at which `path` starts.
    fn start(&self, thread: u32, dir: i32, path: &[u8]) -> io::Result<Walk<'_>> {
        let of_thread = |what: &str| statx::open(&self.proc, format!("{thread}/{what}"), OFlags::empty());
        let root = Arc::new(of_thread("root")?);
        let start = match dir {
            _ if path.starts_with(b"/") => Arc::clone(&root),
            libc::AT_FDCWD => Arc::new(of_thread("cwd")?),
            _ => Arc::new(of_thread(&format!("fd/{dir}"))?),
        };
        Ok(Walk { resolver: self, thread, root: (FileId::of(&root)?, root), start, crossed_tree: false })
    }

    fn tree(&self, id: &FileId) -> Option<TypedTree> {
        let dev = rustix::fs::makedev(id.dev.0, id.dev.1);
        self.trees.iter().find(|tree| tree.dev == dev).copied()
    }
}

struct Walk<'a> {
    resolver: &'a Resolver,
    thread: u32,
    /// The caller's root.
    root: (FileId, Arc<OwnedFd>),
    start: Arc<OwnedFd>,
    crossed_tree: bool,
}

#[derive(Clone, Debug)]
enum Position {
    Outside(Arc<OwnedFd>),
    /// Inside a tree. The `usize` is the number of directory levels below the point of entry.
    Inside(TypedTree, Entrance, usize),
}

/// Where a tree was entered.
#[derive(Clone, Debug)]
enum Entrance {
    /// The tree was entered at its mount point. The descriptor refers to the mount point's parent directory.
    Mount(Arc<OwnedFd>),
    /// At an arbitrary object, reached through a descriptor or a working directory.
    Object(Arc<OwnedFd>),
}

impl Walk<'_> {
    /// Follows `path` with the permissions of the calling thread.
    fn follow_as_caller(&mut self, path: &[u8]) -> io::Result<Position> {
        let resolver = self.resolver;
        let user = statat(&resolver.proc, self.thread.to_string(), AtFlags::empty())?;
        if user.st_uid == resolver.uid {
            return self.follow(path);
        }

        // Resolve another user's path with that user's credentials. Use a temporary thread, because the
        // change of credentials is never undone.
        let caller = Caller { pid: self.thread, uid: user.st_uid, gid: user.st_gid };
        let follow = || {
            take_on_rights(&resolver.proc, caller, resolver.dumpable);
            self.follow(path)
        };
        thread::scope(|scope| {
            let walked = thread::Builder::new().name("statfs".into()).spawn_scoped(scope, follow);
            walked.map_err(|_| Errno::AGAIN)?.join().unwrap_or(Err(Errno::IO))
        })
    }

    fn follow(&mut self, path: &[u8]) -> io::Result<Position> {
        let start = self.position_of(Arc::clone(&self.start))?;
        follow(self, start, path)
    }

    fn enter(&mut self, dir: Arc<OwnedFd>, name: &[u8]) -> io::Result<Met<Position>> {
        let (fd, id) = statx::step(&dir, name)?;
        if id.kind != Kind::Link {
            return Ok(Met::Place(match self.resolver.tree(&id) {
                Some(tree) => Position::Inside(tree, Entrance::Mount(dir), 0),
                None => Position::Outside(Arc::new(fd)),
            }));
        }
        let object = match Link::of(&dir, name, fd)? {
            Link::Text(body) => return Ok(Met::Link(Position::Outside(dir), body)),
            // /proc/self and /proc/thread-self would lead to the supervisor's own directory. Open the calling
            // thread's directory instead.
            Link::Reader => statx::open(&self.resolver.proc, self.thread.to_string(), OFlags::empty())?,
            Link::Object => statx::open(&dir, name, OFlags::empty())?,
        };
        self.position_of(Arc::new(object)).map(Met::Jump)
    }

    /// Determines whether the object `fd` is inside or outside the trees. Used for objects that were not
    /// reached by name, such as the root directory or the target of a /proc magic link.
    fn position_of(&self, fd: Arc<OwnedFd>) -> io::Result<Position> {
        let tree = self.resolver.tree(&FileId::of(&fd)?);
        Ok(match tree {
            Some(tree) => Position::Inside(tree, Entrance::Object(fd), 0),
            None => Position::Outside(fd),
        })
    }

    /// Ascends one level, but not above the caller's root.
    fn up(&mut self, position: Position) -> io::Result<Position> {
        match position {
            Position::Inside(tree, entrance, depth @ 1..) => Ok(Position::Inside(tree, entrance, depth - 1)),
            Position::Inside(_, Entrance::Mount(dir), 0) => Ok(Position::Outside(dir)),
            Position::Outside(ref fd) | Position::Inside(_, Entrance::Object(ref fd), 0)
                if FileId::of(fd)?.same(&self.root.0) =>
            {
                Ok(position)
            }
            Position::Outside(dir) => self.position_of(Arc::new(statx::open(&dir, c"..", OFlags::empty())?)),
            Position::Inside(tree, Entrance::Object(fd), 0) => {
                self.crossed_tree = true;
                if let Ok(up) = open_cached_parent(&fd) {
                    return self.position_of(Arc::new(up));
                }

                let link = format!("thread-self/fd/{}", fd.as_raw_fd());
                let path = readlinkat(&self.resolver.proc, link, Vec::new())?;
                // Find the tree's mount point by walking `path` from the supervisor's root directory. If the
                // mount is not visible from there, walk from the caller's root directory.
                let entrance = |root| self.entrance(root, path.to_bytes());
                let Some((dir, depth)) = entrance(&self.resolver.root).or_else(|| entrance(&self.root.1))
                else {
                    self.crossed_tree = false;
                    return Err(Errno::NOENT);
                };
                self.up(Position::Inside(tree, Entrance::Mount(dir), depth))
            }
        }
    }

    /// Follows `path` from `root` until it enters a tree. Returns the directory that contains the tree's
    /// mount point, and the number of remaining path components. Those are not looked up, so the daemon is
    /// not contacted.
    fn entrance(&self, root: &Arc<OwnedFd>, path: &[u8]) -> Option<(Arc<OwnedFd>, usize)> {
        let mut names = Names::new(path);
        let mut dir = Arc::clone(root);
        while let Some(name) = names.next() {
            let (fd, id) = statx::step(&dir, &name).ok()?;
            if self.resolver.tree(&id).is_some() {
                return Some((dir, names.count()));
            }
            dir = Arc::new(fd);
        }
        None
    }
}

/// Opens `..` with only the dentry cache, so that the daemon is not contacted.
fn open_cached_parent(dir: &OwnedFd) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    for _ in 0..CACHED_LOOKUP_ATTEMPTS {
        match openat2(dir, c"..", flags, Mode::empty(), ResolveFlags::CACHED) {
            Err(Errno::AGAIN) => {}
            result => return result,
        }
    }
    Err(Errno::AGAIN)
}

impl Walker for Walk<'_> {
    type Place = Position;
    type Stop = Errno;

    fn root(&mut self) -> io::Result<Position> {
        self.position_of(Arc::clone(&self.root.1))
    }

    fn step(&mut self, position: Position, name: &[u8], _: &Names<'_>) -> io::Result<Met<Position>> {
        Ok(Met::Place(match (name, position) {
            (b".", position) => position,
            (b"..", position) => self.up(position)?,
            (name, Position::Inside(..)) if name.len() > NAME_MAX => return Err(Errno::NAMETOOLONG),
            (_, Position::Inside(tree, entrance, below)) => {
                self.crossed_tree = true;
                Position::Inside(tree, entrance, below + 1)
            }
            (name, Position::Outside(dir)) => return self.enter(dir, name),
        }))
    }

    fn fail(&mut self, _: &[u8], errno: Errno) -> Errno {
        errno
    }
}
