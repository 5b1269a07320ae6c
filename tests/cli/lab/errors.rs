//! Requests that a lab must refuse.

use std::fs;

use serde_json::json;

use crate::common::labs::Labs;
use crate::common::{User, expect_error, expect_exit, ok, send_request};

#[needs(Fuse, Namespaces)]
#[test]
fn a_missing_lab_or_unusable_path_is_reported_in_one_line() {
    let labs = Labs::of(User::Current);
    labs.fails("lab status", "lab: no lab found; start one with `uo2cb lab up`");
    labs.fails("lab --dir . up", "directory is not empty");
    labs.fails("lab up --disk none", "none: no such file; create it with: uo2cb format none");
}

#[needs(Fuse, Namespaces)]
#[test]
fn recommended_commands_quote_their_paths() {
    let labs = Labs::of(User::Current);
    let name = "my $lab";
    expect_error(labs.command("lab up --disk").arg(name), 1, "uo2cb format 'my $lab'");
    expect_error(labs.command("lab up").arg(name), 2, "uo2cb lab --dir 'my $lab' up");

    ok(labs.command("lab up --nodes 1 --mode user --die-with-parent --dir").arg(name));
    expect_error(labs.command("timeline -o -").arg(name), 1, "'my $lab/'*.log");
    let (_, error) = expect_exit(labs.command("lab up --dir").arg(name), 1);

    let (_, advice) = error.split_once("with: ").unwrap();
    ok(labs.shell(advice).env("PATH", labs.search_path()));
    assert!(!labs.path(name).exists());
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_directory_that_only_resembles_a_lab_is_left_alone() {
    let labs = Labs::of(User::Current);
    fs::create_dir_all(labs.path("mine/run")).unwrap();
    labs.write("mine/lab.json", "");
    labs.write("mine/run/precious", "");

    labs.fails("lab --dir mine down", "mine: no lab found");
    labs.fails("lab --dir mine up", "directory is not empty");
    assert!(labs.path("mine/run/precious").exists());
}

#[needs(Fuse, Namespaces)]
#[test]
fn errors_are_reported_in_one_line() {
    let labs = Labs::of(User::Current);
    labs.write("text", "no disk");
    labs.fails("lab up --disk text --nodes 1", "n1 failed to start: ");
    let leftovers = labs.processes("lab");
    assert!(leftovers.is_empty(), "{leftovers:?}");

    labs.ok("lab up --mode user");
    labs.fails("lab up", "a lab is already running in this directory; stop it with: uo2cb lab down");
    labs.fails("lab partition 1 2", "start the lab with --net namespaces");
    labs.fails("lab kill 4", "unknown node n4; the lab has nodes n1 to n3");
    labs.fails("lab down --timeline /none/page", "/none/page: ");
    assert_eq!(labs.node(1).0, "up");

    labs.ok("lab down --keep");
    labs.fails("lab status", "the lab supervisor has exited");

    labs.up_fast("");
    labs.fails("lab start 1", "n1 is already running");
    labs.fails("lab wait up n1 --on 9", "unknown node n9; the lab has nodes n1 to n3");
    for condition in ["up n9", "down 9 R", "event up n9", "connected n9"] {
        labs.fails(&format!("lab wait {condition}"), "9; the lab has nodes n1 to n3");
    }
    for condition in ["down n1 Rr", "steady r"] {
        labs.fails(&format!("lab wait {condition}"), "; the lab has: R");
    }

    for nodes in ["1", "1,2", "all"] {
        let hint = format!("put `--` before the command: uo2cb lab run {nodes} -- ls -l '*'");
        labs.fails(&format!("lab run {nodes} ls -l *"), &hint);
    }
    labs.fails("lab run 1 --no-sandbox", "uo2cb lab run 1 --no-sandbox -- COMMAND");
    labs.fails("lab up 3", "uo2cb lab up --nodes 3");
    labs.fails("lab up other", "uo2cb lab --dir other up");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_node_outside_a_lab_rejects_fault_injection() {
    let labs = Labs::of(User::Current);
    labs.mount();
    let mut client = labs.client();

    let response = send_request(&mut client, json!({"request": "faults", "faults": "hang"}));
    assert!(response["error"].as_str().unwrap().contains("--changeable-faults"), "{response}");
}

#[test]
#[ignore = "host tier: needs root, to create files of another user"]
fn the_directory_of_another_user_is_refused() {
    let labs = Labs::for_root();
    fs::create_dir(labs.path("theirs")).unwrap();
    std::os::unix::fs::chown(labs.path("theirs"), Some(65_534), None).unwrap();
    labs.fails("lab --dir theirs up", "theirs: belongs to another user (UID 65534)");

    // Root must not shut down another user's lab, because that user could swap the lab's directory for
    // another one while root deletes its contents.
    labs.write("theirs/lab.json", r#"{"made":true}"#);
    labs.fails("lab --dir theirs down", "theirs: this lab belongs to another user (UID 65534)");
}
