//! `uo2cb reset` inside `uo2cb run`, in the sandbox and in both ptrace fallbacks.

use std::process::Command;

use uo2cb_test_support::restriction::deny_call;

use crate::common::labs::require_namespaces;
use crate::common::{TestEnv, User, expect_error, for_each_user, ok};

const CLUSTER: &str = "--heartbeat-mode user --nodes n1=192.0.2.1,n2=192.0.2.2 --local n1 --region R";

const RESTORE_FILES: &str = include_str!("restore_files.sh");

fn script(env: &TestEnv, options: &str, script: &str) -> Command {
    let mut command = env.command(&format!("run {options} -- sh -ec"));
    command.arg(script).env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

fn sandbox_env(user: User) -> TestEnv {
    let env = TestEnv::for_user(user);
    require_namespaces(user);
    env
}

fn the_sandbox_restores_its_files(user: User) {
    let env = sandbox_env(user);
    ok(&mut script(&env, CLUSTER, RESTORE_FILES));
}

#[test]
#[ignore = "host tier: needs root"]
fn the_mounted_fallback_restores_its_files() {
    // The filter sets `no_new_privs`, so an ordinary user could not mount through fusermount3.
    let env = TestEnv::for_root();
    let mut command = script(&env, CLUSTER, RESTORE_FILES);
    let status = ok(deny_call(&mut command, libc::SYS_pivot_root).env("UO2CB_FALLBACK", "allow"));
    assert!(status.contains("uo2cb-fallback"), "{status}");
    assert!(!status.contains("/shadow/"), "{status}");
}

#[test]
fn the_shadow_fallback_restores_its_files() {
    let env = TestEnv::new();
    let status = ok(script(&env, CLUSTER, RESTORE_FILES).env("UO2CB_FALLBACK", "force"));
    assert!(status.contains("/shadow/"), "{status}");
}

fn locks_sysctls_and_units_are_restored(user: User) {
    let env = sandbox_env(user);
    ok(&mut script(&env, CLUSTER, include_str!("restore_locks_sysctls_units.sh")));
}

fn modules_and_mounts_are_restored(user: User) {
    let env = sandbox_env(user);
    let load = "modprobe ocfs2_stack_o2cb; mount -t configfs configfs /sys/kernel/config
        mkdir /sys/kernel/config/cluster/c; mount -t ocfs2_dlmfs ocfs2_dlmfs /dlm";
    let unload = "umount /sys/kernel/config; mount -t configfs configfs config
        rmmod ocfs2 ocfs2_dlmfs ocfs2_stack_o2cb ocfs2_dlm ocfs2_nodemanager";

    for (options, change) in [("--modules-unloaded", load), ("", unload)] {
        ok(script(&env, options, include_str!("restore_modules_and_mounts.sh")).args(["sh", change]));
    }
}

for_each_user!(the_sandbox_restores_its_files, needs(Fuse, Namespaces));
for_each_user!(locks_sysctls_and_units_are_restored, needs(Fuse, Namespaces));
for_each_user!(modules_and_mounts_are_restored, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn files_outside_the_sandbox_are_never_removed() {
    let env = sandbox_env(User::Current);
    env.create_dirs(&["data"]);
    env.write("data/file", "kept");

    ok(&mut script(&env, "", "ln -s $PWD/data /etc/ocfs2/link; uo2cb reset; test ! -e /etc/ocfs2/link"));

    for (point, why) in [("/etc/ocfs2", "its mount has changed"), ("/etc/ocfs2/dir", "is a mount point")] {
        let text = format!("mkdir -p {point}; mount --bind data {point}; uo2cb reset");
        expect_error(&mut script(&env, "", &text), 1, why);
    }

    env.write("data/o2cb", "kept");
    for change in ["rm -rf /etc/sysconfig; ln -s $PWD/data /etc/sysconfig", "mount --bind data /etc/default"]
    {
        expect_error(
            &mut script(&env, "", &format!("{change}; uo2cb reset")),
            1,
            "has replaced its directory",
        );
    }

    expect_error(&mut script(&env, "", "unshare --ipc uo2cb reset"), 1, "from other namespaces");
    assert_eq!([env.read("data/file"), env.read("data/o2cb")], ["kept", "kept"]);
}
