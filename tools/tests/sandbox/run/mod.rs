//! Tests of `uo2cb run`: what a command sees in the sandbox, how it exits, and that nothing is left behind.

mod ansible;
mod die_with_parent;
mod dlm;
mod exit_messages;
mod heartbeat_task;
mod isolation;
mod kernel_modules;
mod kernel_settings;
mod kill_cleanup;
mod log_backpressure;
mod network;
mod ocfs2_tools;
mod partition_devices;
mod services;
mod sudo;
mod system_config;
mod terminal;

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Output, Stdio};

use uo2cb::protocol::Dump;
use uo2cb_test_support::create_executable;

use crate::common::labs::can_unshare;
use crate::common::processes::{KillOnDrop, wait_for_exit};
use crate::common::table::{check_rows, check_table};
use crate::common::{
    TestEnv, User, expect_error, expect_exit, for_each_user, has_file, is_root, kill, nobody_can_mount, ok,
    stdout_lines, text, until, wait_for_termination,
};

/// Whether `user` can mount and create namespaces. Reports a skip if not.
fn can_run(user: User) -> bool {
    user.can_mount() && can_unshare(user)
}

/// Like [`can_run`], but for tests whose setup needs root.
fn root_can_run() -> bool {
    is_root("this test of `uo2cb run`") && can_run(User::Current)
}

/// Creates the image file `disk`, which `user` can write.
fn create_disk(env: &TestEnv, user: User, bytes: u64) {
    let path = env.path("disk");
    fs::File::create(&path).unwrap().set_len(bytes).unwrap();
    if user == User::Nobody {
        std::os::unix::fs::chown(path, Some(65534), None).unwrap();
    }
}

impl User {
    fn command(self, arguments: &[&str]) -> (TestEnv, Command) {
        let env = if self == Self::Current { TestEnv::new() } else { TestEnv::owned_by_nobody() };
        let mut command = env.command("run");
        command.args(arguments);
        // Omit root's directories, which the user `nobody` cannot enter.
        command.env("PATH", "/usr/local/bin:/usr/bin:/bin");
        (env, command)
    }

    fn run(self, arguments: &[&str]) -> Output {
        let (_env, mut command) = self.command(arguments);
        command.output().unwrap()
    }

    #[track_caller]
    fn expect_error(self, arguments: &[&str], status: i32, with: &str) {
        let (_env, mut command) = self.command(arguments);
        expect_error(&mut command, status, with);
    }
}

/// `SCRIPT => OUTPUT` rows that check the kernel paths in the sandbox.
const KERNEL_PATHS: &str = r#"
cat /sys/fs/o2cb/interface_revision => 5
cat /sys/o2cb/interface_revision => 5
cat /sys/fs/ocfs2/cluster_stack => o2cb
cat /sys/o2cb/heartbeat_mode => disk
stat -f -c %t /sys/kernel/config => 62656570
stat -f -c %t /sys/kernel/debug => 64626720
ls /sys/kernel/config /sys/kernel/debug/o2hb | head -2 => /sys/kernel/config: cluster

grep -c -E 'configfs|ocfs2_dlmfs' /proc/filesystems => 2
awk '$2 == "/sys/kernel/config" { print $1, $3 }' /proc/mounts => configfs configfs
mount | grep -c '^debugfs on /sys/kernel/debug ' => 1

modprobe -s ocfs2_dlmfs && mount -t configfs none /sys/kernel/config && ls /sys/kernel/config => cluster
modprobe no-such-module 2>/dev/null || echo refused => refused
modprobe ocfs2 && grep -c -w ocfs2 /proc/filesystems => 1
ls -d /sys/module/ocfs2 => /sys/module/ocfs2
modprobe ocfs2_stack_user 2>/dev/null || cat /sys/fs/ocfs2/loaded_cluster_plugins => o2cb
cat /sys/module/ocfs2_dlmfs/parameters/capabilities => bast stackglue
cat /proc/sys/fs/ocfs2/nm/hb_ctl_path => /sbin/ocfs2_hb_ctl
cd /proc/sys/fs/ocfs2/nm; echo /x >hb_ctl_path; cat hb_ctl_path => /x

