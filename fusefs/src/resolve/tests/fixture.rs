//! The test fixture: a small tree that is mounted and served from one thread. Its symlink handler reports the
//! resolver's result for the target.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fuser::{
    BackgroundSession, Config, Errno, FileAttr, FileHandle, FileType, Filesystem, Generation, INodeNo,
    MountOption, Owner, ReplyAttr, ReplyData, ReplyEntry, Request, SecurityContext, SessionACL,
};

use uo2cb_core::Caller;
use uo2cb_test_support::Need;
use uo2cb_test_support::poll::TIMEOUT;

use crate::type_conversion::default_attr;

use super::super::{Credentials, Failure, Inside, MountId, Resolver, Step};

pub(super) const CLUSTER: u64 = 2;
pub(super) const NODE: u64 = 4;
pub(super) const N1: u64 = 6;
pub(super) const REGION: u64 = 8;
pub(super) const NON_UTF8: u64 = 9;
pub(super) const LONG: u64 = 10;

/// The inode number, parent, name and symlink target of an entry. The target is `None` for a directory.
type Entry = (u64, u64, &'static [u8], Option<&'static str>);

/// A pseudo target that marks an entry as an attribute file.
const ATTRIBUTE: &str = "\0";

const ENTRIES: &[Entry] = &[
    (CLUSTER, 1, b"cluster", None),
    (3, CLUSTER, b"c", None),
    (NODE, 3, b"node", None),
    (5, 3, b"heartbeat", None),
    (N1, NODE, b"n1", None),
    (7, NODE, b"n2", None),
    (NON_UTF8, NODE, b"\xff\xfe n", None),
    (LONG, NODE, &[b'l'; 255], None),
    (REGION, 5, b"R", None),
    (20, N1, b"num", Some(ATTRIBUTE)),
    (21, REGION, b"to-n1", Some("../../../../cluster/c/node/n1")),
    (22, REGION, b"around", Some("around")),
    (23, REGION, b"to-num", Some("../../node/n1/num")),
    (24, REGION, b"nowhere", Some("../../node/n9")),
];

impl Resolver {
    /// Resolves a target as a mount does, for a caller with the UID of this process. If the fast path gives a
    /// result, the slow path must give the same one.
    pub(super) fn resolve(&self, pid: u32, target: &[u8], inside: &(dyn Inside + Sync)) -> Resolution {
        let uid = rustix::process::geteuid().as_raw();
        let gid = rustix::process::getegid().as_raw();
        self.resolve_for(Caller { pid, uid, gid }, target, inside)
    }

    pub(super) fn resolve_for(
        &self,
        caller: Caller,
        target: &[u8],
        inside: &(dyn Inside + Sync),
    ) -> Resolution {
        let fast = self.resolve_in_mount(caller, target, inside);
        let walk = || self.resolve_blocking(caller, target, inside);
        // Assuming other credentials is permanent for a thread, so use a temporary thread.
        let slow = if Some(self.credentials(caller)) == Credentials::current(&self.proc) {
            walk()
        } else {
            std::thread::scope(|scope| scope.spawn(walk).join().expect("no panic"))
        };
        if let Some(fast) = fast {
            assert_eq!(fast, slow, "{}", target.escape_ascii());
        }
        slow.map_err(|unresolved| unresolved.failure)
    }
}

pub(super) struct Tree;

impl Inside for Tree {
    fn may_search(&self, _: u64) -> bool {
        true
    }

    fn step(&self, dir: u64, name: &[u8]) -> Step {
        match ENTRIES.iter().find(|entry| entry.1 == dir && entry.2 == name) {
            None => Step::Missing,
            Some((ino, _, _, None)) => Step::Directory(*ino),
            Some((_, _, _, Some(ATTRIBUTE))) => Step::File,
            Some((_, _, _, Some(body))) => Step::Link(body.as_bytes().to_vec()),
        }
    }

    fn parent(&self, dir: u64) -> Option<u64> {
        ENTRIES.iter().find(|entry| entry.0 == dir).map(|entry| entry.1)
    }
}

