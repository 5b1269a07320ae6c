//! Callers that run as another user or in other namespaces.
//!
//! `./ask path PATH` calls statfs(2) and prints the file system's magic number or the name of the error.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use uo2cb_test_support::create_executable;

use super::{CONFIGFS, Fixture, PROCFS};
use crate::common::{AS_NOBODY, require_root};

/// When root runs the statfs(2) emulation, setuid programs must keep their privileges. The kernel's
/// permission checks must still apply to other users.
#[test]
#[ignore = "host tier: needs root and python3"]
fn root_supervisor_keeps_setuid_and_permission_checks() {
    require_root();
    let fixture = Fixture::new();

    let dir = fixture.env.dir.path();
    fs::set_permissions(dir, Permissions::from_mode(0o711)).unwrap();
    fs::create_dir(dir.join("private")).unwrap();
    symlink("../config", dir.join("private/link")).unwrap();
    fs::set_permissions(dir.join("private"), Permissions::from_mode(0o700)).unwrap();

    assert_eq!(fixture.sh("./ask path private/link"), CONFIGFS);
    assert_eq!(fixture.sh("grep NoNewPrivs /proc/self/status"), "NoNewPrivs:\t0\n");

    for (path, expected) in [
        ("config", CONFIGFS),
        ("private/link", "EACCES\n"),
        ("config/cluster", CONFIGFS),
        ("config/../private/link", "EACCES\n"),
        ("config/x/../../private/link", "EACCES\n"),
    ] {
        let line = format!("{} ./ask path {path}", AS_NOBODY.join(" "));
        assert_eq!(fixture.sh(&line), expected, "{line}");
    }
}

/// Paths are resolved in the caller's own root directory and mount namespace.
#[test]
#[ignore = "host tier: needs root and python3"]
fn paths_resolve_in_the_callers_root_and_namespace() {
    require_root();
    let fixture = Fixture::new();

    let jail = fixture.env.path("jail");
    for dir in ["config", "etc", "usr"] {
        fs::create_dir_all(jail.join(dir)).unwrap();
    }
    for dir in ["bin", "lib", "lib64"] {
        symlink(Path::new("usr").join(dir), jail.join(dir)).unwrap();
    }
    create_executable::copy(&fixture.env.path("ask"), &jail.join("ask"));
    symlink("/config/cluster", jail.join("etc/link")).unwrap();

    let jail_magic = fixture.sh_unfiltered("./ask path jail");
    let binds = "mount --bind config jail/config; mount --bind /usr jail/usr";
    let in_namespace = |line: &str| fixture.sh(&format!("unshare -m sh -c '{binds}; {line}'"));

    let in_chroot = "chroot jail /ask";
    let in_tree = "cd jail/config/cluster; ../../ask";
    let deep_in_tree = "cd jail/config/cluster/c/node; ../../../../ask";
    let in_detached_tree = "all=$PWD; cd jail/config; umount -l .; $all/ask";
    for (probe, path, expected) in [
        (in_chroot, "/config", CONFIGFS),
        (in_chroot, "config", CONFIGFS),
        (in_chroot, "/../../config/", CONFIGFS),
        (in_chroot, "/etc/link", CONFIGFS),
        (in_chroot, "/config/..", &jail_magic),
        (in_chroot, "/config/cluster/../../config", CONFIGFS),
        (in_chroot, "/config/x/../../../..", &jail_magic),
        (in_chroot, "/etc", &jail_magic),
        (in_chroot, "/config/../missing", "ENOENT\n"),
        (in_chroot, "/jail/config", "ENOENT\n"),
        (in_tree, ".", CONFIGFS),
        (in_tree, "..", CONFIGFS),
        (in_tree, "../..", &jail_magic),
        (in_tree, "../../config", CONFIGFS),
        (in_tree, "../../../config", CONFIGFS),
        (deep_in_tree, "../../../..", &jail_magic),
        (deep_in_tree, "../../../../config", CONFIGFS),
        (in_detached_tree, ".", CONFIGFS),
        (in_detached_tree, "..", CONFIGFS),
        (in_detached_tree, "cluster/..", CONFIGFS),
    ] {
        let line = format!("{probe} path {path}");
        assert_eq!(in_namespace(&line), expected, "{line}");
    }

    for (path, expected) in [
        ("config", CONFIGFS),
        ("/proc/self/cwd/config", CONFIGFS),
        ("/proc/1/cwd/config", CONFIGFS),
        ("/proc/self/fd", PROCFS),
    ] {
        let line = format!("unshare -pf --mount-proc ./ask path {path}");
        assert_eq!(fixture.sh(&line), expected, "{line}");
    }
}
