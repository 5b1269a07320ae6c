//! The sandbox in containers, chroots and other unusual environments.

use std::fs;

use uo2cb_test_support::create_executable;

use super::fixture::{require_root_sandbox, require_sandbox, wrap_in_shell};
use crate::common::table::check_table;
use crate::common::{TestEnv, User, for_each_user, ok, text, until};

/// The uo2cb binary may be upgraded or rebuilt while a lab is running.
#[needs(Fuse, Namespaces)]
#[test]
fn deleted_binary_is_available_in_the_sandbox() {
    require_sandbox(User::Current);

    let env = TestEnv::new();
    let old = env.path("old");
    let dir = env.path("o");
    create_executable::copy(&crate::common::program(), &old);
    fs::create_dir(&dir).unwrap();

    let mut running =
        env.external(&old).arg("mount").arg(&dir).args(["--foreground", "--log", "log"]).spawn().unwrap();
    until("mounted", || dir.join("cluster").exists());

    fs::remove_file(&old).unwrap();
    let replaced = format!("/proc/{}/exe", running.id());
    let version = ok(env.external(replaced).args(["run", "--", "uo2cb", "--version"]));
    assert!(version.starts_with("uo2cb "), "{version}");

    env.ok("umount o");
    running.wait().unwrap();
}

#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn works_without_standard_directories() {
    require_root_sandbox();

    let host = r#"unshare --mount sh -ec '
        mkdir -p root/proc root/dev root/run root/tmp root/usr root/etc; cp "$1" root/tmp/uo2cb; shift
        cp /etc/passwd root/etc; for dir in bin lib lib64; do mkdir root/usr/$dir; mount --bind /usr/$dir root/usr/$dir; ln -s usr/$dir root/$dir; done
        mount --rbind root root; mount -o remount,bind,ro root; mount --rbind /dev root/dev
        mount -t proc proc root/proc; exec /usr/sbin/chroot root /tmp/uo2cb "$@"' sh "$@""#;

    let rows = "
        modprobe ocfs2 && ls /sys/kernel/config => cluster
        readlink /etc/mtab => /proc/self/mounts";
    let (_env, command) = User::Current.command(&[]);
    check_table(wrap_in_shell(host, &command), rows);
}

/// In a container, root may have no capabilities and cannot create namespaces. Advice to run as root would be
/// useless there.
#[test]
#[ignore = "host tier: needs root"]
fn root_without_capabilities_gets_useful_advice() {
    require_root_sandbox();

    let (env, _) = User::Current.command(&[]);
    for args in ["demo --partition", "run -- true", "lab up --nodes 1"] {
        let script = "exec setpriv --bounding-set -all --inh-caps -all \"$@\"";
        let output = wrap_in_shell(script, &env.command(args)).output().unwrap();

        // Search both streams, because `uo2cb demo` does not separate errors from other output.
        let err = text(&output.stdout) + &text(&output.stderr);
        assert!(!output.status.success(), "{args}: {err}");
        assert!(err.contains("allow the container to create namespaces"), "{args}: {err}");
        assert!(!err.contains("as root"), "unexpected `as root`: {args}: {err}");
        assert!(!err.contains("install"), "unexpected `install`: {args}: {err}");
    }
}

fn strict_umask_does_not_affect_sandbox_modes(user: User) {
    require_sandbox(user);

    let paths = "/sys /sys/kernel /sys/fs /etc /usr/sbin /proc/filesystems /run /dev";
    let (_env, run) = user.command(&["--", "sh", "-c", &format!("stat -c '%a %n' {paths}; umask")]);
    let modes_with = |mask: &str| ok(&mut wrap_in_shell(&format!("umask {mask}; exec \"$@\""), &run));

    let default_modes = modes_with("022");
    assert!(default_modes.contains("/etc"), "missing `/etc`: {user:?}: {default_modes}");
    assert!(default_modes.ends_with("0022\n"), "{user:?}: wrong umask: {default_modes}");
    assert_eq!(modes_with("077").replace("0077\n", "0022\n"), default_modes, "{user:?}");
}
for_each_user!(strict_umask_does_not_affect_sandbox_modes, needs(Fuse, Namespaces));

fn deleted_working_directory_is_kept(user: User) {
    require_sandbox(user);

    let (_env, command) = user.command(&["--", "sh", "-c", "ls -A | wc -l"]);
    let count = ok(&mut wrap_in_shell("mkdir gone && cd gone && rmdir ../gone && exec \"$@\"", &command));
    assert_eq!(count, "0\n", "{user:?}");
}
for_each_user!(deleted_working_directory_is_kept, needs(Fuse, Namespaces));