fn attributes(ino: u64) -> Option<FileAttr> {
    let kind = match ENTRIES.iter().find(|entry| entry.0 == ino) {
        None if ino != 1 => return None,
        None | Some((.., None)) => FileType::Directory,
        Some((.., Some(ATTRIBUTE))) => FileType::RegularFile,
        Some(_) => FileType::Symlink,
    };
    Some(default_attr(INodeNo(ino), kind, 0o755))
}

/// Runs the current test again in a child process with its own mount namespace. Returns true in that child,
/// which should run the test body. Returns false in the original process, whose test should then return.
pub(super) fn in_own_mount_namespace() -> bool {
    Need::Fuse.require();
    rerun_unshared(&["-m", "--propagation", "private"])
}

/// Like [`in_own_mount_namespace`], but passes `options` to unshare(1) to select the namespaces. An
/// unprivileged user also gets a user namespace, and is root there.
pub(super) fn rerun_unshared(options: &[&str]) -> bool {
    const INNER: &str = "UO2CB_TEST_INNER";
    // The test harness names each test's thread after the test.
    let thread = std::thread::current();
    let test = thread.name().expect("a test name");
    if std::env::var_os(INNER).is_some_and(|inner| inner == test) {
        return true;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user")).args(options);
        command
    };
    Need::Namespaces.require();

    // In a user namespace, root cannot access the checkout of another user, as under `sudo cargo test`.
    let dir = tempfile::tempdir().expect("a directory");
    let mut program = std::env::current_exe().expect("this program");
    if rustix::process::geteuid().is_root() && options.contains(&"-U") {
        let copy = dir.path().join("test");
        uo2cb_test_support::create_executable::copy(&program, &copy);
        program = copy;
    }

    let output = unshare()
        .arg(program)
        .args(["--exact", test, "--include-ignored", "--nocapture"])
        .env(INNER, test)
        .output()
        .expect("unshare");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "under unshare {options:?}: {}\n{out}{err}", output.status);
    assert!(out.contains("test result: ok. 1 passed"), "no test is named {test}:\n{out}");
    false
}

pub(super) type Resolution = Result<u64, Failure>;

struct Server {
    resolver: Arc<OnceLock<Resolver>>,
    reports: Sender<Resolution>,
}

/// Disables caching, so that the kernel sends every request to the server.
const TTL: Duration = Duration::ZERO;

impl Filesystem for Server {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let entry = ENTRIES.iter().find(|e| e.1 == parent.0 && e.2 == name.as_bytes());
        match entry.and_then(|entry| attributes(entry.0)) {
            Some(attr) => reply.entry(&TTL, &attr, Generation(0)),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match attributes(ino.0) {
            Some(attr) => reply.attr(&TTL, &attr),
            None => reply.error(Errno::ENOENT),
        }
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        match ENTRIES.iter().find(|entry| entry.0 == ino.0) {
            Some((.., Some(body))) => reply.data(body.as_bytes()),
            _ => reply.error(Errno::EINVAL),
        }
    }

    fn symlink(
        &self,
        req: &Request,
        _: INodeNo,
        _: &OsStr,
        target: &Path,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let resolver = self.resolver.get().expect("the resolver is set before any caller runs");
        let caller = crate::type_conversion::caller(req);
        let report = resolver.resolve_for(caller, target.as_os_str().as_bytes(), &Tree);
        // The link is never created, so that every test case can use the same name.
        reply.error(Errno::EDQUOT);
        let _ = self.reports.send(report);
    }
}

pub(super) struct MountedTree {
    session: Option<BackgroundSession>,
    resolver: Arc<OnceLock<Resolver>>,
    reports: Receiver<Resolution>,
    pub(super) mount: PathBuf,
    pub(super) outside: PathBuf,
    _home: tempfile::TempDir,
}