mount -t ocfs2_dlmfs dlm /dlm && grep -c ' /dlm ocfs2_dlmfs ' /proc/mounts && umount /dlm => 1
grep -c dlm /proc/mounts; true => 0
mount -t ocfs2_dlmfs dlm /dlm; mkdir -p /dlm/d; stat -f -c %t /dlm => 76a9f425
stat -f -c %t /dlm/d => 76a9f425
stat -f -c %t /dlm/ => 76a9f425
umount /dlm; mount -t ocfs2_dlmfs dlm /dlm; ls /dlm | wc -l => 0
mkdir /tmp/x$$; mount -t tmpfs none /tmp/x$$; grep -c /tmp/x$$ /proc/mounts; umount /tmp/x$$; rmdir /tmp/x$$ => 1

echo 'O2CB_ENABLED=true' > /etc/default/o2cb && touch /etc/ocfs2/x /run/lock/x /var/lock/y && ls /etc/ocfs2/x => /etc/ocfs2/x
id -u => 0
cat /proc/net/dev | grep -c : => 3
uo2cb status --json | grep -c heartbeat_mode => 1
test -d /sys/class -a -d /sys/devices && echo there => there
hostname => n1
"#;

/// `SCRIPT => OUTPUT` rows for sysctl(8) and ps(1).
const PROCPS: &str = r#"
sysctl -n fs.ocfs2.nm.hb_ctl_path => /sbin/ocfs2_hb_ctl
echo /x >/proc/sys/fs/ocfs2/nm/hb_ctl_path; sysctl -n fs.ocfs2.nm.hb_ctl_path => /x
sysctl -n fs.file-max | grep -c [0-9] => 1
sysctl -a 2>/dev/null | grep -c ^fs.inotify.max_user_watches => 1
ps -e -o comm= | grep -v -E '^(ps|grep|sort|sh)$' | sort => file-server uo2cb uo2cb
"#;

/// Like [`check_table`], but each row can call the shell functions that `functions` defines.
#[track_caller]
fn check_table_with_functions(mut command: Command, functions: &str, table: &str) {
    command.env("FUNCTIONS", functions);
    let rows = table.lines().filter(|row| !row.trim().is_empty());
    let table: String = rows.map(|row| format!("eval \"$FUNCTIONS\"; {row}\n")).collect();
    check_table(command, &table);
}

fn procps_sees_the_sandbox(user: User) {
    if can_run(user) && has_file("/bin/ps", "procps in the sandbox") {
        let (_env, command) = user.command(&[]);
        check_table(command, PROCPS);
    }
}
for_each_user!(procps_sees_the_sandbox, ignore = "host tier: needs procps");

fn kernel_paths_are_emulated(user: User) {
    if !can_run(user) {
        return;
    }

    let (_env, command) = user.command(&["--hostname", "n1"]);
    check_table(command, KERNEL_PATHS);
    assert!(!fs::exists("/etc/ocfs2/x").unwrap(), "a file of the sandbox has reached the host");
}
for_each_user!(kernel_paths_are_emulated);

fn options_select_the_variant_of_the_tree(user: User) {
    if !can_run(user) {
        return;
    }

    for (option, expected) in [("--mainline", ""), ("--heartbeat-mode=user", "user")] {
        let output =
            user.run(&[option, "--", "sh", "-c", "cat /sys/kernel/config/cluster/*_mode 2>/dev/null"]);
        assert_eq!(text(&output.stdout).trim_end(), expected, "{user:?} {option}");
    }

    let script = "cd /sys/kernel/config/cluster; mkdir c; ls -U | tail -n 1";
    for (option, last) in [("--kernel-version=6.12", "heartbeat_mode\n"), ("--kernel-version=7.3", "c\n")] {
        let output = user.run(&[option, "--", "sh", "-c", script]);
        assert_eq!(text(&output.stdout), last, "{user:?} {option}");
    }
}
for_each_user!(options_select_the_variant_of_the_tree);

