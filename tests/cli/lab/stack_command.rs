//! The stack of `lab up -- COMMAND`, and the clean shutdown of a node's commands.

use std::process::Stdio;

use crate::common::labs::Labs;
use crate::common::{TestEnv, User, assert_contains_all, expect_exit, for_each_user, ok, until};

/// A shell command that makes its node a member.
pub(super) const JOIN: &str =
    "c=/sys/kernel/config/cluster/c; [ -L $c/heartbeat/R/n1 ] || ln -s $c/node/n1 $c/heartbeat/R/";

/// Starts a lab whose one node runs the shell script `stack`.
pub(super) fn start_lab(labs: &Labs, stack: &str) {
    ok(labs.command("lab up --nodes 1 -- sh -c").arg(stack));
}

pub(super) fn await_output(labs: &Labs, line: &str, count: usize) {
    until(line, || labs.ok("lab logs").matches(&format!("| {line}\n")).count() >= count);
}

for_each_user!(the_stack_runs_on_every_node_at_every_boot, needs(Fuse, Namespaces));
fn the_stack_runs_on_every_node_at_every_boot(user: User) {
    let labs = Labs::with_namespaces(user);
    labs.write("greeting", "hello");
    let stack = "echo $(cat greeting) $TO $UO2CB_NODE $(ulimit -n)$UO2CB_BELONGS_TO; exec sleep infinity";
    let limit = ok(&mut labs.shell("ulimit -n"));

    ok(labs
        .command("lab up --nodes 2 --net namespaces --die-with-parent -- sh -c")
        .arg(stack)
        .env("TO", "from"));

    await_output(&labs, &format!("hello from n1 {}", limit.trim()), 1);
    await_output(&labs, &format!("hello from n2 {}", limit.trim()), 1);
    labs.ok("lab kill 2");
    labs.ok("lab start 2");
    await_output(&labs, &format!("hello from n2 {}", limit.trim()), 2);
    assert_eq!(labs.status("lab").heartbeat_mode, "user");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_crash_before_the_join_is_a_warning() {
    let labs = Labs::with_namespaces(User::Current);
    let crash = "[ -e /run/tried ] || { touch /run/tried; echo no schema; exit 3; }";
    start_lab(&labs, &format!("{crash}; {JOIN}; echo joined; exec sleep infinity"));
    await_output(&labs, "joined", 1);

    let (_, warnings) = expect_exit(&mut labs.command("lab status --check"), 0);
    let (_, timeout) = expect_exit(&mut labs.command("lab wait down n1 --timeout 0"), 1);

    let crash = ["the stack on n1 exited with status 3 before it had joined", "its last output: no schema"];
    assert_contains_all(&warnings, &crash);
    assert_contains_all(&timeout, &crash);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_verdict_without_evidence_names_the_crash_before_the_join() {
    let labs = Labs::with_namespaces(User::Current);
    start_lab(&labs, "mkdir /run/tried 2> /dev/null && exit 3; echo restarted; exec sleep infinity");
    await_output(&labs, "restarted", 1);

    let (_, error) = expect_exit(&mut labs.command("lab status --check"), 3);

    assert_contains_all(&error, &["INCONCLUSIVE: the stack on n1 exited with status 3"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_exit_of_a_member_is_a_violation_that_a_wait_names() {
    let labs = Labs::with_namespaces(User::Current);
    start_lab(&labs, &format!("[ -e /run/tried ] && exec sleep infinity; touch /run/tried; {JOIN}"));

    until("the exit is reported", || labs.ok("lab status").contains("[stack-exit]"));

    labs.fails("lab wait down n1 --timeout 0", "the stack on n1");
}

#[needs(Fuse, Namespaces)]
#[test]
fn an_injected_error_excuses_only_a_deliberate_exit() {
    for (end, status) in [("exit 1", 0), ("kill -ABRT $$", 0), ("kill -SEGV $$", 1)] {
        let labs = Labs::with_namespaces(User::Current);
        let once = "[ -e /run/tried ] && { echo restarted; exec sleep infinity; }; touch /run/tried";
        let fail = "until [ -e go ]; do sleep 0.05; done; mkdir $c/heartbeat/V";
        start_lab(&labs, &format!("ulimit -c 0; {once}; {JOIN}; {fail}; {end}"));

        labs.ok("lab call-fault 1 mkdir:*=ENOMEM@1");
        labs.write("go", "");
        await_output(&labs, "restarted", 1);

        assert_eq!(labs.command("lab status --check").output().unwrap().status.code(), Some(status), "{end}");
    }
}

for_each_user!(a_stop_lets_the_commands_exit_while_the_tree_works, needs(Fuse, Namespaces));
fn a_stop_lets_the_commands_exit_while_the_tree_works(user: User) {
    let labs = Labs::with_namespaces(user);
    let script = "trap 'sleep 0.2; stat -f -c %t /sys/kernel/config/cluster/c >$1.exit; exit 1' TERM
        touch $1.ready; while :; do sleep 0.1; done";
    labs.write("command.sh", script);
    start_lab(&labs, &format!("{JOIN}; exec sh command.sh stack"));

    ok(labs
        .command("lab run 1 --shared-namespaces -- sh -c")
        .arg("setsid -f sh command.sh daemon >/dev/null 2>&1"));
    let mut own = labs.command("lab run 1 -- sh command.sh own").stderr(Stdio::null()).spawn().unwrap();
    let mut deaf =
        labs.command("lab run 1 -- sh -c").arg("trap '' TERM; touch deaf.ready; sleep 600").spawn().unwrap();
    for name in ["stack", "daemon", "own", "deaf"] {
        until(name, || labs.path(format!("{name}.ready")).exists());
    }

    labs.ok("lab stop 1");

    for name in ["stack", "daemon", "own"] {
        assert_eq!(labs.read(&format!("{name}.exit")), "62656570\n", "{name}");
    }
    assert_eq!(own.wait().unwrap().code(), Some(1));
    assert!(!deaf.wait().unwrap().success());
    labs.ok("lab status --check");
}

for_each_user!(a_stop_succeeds_if_the_node_is_fenced_while_its_commands_exit, needs(Fuse, Namespaces));
fn a_stop_succeeds_if_the_node_is_fenced_while_its_commands_exit(user: User) {
    let labs = Labs::with_namespaces(user);
    start_lab(&labs, "trap 'uo2cb lab kill n1' TERM; echo ready; while :; do sleep 0.1; done");
    await_output(&labs, "ready", 1);

    let (_, errors) = expect_exit(&mut labs.command("lab stop 1"), 0);

    assert_contains_all(&errors, &["warning: n1 was killed before its commands had exited"]);
}

#[test]
fn a_stack_is_refused_where_it_cannot_run() {
    let env = TestEnv::new();

    for (arguments, status, error) in [
        ("lab up --mode disk -- true", 2, "needs --mode user"),
        ("lab up --fast-clock -- true", 2, "a cluster stack keeps real time"),
        ("lab up true", 2, "did you mean `uo2cb lab up -- true`"),
        ("lab up -- ./missing", 1, "./missing"),
    ] {
        env.expect_error(arguments, status, error);
    }
    assert!(!env.path("lab").exists());
}
