//! Resolver tests with callers that lack search permission on some directories.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};

use uo2cb_core::Caller;
use uo2cb_test_support::poll::until;

use super::super::{Failure, MountId, Resolver};
use super::fixture::{CLUSTER, MountedTree, N1, Resolution, Tree, in_own_mount_namespace, rerun_unshared};

/// An otherwise unused UID and GID.
const UID: u32 = 54_321;
const GROUP: u32 = 54_322;

struct CallerProcess {
    child: Child,
    caller: Caller,
}

impl CallerProcess {
    /// `options` are passed to setpriv(1) and must make the process run as the user `uid`.
    fn new(uid: u32, options: &[&str]) -> Self {
        let mut command = Command::new("setpriv");
        command.args(options).args(["--pdeathsig", "KILL", "sleep", "600"]).current_dir("/");
        let child = command.spawn().unwrap();
        let other = Self { caller: Caller { pid: child.id(), uid, gid: uid }, child };
        // Wait until setpriv has executed sleep, because only then are the credentials final. Check `cmdline`
        // and not the process name, which changes slightly too early.
        let line = format!("/proc/{}/cmdline", other.child.id());
        until("setpriv has executed sleep", || fs::read_to_string(&line).unwrap() == "sleep\x00600\0");
        other
    }

    fn user() -> Self {
        Self::new(UID, &["--reuid=54321", "--regid=54321", "--clear-groups"])
    }

    fn resolve(&self, served: &MountedTree, target: impl AsRef<Path>) -> Resolution {
        let target = target.as_ref().to_str().unwrap().as_bytes();
        served.resolver().resolve_for(self.caller, target, &Tree)
    }
}

