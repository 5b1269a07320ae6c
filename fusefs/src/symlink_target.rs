//! Resolves the target path of a new symlink to an object of the tree.

use std::cell::OnceCell;
use std::os::unix::ffi::OsStrExt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use uo2cb_core::tree::{Meta, Object, Tree};
use uo2cb_core::{Caller, Errno, ItemId, Refusal, View, escape_bytes};

use crate::cache_invalidation::KnownInodes;
use crate::inode;
use crate::resolve::{Credentials, Failure, Inside, Resolver, Step, Unresolved};
use crate::service_trait::Service;
use crate::worker_pool::{JobError, Limits, WorkerPool};

/// Limits for resolving symlink targets that pass through other file systems. The kernel's configfs has no
/// such limits, and its callers wait as long as the lookup takes.
const LIMITS: Limits = Limits { timeout: Duration::from_secs(5), max_overdue_per_user: 8, max_jobs: 128 };

/// The object that a target leads to, or the error and a description for the log.
pub(crate) type Resolved = Result<Object, (Refusal, String)>;

/// Resolves targets for one mount.
pub(crate) struct TargetResolver {
    view: View,
    service: Arc<dyn Service>,
    /// Set once the view has been mounted.
    pub(crate) resolver: OnceLock<Resolver>,
    pool: WorkerPool,
    known: Arc<KnownInodes>,
}

impl TargetResolver {
    pub(crate) fn new(view: View, service: Arc<dyn Service>, known: Arc<KnownInodes>) -> Self {
        let threads = Arc::clone(&service);
        let pool =
            WorkerPool::new(LIMITS, Arc::new(move |name: &str, body| threads.spawn_thread(name, body)));
        Self { view, service, resolver: OnceLock::new(), pool, known }
    }

    /// Resolves the caller's path immediately. Returns `None` if another file system is involved, in which
    /// case [`resolve_later`](Self::resolve_later) must be used.
    pub(crate) fn resolve_now(&self, caller: Caller, target: &[u8]) -> Option<Resolved> {
        let Some(resolver) = self.resolver.get() else {
            return Some(Err((Refusal::CallerHidden, "not mounted yet".into())));
        };
        let result = resolver.resolve_in_mount(caller, target, &TreeLookup::new(self, caller))?;
        Some(self.to_object(caller, target, Ok(result)))
    }

    /// Resolves the caller's path on another thread, and passes the result to `done`. The resolution may take
    /// a long time.
    pub(crate) fn resolve_later(
        self: &Arc<Self>,
        caller: Caller,
        target: &[u8],
        done: impl FnOnce(Resolved) + Send + 'static,
    ) {
        let for_finish = Arc::clone(self);
        let for_work = Arc::clone(self);
        let path = target.to_vec();
        let target = target.to_vec();
        let work = move || match for_work.resolver.get() {
            Some(resolver) => resolver.resolve_blocking(caller, &path, &TreeLookup::new(&for_work, caller)),
            None => Err(Unresolved { failure: Failure::Denied, component: Vec::new() }),
        };
        let finish = move |result| done(for_finish.to_object(caller, &target, result));
        self.pool.start(caller.uid, work, finish);
    }

    fn to_object(
        &self,
        caller: Caller,
        target: &[u8],
        result: Result<Result<u64, Unresolved>, JobError>,
    ) -> Resolved {
        let (refusal, component, cause) = match result {
            Ok(Ok(ino)) => return Ok(inode::object(ino)),
            Ok(Err(Unresolved { failure, component })) => {
                (to_tree_error(failure), component, failure.cause())
            }
            Err(JobError::TimedOut) => {
                let seconds = LIMITS.timeout.as_secs();
                let cause = format!(
                    "a file system in the path did not respond within {seconds} seconds \
                     (less if other lookups are hung)"
                );
                (Refusal::System(Errno(libc::ETIMEDOUT)), Vec::new(), Some(cause))
            }
            Err(JobError::TooMany) => {
                let cause = "too many lookups are waiting for unresponsive file systems".into();
                (Refusal::System(Errno(libc::EAGAIN)), Vec::new(), Some(cause))
            }
            Err(JobError::Failed) => {
                (Refusal::System(Errno::EIO), Vec::new(), Some("the lookup was aborted".into()))
            }
        };

        let mut detail = format!("target \"{}\"", escape_bytes(target));
        if target.first() != Some(&b'/') {
            detail += " relative to the caller's working directory";
            if let Some(dir) = self.resolver.get().and_then(|resolver| resolver.current_directory(caller)) {
                detail += &format!(" {}", escape_bytes(dir.as_os_str().as_bytes()));
            }
        }
        if !component.is_empty() {
            detail += &format!(", at \"{}\"", escape_bytes(&component));
        }
        if let Some(cause) = cause {
            detail += &format!(": {cause}");
        }
        Err((refusal, detail))
    }

