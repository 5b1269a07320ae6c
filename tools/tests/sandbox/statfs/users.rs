//! Callers that run as another user or in other namespaces.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use uo2cb_test_support::create_executable;

use super::Fixture;
use crate::common::{AS_NOBODY, is_root};

/// When root runs the statfs(2) emulation, setuid programs must keep their privileges. The kernel's
/// permission checks must still apply to other users.
#[test]
#[ignore = "host tier: needs root and python3"]
fn root_supervisor_keeps_setuid_and_permission_checks() {
    if !is_root("statfs emulation for other users") {
        return;
    }
    let Some(fixture) = Fixture::new() else { return };
    let dir = fixture.env.dir.path();
    fs::set_permissions(dir, Permissions::from_mode(0o711)).unwrap();
    fs::create_dir(dir.join("private")).unwrap();
    symlink("../config", dir.join("private/link")).unwrap();
    fs::set_permissions(dir.join("private"), Permissions::from_mode(0o700)).unwrap();
    let output = fixture.sh("./ask path private/link; grep NoNewPrivs /proc/self/status");
    assert_eq!(output, "62656570\nNoNewPrivs:\t0\n");
    let paths = "config private/link config/cluster config/../private/link config/x/../../private/link";
    let line = format!("{} ./ask path {paths}", AS_NOBODY.join(" "));
    assert_eq!(fixture.sh(&line), "62656570\nEACCES\n62656570\nEACCES\nEACCES\n");
}

/// Paths are resolved in the caller's own root directory and mount namespace.
#[test]
#[ignore = "host tier: needs root and python3"]
fn paths_resolve_in_the_callers_root_and_namespace() {
    if !is_root("statfs emulation in other root directories") {
        return;
    }
    let Some(fixture) = Fixture::new() else { return };
    let jail = fixture.env.path("jail");
    for dir in ["config", "etc", "usr"] {
        fs::create_dir_all(jail.join(dir)).unwrap();
    }
    for dir in ["bin", "lib", "lib64"] {
        symlink(Path::new("usr").join(dir), jail.join(dir)).unwrap();
    }
    create_executable::copy(&fixture.env.path("ask"), &jail.join("ask"));
    symlink("/config/cluster", jail.join("etc/link")).unwrap();
    let root = fixture.sh_unfiltered("./ask path jail");
    let binds = "mount --bind config jail/config; mount --bind /usr jail/usr";
    let in_namespace = |line: &str| fixture.sh(&format!("unshare -m sh -c '{binds}; {line}'"));
    for (line, expected) in [
        ("chroot jail /ask path /config config /../../config/ /etc/link", "C C C C "),
        (
            "chroot jail /ask path /config/.. /config/cluster/../../config /config/x/../../../.. /etc",
            "R C R R ",
        ),
        ("chroot jail /ask path /config/../missing /jail/config", "ENOENT ENOENT "),
        ("cd jail/config/cluster; ../../ask path . .. ../.. ../../config ../../../config", "C C R C C "),
        ("cd jail/config/cluster/c/node; ../../../../ask path ../../../.. ../../../../config", "R C "),
        ("all=$PWD; cd jail/config; umount -l .; $all/ask path . .. cluster/..", "C C C "),
    ] {
        let found = in_namespace(line).replace("62656570", "C").replace(root.trim(), "R").replace('\n', " ");
        assert_eq!(found, expected, "{line}");
    }
    let nested =
        "unshare -pf --mount-proc ./ask path config /proc/self/cwd/config /proc/1/cwd/config /proc/self/fd";
    assert_eq!(fixture.sh(nested), "62656570\n62656570\n62656570\n9fa0\n");
}
