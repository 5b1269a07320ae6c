//! With `--die-with-parent`, a node exits when the job that uses it exits. That job counts as the node's
//! parent. A wrapper such as timeout(1) does not count, because it only starts the node.

use std::fs;
use std::process::Stdio;

use super::can_run;
use crate::common::{
    TestEnv, User, expect_error, for_each_user, has_file, has_terminated, processes, stdout_lines, until,
};

/// Starts a node with the shell command `line`. Checks that the shell counts as the node's parent, and that
/// the node exits when the shell is killed.
fn exits_with_the_shell(env: &TestEnv, line: &str) {
    let mut shell = env.shell(line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = stdout_lines(&mut shell);
    assert!(lines.any(|printed| printed == "ready"), "{line}");
    let node = env.pid();
    assert!(processes::has_variable(node, &format!("UO2CB_BELONGS_TO={}", shell.id())), "{line}");
    shell.kill().unwrap();
    shell.wait().unwrap();
    until("the node has exited with the shell", || has_terminated(node) && env.mounts().is_empty());
}

#[test]
fn a_node_outlives_wrapper_commands() {
    let Some(env) = TestEnv::mountable() else { return };
    for line in [
        "\"$0\" mount config --die-with-parent\necho ready; cat",
        "timeout 100 \"$0\" mount config --die-with-parent\necho ready; cat",
        "timeout 100 flock . \"$0\" mount config --die-with-parent --heartbeat-mode user\necho ready; cat",
        "sh -c 'true; \"$0\" mount config --die-with-parent;' \"$0\"\necho ready; cat",
    ] {
        exits_with_the_shell(&env, line);
    }
}

#[test]
#[ignore = "host tier: needs make"]
fn a_node_outlives_the_recipe_shell_of_make() {
    let what = "a node that make starts";
    let Some(env) = TestEnv::mountable().filter(|_| has_file("/usr/bin/make", what)) else { return };
    env.write("Makefile", "all:\n\t\"$(UO)\" mount config --die-with-parent || exit 1\n\t@echo ready; cat\n");
    exits_with_the_shell(&env, "exec make -s UO=\"$0\"");
}

/// If `mount --die-with-parent` is the sandbox's only command, the node would exit as soon as `mount`
/// returns. So `mount` must fail instead of reporting a running node.
fn mount_fails_without_a_lasting_parent(user: User) {
    if !can_run(user) {
        return;
    }
    let (env, mut command) = user.command(&["--", "uo2cb", "mount", "o2cb", "--die-with-parent"]);
    fs::create_dir(env.path("o2cb")).unwrap();
    expect_error(&mut command, 1, "exits together with this command");
}
for_each_user!(mount_fails_without_a_lasting_parent);