fn exit_status_is_propagated(user: User) {
    if !can_run(user) {
        return;
    }

    for (arguments, status, message) in [
        // Background processes of the command do not delay the exit.
        (&["--", "sh", "-c", "sleep 1000 & exit 3"][..], 3, ""),
        (&["--", "no-such-command"], 127, "no-such-command: "),
        (&["--", "no such\ncommand"], 127, "no such\\ncommand: "),
        (&["--", "/etc/passwd"], 126, "/etc/passwd: "),
        (&["--net", "4000000", "--", "true"], 125, "cannot open the network namespace"),
        (&["--device", "none", "--", "true"], 125, "none: "),
        (&["--log", "/none/log", "--", "true"], 125, "/none/log: "),
        (&["--disk-fault", "nonsense", "--", "true"], 2, "nonsense"),
        (&["--hostname", "a!b", "--", "true"], 2, "expected 1 to 64 letters, digits, "),
        (&["--cluster-conf", "none", "--", "true"], 125, "none: "),
        (&["--log", "-", "--", "true"], 2, "--foreground"),
        (
            &["--mainline", "--heartbeat-mode", "user", "--", "true"],
            2,
            "--mainline cannot be used with heartbeat mode user",
        ),
        (
            &["--nodes", "n1=127.0.0.1", "--local", "n1", "--cluster", "my-cluster", "--", "true"],
            2,
            "ocfs2-tools would reject this cluster: ",
        ),
        (&["--", "uo2cb", "run", "--", "true"], 125, "a seccomp listener is already installed"),
        (&["--", "sh", "-c", "uo2cb umount /sys/kernel/config; sleep 1000"], 125, "it was stopped"),
    ] {
        user.expect_error(arguments, status, message);
    }

    let output = user.run(&["--", "sh", "-c", "kill -USR1 $$"]);
    assert_eq!(output.status.signal(), Some(libc::SIGUSR1), "{user:?}");
}
for_each_user!(exit_status_is_propagated);

fn rejected_devices_are_not_modified(user: User) {
    if !can_run(user) {
        return;
    }

    let (env, _) = user.command(&[]);
    let images = ["a", "b"].map(|dir| env.path(dir).join("disk.img"));
    for image in &images {
        fs::create_dir(image.parent().unwrap()).unwrap();
        fs::write(image, "something").unwrap();
    }

    let devices = images.each_ref().map(|image| format!("--device={}", image.display()));
    user.expect_error(&[&devices[0], &devices[1], "--", "true"], 2, "two disks are named disk.img");

    let output = user.run(&["--device", &format!("{}=fuse", images[0].display()), "--", "true"]);
    let err = text(&output.stderr);
    assert!(err.contains("/dev/fuse is already used for something other than a disk"), "{err}");

    for image in &images {
        assert_eq!(fs::read_to_string(image).unwrap(), "something", "{image:?}");
    }
}
for_each_user!(rejected_devices_are_not_modified);

/// The sandbox has its own /run, which must not hide the log file.
#[test]
#[ignore = "host tier: needs root, to write to /run"]
fn a_log_below_run_is_written_on_the_host() {
    if !root_can_run() {
        return;
    }

    let log = format!("/run/uo2cb-{}.log", std::process::id());
    // /var/run is a link to /run.
    let named = format!("/var{log}");

    let output = User::Current.run(&["--log", &named, "--", "logger", "hello"]);
    assert!(output.status.success(), "{output:?}");

    let logged = fs::read_to_string(&log).unwrap();
    fs::remove_file(log).unwrap();
    assert!(logged.contains("hello"), "missing `hello`: {logged}");
    assert!(logged.ends_with("stopped\n"), "does not end with `stopped`: {logged}");
}

/// The uo2cb binary may be upgraded or rebuilt while a lab is running.
#[test]
fn deleted_binary_is_available_in_the_sandbox() {
    if !can_run(User::Current) {
        return;
    }

    let env = TestEnv::new();
    let old = env.path("old");
    let dir = env.path("o");
    create_executable::copy(&crate::common::program(), &old);
    fs::create_dir(&dir).unwrap();

    let mut running = env.external(&old).arg("mount").arg(&dir).arg("--foreground").spawn().unwrap();
    until("mounted", || dir.join("cluster").exists());

    fs::remove_file(&old).unwrap();
    let replaced = format!("/proc/{}/exe", running.id());
    let version = ok(env.external(replaced).args(["run", "--", "uo2cb", "--version"]));
    assert!(version.starts_with("uo2cb "), "{version}");

    env.ok("umount o");
    running.wait().unwrap();
}

