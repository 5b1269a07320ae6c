//! Tests symlink targets that lead through other file systems. Such a file system may respond late, hang, or
//! itself be waiting for the tree.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use fuser::{
    BackgroundSession, Config, FileAttr, FileHandle, FileType, Filesystem, INodeNo, MountOption, ReplyAttr,
    ReplyEntry, Request,
};
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};
use uo2cb_test_support::poll::until;

use crate::common::require_fuse;
use crate::node::callers::running_node::{RunningNode, ln};
use crate::node::callers::worker::{SHARED, SHARED_NODE};

fn timed_ln(cwd: &Path, target: &Path, link: &Path) -> (Result<(), Errno>, Duration) {
    let begin = Instant::now();
    (ln(cwd, target, link), begin.elapsed())
}

fn assert_responsive(env: &RunningNode) {
    let dir = env.at("cluster/c/node/beside");
    fs::create_dir(&dir).unwrap();
    assert_eq!(fs::read_to_string(dir.join("num")).unwrap(), "0\n");
    fs::remove_dir(&dir).unwrap();
}

/// The pending lookups, or `None` after the file system has been released.
type Waiting = Arc<Mutex<Option<Vec<ReplyEntry>>>>;

/// A file system that blocks all lookups until it is released, and then fails them with ENOENT.
struct HungFs(Waiting);

