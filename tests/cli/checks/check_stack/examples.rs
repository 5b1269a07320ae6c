//! The example stacks that users copy. The other tests use their predecessors in stacks/.

use std::fs;
use std::process::Stdio;

use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until;

use super::fixture::labs_with_example;
use super::groups::labs_with_groups;
use crate::common::labs::Labs;
use crate::common::{KillOnDrop, PYTHON, User, assert_contains_all, ok};

/// Saves the current example `name` as `new-NAME`.
fn add_example(labs: &Labs, name: &str) {
    create_executable::script(&labs.path(format!("new-{name}")), &labs.ok(&format!("examples {name}")));
}

#[test]
#[ignore = "host tier: needs python3"]
fn the_current_example_stack_passes() {
    let labs = labs_with_example(User::Current, &[]);
    add_example(&labs, "stack.py");

    labs.ok("lab check --runs 2 --jobs 2 --timeout 120s -- ./new-stack.py");
}

#[test]
#[ignore = "host tier: needs python3"]
fn the_current_group_example_stack_passes() {
    let labs = labs_with_groups(&[]);
    add_example(&labs, "groups.py");

    labs.ok("lab check --nodes 2 --regions 2 --runs 2 --jobs 2 --timeout 120s -- ./new-groups.py");
}

#[test]
#[ignore = "host tier: needs python3"]
fn no_example_fences_the_last_node_to_resume_after_a_freeze() {
    let steps = "1s hang-stack n3 for 8.5s\n1.5s hang-stack n1 for 7s\n1.5s hang-stack n2 for 7.5s";
    for (name, regions) in [("stack.py", ""), ("groups.py", "regions 1")] {
        let labs = labs_with_example(User::Current, &[]);
        let example = labs.ok(&format!("examples {name}")).replace("TIMEOUT = 1.5", "TIMEOUT = 5");
        create_executable::script(&labs.path("new"), &example.replace("default=1.5", "default=5"));
        labs.write("schedule", format!("uo2cb-schedule 1\n{regions}\ndetection-time 6s\n{steps}"));

        let report = labs.ok("lab check --replay schedule --timeout 120s -- ./new");

        assert_contains_all(&report, &[" 0 nodes fenced"]);
    }
}

#[test]
#[ignore = "host tier: needs python3"]
fn each_example_fences_its_node_if_the_tree_disappears() {
    for name in ["stack.py", "groups.py"] {
        let labs = labs_with_example(User::Current, &[]);
        // A lab ends a node's programs together with its daemon, so a directory stands in for the tree.
        let example = labs.ok(&format!("examples {name}")).replace("/sys/kernel/config/cluster/c", "tree");
        labs.write("example.py", example.replace("\"/run/", "\"").replace("PORT = 7000", "PORT = 0"));
        fs::create_dir_all(labs.path("tree/heartbeat")).unwrap();
        create_executable::script(&labs.path("uo2cb"), "#!/bin/sh\necho \"$@\" >fence\n");

        let mut stack = labs.external(PYTHON);
        stack.arg("example.py").env("PATH", labs.path("")).env("UO2CB_REGION", "R");
        stack.env("UO2CB_DATA", labs.path("")).stderr(Stdio::null());
        stack.env("UO2CB_NODE", "127.0.0.1").env("UO2CB_NODES", "127.0.0.1");
        let mut stack = KillOnDrop(stack.spawn().unwrap());
        until("the stack has started", || labs.path(name.replace(".py", ".json")).exists());
        until("the stack has a region or a socket", || {
            labs.path("tree/heartbeat/R").exists() || labs.path("groups.sock").exists()
        });
        assert!(!labs.path("fence").exists(), "{name} has fenced too early");

        fs::rename(labs.path("tree"), labs.path("gone")).unwrap();

        until("the stack has exited", || stack.0.try_wait().unwrap().is_some());
        assert_eq!(labs.read("fence"), "lab kill 127.0.0.1\n", "{name}");
    }
}

#[test]
#[ignore = "host tier: needs python3"]
fn each_example_survives_bad_input_and_a_clock_that_has_stepped_back() {
    let garbage = r#"import socket
for text in b'\xff', b'7', b'[' * 9999, b'["n9", 1, {}]', b'["n2", "x", 1]', b'[[], 1, 1, null]', b'["n2", 9e99, 1, 5]':
    socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(text, ("n1", 7000))"#;

    for name in ["stack.py", "groups.py"] {
        let labs = labs_with_example(User::Current, &[]);
        let example = labs.ok(&format!("examples {name}")).replace("TIMEOUT = 1.5", "TIMEOUT = 60");
        let example = example.replace("default=1.5", "default=15");
        create_executable::script(&labs.path("new"), &example);
        create_executable::script(&labs.path("past"), &example.replace("time.time_ns()", "1"));
        labs.ok("lab up --nodes 2 --mode user --net namespaces");
        let request =
            |node: u8, words: &str| labs.run(&format!("lab run {node} --shared-namespaces -- ./new {words}"));
        let start = |node: u8, program: &str| {
            let mut stack = labs.command(&format!("lab run {node} --shared-namespaces --log -- ./{program}"));
            KillOnDrop(stack.stderr(Stdio::null()).spawn().unwrap())
        };
        let join = |node| until("a join", || name == "stack.py" || request(node, "join R").status.success());

        let _stacks = [start(1, "new"), start(2, "new")];
        for node in [1, 2] {
            join(node);
        }
        labs.ok("lab wait agreed R");
        ok(labs.command("lab run 2 --").args([PYTHON, "-c", garbage]));
        if name == "groups.py" {
            for region in ["8f3c0d9a-4b7e-4c21-a6d5-5e0b9c1f7a32", ".", "R/x"] {
                assert_eq!(request(1, &format!("join {region}")).status.code(), Some(1), "{region}");
            }
        }

        labs.ok("lab kill 2");
        labs.ok("lab start 2");
        let _restarted = start(2, "past");
        join(2);
        labs.ok("lab wait agreed R");
        labs.ok("lab status --check");
        assert_contains_all(&labs.ok("lab logs"), &["gained quorum", "unlinking n2"]);
    }
}