impl MountedTree {
    pub(super) fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let mount = home.path().canonicalize().expect("a path").join("mount");
        std::fs::create_dir(&mount).expect("a mount point");
        Self::at(mount, home)
    }

    /// Mounts the tree in the child process that [`in_own_mount_namespace`] starts. Returns `None` in the
    /// original process.
    pub(super) fn in_own_namespace() -> Option<Self> {
        in_own_mount_namespace().then(Self::new)
    }

    pub(super) fn at(mount: PathBuf, home: tempfile::TempDir) -> Self {
        assert!(
            rustix::process::geteuid().is_root(),
            "this test mounts file systems and changes roots: run it as root, or through in_own_mount_namespace"
        );
        let outside = home.path().canonicalize().expect("a path").join("outside");
        std::fs::create_dir(&outside).expect("a directory");
        let (sender, reports) = channel();
        let resolver = Arc::new(OnceLock::new());
        let server = Server { resolver: Arc::clone(&resolver), reports: sender };
        let mut config = Config::default();
        config.mount_options =
            vec![MountOption::FSName("uo2cb-test".to_owned()), MountOption::DefaultPermissions];
        config.acl = SessionACL::All;
        let session = fuser::spawn_mount(server, &mount, &config).expect("a mount");
        let id = MountId::of(&mount).expect("an identity");
        assert!(resolver.set(Resolver::new(id).expect("a resolver")).is_ok());
        Self { session: Some(session), resolver, reports, mount, outside, _home: home }
    }

    pub(super) fn resolver(&self) -> &Resolver {
        self.resolver.get().expect("a resolver")
    }

    /// The path of the link that callers try to make.
    fn link(&self) -> PathBuf {
        self.mount.join("cluster/c/heartbeat/R/new")
    }

    /// Runs `ln -sT target link` in `cwd`, and returns the resolver's result during the real symlink(2) call.
    pub(super) fn symlink_from(&self, cwd: &Path, target: impl AsRef<[u8]>) -> Resolution {
        let target = OsString::from_vec(target.as_ref().to_vec());
        self.report(Command::new("ln").arg("-sT").arg("--").arg(target).arg(self.link()).current_dir(cwd))
    }

    /// Runs a script in its own mount namespace. The script must call ln exactly once. `$M` is the mount
    /// point, `$L` the link, and `$O` a directory outside the mount.
    pub(super) fn script(&self, script: &str) -> Resolution {
        self.report(
            Command::new("unshare")
                .args(["-m", "--propagation", "private", "sh", "-ec", script])
                .env("M", &self.mount)
                .env("L", self.link())
                .env("O", &self.outside),
        )
    }

    fn report(&self, command: &mut Command) -> Resolution {
        let child =
            command.env("LC_ALL", "C").stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("a child");
        let report = match self.reports.recv_timeout(TIMEOUT) {
            Ok(report) => report,
            Err(RecvTimeoutError::Disconnected) => panic!("the server is gone"),
            Err(RecvTimeoutError::Timeout) => {
                // The server may be deadlocked. A normal unmount would then block, so unwinding would hang.
                eprintln!("no report within {TIMEOUT:?}: {command:?}");
                let _ = Command::new("umount").arg("-f").arg(&self.mount).status();
                std::process::abort();
            }
        };
        let output = child.wait_with_output().expect("an output");
        let text = String::from_utf8_lossy(&output.stderr);
        // EDQUOT shows that the command failed in this server's symlink handler.
        assert!(text.contains("quota"), "{command:?}: {text}");
        report
    }
}

impl Drop for MountedTree {
    fn drop(&mut self) {
        // Do not join the session's thread, because it may still be running. A mount namespace that is being
        // torn down can keep the file system alive.
        drop(self.session.take());
        // Mounts that a test has left in the directory would prevent its removal.
        let Some(home) = self.outside.parent() else { return };
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let points = mounts.lines().filter_map(|line| line.split(' ').nth(1));
        for point in points.filter(|point| Path::new(point).starts_with(home)) {
            let _ = Command::new("umount").arg("-l").arg(point).status();
        }
    }
}
