//! Resolver tests with callers that have the same root directory and mounts as the server.

use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use super::super::Failure;
use super::fixture::{CLUSTER, LONG, MountedTree, N1, NODE, NON_UTF8, REGION, Tree};

const ROOT: &str = "/";

fn join(mount: &Path, rest: &[u8]) -> Vec<u8> {
    [mount.as_os_str().as_bytes(), rest].concat()
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn absolute_targets() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let cases: &[(&[u8], Result<u64, Failure>)] = &[
        (b"", Ok(1)),
        (b"/", Ok(1)),
        (b"/.", Ok(1)),
        (b"/cluster", Ok(CLUSTER)),
        (b"/cluster/c/node/n1", Ok(N1)),
        (b"//cluster///c/./node//n1//", Ok(N1)),
        (b"/cluster/c/node/n1/../../heartbeat/R", Ok(REGION)),
        (b"/cluster/c/node/\xff\xfe n", Ok(NON_UTF8)),
        (b"/cluster/c/node/n9", Err(Failure::Missing)),
        (b"/cluster/x/node", Err(Failure::Missing)),
        (b"/cluster/c/node/n1/num", Err(Failure::NotDirectory)),
        (b"/cluster/c/node/n1/num/", Err(Failure::NotDirectory)),
        (b"/cluster/c/node/n1/num/x", Err(Failure::NotDirectory)),
        (b"/cluster/c/heartbeat/R/to-n1", Ok(N1)),
        (b"/cluster/c/heartbeat/R/to-n1/", Ok(N1)),
        (b"/cluster/c/heartbeat/R/to-n1/..", Ok(NODE)),
        (b"/cluster/c/heartbeat/R/around", Err(Failure::Loop)),
        (b"/cluster/c/heartbeat/R/to-num", Err(Failure::NotDirectory)),
        (b"/cluster/c/heartbeat/R/nowhere", Err(Failure::Missing)),
        (b"/..", Err(Failure::OutsideDirectory)),
        (b"/../mount/cluster", Ok(CLUSTER)),
        (b"/cluster/../../outside", Err(Failure::OutsideDirectory)),
        (b"/../none", Err(Failure::Missing)),
        (b"x", Err(Failure::Missing)),
    ];

    for (rest, expected) in cases {
        let target = join(&served.mount, rest);
        assert_eq!(served.symlink_from(Path::new(ROOT), &target), *expected, "{}", target.escape_ascii());
        // The prefix `/./` forces the slow path, which must give the same result.
        let slow = [b"/./".as_slice(), &target].concat();
        assert_eq!(served.symlink_from(Path::new(ROOT), &slow), *expected, "{}", slow.escape_ascii());
    }
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn name_and_path_lengths_are_limited() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let node = join(&served.mount, b"/cluster/c/node/");
    let resolve = |rest: &[u8]| served.symlink_from(Path::new(ROOT), [&node[..], rest].concat());
    assert_eq!(resolve(&[b'l'; 255]), Ok(LONG));
    assert_eq!(resolve(&[b'l'; 256]), Err(Failure::TooLong));
    assert_eq!(served.symlink_from(&served.outside, [b'l'; 256]), Err(Failure::TooLong));
    let resolver = served.resolver();
    let me = std::process::id();
    assert_eq!(resolver.resolve(me, b"", &Tree), Err(Failure::Missing));
    assert_eq!(resolver.resolve(me, &[b'/'; 4095], &Tree), Err(Failure::OutsideDirectory));
    assert_eq!(resolver.resolve(me, &[b'/'; 4096], &Tree), Err(Failure::TooLong));
}

