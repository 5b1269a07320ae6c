//! Checks the environment of a command that runs on a node.

use crate::common::labs::Labs;
use crate::common::{PYTHON, User, ok, text};

/// A script that prints the lab's variables. It fails if `uo2cb` is not in `PATH`, because a cluster stack
/// needs that command for fencing.
const PRINT_ENV: &str =
    r#"echo "$UO2CB_LAB $UO2CB_NODE of $UO2CB_NODES in $UO2CB_REGION"; command -v uo2cb >&2"#;

#[needs(Fuse, Namespaces)]
#[test]
fn variables_are_the_same_in_all_run_modes() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 3");
    let lab = std::fs::canonicalize(labs.path("lab")).unwrap();

    for mode in ["", "--no-sandbox", "--shared-namespaces"] {
        let run = |region: &str| {
            let mut command = labs.command(&format!("lab run 2 {mode} -- sh -c"));
            // Set the variables as if `lab run` were called from another node.
            command.env("UO2CB_NODE", "n1").env("UO2CB_REGION", region);
            ok(command.env("PATH", "/usr/bin:/bin").arg(PRINT_ENV))
        };

        let expected = |region| format!("{} n2 of n1 n2 n3 in {region}\n", lab.display());
        assert_eq!(run(""), expected("R"), "{mode}");
        assert_eq!(run("R2"), expected("R2"), "{mode}");
    }
}

/// With `--kernel-version 7.3`, readdir lists attributes before directories, as Linux 7.3 does.
#[needs(Fuse, Namespaces)]
#[test]
fn kernel_version_option_applies_to_the_nodes() {
    let labs = Labs::of(User::Current);
    let last = || ok(labs.command("lab run 1 -- sh -c").arg("ls -U /sys/kernel/config/cluster | tail -n 1"));

    labs.ok("lab up --mode user --nodes 1 --kernel-version 7.3");
    let cluster = last();
    assert!(!cluster.starts_with("heartbeat_"), "{cluster}");

    labs.ok("lab kill 1");
    labs.ok("lab start 1");
    assert_eq!(last(), cluster, "after a restart");

    labs.ok("lab down");
    labs.ok("lab up --mode user --nodes 1");
    assert_eq!(last(), "heartbeat_mode\n");
}

#[needs(Fuse, Namespaces)]
#[test]
fn data_directory_survives_a_node_restart() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 2");
    let sh = |mode: &str, script: &str| ok(labs.command(&format!("lab run 2 {mode} -- sh -ec")).arg(script));
    sh("--shared-namespaces", "echo kept >$UO2CB_DATA/file; touch /run/lost");

    labs.ok("lab kill 2");
    labs.ok("lab start 2");
    for mode in ["--shared-namespaces", "--no-sandbox", ""] {
        assert_eq!(sh(mode, "cat $UO2CB_DATA/file; test ! -e /run/lost"), "kept\n", "{mode}");
    }

    assert_ne!(sh("", "echo $UO2CB_DATA"), ok(labs.command("lab run 1 -- sh -c").arg("echo $UO2CB_DATA")));

    labs.ok("lab down");
    labs.ok("lab up --mode user --nodes 2");
    assert_eq!(sh("", "ls $UO2CB_DATA"), "", "a new lab has new disks");
}

/// If a cluster stack runs under `lab check`, it can also be started manually. docs/stacks/checking-a-stack.md
/// promises this.
#[test]
#[ignore = "host tier: needs python3"]
fn example_stack_can_be_started_manually() {
    let labs = Labs::requiring(PYTHON);
    labs.ok("lab up --mode user --nodes 2");
    labs.write("stack.py", labs.ok("examples stack.py"));

    let start = |node| {
        labs.command(&format!("lab run {node} --shared-namespaces -- python3 stack.py")).spawn().unwrap()
    };
    let mut stacks = [1, 2].map(start);
    let agreed = labs.run("lab wait agreed R --timeout 60s");
    labs.ok("lab down");
    for stack in &mut stacks {
        let _ = stack.wait();
    }

    assert!(agreed.status.success(), "{}", text(&agreed.stderr));
}