/// Simulates a container with an arbitrary UID and a read-only root file system.
#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn user_without_a_passwd_entry_needs_no_writable_directory() {
    require_sandbox(User::Nobody);

    let host = r#"unshare --mount sh -ec '
        chmod 755 .; mkdir empty; mount -t tmpfs -o ro none empty; mount -o remount,bind,ro /
        program=$PWD/uo2cb; cd empty
        exec env -u HOME -u TMPDIR setpriv --reuid=12345 --regid=12345 --clear-groups "$program" "$@"' sh "$@""#;
    let script = "pwd; ls /sys/kernel/config; echo x >/etc/default/o2cb; cat /etc/default/o2cb";
    let (_env, command) = User::Nobody.command(&[]);

    let out = ok(&mut wrap_in_shell(&format!("set -- run -- sh -c '{script}'; {host}"), &command));
    assert!(out.ends_with("/empty\ncluster\nx\n"), "{out}");
}

/// With `ptrace_scope` 3, the sandbox cannot emulate statfs(2) for ocfs2-tools. Everything else still works.
#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn warns_if_yama_prevents_statfs_emulation() {
    require_root_sandbox();

    let host = r#"unshare --mount sh -ec '
        mount -t tmpfs none /proc/sys/kernel; mkdir /proc/sys/kernel/yama; echo 3 >/proc/sys/kernel/yama/ptrace_scope
        exec "$@"' sh "$@""#;
    let (_env, command) = User::Current.command(&["--", "ls", "/sys/kernel/config"]);

    let output = wrap_in_shell(host, &command).output().unwrap();
    let err = text(&output.stderr);
    assert_eq!(text(&output.stdout), "cluster\n", "{err}");
    let why = "yama/ptrace_scope is 3, so uo2cb cannot emulate statfs(2)";
    assert!(err.contains(why), "{err}");
    assert_eq!(err.lines().count(), 1, "{err}");
}

/// The sandbox must work in a chroot, where / need not be a mount point. None of the sandbox's mounts may
/// propagate to the host. The test looks only for new mounts, because other tests may unmount theirs
/// meanwhile.
#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn works_in_a_chroot() {
    require_root_sandbox();

    let chroot = r#"unshare --mount sh -ec '
        mount --make-rshared /
        mkdir -p jail/proc jail/sys jail/dev jail/run jail/tmp jail/etc jail/usr; cp "$1" jail/tmp/uo2cb; shift
        for dir in bin sbin lib lib64; do ln -s usr/$dir jail/$dir; done
        mount --bind /usr jail/usr; mount --rbind /dev jail/dev; mount -t proc proc jail/proc
        cat /proc/self/mountinfo >before; /usr/sbin/chroot jail tmp/uo2cb "$@"; cat /proc/self/mountinfo >after
        diff before after | grep "^>" || true' sh "$@""#;

    let (_env, command) =
        User::Current.command(&["--", "sh", "-c", "ls /sys/kernel/config; stat -f -c %t /sys/kernel/config"]);
    let output = wrap_in_shell(chroot, &command).output().unwrap();
    assert_eq!(text(&output.stdout), "cluster\n62656570\n", "{}", text(&output.stderr));
}

/// In a container, some files below /etc and /usr/sbin are bind mounts. They must stay visible in the
/// sandbox, even if the sandbox cannot mount an overlay on those directories.
fn mounts_below_etc_stay_visible(user: User) {
    require_root_sandbox();
    require_sandbox(user);

    let container = r#"unshare --mount sh -ec '
        cp -a /etc etc; rm -rf etc/ocfs2; mount --bind etc /etc
        echo 127.0.0.9 inside >hosts; mount --bind hosts /etc/hosts; mount --bind /bin/true /usr/sbin/chroot
        exec "$@"' sh "$@""#;
    let rows = "
        getent hosts inside => 127.0.0.9 inside
        PATH=$PATH:/usr/sbin; chroot && echo true => true
        PATH=$PATH:/usr/sbin; modprobe ocfs2 && echo loaded => loaded";

    let (_env, command) = user.command(&[]);
    check_table(wrap_in_shell(container, &command), rows);
}
for_each_user!(
    mounts_below_etc_stay_visible,
    ignore = "host tier: needs root, to mount in a mount namespace"
);