/// A target that passes through the directory of the new symlink must resolve without a deadlock. The kernel
/// keeps that directory locked during symlink(2).
#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn target_through_the_locked_directory_does_not_deadlock() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let region = served.mount.join("cluster/c/heartbeat/R");
    for (target, expected) in [
        ("../../node/n1", Ok(N1)),
        (".", Ok(REGION)),
        ("to-n1", Ok(N1)),
        ("none", Err(Failure::Missing)),
        ("../../../../..", Err(Failure::OutsideDirectory)),
        ("../../../../../mount/cluster", Ok(CLUSTER)),
    ] {
        assert_eq!(served.symlink_from(&region, target), expected, "{target}");
    }
    let through = "mount/cluster/c/heartbeat/R/../../node/n1";
    assert_eq!(served.symlink_from(served.mount.parent().unwrap(), through), Ok(N1));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn at_most_forty_symlinks_are_followed() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let out = &served.outside;
    symlink(&served.mount, out.join("0")).unwrap();
    for n in 1..=40 {
        symlink(format!("{}", n - 1), out.join(format!("{n}"))).unwrap();
    }
    assert_eq!(served.symlink_from(out, "39/cluster"), Ok(CLUSTER));
    assert_eq!(served.symlink_from(out, "40/cluster"), Err(Failure::Loop));
    let inside = "38/cluster/c/heartbeat/R/to-n1";
    assert_eq!(served.symlink_from(out, inside), Ok(N1));
    assert_eq!(served.symlink_from(out, format!("{}/x", inside.replace("38", "39"))), Err(Failure::Loop));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn proc_self_refers_to_the_caller() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let node = served.mount.join("cluster/c/node");
    assert_eq!(served.symlink_from(&node, "/proc/self/cwd/n1"), Ok(N1));
    assert_eq!(served.symlink_from(&node, "/proc/thread-self/cwd"), Ok(NODE));
    assert_eq!(served.symlink_from(&node, "/proc/self/cwd/../../c"), Ok(3));
    assert_eq!(served.symlink_from(&node, "/proc/self/cwd/../../../.."), Err(Failure::OutsideDirectory));
    assert_eq!(served.symlink_from(&node, "/proc/self/exe"), Err(Failure::NotDirectory));
    assert_eq!(served.symlink_from(&node, "/proc/mounts"), Err(Failure::NotDirectory));
    assert_eq!(served.symlink_from(&node, "/proc/self/fd/999"), Err(Failure::Missing));
    assert_eq!(served.script(r#"exec 7<"$M/cluster/c"; ln -sT /dev/fd/7/node/n1 "$L""#), Ok(N1));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn caller_with_pid_0_or_exited_caller() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolver = served.resolver();
    let target = join(&served.mount, b"/cluster");
    let slow = [b"/".as_slice(), &target].concat();
    for target in [&target, &slow] {
        assert_eq!(resolver.resolve(0, target, &Tree), Ok(CLUSTER));
    }
    assert_eq!(resolver.resolve(0, b"cluster", &Tree), Err(Failure::CallerOutside));
    let mut child = Command::new("true").spawn().unwrap();
    let dead = child.id();
    child.wait().unwrap();
    for target in [&target[..], &slow, b"cluster"] {
        assert_eq!(resolver.resolve(dead, target, &Tree), Err(Failure::CallerGone));
    }
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn caller_may_be_a_secondary_thread() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolver = served.resolver();
    let target = join(&served.mount, b"/cluster");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let stat = std::fs::read_link("/proc/thread-self").unwrap();
            let thread: u32 = stat.file_name().unwrap().to_str().unwrap().parse().unwrap();
            assert_ne!(thread, std::process::id());
            assert_eq!(resolver.resolve(thread, &target, &Tree), Ok(CLUSTER));
            let here = resolver.resolve(thread, b".", &Tree);
            assert_eq!(here, Err(Failure::OutsideDirectory));
        });
    });
}

/// The fast path must notice when a directory in the mount point's path is renamed.
#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn fast_path_notices_a_renamed_ancestor() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolver = served.resolver();
    let above = served.mount.parent().unwrap();
    let other = above.with_extension("renamed");
    let resolve = |path: &[u8]| resolver.resolve(std::process::id(), path, &Tree);
    let old_path = join(&served.mount, b"/cluster");
    let new_path = join(&other.join("mount"), b"/cluster");
    for _ in 0..2 {
        assert!(resolver.is_path_cached());
        assert_eq!(resolve(&old_path), Ok(CLUSTER));
        assert_eq!(resolve(&new_path), Err(Failure::Missing));
        std::fs::rename(above, &other).unwrap();
        let results = (resolve(&old_path), resolve(&new_path));
        // A different directory at the old path must not be mistaken for the mount.
        std::fs::create_dir_all(above.join("mount/cluster")).unwrap();
        let covered = resolve(&old_path);
        std::fs::remove_dir_all(above).unwrap();
        std::fs::rename(&other, above).unwrap();
        assert_eq!(results, (Err(Failure::Missing), Ok(CLUSTER)));
        assert_eq!(covered, Err(Failure::OutsideDirectory));
    }
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn fast_path_ignores_other_entries_of_an_ancestor() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolver = served.resolver();
    let above = served.mount.parent().unwrap();
    let other = above.join("other");
    std::fs::write(&other, "").unwrap();
    assert!(resolver.is_path_cached());

    std::fs::set_permissions(&other, other.metadata().unwrap().permissions()).unwrap();
    assert!(!resolver.has_path_changed());
    std::fs::set_permissions(above, above.metadata().unwrap().permissions()).unwrap();
    assert!(resolver.has_path_changed());
}