impl Filesystem for HungFs {
    fn lookup(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEntry) {
        match &mut *self.0.lock() {
            Some(waiting) => waiting.push(reply),
            None => reply.error(fuser::Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let now = std::time::UNIX_EPOCH;
        let attr = FileAttr {
            ino,
            size: 0,
            blocks: 0,
            atime: now,
            mtime: now,
            ctime: now,
            crtime: now,
            kind: FileType::Directory,
            perm: 0o755,
            nlink: 2,
            uid: 0,
            gid: 0,
            rdev: 0,
            flags: 0,
            blksize: 4096,
        };
        reply.attr(&Duration::from_secs(3600), &attr);
    }
}

struct HungMount {
    waiting: Waiting,
    dir: PathBuf,
    _session: BackgroundSession,
}

impl HungMount {
    fn new(dir: &Path) -> Self {
        fs::create_dir(dir).unwrap();
        let waiting = Arc::new(Mutex::new(Some(Vec::new())));
        let hung = HungFs(Arc::clone(&waiting));
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("uo2cb-test-silent".to_owned())];
        let dir = dir.to_owned();
        Self { waiting, _session: fuser::spawn_mount(hung, &dir, &config).unwrap(), dir }
    }

    fn release(&self) {
        let waiting = self.waiting.lock().take();
        for reply in waiting.into_iter().flatten() {
            reply.error(fuser::Errno::ENOENT);
        }
    }

    fn has_pending_lookup(&self) -> bool {
        self.waiting.lock().as_ref().is_some_and(|waiting| !waiting.is_empty())
    }
}

impl Drop for HungMount {
    fn drop(&mut self) {
        self.release();
        // Unmount lazily, because the mount may still be in use.
        if unmount(&self.dir, UnmountFlags::DETACH).is_err() {
            let _ = Command::new("fusermount3").arg("-uz").arg(&self.dir).status();
        }
    }
}

#[needs(Fuse)]
#[test]
fn two_trees_link_into_each_other() {
    require_fuse();
    let envs = [RunningNode::new(), RunningNode::new()];
    let tree = |n: usize, path: &str| envs[n].at(path);

    std::thread::scope(|scope| {
        for (n, other) in [(0, 1), (1, 0)] {
            scope.spawn(move || {
                for _ in 0..100 {
                    let link = tree(n, SHARED).join("x");
                    let result = ln(Path::new("/"), tree(other, SHARED_NODE), &link);
                    assert_eq!(result, Err(Errno::PERM));
                }
            });
        }
    });

    // During symlink(2), the kernel locks the directory of the new link. Here each thread's target lies in
    // the directory that the other thread has locked. The two lookups can block each other, but both calls
    // must still return.
    std::thread::scope(|scope| {
        for (n, other) in [(0, 1), (1, 0)] {
            scope.spawn(move || {
                for _ in 0..4 {
                    let link = tree(n, SHARED).join("x");
                    let result = ln(Path::new("/"), tree(other, SHARED).join("none"), &link);
                    assert!(matches!(result, Err(Errno::NOENT | Errno::TIMEDOUT)), "{result:?}");
                }
            });
        }
    });

    for env in &envs {
        assert_responsive(env);
    }
}

#[needs(Fuse)]
#[test]
fn a_target_on_a_hung_file_system_times_out() {
    let env = RunningNode::mountable();
    let hung = HungMount::new(&env.path("silent"));
    let link = env.at(SHARED).join("x");
    let target = env.path("silent/x");

    // symlink(2) calls in the same directory wait for each other, so create each symlink in its own region
    // directory. Eight lookups exhaust the limit of one user.
    let regions: Vec<_> = (0..8).map(|n| env.at(&format!("cluster/c/heartbeat/r{n}"))).collect();
    for region in &regions {
        fs::create_dir(region).unwrap();
    }
    let results: Vec<_> = std::thread::scope(|scope| {
        let links = regions.iter().map(|region| || timed_ln(Path::new("/"), &target, &region.join("x")));
        let threads: Vec<_> = links.map(|link| scope.spawn(link)).collect();
        until("a lookup waits", || hung.has_pending_lookup());
        assert_responsive(&env);
        assert!(threads.iter().any(|thread| !thread.is_finished()), "the tree responds while lookups hang");
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });

    for (result, _) in &results {
        assert_eq!(*result, Err(Errno::TIMEDOUT));
    }
    // A lookup that starts after another has timed out gets less time.
    assert!(results.iter().any(|(_, took)| *took >= Duration::from_millis(4900)), "{results:?}");
    env.until_line(&format!("symlink cluster/c/heartbeat/r0/x: target \"{}\"", target.display()));
    env.until_line(
        "a file system in the path did not respond within 5 seconds (less if other lookups are hung) (ETIMEDOUT)",
    );

    // While the earlier lookups are stuck, a target in another file system must fail immediately. Targets
    // inside the tree must still work.
    let result = ln(Path::new("/"), env.path("log"), &link);
    assert_eq!(result, Err(Errno::AGAIN));
    env.until_line("too many lookups are waiting for unresponsive file systems (EAGAIN)");
    assert_responsive(&env);
    for target in [env.at("cluster/c/node/s1"), "../../node/s1".into()] {
        assert_eq!(ln(&env.at(SHARED), target, &link), Ok(()));
        fs::remove_file(&link).unwrap();
    }

    hung.release();
    until("the hung lookups have finished", || {
        ln(Path::new("/"), env.path("log"), &link) == Err(Errno::NOTDIR)
    });
}

#[needs(Fuse)]
#[test]
fn a_hung_working_directory_affects_only_relative_targets() {
    let env = RunningNode::mountable();
    let cwd = env.path("silent");
    let _hung = HungMount::new(&cwd);
    let link = env.at(SHARED).join("x");

    assert_eq!(ln(&cwd, env.at(SHARED_NODE), &link), Ok(()));
    fs::remove_file(&link).unwrap();

    let (result, took) = timed_ln(&cwd, Path::new("x"), &link);
    assert_eq!(result, Err(Errno::TIMEDOUT));
    assert!(took >= Duration::from_millis(4900), "{took:?}");
    env.until_line(&format!("relative to the caller's working directory {}", cwd.display()));
}

/// One layer of the overlayfs is the tree itself, so resolving the target sends lookups back to the daemon.
#[test]
#[ignore = "host tier: needs root"]
fn a_target_in_an_overlay_of_the_tree_does_not_deadlock() {
    let env = RunningNode::mountable_as_root();
    let name = |name: &str| {
        let dir = env.path(name);
        fs::create_dir(&dir).unwrap();
        dir
    };
    let over = name("over");
    let lower = name("lower");
    let layers = format!("lowerdir={}:{}", env.mount.display(), lower.display());
    let mounted = Command::new("mount").args(["-t", "overlay", "none", "-o", &layers]).arg(&over).status();
    assert!(mounted.unwrap().success(), "this test needs overlayfs");

    let link = env.at(SHARED).join("x");
    let tries = ["cluster/c/node/s1", "cluster/c/heartbeat/shared/none", "cluster/c/heartbeat/shared/x/y"];
    let results: Vec<_> = tries.iter().map(|path| ln(Path::new("/"), over.join(path), &link)).collect();
    // Retry the unmount, because a lookup that has timed out may still keep the overlay busy. That lookup
    // completes once the link's directory is unlocked.
    until("the overlay is unmounted", || Command::new("umount").arg(&over).status().unwrap().success());

    for result in results {
        assert!(matches!(result, Err(Errno::PERM | Errno::NOENT | Errno::TIMEDOUT)), "{result:?}");
    }
    assert_responsive(&env);
}