impl Drop for CallerProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Mounts the tree below a world-searchable directory. Also creates the directory `outside/closed`, which
/// only root may search, and puts a few entries in it.
fn tree_with_closed_dir() -> MountedTree {
    let served = MountedTree::new();
    set_mode(served.mount.parent().unwrap(), 0o755);
    set_mode(&served.outside, 0o755);
    let closed = served.outside.join("closed");
    fs::create_dir_all(closed.join("directory")).unwrap();
    fs::write(closed.join("file"), "").unwrap();
    symlink(&served.mount, closed.join("mount")).unwrap();
    set_mode(&closed, 0o700);
    served
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn unsearchable_directory_leaks_no_information() {
    let served = tree_with_closed_dir();
    let other = CallerProcess::user();
    let closed = served.outside.join("closed");
    for name in ["directory", "file", "none", "file/x", "none/x", "mount/cluster", ".", ".."] {
        assert_eq!(other.resolve(&served, closed.join(name)), Err(Failure::Denied), "{name}");
    }
    assert_eq!(other.resolve(&served, &closed), Err(Failure::OutsideDirectory), "it can still be found");
    // Root may search the directory, so it gets the actual error for each entry instead of `Denied`.
    let root = CallerProcess::new(0, &[]);
    let answers = [
        ("directory", Failure::OutsideDirectory),
        ("file", Failure::NotDirectory),
        ("none", Failure::Missing),
    ];
    for (name, failure) in answers {
        assert_eq!(root.resolve(&served, closed.join(name)), Err(failure), "{name}");
    }
    assert_eq!(root.resolve(&served, closed.join("mount/cluster")), Ok(CLUSTER));
    set_mode(&closed, 0o711);
    for (name, failure) in answers {
        assert_eq!(other.resolve(&served, closed.join(name)), Err(failure), "{name}");
    }
    assert_eq!(other.resolve(&served, closed.join("mount/cluster")), Ok(CLUSTER));
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn supplementary_groups_are_honored() {
    let served = tree_with_closed_dir();
    let closed = served.outside.join("closed");
    chown(&closed, None, Some(GROUP)).unwrap();
    set_mode(&closed, 0o710);
    let target = closed.join("mount/cluster");
    assert_eq!(CallerProcess::user().resolve(&served, &target), Err(Failure::Denied));
    let member = CallerProcess::new(UID, &["--reuid=54321", "--regid=54321", "--groups=54322"]);
    assert_eq!(member.resolve(&served, &target), Ok(CLUSTER));
    // Only the group bits apply to a member of the directory's group. The member is therefore denied,
    // although other users may search the directory.
    set_mode(&closed, 0o701);
    assert_eq!(member.resolve(&served, &target), Err(Failure::Denied));
    assert_eq!(CallerProcess::user().resolve(&served, &target), Ok(CLUSTER));
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn capabilities_are_honored() {
    let served = tree_with_closed_dir();
    let closed = served.outside.join("closed");
    let target = closed.join("mount/cluster");
    let raise = ["--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"];
    let options = [&["--reuid=54321", "--regid=54321", "--clear-groups"][..], &raise].concat();
    assert_eq!(CallerProcess::new(UID, &options).resolve(&served, &target), Ok(CLUSTER));
    // Without capabilities, root is treated like any other user.
    let mut root = CallerProcess::new(0, &["--bounding-set=-all"]);
    assert_eq!(root.resolve(&served, &target), Ok(CLUSTER), "the directory is root's");
    chown(&closed, Some(UID), Some(UID)).unwrap();
    root.caller.gid = 0;
    assert_eq!(root.resolve(&served, &target), Err(Failure::Denied));
}

/// The directory's mode lets all users search it, but an ACL denies that to one user.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn acls_are_honored() {
    let served = tree_with_closed_dir();
    let closed = served.outside.join("closed");
    set_mode(&closed, 0o755);
    let entry = |tag: u16, permissions: u16, id: u32| {
        [&tag.to_le_bytes()[..], &permissions.to_le_bytes(), &id.to_le_bytes()].concat()
    };
    let list = [
        2_u32.to_le_bytes().to_vec(),
        entry(0x01, 7, u32::MAX),
        entry(0x02, 0, UID),
        entry(0x04, 5, u32::MAX),
        entry(0x10, 5, u32::MAX),
        entry(0x20, 5, u32::MAX),
    ]
    .concat();
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(&closed, c"system.posix_acl_access", &list, flags).unwrap();
    let target = closed.join("mount/cluster");
    assert_eq!(CallerProcess::user().resolve(&served, &target), Err(Failure::Denied));
    let third = CallerProcess::new(UID + 9, &["--reuid=54330", "--regid=54330", "--clear-groups"]);
    assert_eq!(third.resolve(&served, &target), Ok(CLUSTER));
}

/// The fast path must also notice permission changes.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn fast_path_requires_search_permission() {
    let served = tree_with_closed_dir();
    let other = CallerProcess::user();
    let target = served.mount.join("cluster/c/node/n1");
    let uses_fast_path = || {
        let resolver = served.resolver();
        let path = target.to_str().unwrap().as_bytes();
        resolver.resolve_in_mount(other.caller, path, &Tree).is_some()
    };
    for _ in 0..2 {
        assert_eq!((uses_fast_path(), other.resolve(&served, &target)), (true, Ok(N1)));
        set_mode(served.mount.parent().unwrap(), 0o700);
        assert_eq!((uses_fast_path(), other.resolve(&served, &target)), (false, Err(Failure::Denied)));
        assert_eq!(CallerProcess::new(0, &[]).resolve(&served, &target), Ok(N1));
        set_mode(served.mount.parent().unwrap(), 0o755);
    }
}

/// The file system UID, not the effective UID, decides whether the caller may search a directory. The two
/// differ, for example, in a set-user-ID program that is temporarily acting for its real user.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn fsuid_decides_search_permission() {
    if !in_own_mount_namespace() {
        return;
    }
    let served = tree_with_closed_dir();
    let target = served.outside.join("closed/mount/cluster");
    let (tid_sender, tid_receiver) = std::sync::mpsc::channel();
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            // SAFETY: the call changes only this thread, which exits at the end of the closure.
            unsafe { libc::setfsuid(UID) };
            tid_sender.send(rustix::thread::gettid().as_raw_nonzero().get().unsigned_abs()).unwrap();
            let _ = stopped.recv();
        });
        let caller = Caller { pid: tid_receiver.recv().unwrap(), uid: UID, gid: 0 };
        let path = target.to_str().unwrap().as_bytes();
        let report = served.resolver().resolve_for(caller, path, &Tree);
        assert_eq!(report, Err(Failure::Denied));
        drop(stop);
    });
    // SAFETY: the call takes only integers.
    assert_eq!(unsafe { libc::prctl(libc::PR_GET_DUMPABLE, 0, 0, 0, 0) }, 1, "still dumpable");
}

