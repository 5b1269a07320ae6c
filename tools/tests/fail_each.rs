//! `uo2cb fail-each`.

use uo2cb_test_support::create_executable;

use crate::common::labs::Labs;
use crate::common::{TestEnv, User, assert_contains_all, expect_exit};

/// Creates a cluster with one node, and removes it again after an error.
const TOOL: &str = r#"#!/bin/sh
cd /sys/kernel/config/cluster
undo() { rmdir c/node/n1 c; exit 1; }
mkdir c || exit 1
mkdir c/node/n1 || undo
echo 7777 >c/node/n1/ipv4_port || undo
echo 10.0.0.1 >c/node/n1/ipv4_address || undo
echo 1 >c/node/n1/num || undo
"#;

fn labs_with_tool(tool: &str) -> Option<Labs> {
    let labs = Labs::with_namespaces(User::Current)?;
    create_executable::script(&labs.path("tool"), tool);
    Some(labs)
}

#[test]
fn vm_options_are_refused_and_not_offered() {
    let env = TestEnv::new();
    let help = env.ok("fail-each --help");
    assert_contains_all(&help, &["--calls", "--device"]);
    for option in
        ["--vm", "--kernel-image", "--cpus", "--memory", "--cache", "--append", "--qemu", "--disk <"]
    {
        assert!(!help.contains(option), "{option}: {help}");
    }

    assert_contains_all(&env.expect_exit("fail-each --vm -- true", 2).1, &["cannot be used with --vm"]);
}

#[test]
fn a_tool_that_cleans_up_passes() {
    let Some(labs) = labs_with_tool(TOOL) else { return };
    assert_contains_all(
        &labs.ok("fail-each -- ./tool"),
        &["PASS  correct error handling at 5 calls (ENOMEM, "],
    );
    assert_contains_all(&labs.ok("fail-each --calls write:num --errno EIO -- ./tool"), &["at 1 call (EIO, "]);
}

#[test]
fn each_kind_of_bug_is_found() {
    let tool = TOOL
        .replace("mkdir c || exit 1", "mkdir c || kill -SEGV $$")
        .replace("mkdir c/node/n1 || undo", "mkdir c/node/n1 || exit 1")
        .replace("/num || undo", "/num || true");
    let Some(labs) = labs_with_tool(&tool) else { return };

    let (report, verdict) = labs.expect_exit("fail-each -- ./tool", 1);
    assert_contains_all(
        &report,
        &[
            "FAIL  call 1, mkdir cluster/c: the command crashed (it was killed by signal 11)\n",
            "call 2, mkdir cluster/c/node/n1: the command exited with 1 and left items behind: cluster/c\n",
            "exited with 0, but the tree differs: cluster/c/node/n1/num is \"0\" instead of \"1\"\n",
            "repeat with: --call-fault '*:*=ENOMEM@5'\n",
        ],
    );
    assert_contains_all(&verdict, &["FAIL: wrong error handling at 3 of 5 calls"]);
}

#[test]
#[ignore = "host tier: slow"]
fn a_hang_is_found() {
    let Some(labs) = labs_with_tool("#!/bin/sh\nmkdir /sys/kernel/config/cluster/c || sleep 1000\n") else {
        return;
    };
    let (report, _) = labs.expect_exit("fail-each --timeout 20s -- ./tool", 1);
    assert_contains_all(&report, &["FAIL  call 1, mkdir cluster/c: the command hung\n"]);
}

#[test]
fn an_untested_command_does_not_pass() {
    let Some(labs) =
        labs_with_tool("#!/bin/sh\n[ -e ran ] || { touch ran; mkdir /sys/kernel/config/cluster/c; }\n")
    else {
        return;
    };
    for (arguments, status, why) in [
        ("-- true", 3, "the command made no matching call"),
        ("-- false", 3, "even without a fault, the command exited with 1"),
        ("-- ./missing", 3, "./missing: No such file"),
        ("--setup-command false -- true", 3, "the setup command exited with 1"),
        ("-- ./tool", 3, "no result for 1 of 1 call"),
        ("--errno hang -- true", 2, "expected a name such as EIO"),
        ("--calls open:* -- true", 2, "unknown call `open`"),
        ("true", 2, "put the command after `--`"),
    ] {
        labs.expect_error(&format!("fail-each {arguments}"), status, why);
    }
}

#[test]
#[ignore = "host tier: needs ocfs2-tools"]
fn o2cb_register_cluster_is_tested() {
    let Some(labs) = Labs::requiring("/usr/sbin/o2cb", "ocfs2-tools") else { return };
    let setup = "o2cb add-cluster c; o2cb add-node --ip 10.0.0.1 c n1";
    let mut command = labs.command("fail-each --hostname n1 --calls mkdir,write:* --setup-command");
    command.args([setup, "--", "o2cb", "register-cluster", "c"]);
    let (report, _) = expect_exit(&mut command, 1);
    assert_contains_all(
        &report,
        &["mkdir cluster/c/node/n1: the command exited with ", "left items behind: cluster/c\n"],
    );
}
