//! `lab pause` stops the commands that run on a node.

use std::fs;

use uo2cb_sys::procfs::state_and_parent;
use uo2cb_test_support::poll::until_some;

use crate::common::labs::Labs;
use crate::common::{PYTHON, User, require_file, until};

#[needs(Fuse, Namespaces)]
#[test]
fn pausing_a_node_pauses_its_commands() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 2");

    let size = |name: &str| labs.read_or_empty(name).len();
    let count = |name: &str| format!("while sleep 0.02; do echo >>{name}; done");
    // With `--no-sandbox`, a node controls only the command itself and not its children. That script must
    // therefore run its loop in the foreground.
    let scripts =
        [("run 2 --no-sandbox", count("plain")), ("run 2", format!("({}) & wait", count("sandbox")))];
    let mut commands = scripts.map(|(run, script)| {
        labs.command(&format!("lab {run} --")).args(["sh", "-c", &script]).spawn().unwrap()
    });

    let wait_for_growth = |name: &str| {
        let before = size(name);
        until(&format!("{name} resumes"), || size(name) > before);
    };
    wait_for_growth("plain");
    wait_for_growth("sandbox");

    labs.ok("lab pause 2");
    let before = ["plain", "sandbox"].map(size);
    // The paused node makes no progress while another node keeps running.
    labs.ok("lab run 1 -- sleep 0.5");
    assert_eq!(["plain", "sandbox"].map(size), before);

    labs.ok("lab resume 2");
    wait_for_growth("plain");
    wait_for_growth("sandbox");

    labs.ok("lab pause 2");
    labs.ok("lab down");
    for command in &mut commands {
        command.wait().unwrap();
    }
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_pause_stops_all_threads_while_one_waits_for_the_tree() {
    let labs = Labs::with_namespaces(User::Current);
    require_file(PYTHON);

    let program = r#"
import os, threading, time
threading.Thread(target=time.sleep, args=[600], daemon=True).start()
os.mkdir("/sys/kernel/config/cluster/c/heartbeat/V")"#;

    labs.ok("lab up --mode user --nodes 2");
    labs.ok("lab call-fault 1 mkdir:heartbeat/V=delay:600s");
    let mut command = labs.command("lab run 1 --").args([PYTHON, "-c", program]).spawn().unwrap();
    let pid = until_some("the call is held", || {
        let log = labs.read("lab/n1.log");
        let mut lines = log.lines().flat_map(serde_json::from_str::<serde_json::Value>);
        lines.find(|line| line["injected"].is_string())?["pid"].as_u64()
    });
    let has_stopped_thread = || {
        let mut threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
        threads.any(|thread| state_and_parent(thread.path()).is_some_and(|(state, _)| state == 'T'))
    };

    labs.ok("lab pause 1");
    until("the second thread is stopped", has_stopped_thread);
    labs.ok("lab resume 1");
    until("the second thread resumes", || !has_stopped_thread());

    labs.ok("lab down");
    command.wait().unwrap();
}
