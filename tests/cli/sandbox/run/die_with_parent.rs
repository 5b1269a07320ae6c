//! With `--die-with-parent`, a node exits when the job that uses it exits. That job is the node's owner. A wrapper
//! such as timeout(1) or a subshell does not count, because it only starts the node.

use std::fs;
use std::process::Stdio;

use super::fixture::require_sandbox;
use crate::common::{
    TestEnv, User, expect_error, for_each_user, has_terminated, ok, require_file, stderr_of, stdout_lines,
    until,
};

/// Starts a node with the shell command `line`. Checks that the shell counts as the node's parent, and that
/// the node exits when the shell is killed.
fn exits_with_the_shell(env: &TestEnv, line: &str) {
    let mut shell = env.shell(line).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = stdout_lines(&mut shell);
    assert!(lines.any(|printed| printed == "ready"), "{line}");
    let node = env.pid();

    shell.kill().unwrap();
    shell.wait().unwrap();
    until("the node has exited with the shell", || has_terminated(node) && env.mounts().is_empty());

    let reason = format!("(pid {}), has exited", shell.id());
    for status in ["status", "status --mount config"] {
        env.expect_error(status, 1, &reason);
    }
    assert!(env.log(node).contains(&reason), "{line}");
}

#[needs(Fuse)]
#[test]
fn a_node_outlives_wrapper_commands() {
    let env = TestEnv::mountable();
    for line in [
        "\"$0\" mount config --die-with-parent\necho ready; cat",
        "timeout 100 \"$0\" mount config --die-with-parent\necho ready; cat",
        "timeout 100 flock . \"$0\" mount config --die-with-parent --heartbeat-mode user\necho ready; cat",
        "sh -c 'true; \"$0\" mount config --die-with-parent;' \"$0\"\necho ready; cat",
    ] {
        exits_with_the_shell(&env, line);
    }
}

#[needs(Fuse)]
#[test]
fn a_node_outlives_a_shell_that_only_starts_it() {
    let env = TestEnv::mountable();
    for line in [
        r#"sh -c 'MOUNT >out 2>&1' "$0""#,
        r#"sh -c 'MOUNT 2>&1 | cat; echo done' "$0""#,
        r#"timeout 100 bash -c 'MOUNT &>out' "$0""#,
        r#"timeout 100 sh -c 'out=$(MOUNT 2>&1); :' "$0""#,
        r#"sh -c '(MOUNT; :) | { cat; sleep 0.2; }' "$0""#,
        "out=$(MOUNT 2>&1; :)",
        "(MOUNT || exit 1) | cat",
    ] {
        let line = line.replace("MOUNT", r#""$0" mount config --die-with-parent"#);
        exits_with_the_shell(&env, &format!("{line}\necho ready; cat"));
    }
}

#[needs(Fuse)]
#[test]
fn a_node_exits_with_a_job_that_finishes() {
    let env = TestEnv::mountable();
    env.write("job", r#""$1" mount config --die-with-parent"#);
    for line in [r#"exec sh job "$0""#, r#""$0" mount config --die-with-parent && sleep 1; true"#] {
        ok(&mut env.shell(line));
        until(line, || env.mounts().is_empty() && env.socket().is_none());
        env.expect_error("status", 1, "its owner, sh (pid ");
    }

    // The reason does not apply to a later node.
    env.ok("mount config");
    env.ok("umount config");
    let error = stderr_of(&mut env.command("status"));
    assert!(!error.contains("owner"), "{error}");
}

#[needs(Fuse)]
#[test]
fn a_node_exits_with_an_explicit_owner() {
    let env = TestEnv::mountable();
    env.write("job", r#""$1" mount config --die-with-parent --owner "$2""#);
    exits_with_the_shell(&env, "sh job \"$0\" $$\necho ready; cat");

    let exited = ok(&mut env.shell("echo $$"));
    for command in ["mount config", "mount config --foreground", "lab up"] {
        env.fails(&format!("{command} --owner {exited}"), 1, "no such process is running");
        env.expect_error(&format!("{command} --owner 0"), 2, "--owner");
    }
}

#[test]
#[ignore = "host tier: needs make"]
fn a_node_outlives_the_recipe_shell_of_make() {
    let env = TestEnv::mountable();
    require_file("/usr/bin/make");

    env.write("Makefile", "all:\n\t\"$(UO)\" mount config --die-with-parent || exit 1\n\t@echo ready; cat\n");
    exits_with_the_shell(&env, "exec make -s UO=\"$0\"");
}

/// If `mount --die-with-parent` is the sandbox's only command, the node would exit as soon as `mount`
/// returns. So `mount` must fail instead of reporting a running node.
fn mount_fails_without_a_lasting_parent(user: User) {
    require_sandbox(user);

    let (env, mut command) = user.command(&["--", "uo2cb", "mount", "o2cb", "--die-with-parent"]);
    fs::create_dir(env.path("o2cb")).unwrap();
    expect_error(&mut command, 1, "exits together with this command");
}
for_each_user!(mount_fails_without_a_lasting_parent, needs(Fuse, Namespaces));
