//! Signals, and what happens when one of the sandbox's processes stops or dies.

use std::process::Stdio;

use super::fixture::{require_root_sandbox, require_sandbox, wrap_in_shell};
use crate::common::processes::{KillOnDrop, wait_for_exit};
use crate::common::table::check_table;
use crate::common::{User, expect_exit, for_each_user, kill, ok, stdout_lines, text, wait_for_termination};

fn signals_reach_the_command(user: User) {
    require_sandbox(user);

    let script = "trap 'exit 9' TERM; echo ready; while :; do sleep 0.05; done";
    let (_env, mut command) = user.command(&["--", "sh", "-c", script]);
    let mut run = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut out = stdout_lines(&mut run);
    assert_eq!(out.next().unwrap(), "ready");

    kill(run.id() as i32, libc::SIGTERM);
    assert_eq!(run.wait().unwrap().code(), Some(9), "{user:?}");
}
for_each_user!(signals_reach_the_command, needs(Fuse, Namespaces));

/// A service manager may start `uo2cb run` with signals ignored or blocked. The node must still stop cleanly.
fn inherited_signal_settings_do_not_prevent_a_clean_stop(user: User) {
    require_sandbox(user);

    let (env, command) = user.command(&["--log", "log", "--", "sh", "-c", "exit 7"]);
    let mut wrapped = wrap_in_shell("exec env --ignore-signal=CHLD --block-signal=TERM \"$@\"", &command);
    expect_exit(&mut wrapped, 7);

    let log = env.read("log");
    assert!(log.contains("stopping: received a signal"), "{user:?}: no signal was logged: {log}");
    assert!(log.ends_with("stopped\n"), "does not end with `stopped`: {user:?}: {log}");
}
for_each_user!(inherited_signal_settings_do_not_prevent_a_clean_stop, needs(Fuse, Namespaces));

fn stopped_daemon_blocks_only_its_tree(user: User) {
    require_sandbox(user);

    // The daemon is the only process that has `mount` as an argument. The brackets keep grep from finding itself.
    let script = "daemon=$(grep -slzx 'moun[t]' /proc/[0-9]*/cmdline | cut -d/ -f3); kill -STOP $daemon || exit; \
                  until grep -q '^State:.T' /proc/$daemon/status; do sleep 0.01; done; \
                  stat -f -c %t / /sys/kernel/config; \
                  cat /proc/mounts /proc/self/mountinfo >/dev/null; cat /sys/kernel/config/cluster/heartbeat_mode & sleep 0.2; exit 4";

    let output = user.run(&["--", "sh", "-c", script]);
    assert_eq!(output.status.code(), Some(4), "{user:?} {}", text(&output.stderr));
    assert_eq!(text(&output.stdout).lines().nth(1), Some("62656570"), "{user:?}");
}
for_each_user!(stopped_daemon_blocks_only_its_tree, needs(Fuse, Namespaces));

/// A CI job often leads its own session. The kernel sends SIGHUP if a process group with a stopped member becomes
/// orphaned.
fn assert_stopped_process_is_not_disturbed(policy: &str) {
    let script = r#"exec setsid -w sh -c 'sleep 1000 & kill -STOP $!
        until grep -q "^State:.T" /proc/$!/status; do sleep 0.01; done
        "$@"; grep -c "^State:.T" /proc/$!/status; kill -KILL $!' sh "$@""#;

    let (_env, mut run) = User::Current.command(&["--", "sleep", "0.1"]);
    assert_eq!(ok(&mut wrap_in_shell(script, run.env("UO2CB_FALLBACK", policy))), "1\n");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_stopped_process_of_the_caller_is_not_disturbed() {
    require_sandbox(User::Current);
    assert_stopped_process_is_not_disturbed("never");
}

#[test]
fn the_fallback_does_not_disturb_a_stopped_process_of_the_caller() {
    assert_stopped_process_is_not_disturbed("force");
}

fn sandbox_exits_with_its_parent(user: User) {
    require_sandbox(user);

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
for_each_user!(sandbox_exits_with_its_parent, needs(Fuse, Namespaces));

/// A nested sandbox makes init parse long mount tables, and then free them. If glibc shrinks the heap, it reads
/// /proc/sys with the arena locked. With two arenas, a serving thread in init would often need that one.
#[test]
#[ignore = "host tier: needs root, whose mount calls init examines"]
fn init_does_not_deadlock_when_it_frees_memory() {
    require_root_sandbox();

    for _ in 0..10 {
        let (_env, mut command) = User::Current.command(&["--", "uo2cb", "run", "--", "true"]);
        command.env("MALLOC_ARENA_MAX", "2").env("MALLOC_TRIM_THRESHOLD_", "0").env("MALLOC_TOP_PAD_", "0");
        let mut sandbox = KillOnDrop(command.stderr(Stdio::null()).spawn().unwrap());
        assert_eq!(wait_for_exit(&mut sandbox.0).code(), Some(125));
    }
}

/// The server would deadlock if it waited for itself. It must also not match a pattern for the user's command.
fn the_file_server_cannot_reach_its_own_file_systems(user: User) {
    require_sandbox(user);

    let script = "server=$(grep -slzx 'file-serve[r]' /proc/[0-9]*/cmdline | cut -d/ -f3)
        echo FUSE mounts of the server: $(grep -c ' - fuse[.]' /proc/$server/mountinfo)
        echo FUSE descriptors of init: $(ls -l /proc/1/fd /proc/1/task/*/fd | grep -c /dev/fuse)
        kill -KILL $server; sleep 1000";
    let (_env, mut command) = user.command(&["--", "sh", "-c", script]);

    let (out, err) = expect_exit(&mut command, 125);
    assert_eq!(out, "FUSE mounts of the server: 0\nFUSE descriptors of init: 0\n", "{user:?}: {err}");
    assert!(err.contains("its file server was killed"), "{user:?}: {err}");
}
for_each_user!(the_file_server_cannot_reach_its_own_file_systems, needs(Fuse, Namespaces));

/// Scripts name their files in the shared /tmp after `$$`.
fn parallel_commands_have_different_pids(user: User) {
    require_sandbox(user);

    let runs = [(); 3].map(|()| {
        let (env, mut command) = user.command(&["--", "sh", "-c", "echo $$"]);
        (env, command.stdout(Stdio::piped()).spawn().unwrap())
    });
    let pids = runs.map(|(_env, child)| child.wait_with_output().unwrap().stdout);

    assert_eq!(std::collections::BTreeSet::from(pids).len(), 3);
}
for_each_user!(parallel_commands_have_different_pids, needs(Fuse, Namespaces));

/// Since Linux 6.14, a new PID namespace has the highest possible limit instead of its parent's.
fn pids_stay_below_the_limit_of_the_host(user: User) {
    require_sandbox(user);
    let limit = std::fs::read_to_string("/proc/sys/kernel/pid_max").unwrap();

    let (_env, mut command) = user.command(&[]);
    command.env("LIMIT", limit.trim());
    let rows = "
        cat /proc/sys/kernel/pid_max | grep -cx $LIMIT => 1
        test $$ -lt $LIMIT && echo below => below";
    check_table(command, rows);
}
for_each_user!(pids_stay_below_the_limit_of_the_host, needs(Fuse, Namespaces));