fn trace_logs_each_operation_of_a_tool(user: User) {
    if !can_run(user) {
        return;
    }

    let tool = "cd /sys/kernel/config/cluster; mkdir c; cat heartbeat_mode c/node/none; ls c; rmdir c/node";
    let output = user.run(&["--trace", "--", "sh", "-c", tool]);

    let stdout = text(&output.stdout);
    let stderr = text(&output.stderr);
    assert_eq!(stdout.lines().next(), Some("disk"), "{user:?}: {stderr}");
    let mut calls = stderr.lines().filter(|line| line.contains(" from pid "));
    for (call, program) in [
        ("mkdir cluster/c,", " (mkdir) uid "),
        ("read cluster/heartbeat_mode: \"disk\\n\",", " (cat) uid "),
        ("lookup cluster/c/node/none: no such entry (ENOENT),", " (cat) uid "),
        ("list cluster/c: \"heartbeat node fence_method ", " (ls) uid "),
        ("rmdir cluster/c/node: ", " (EPERM), "),
    ] {
        let found = calls.any(|line| line.contains(call) && line.contains(program));
        assert!(found, "{user:?}: {call} is missing or out of order:\n{stderr}");
    }
}
for_each_user!(trace_logs_each_operation_of_a_tool);

/// Tools that list disks must show the `--device` name, not the name of the loop device.
fn disk_appears_under_its_given_name(user: User) {
    if !can_run(user) {
        return;
    }

    let steps = [
        ("awk '{ print $4 }' /proc/partitions | grep -c '^sdx$'", "1"),
        ("lsblk -n -o NAME,SIZE /dev/sdx 2>/dev/null || lsblk -n -o NAME,SIZE | grep sdx", "sdx 2M"),
        ("cat /sys/block/sdx/size", "4096"),
        ("cat /sys/class/block/sdx/size", "4096"),
        ("readlink -f /sys/dev/block/$(cat /sys/block/sdx/dev)", "/sys/devices/virtual/block/sdx"),
        ("grep DEVNAME /sys/block/sdx/uevent", "DEVNAME=sdx"),
        // The loop device behind sdx must not be listed.
        ("grep -h -s -x -F \"$PWD/disk\" /sys/block/loop*/loop/backing_file", ""),
        ("for disk in /sys/block/*; do test -e /dev/${disk##*/} || echo $disk; done", ""),
    ];

    let (env, command) = user.command(&["--device", "disk=sdx"]);
    create_disk(&env, user, 2 << 20);
    check_rows(command, &steps);
}
for_each_user!(disk_appears_under_its_given_name);

fn disk_name_may_include_directories(user: User) {
    if !can_run(user) {
        return;
    }

    let (env, command) = user.command(&["--device", "disk=mapper/uo2cb/mpatha"]);
    create_disk(&env, user, 2 << 20);
    let rows = "
        readlink -f /dev/mapper/uo2cb/mpatha => /dev/mpatha
        cat /sys/block/mpatha/size => 4096
        printf text | dd of=/dev/mapper/uo2cb/mpatha conv=notrunc,fsync status=none; head -c 4 disk => text";
    check_table(command, rows);
    assert!(!fs::exists("/dev/mapper/uo2cb").unwrap());

    for (name, message) in [
        ("shm/x", "/dev/shm is already used"),
        ("fd/x", "/dev/fd is already used"),
        ("null/x", "/dev/null is already used"),
        ("mapper/null", "/dev/null is already used"),
        ("mapper/../../tmp/x", "NAME is relative to /dev"),
    ] {
        user.expect_error(&["--device", &format!("disk={name}"), "--", "true"], 2, message);
    }
}
for_each_user!(disk_name_may_include_directories);