    /// Returns the parent directory. The root counts as its own parent, as it does when the kernel lists the
    /// root of a mount.
    pub(crate) fn parent(&self, ino: u64) -> u64 {
        let above = self.read_tree(|tree| tree.items().parent(inode::item(ino)));
        let above = above.map(|dir| inode::number(Object::Dir(dir)));
        above.or_else(|| self.known.parent(ino)).unwrap_or(ino)
    }

    fn read_tree<T>(&self, read: impl Fn(&Tree) -> Option<T>) -> Option<T> {
        let mut found = None;
        self.service.with_tree(self.view, &mut |tree| found = read(tree));
        found
    }
}

/// Implements in-memory lookups in the tree, with the permission checks for one caller.
struct TreeLookup<'a> {
    targets: &'a TargetResolver,
    caller: Caller,
    /// The caller's credentials, read on first use.
    credentials: OnceCell<Option<Credentials>>,
}

impl<'a> TreeLookup<'a> {
    fn new(targets: &'a TargetResolver, caller: Caller) -> Self {
        Self { targets, caller, credentials: OnceCell::new() }
    }

    fn credentials(&self) -> Option<&Credentials> {
        let credentials = || Some(self.targets.resolver.get()?.credentials(self.caller));
        self.credentials.get_or_init(credentials).as_ref()
    }

    /// Applies the kernel's rule for search permission, which is granted by the matching mode class (owner,
    /// group or other) or by a capability.
    fn has_search_permission(&self, meta: &Meta) -> bool {
        let Caller { uid, gid, .. } = self.caller;
        let mode = meta.mode;
        let owner = meta.owner;
        let group = mode & 0o010 != 0;
        let other = mode & 0o001 != 0;
        let by_class = if uid == owner.uid {
            mode & 0o100 != 0
        } else {
            // Read the caller's supplementary groups only if they can change the result.
            let has_group =
                || gid == owner.gid || self.credentials().is_some_and(|creds| creds.has_group(owner.gid));
            if group != other && has_group() { group } else { other }
        };
        by_class || self.credentials().is_some_and(Credentials::can_search_any_dir)
    }
}

/// Follows `path` from `dir` through subdirectories only. Returns `None` unless the mode bits alone let the
/// user `uid` search each directory. Also returns `None` if `path` contains `.` or `..`, which are not
/// entries of the tree.
fn descend(tree: &Tree, uid: u32, dir: ItemId, path: &[u8]) -> Option<ItemId> {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).try_fold(dir, |dir, name| {
        let Meta { mode, owner, .. } = tree.items().meta(dir)?;
        // If both the group and others may search, the caller's groups do not matter.
        let needed = if uid == owner.uid { 0o100 } else { 0o011 };
        match tree.items().child(dir, name)? {
            Object::Dir(child) if mode & needed == needed => Some(child),
            _ => None,
        }
    })
}

impl Inside for TreeLookup<'_> {
    fn descend(&self, dir: u64, path: &[u8]) -> Option<u64> {
        let Object::Dir(dir) = inode::object(dir) else { return None };
        let found = self.targets.read_tree(|tree| descend(tree, self.caller.uid, dir, path))?;
        Some(inode::number(Object::Dir(found)))
    }

    fn may_search(&self, dir: u64) -> bool {
        let meta = self.targets.read_tree(|tree| Some(tree.attr(inode::object(dir)).ok()?.meta));
        // `meta` is `None` if the directory has been removed, as can happen to a caller's current directory.
        // Any caller may search a removed directory, because it is empty.
        meta.is_none_or(|meta| self.has_search_permission(&meta))
    }

    fn step(&self, dir: u64, name: &[u8]) -> Step {
        let found = self.targets.read_tree(|tree| {
            let meta = tree.attr(inode::object(dir)).ok()?.meta;
            let step = match tree.items().child(inode::item(dir), name) {
                None => Step::Missing,
                Some(Object::Attribute(..)) => Step::File,
                Some(object @ Object::Dir(_)) => Step::Directory(inode::number(object)),
                Some(Object::Link(link)) => Step::Link(tree.items().link_text(link).ok()?),
            };
            Some((meta, step))
        });
        match found {
            None => Step::Missing,
            Some((meta, _)) if !self.has_search_permission(&meta) => Step::Denied,
            Some((_, step)) => step,
        }
    }

    fn parent(&self, dir: u64) -> Option<u64> {
        match inode::object(dir) {
            Object::Dir(ItemId::ROOT) => None,
            _ => Some(self.targets.parent(dir)),
        }
    }
}

fn to_tree_error(failure: Failure) -> Refusal {
    match failure {
        Failure::Missing | Failure::CallerGone | Failure::NoWayOut => Refusal::TargetMissing,
        Failure::NotDirectory => Refusal::TargetNotADirectory,
        Failure::OutsideDirectory => Refusal::TargetOutside,
        Failure::Loop => Refusal::TargetLoop,
        Failure::TooLong => Refusal::TargetTooLong,
        Failure::Denied => Refusal::TargetDenied,
        Failure::CallerHidden | Failure::CallerOutside | Failure::ForeignProc => Refusal::CallerHidden,
        Failure::System(errno) => Refusal::System(Errno(errno)),
    }
}
