//! Resolver tests with callers whose root directory or mounts differ from the server's.

use std::path::PathBuf;
use std::process::Command;

use super::super::{Failure, MountId, Resolver};
use super::fixture::{CLUSTER, MountedTree, N1, NODE, REGION, Tree, in_own_mount_namespace, rerun_unshared};

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn caller_in_another_mount_namespace() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    assert_eq!(served.script(r#"ln -sT "$M/cluster/c/node/n1" "$L""#), Ok(N1));
    assert_eq!(served.script(r#"cd "$M/cluster"; ln -sT c/node "$L""#), Ok(NODE));
    assert_eq!(served.script(r#"cd "$M/cluster"; ln -sT ../../mount/cluster "$L""#), Ok(CLUSTER));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn bind_mount_of_the_whole_tree() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolve = |rest: &str| served.script(&format!(r#"mount --bind "$M" "$O"; {rest}"#));
    assert_eq!(resolve(r#"ln -sT "$O/cluster/c/node/n1" "$L""#), Ok(N1));
    assert_eq!(resolve(r#"ln -sT "$O/../outside/cluster" "$L""#), Ok(CLUSTER));
    assert_eq!(resolve(r#"cd "$O/cluster"; ln -sT ../../outside/cluster "$L""#), Ok(CLUSTER));
    assert_eq!(resolve(r#"cd "$O/cluster"; ln -sT ../.. "$L""#), Err(Failure::OutsideDirectory));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn bind_mount_of_a_subdirectory() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolve = |rest: &str| served.script(&format!(r#"mount --bind "$M/cluster/c" "$O"; {rest}"#));
    assert_eq!(resolve(r#"ln -sT "$O/node/n1" "$L""#), Ok(N1));
    // `..` at the root of a bind mount leaves that mount.
    assert_eq!(resolve(r#"ln -sT "$O/.." "$L""#), Err(Failure::OutsideDirectory));
    assert_eq!(resolve(r#"ln -sT "$O/node/../../mount/cluster" "$L""#), Ok(CLUSTER));
    assert_eq!(resolve(r#"cd "$O/node"; ln -sT ../heartbeat/R "$L""#), Ok(REGION));
    assert_eq!(resolve(r#"cd "$O/node"; ln -sT ../../mount/cluster "$L""#), Ok(CLUSTER));
    assert_eq!(resolve(r#"cd "$O/node"; ln -sT ../../cluster "$L""#), Err(Failure::Missing));
    // A `..` in a symlink's target also leaves the bind mount. `to-n1` has such a target.
    assert_eq!(resolve(r#"ln -sT "$O/heartbeat/R/to-n1" "$L""#), Err(Failure::Missing));
    assert_eq!(resolve(r#"ln -sT /proc/self/root"$O"/node "$L""#), Ok(NODE));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn bind_mount_of_an_attribute() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let script = r#"touch "$O/f"; mount --bind "$M/cluster/c/node/n1/num" "$O/f"; ln -sT "$O/f" "$L""#;
    assert_eq!(served.script(script), Err(Failure::NotDirectory));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn stacked_mounts() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    // The bind mount covers the root of a tmpfs, so `..` leaves both mounts.
    let resolve =
        |rest: &str| served.script(&format!(r#"mount -t tmpfs none "$O"; mount --bind "$M" "$O"; {rest}"#));
    assert_eq!(resolve(r#"cd "$O/cluster"; ln -sT ../../mount/cluster "$L""#), Ok(CLUSTER));
    assert_eq!(resolve(r#"cd "$O"; ln -sT ../outside/cluster "$L""#), Ok(CLUSTER));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn covered_mount_point() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    // Create the link through a bind mount, because the original mount point is covered.
    let resolve = |rest: &str| {
        let cover = r#"mount --bind "$M" "$O"; mount -t tmpfs none "$M"; mkdir "$M/cluster""#;
        served.script(&format!(r#"{cover}; L="$O/${{L#$M/}}"; {rest}"#))
    };
    assert_eq!(resolve(r#"ln -sT "$M/cluster" "$L""#), Err(Failure::OutsideDirectory));
    assert_eq!(resolve(r#"ln -sT "$M/cluster/c" "$L""#), Err(Failure::Missing));
    assert_eq!(resolve(r#"ln -sT "$O/cluster/c" "$L""#), Ok(3));
    // The caller changes into the tree, and then a tmpfs covers the mount point. The caller's current
    // directory must still count as part of the tree.
    let below = |target: &str| {
        served.script(&format!(
            r#"mount --bind "$M" "$O"; cd "$M/cluster"; mount -t tmpfs none "$M"
               L="$O/${{L#$M/}}"; ln -sT {target} "$L""#
        ))
    };
    assert_eq!(below("c/node"), Ok(NODE));
    assert_eq!(below("../../outside/cluster"), Ok(CLUSTER));
    assert_eq!(below("../../mount/cluster"), Err(Failure::Missing));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn mount_inside_the_tree() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolve = |target: &str| {
        served.script(&format!(
            r#"mount -t tmpfs none "$M/cluster/c/node"; cd "$M/cluster/c/node"; mkdir x
               ln -sT {target} "$L""#
        ))
    };
    assert_eq!(resolve("x"), Err(Failure::OutsideDirectory));
    assert_eq!(resolve("../heartbeat/R"), Ok(REGION));
    assert_eq!(resolve("x/../../../../../mount/cluster"), Ok(CLUSTER));
}

#[test]
#[ignore = "host tier: needs root"]
fn chroot() {
    let served = MountedTree::new();
    let resolve = |inner: &str| {
        served.script(&format!(
            r#"mount --bind / "$O"; mount --bind "$M" "$O/mnt"
               L="/mnt/${{L#$M/}}" exec chroot "$O" sh -ec '{inner}'"#
        ))
    };
    assert_eq!(resolve(r#"ln -sT /mnt/cluster/c/node/n1 "$L""#), Ok(N1));
    assert_eq!(resolve(r#"ln -sT /../mnt/cluster "$L""#), Ok(CLUSTER));
    assert_eq!(resolve(r#"ln -sT /mnt/../../../mnt/cluster "$L""#), Ok(CLUSTER));
    assert_eq!(resolve(r#"cd /mnt/cluster; ln -sT c/node/n1 "$L""#), Ok(N1));
    assert_eq!(resolve(r#"cd /mnt/cluster; ln -sT ../../../mnt/cluster "$L""#), Ok(CLUSTER));
    // `$M` is where the server mounted the tree. Inside the chroot, that path is an empty directory.
    assert_eq!(resolve(r#"ln -sT "$M/cluster" "$L""#), Err(Failure::Missing));
    assert_eq!(resolve(r#"ln -sT "$M" "$L""#), Err(Failure::OutsideDirectory));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn chroot_into_the_tree() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolve = |root: &str, target: &str| {
        served.script(&format!(
            r#"exec perl -e 'chroot("$ENV{{M}}/{root}") && chdir("/c") or die;
               symlink("{target}", "/c/heartbeat/R/new"); die $!'"#
        ))
    };
    for target in ["/c/node/n1", "node/n1", "/../../c/node/n1", "../../../c/node/n1"] {
        assert_eq!(resolve("cluster", target), Ok(N1), "{target}");
    }
    assert_eq!(resolve("cluster", "/"), Ok(CLUSTER));
    assert_eq!(resolve("cluster", "../.."), Ok(CLUSTER));
    assert_eq!(resolve("cluster", "/cluster"), Err(Failure::Missing));
    // This symlink in the tree has `..` components that lead above the chroot.
    assert_eq!(resolve("cluster", "/c/heartbeat/R/to-n1"), Err(Failure::Missing));
    assert_eq!(resolve("cluster", &served.mount.display().to_string()), Err(Failure::Missing));
}

#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn caller_in_another_pid_namespace() {
    let Some(served) = MountedTree::in_own_namespace() else { return };
    let resolve = |inner: &str| served.script(&format!(r#"exec unshare -pf --mount-proc sh -ec '{inner}'"#));
    assert_eq!(resolve(r#"ln -sT "$M/cluster/c/node" "$L""#), Ok(NODE));
    assert_eq!(resolve(r#"cd "$M/cluster/c"; ln -sT node "$L""#), Ok(NODE));
    assert_eq!(resolve(r#"cd "$M/cluster/c"; ln -sT /proc/self/cwd/node "$L""#), Ok(NODE));
}

/// The resolver runs in its own user namespace, so it lacks permission to inspect callers outside that
/// namespace. /proc stands in for the mounted tree, because the root of /proc also has inode number 1.
#[uo2cb_test_needs::needs(Namespaces)]
#[test]
fn caller_whose_proc_links_are_inaccessible() {
    if !rerun_unshared(&["-U"]) {
        return;
    }
    let caller = std::os::unix::process::parent_id();
    let root_link = std::fs::read_link(format!("/proc/{caller}/root"));
    assert_eq!(root_link.unwrap_err().kind(), std::io::ErrorKind::PermissionDenied);
    let resolver = Resolver::new(MountId::of("/proc".as_ref()).unwrap()).unwrap();
    assert_eq!(resolver.resolve(caller, b"/proc/cluster", &Tree), Ok(CLUSTER));
    assert_eq!(resolver.resolve(caller, b"//proc/../proc/cluster", &Tree), Ok(CLUSTER));
    assert_eq!(resolver.resolve(caller, b"/proc/..", &Tree), Err(Failure::OutsideDirectory));
    assert_eq!(resolver.resolve(caller, b"cluster", &Tree), Err(Failure::CallerHidden));
}

/// The mount point is in sysfs, where nothing can be renamed. Only a mount or an unmount can change where its
/// path leads.
#[uo2cb_test_needs::needs(Fuse, Namespaces)]
#[test]
fn fast_path_notices_mount_table_changes() {
    if !in_own_mount_namespace() {
        return;
    }
    let mount = PathBuf::from("/sys/fs/cgroup");
    let served = MountedTree::at(mount.clone(), tempfile::tempdir().unwrap());
    let resolver = served.resolver();
    let run = |program: &str, arguments: &[&str]| {
        assert!(Command::new(program).args(arguments).status().unwrap().success(), "{program}");
    };
    let target = "/sys/fs/cgroup/cluster/c/node/n1";

    for _ in 0..2 {
        assert!(resolver.is_path_cached());
        assert_eq!(served.symlink_from(&served.outside, target), Ok(N1));
        assert_eq!(served.symlink_from(&served.outside, "/sys/fs/cgroup/.."), Err(Failure::OutsideDirectory));
        assert_eq!(served.symlink_from(&served.outside, "/sys/fs/cgroup/../cgroup"), Ok(1));

        // The resolver must notice immediately when a new mount covers a directory in the cached path.
        run("mount", &["-t", "tmpfs", "none", "/sys/fs"]);
        assert_eq!(resolver.resolve(std::process::id(), target.as_bytes(), &Tree), Err(Failure::Missing));
        assert!(!resolver.is_path_cached());
        run("umount", &["/sys/fs"]);
    }

    // A caller in another mount namespace must not get the result that is cached for this namespace.
    let script =
        r#"mount --bind "$M" "$O"; mount -t tmpfs none "$M"; ln -sT "$M" "$O/cluster/c/heartbeat/R/new""#;
    assert_eq!(served.script(script), Err(Failure::OutsideDirectory));
    assert_eq!(served.script(r#"ln -sT "$M/cluster" "$L""#), Ok(CLUSTER));
    assert!(resolver.is_path_cached());
}