/// If a script's interpreter is missing, execve(2) fails with `ENOENT`. That error wrongly suggests that the
/// script is missing.
fn a_missing_interpreter_is_named(user: User) {
    if !can_run(user) {
        return;
    }

    let (env, _) = user.command(&[]);
    for (content, why) in [
        ("#!/bin/sh\r\necho hello\r\n", "the script has Windows line endings"),
        ("#!/usr/bin/env sh\r\necho hello\r\n", "the script has Windows line endings"),
        ("#!/opt/python9/bin/python9\n", "bad interpreter /opt/python9/bin/python9: No such file"),
    ] {
        let program = env.path("program");
        create_executable::script(&program, content);
        user.expect_error(&["--", program.to_str().unwrap()], 127, why);
    }
}
for_each_user!(a_missing_interpreter_is_named);

#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn works_without_standard_directories() {
    if !root_can_run() {
        return;
    }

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
    if !root_can_run() {
        return;
    }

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

/// The node is already up when `uo2cb run` finds that the command does not exist. The node must leave its
/// region cleanly, so that its peers see no failure.
#[test]
fn node_leaves_cleanly_if_its_command_does_not_exist() {
    let user = User::Current;
    if !can_run(user) {
        return;
    }

    let (env, mut command) = user.command(&[
        "--nodes",
        "n1=127.0.0.1",
        "--local",
        "n1",
        "--region",
        "R=shared",
        "--fast-clock",
        "--",
        "typo",
    ]);
    env.ok("format shared");

    expect_exit(&mut command, 127);
    let dump: Dump = env.json("dump --once --json shared");
    assert_eq!(dump.slots[0].state, "left", "{dump:?}");
}

fn signals_reach_the_command(user: User) {
    if !can_run(user) {
        return;
    }

    let script = "trap 'exit 9' TERM; echo ready; while :; do sleep 0.05; done";
    let (_env, mut command) = user.command(&["--", "sh", "-c", script]);
    let mut run = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut out = stdout_lines(&mut run);
    assert_eq!(out.next().unwrap(), "ready");

    kill(run.id() as i32, libc::SIGTERM);
    assert_eq!(run.wait().unwrap().code(), Some(9), "{user:?}");
}
for_each_user!(signals_reach_the_command);

/// A service manager may start `uo2cb run` with signals ignored or blocked. The node must still stop cleanly.
fn inherited_signal_settings_do_not_prevent_a_clean_stop(user: User) {
    if !can_run(user) {
        return;
    }

    let (env, command) = user.command(&["--log", "log", "--", "sh", "-c", "exit 7"]);
    let mut wrapped = wrap_in_shell("exec env --ignore-signal=CHLD --block-signal=TERM \"$@\"", &command);
    expect_exit(&mut wrapped, 7);

    let log = env.read("log");
    assert!(log.contains("stopping: received a signal"), "{user:?}: no signal was logged: {log}");
    assert!(log.ends_with("stopped\n"), "does not end with `stopped`: {user:?}: {log}");
}
for_each_user!(inherited_signal_settings_do_not_prevent_a_clean_stop);

fn stopped_daemon_blocks_only_its_tree(user: User) {
    if !can_run(user) {
        return;
    }

    // The daemon is the only process that has `mount` as an argument. The brackets keep grep from finding itself.
    let script = "daemon=$(grep -slzx 'moun[t]' /proc/[0-9]*/cmdline | cut -d/ -f3); kill -STOP $daemon || exit; \
                  until grep -q '^State:.T' /proc/$daemon/status; do sleep 0.01; done; \
                  stat -f -c %t / /sys/kernel/config; \
                  cat /proc/mounts /proc/self/mountinfo >/dev/null; cat /sys/kernel/config/cluster/heartbeat_mode & sleep 0.2; exit 4";

    let output = user.run(&["--", "sh", "-c", script]);
    assert_eq!(output.status.code(), Some(4), "{user:?} {}", text(&output.stderr));
    assert_eq!(text(&output.stdout).lines().nth(1), Some("62656570"), "{user:?}");
}
for_each_user!(stopped_daemon_blocks_only_its_tree);