/// A daemon that cannot assume other users' credentials follows paths only through world-searchable
/// directories.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn unprivileged_daemon_enters_only_world_searchable_directories() {
    if !in_own_mount_namespace() {
        return;
    }
    let served = tree_with_closed_dir();
    let closed = served.outside.join("closed");
    let target = closed.join("mount/cluster");
    let other = CallerProcess::user();

    // Resolves `target` on a thread whose user is neither root nor the caller.
    let resolve = |target: &Path| {
        let caller = other.caller;
        let resolver = served.resolver();
        let path = target.to_str().unwrap().as_bytes().to_vec();
        let walk = move || {
            // SAFETY: the raw system call changes only this thread, which exits at the end of the closure.
            assert_eq!(unsafe { libc::syscall(libc::SYS_setresuid, UID + 7, UID + 7, UID + 7) }, 0);
            resolver.resolve_blocking(caller, &path, &Tree).map_err(|unresolved| unresolved.failure)
        };
        std::thread::scope(|scope| scope.spawn(walk).join().unwrap())
    };

    set_mode(&closed, 0o755);
    assert_eq!(resolve(&target), Ok(CLUSTER));

    chown(&closed, Some(UID + 7), None).unwrap();
    set_mode(&closed, 0o700);
    assert_eq!(resolve(&target), Err(Failure::Denied), "only the daemon has search permission");

    set_mode(&closed, 0o711);
    assert_eq!(resolve(&target), Ok(CLUSTER));

    set_mode(&closed, 0o701);
    assert_eq!(resolve(&target), Err(Failure::Denied), "the caller's groups are unknown");
}

/// A process that is hidden by `hidepid` must not be reported as exited.
#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn caller_hidden_by_hidepid_is_not_reported_as_exited() {
    if !in_own_mount_namespace() {
        return;
    }
    let mounted = Command::new("mount").args(["-t", "proc", "-o", "hidepid=2", "proc", "/proc"]).status();
    assert!(mounted.unwrap().success());
    let served = tree_with_closed_dir();
    let resolver = served.resolver();
    let other = CallerProcess::user();
    let mut child = Command::new("true").uid(UID).spawn().unwrap();
    child.wait().unwrap();
    let dead = Caller { pid: child.id(), ..other.caller };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // SAFETY: the raw system call changes only this thread, which exits at the end of the closure.
            assert_eq!(unsafe { libc::syscall(libc::SYS_setresuid, UID + 7, UID + 7, UID + 7) }, 0);
            let resolve =
                |caller| resolver.resolve_in_mount(caller, b"cluster", &Tree).unwrap().unwrap_err().failure;
            assert_eq!(resolve(other.caller), Failure::CallerHidden);
            assert_eq!(resolve(dead), Failure::CallerGone);
        });
    });
}

/// After `unshare --pid` without `--mount-proc`, /proc still shows the outer PID namespace. A caller's PID
/// therefore names an unrelated process in /proc.
#[uo2cb_test_needs::needs(Namespaces)]
#[test]
fn proc_of_another_pid_namespace_is_not_used() {
    if !rerun_unshared(&["--pid", "--fork", "--kill-child"]) {
        return;
    }
    assert!(!uo2cb_sys::procfs::proc_is_own());
    let resolver = Resolver::new(MountId::of("/proc".as_ref()).unwrap()).unwrap();
    // This process has PID 1 in its namespace. In the inherited /proc, PID 1 is the outer init process, whose
    // current directory must not be used.
    let caller = Caller { pid: 1, uid: 0, gid: 0 };
    let resolve = |target: &str| resolver.resolve_for(caller, target.as_bytes(), &Tree);
    assert_eq!(resolve("cluster"), Err(Failure::ForeignProc));
    assert_eq!(resolve("/proc/cluster"), Ok(CLUSTER), "from the root of this process");
    assert_eq!(resolve("//proc/./cluster"), Ok(CLUSTER));
    for name in ["self", "thread-self"] {
        let target = format!("/dev/../proc/{name}/cwd");
        assert_eq!(resolve(&target), Err(Failure::Missing), "looked up in the tree, not in /proc");
    }
}

#[uo2cb_test_needs::needs(Namespaces)]
#[test]
fn proc_of_own_pid_namespace_is_recognized() {
    assert!(uo2cb_sys::procfs::proc_is_own());
    if !rerun_unshared(&["--pid", "--fork", "--kill-child", "--mount-proc"]) {
        return;
    }
    assert_eq!(std::process::id(), 1);
}
