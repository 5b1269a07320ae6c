//! `uo2cb reset` inside `uo2cb run`, in the sandbox and in both ptrace fallbacks.

use std::fs::DirBuilder;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;
use std::thread;

use uo2cb_control::Found;
use uo2cb_sandbox::reset::InitialState;
use uo2cb_test_support::restriction::deny_call;

use crate::common::labs::require_namespaces;
use crate::common::table::check_table;
use crate::common::{TestEnv, User, assert_contains_all, expect_error, fails, for_each_user, ok};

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

/// The pytest plugin refuses a fixture with a wider scope if it adds a line to this list.
fn settings_are_listed_as_changes_while_they_differ(user: User) {
    let env = sandbox_env(user);
    let rows = "
        changes => none
        cat /proc/sys/kernel/panic >old; cat old >/proc/sys/kernel/panic; changes => none
        echo 77 >/proc/sys/kernel/panic; changes => /proc/sys/kernel/panic 77
        echo 78 >/proc/sys/kernel/panic; changes => /proc/sys/kernel/panic 78
        cat old >/proc/sys/kernel/panic; changes => none
        echo 77 >/proc/sys/net/ipv4/ip_default_ttl; changes => /proc/sys/net/ipv4/ip_default_ttl 77
        uo2cb reset; changes => none
        echo 77 >/sys/class/net/lo/tx_queue_len; changes => /sys/devices/virtual/net/lo/tx_queue_len 77
        uo2cb reset; changes => none
        echo 77 >/proc/sys/fs/ocfs2/nm/hb_ctl_path; changes => /proc/sys/fs/ocfs2/nm/hb_ctl_path 77
        uo2cb reset; cat /proc/sys/fs/ocfs2/nm/hb_ctl_path => /sbin/ocfs2_hb_ctl";

    let changes = "changes() { uo2cb reset --list-changes | grep . || echo none; };";
    let rows: String = rows.lines().skip(1).map(|row| format!("{changes}{row}\n")).collect();
    let mut command = env.command("run");
    command.env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    check_table(command, &rows);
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
for_each_user!(settings_are_listed_as_changes_while_they_differ, needs(Fuse, Namespaces));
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

/// Replaces the record of the sandbox's initial state with one that this build cannot read.
const REPLACE_RECORD: &str = r#"echo '{"files":1}' >"$(ls "$UO2CB_RUNTIME_DIR"/*.initial)""#;

#[needs(Fuse, Namespaces)]
#[test]
fn a_damaged_record_is_reported_with_the_remedy() {
    let env = sandbox_env(User::Current);
    let mut reset = script(&env, "", &format!("{REPLACE_RECORD}; uo2cb reset"));

    fails(&mut reset, 1, "is damaged; start a new sandbox");
}

#[test]
fn a_sandbox_of_another_build_is_reported_with_both_versions() {
    let env = TestEnv::new();
    DirBuilder::new().mode(0o700).create(env.run_dir()).unwrap();
    env.write("run/1.initial", r#"{"files":1}"#);
    let socket = env.path("run/1.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let answer_status = |client: UnixStream| {
        for _request in BufReader::new(&client).lines().map_while(Result::ok) {
            let _ = writeln!(&client, r#"{{"status":{{"version":"2.0.0","commit":"b9a172f5"}}}}"#);
        }
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || answer_status(client));
        }
    });

    let error = InitialState::of(&Found::at(socket).unwrap()).unwrap_err();

    let this_build = format!("this is uo2cb {}", uo2cb::version());
    assert_contains_all(
        &error.message,
        &["started by uo2cb 2.0.0 (b9a172f5)", &this_build, "the same uo2cb"],
    );
}