/// The init script would take that tree for a second configfs, and fail to unload the modules.
fn the_tree_of_another_node_stays_hidden_after_a_rename(user: User) {
    if !can_run(user) {
        return;
    }

    let script = "mv old new; grep -c ' configfs ' /proc/mounts; mv new old";
    let (env, mut command) = user.command(&["--", "sh", "-c", script]);
    ok(env.external("mkdir").args(["-p", "-m", "777", "old/tree"]));
    env.ok("mount old/tree");

    assert_eq!(ok(&mut command), "1\n", "{user:?}");
}
for_each_user!(the_tree_of_another_node_stays_hidden_after_a_rename);

#[test]
#[ignore = "host tier: needs root"]
fn a_tree_that_propagates_from_the_host_is_hidden() {
    if !(nobody_can_mount("shared mounts") && can_run(User::Current)) {
        return;
    }

    let inside = "echo >started; read _ <mounted
        echo propagated: $(grep -c /late /proc/self/mounts)
        echo configfs mounts: $(grep -c ' configfs ' /proc/mounts)";
    let (env, run) = User::Current.command(&["--", "sh", "-c", inside]);
    let outside = r#"mkdir late; mkfifo started mounted; exec unshare --mount --propagation shared sh -c '
        "$@" & read _ <started; "$1" mount late >&2; echo >mounted; wait; "$1" umount late >&2' sh "$@""#;

    assert_eq!(ok(&mut wrap_in_shell(outside, &run)), "propagated: 1\nconfigfs mounts: 1\n");
    assert!(!env.has_mounts());
}

/// A CI job often leads its own session. The kernel sends SIGHUP if a process group with a stopped member becomes
/// orphaned.
#[test]
fn a_stopped_process_of_the_caller_is_not_disturbed() {
    let script = r#"exec setsid -w sh -c 'sleep 1000 & kill -STOP $!
        until grep -q "^State:.T" /proc/$!/status; do sleep 0.01; done
        "$@"; grep -c "^State:.T" /proc/$!/status; kill -KILL $!' sh "$@""#;

    for policy in ["never", "force"] {
        if policy == "force" || can_run(User::Current) {
            let (_env, mut run) = User::Current.command(&["--", "sleep", "0.1"]);
            assert_eq!(ok(&mut wrap_in_shell(script, run.env("UO2CB_FALLBACK", policy))), "1\n", "{policy}");
        }
    }
}

/// Wraps `command` in a shell script, which receives it as `"$@"`.
fn wrap_in_shell(script: &str, command: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", script, "sh"]).arg(command.get_program()).args(command.get_args());
    shell.envs(command.get_envs().filter_map(|(key, value)| Some((key, value?))));
    shell.current_dir(command.get_current_dir().unwrap());
    shell
}

fn strict_umask_does_not_affect_sandbox_modes(user: User) {
    if !can_run(user) {
        return;
    }

    let paths = "/sys /sys/kernel /sys/fs /etc /usr/sbin /proc/filesystems /run /dev";
    let (_env, run) = user.command(&["--", "sh", "-c", &format!("stat -c '%a %n' {paths}; umask")]);
    let modes_with = |mask: &str| ok(&mut wrap_in_shell(&format!("umask {mask}; exec \"$@\""), &run));

    let usual = modes_with("022");
    assert!(usual.contains("/etc"), "missing `/etc`: {user:?}: {usual}");
    assert!(usual.ends_with("0022\n"), "{user:?}: wrong umask: {usual}");
    assert_eq!(modes_with("077").replace("0077\n", "0022\n"), usual, "{user:?}");
}
for_each_user!(strict_umask_does_not_affect_sandbox_modes);

fn deleted_working_directory_is_kept(user: User) {
    if !can_run(user) {
        return;
    }

    let (_env, command) = user.command(&["--", "sh", "-c", "ls -A | wc -l"]);
    let count = ok(&mut wrap_in_shell("mkdir gone && cd gone && rmdir ../gone && exec \"$@\"", &command));
    assert_eq!(count, "0\n", "{user:?}");
}
for_each_user!(deleted_working_directory_is_kept);

fn sandbox_exits_with_its_parent(user: User) {
    if !can_run(user) {
        return;
    }

    let (_env, command) = user.command(&["--", "sh", "-c", "sleep 1000 & echo $$; wait"]);
    // The job's shell gets SIGKILL, so it cannot forward a signal.
    let mut job = wrap_in_shell("\"$@\" & echo $!; wait", &command).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = stdout_lines(&mut job);
    let run: i32 = lines.next().unwrap().parse().unwrap();
    lines.next().unwrap();

    job.kill().unwrap();
    job.wait().unwrap();

    wait_for_termination(run);
    // EOF shows that every process of the sandbox has exited.
    assert_eq!(lines.next(), None, "{user:?}");
}
for_each_user!(sandbox_exits_with_its_parent);

/// Other configfs subsystems of the host, such as the iSCSI target, stay visible next to o2cb. They are
/// writable only if named by `--share`.
fn other_subsystems_stay_visible(user: User) {
    if !root_can_run() || !can_run(user) {
        return;
    }

    // Any file system can simulate the host's configfs, because only its directories matter.
    let host = r#"unshare --mount sh -ec '
        mkdir -p made/config/target/iscsi made/config/nvmet made/config/cluster/of-the-kernel
        mount -t tmpfs none /sys/kernel; mkdir /sys/kernel/config; mount --bind made/config /sys/kernel/config
        chmod 777 made/config/target made/config/nvmet; "$@"' sh "$@""#;
    let list_on_host =
        |env: &TestEnv, subsystem: &str| ok(env.external("ls").arg(format!("made/config/{subsystem}")));

    let rows = "
        ls /sys/kernel/config => cluster nvmet target
        ls /sys/kernel/config/cluster | wc -l => 0
        mkdir /sys/kernel/config/target/new && echo created => created
        mkdir /sys/kernel/config/nvmet/new 2>/dev/null || echo refused => refused
        stat -f -c %t /sys/kernel/config => 62656570
        grep -c /sys/kernel/config /proc/mounts => 3
        rmdir /sys/kernel/config/nvmet 2>/dev/null || echo refused => refused
        mkdir /sys/kernel/config/more 2>/dev/null || echo refused => refused";
    let (env, command) = user.command(&["--mainline", "--share=/sys/kernel/config/target"]);
    check_table(wrap_in_shell(host, &command), rows);
    assert_eq!(list_on_host(&env, "target"), "iscsi\nnew\n");
    assert_eq!(list_on_host(&env, "nvmet"), "");

    // The subsystems are also there without the o2cb modules, and stay read-only.
    let rows = "
        modprobe configfs; mount -t configfs none /sys/kernel/config; ls /sys/kernel/config => nvmet target
        ls /sys/kernel/config/nvmet | wc -l => 0
        ls /sys/kernel/config/target => iscsi
        mkdir /sys/kernel/config/nvmet/new 2>/dev/null || echo refused => refused

        modprobe ocfs2; ls /sys/kernel/config/target => iscsi
        mkdir /sys/kernel/config/nvmet/new 2>/dev/null || echo refused => refused
        ls /sys/kernel/config => cluster nvmet target";
    let (env, command) = user.command(&["--modules-unloaded"]);
    check_table(wrap_in_shell(host, &command), rows);
    assert_eq!(list_on_host(&env, "target"), "iscsi\n");
    assert_eq!(list_on_host(&env, "nvmet"), "");
}
for_each_user!(
    other_subsystems_stay_visible,
    ignore = "host tier: needs root, to mount in a mount namespace"
);

/// Simulates a container with an arbitrary UID and a read-only root file system.
#[test]
#[ignore = "host tier: needs root, to mount in a mount namespace"]
fn user_without_a_passwd_entry_needs_no_writable_directory() {
    if !can_run(User::Nobody) {
        return;
    }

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
    if !root_can_run() {
        return;
    }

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
    if !root_can_run() {
        return;
    }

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
    if !root_can_run() || !can_run(user) {
        return;
    }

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

/// A nested sandbox makes init parse long mount tables, and then free them. If glibc shrinks the heap, it reads
/// /proc/sys with the arena locked. With two arenas, a serving thread in init would often need that one.
#[test]
#[ignore = "host tier: needs root, whose mount calls init examines"]
fn init_does_not_deadlock_when_it_frees_memory() {
    if !root_can_run() {
        return;
    }

    for _ in 0..10 {
        let (_env, mut command) = User::Current.command(&["--", "uo2cb", "run", "--", "true"]);
        command.env("MALLOC_ARENA_MAX", "2").env("MALLOC_TRIM_THRESHOLD_", "0").env("MALLOC_TOP_PAD_", "0");
        let mut sandbox = KillOnDrop(command.stderr(Stdio::null()).spawn().unwrap());
        assert_eq!(wait_for_exit(&mut sandbox.0).code(), Some(125));
    }
}

/// The server would deadlock if it waited for itself. It must also not match a pattern for the user's command.
fn the_file_server_cannot_reach_its_own_file_systems(user: User) {
    if !can_run(user) {
        return;
    }

    let script = "server=$(grep -slzx 'file-serve[r]' /proc/[0-9]*/cmdline | cut -d/ -f3)
        echo FUSE mounts of the server: $(grep -c ' - fuse[.]' /proc/$server/mountinfo)
        echo FUSE descriptors of init: $(ls -l /proc/1/fd /proc/1/task/*/fd | grep -c /dev/fuse)
        kill -KILL $server; sleep 1000";
    let (_env, mut command) = user.command(&["--", "sh", "-c", script]);

    let (out, err) = expect_exit(&mut command, 125);
    assert_eq!(out, "FUSE mounts of the server: 0\nFUSE descriptors of init: 0\n", "{user:?}: {err}");
    assert!(err.contains("its file server was killed"), "{user:?}: {err}");
}
for_each_user!(the_file_server_cannot_reach_its_own_file_systems);

fn sandboxes_can_share_a_network(user: User) {
    if !can_run(user) {
        return;
    }

    let (_env, mut command) = user.command(&["--", "sleep", "1000"]);
    let mut first = command.spawn().unwrap();
    // Deliberately do not wait for the first sandbox. `--net` must work even if that sandbox has not yet
    // created its network namespace.
    let net = first.id().to_string();
    let own = fs::read_link("/proc/self/ns/net").unwrap();
    let network = |net: &str| {
        let (_env, mut command) = user.command(&["--net", net, "--", "readlink", "/proc/self/ns/net"]);
        expect_exit(&mut command, 0).0
    };

    let shared = network(&net);
    assert!(shared.starts_with("net:["), "{user:?}: {shared}");
    assert_eq!(network(&net), shared, "{user:?}: a second sandbox joins the same network");
    assert_ne!(network("private"), shared, "{user:?}");
    assert_ne!(shared.trim(), own.to_str().unwrap());
    assert_eq!(network("host").trim(), own.to_str().unwrap());

    // `--net PID` must reject a process outside any sandbox, such as a timeout(1) wrapper or this test.
    let output = user.run(&["--net", &std::process::id().to_string(), "--", "true"]);
    let stderr = text(&output.stderr);
    // The user `nobody` gets a different error, because it may not open the namespaces of the test process.
    let why = if user == User::Current {
        "is in the same network namespace as this command"
    } else {
        "cannot open the network namespace"
    };
    assert!(!output.status.success(), "{stderr}");
    assert!(stderr.contains(why), "{stderr}");

    first.kill().unwrap();
    first.wait().unwrap();
}
for_each_user!(sandboxes_can_share_a_network);

/// `Sandbox::run` forks, which is unsafe while another thread may hold a lock.
#[test]
fn library_refuses_to_start_a_sandbox_beside_other_threads() {
    use uo2cb_sandbox::{BootIdentity, Log, Net, Sandbox, TreeSource};

    if !can_unshare(User::Current) {
        return;
    }

    let sandbox = Sandbox {
        trees: TreeSource::Joined,
        hostname: None,
        net: Net::Entered,
        boot: BootIdentity::of(std::process::id(), None),
        devices: Vec::new(),
        nodes: Vec::new(),
        local_address: None,
        shared_paths: Vec::new(),
        log: Log::new(None, false),
        persistent_etc: None,
        environment: Vec::new(),
    };

    let thread = std::thread::spawn(|| sandbox.run(&["false".into()]));
    let error = thread.join().unwrap().unwrap_err();
    assert!(error.message.contains("this process has several threads"), "{}", error.message);
}
