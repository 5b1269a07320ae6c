//! `uo2cb reset` on a mounted node.

mod equivalence;
mod sandbox;

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::process::Stdio;

use serde_json::json;
use uo2cb::Node;
use uo2cb::protocol::{Dump, LogLine};
use uo2cb_control::Client;
use uo2cb_test_support::port::reserve;

use crate::common::labs::Labs;
use crate::common::{KillOnDrop, TestEnv, User, send_request, until, wait_for_exit};

/// The generation in the slot of node 1, in a file from `uo2cb format`. It is 0 after a clean stop.
fn generation(env: &TestEnv) -> u64 {
    let dump: Dump = env.json("dump disk --json");
    u64::from_str_radix(dump.slots[0].generation.trim_start_matches("0x"), 16).unwrap()
}

fn one_node() -> String {
    format!("--nodes n1=127.0.0.1:{} --local n1", reserve())
}

#[needs(Fuse)]
#[test]
fn holds_and_watches_end_and_open_files_are_stale() {
    let env = TestEnv::mountable();
    env.mount();
    env.create_cluster();
    env.link("n1");
    let port = env.status().cluster.unwrap().nodes[0].ipv4_port.unwrap();
    let subscribers = ["hold R --json", "watch --json"].map(|args| env.subscribe(args));
    let attribute = File::options().read(true).write(true).open(env.at("cluster/c/node/n2/num")).unwrap();
    let directory = File::open(env.at("cluster/c/node/n2")).unwrap();

    let (stdout, stderr) = env.expect_exit("reset --mount config", 0);

    assert_eq!(stdout, "");
    assert_eq!(stderr, "");
    assert!(!env.at("cluster/c").exists());
    assert_eq!(env.status().consumers, 0);
    TcpListener::bind(("127.0.0.1", port)).unwrap();
    for mut subscriber in subscribers {
        assert_eq!(subscriber.wait_for_exit(), Some(1));
        assert_eq!(subscriber.messages().pop().unwrap().what.as_deref(), Some("reset"));
    }

    env.create_cluster();
    assert_eq!(attribute.write_at(b"9", 0).unwrap_err().raw_os_error(), Some(libc::ENOENT));
    assert_eq!(directory.metadata().unwrap().nlink(), 0);
}

#[needs(Fuse)]
#[test]
fn a_node_that_was_not_named_is_reported() {
    let env = TestEnv::mountable();
    env.mount();

    let (_, stderr) = env.expect_exit("reset", 0);
    assert!(
        stderr.contains(&format!("selected the node at {} (pid ", env.path("config").display())),
        "{stderr}"
    );
}

#[needs(Fuse)]
#[test]
fn a_removed_call_fault_that_was_never_injected_fails_the_reset() {
    let env = TestEnv::mounted("--call-fault rmdir:initial=EIO");
    env.ok("call-fault write:nmu=EIO mkdir:used=EIO");
    fs::create_dir(env.at("cluster/used")).unwrap_err();

    let (_, stderr) = env.expect_exit("reset --mount config", 1);
    assert_eq!(stderr.matches("=EIO").count(), 1, "{stderr}");
    assert!(stderr.contains("write:nmu=EIO"), "{stderr}");
    assert_eq!(env.ok("call-fault"), "rmdir:initial=EIO: 0 matched, 0 injected\n");
}

#[needs(Fuse)]
#[test]
fn a_client_does_not_remove_the_successor_of_a_tied_symlink() {
    let env = TestEnv::mountable();
    env.mount();
    env.create_cluster();
    env.link("n1");
    let mut client = env.client();
    send_request(&mut client, json!({"request": "tie", "link": "cluster/c/heartbeat/R/n1"}));

    env.ok("reset");
    env.create_cluster();
    env.link("n1");
    client.sender().unwrap().shutdown(std::net::Shutdown::Write).unwrap();
    client.receive().unwrap_err();
    assert!(env.at("cluster/c/heartbeat/R/n1").is_symlink());
}

#[needs(Fuse)]
#[test]
fn a_blocked_call_fails_and_the_initial_rules_return() {
    let options = "--trace --log log --log-format json --call-fault mkdir:d=EIO@1";
    let env = TestEnv::mountable();
    env.ok(&format!("mount config {options}"));

    for effect in ["hang", "delay:1h"] {
        assert_eq!(fs::create_dir(env.at("cluster/d")).unwrap_err().raw_os_error(), Some(libc::EIO));
        let rule = format!("mkdir:c={effect}");
        env.ok(&format!("call-fault {rule}"));
        let mut mkdir = env.external("mkdir").arg("config/cluster/c").stderr(Stdio::null()).spawn().unwrap();
        until("the call is blocked", || env.ok("call-fault").matches("1 injected").count() == 2);

        env.ok("reset");
        let last: LogLine = serde_json::from_str(env.read("log").lines().last().unwrap()).unwrap();
        assert_eq!(last.details.about.as_deref(), Some("reset"));
        assert!(!wait_for_exit(&mut mkdir).success());
        assert_eq!(env.status().cluster, None);
        assert_eq!(env.status().refused, 0);
        assert_eq!(env.ok("call-fault"), "mkdir:d=EIO@1: 0 matched, 0 injected\n");
    }

    env.ok("reset");
    assert_eq!(env.read("log").matches(r#""about":"reset""#).count(), 3);
}

#[needs(Fuse)]
#[test]
fn a_region_leaves_cleanly_even_if_its_disk_hangs() {
    let env = TestEnv::mountable();
    env.ok("format disk");
    env.ok(&format!("mount config --fast-clock --changeable-faults {}", one_node()));

    for faults in ["none", "hang"] {
        env.ok("region start R disk");
        assert_ne!(generation(&env), 0);
        send_request(&mut env.client(), json!({"request": "faults", "faults": faults}));
        env.ok("reset");
        assert_eq!(generation(&env), 0);
        assert!(env.status().regions.is_empty());
    }
    env.ok("region start R disk");
}

#[needs(Fuse)]
#[test]
fn a_starting_region_leaves_cleanly() {
    let env = TestEnv::mountable();
    env.ok("format disk");
    env.ok(&format!("mount config {}", one_node()));
    let empty = fs::read(env.path("disk")).unwrap();
    let mut start = KillOnDrop(env.command("region start R disk").stderr(Stdio::null()).spawn().unwrap());
    until("the region has written a heartbeat", || fs::read(env.path("disk")).unwrap() != empty);

    env.ok("reset");
    wait_for_exit(&mut start.0);
    assert_eq!(generation(&env), 0);
}

#[needs(Fuse)]
#[test]
fn the_initial_region_is_steady_again() {
    let env = TestEnv::mountable();
    env.ok("format disk");
    env.ok(&format!("mount config --fast-clock {} --region R=disk", one_node()));
    let before = generation(&env);

    env.ok("reset");
    assert!(env.status().cluster.unwrap().nodes[0].up);
    let after = generation(&env);
    assert_ne!(after, 0);
    assert_ne!(after, before);

    fs::remove_file(env.path("disk")).unwrap();
    env.fails("reset", 1, "the reset is incomplete");
}

#[needs(Fuse)]
#[test]
fn a_node_with_a_fence_action_is_refused() {
    let env = TestEnv::mountable();
    env.ok("mount config --fence exec /bin/true");
    fs::create_dir(env.at("cluster/c")).unwrap();
    env.fails("reset", 1, "cannot reset a node that has a fence action");
    assert!(env.at("cluster/c").exists());
}

#[needs(Fuse)]
#[test]
fn a_node_is_refused_while_a_stack_controls_it() {
    let env = TestEnv::mountable();
    env.mount();
    let mut stack = env.client();
    send_request(&mut stack, json!({"request": "expect", "within_ms": 3_600_000}));
    env.fails("reset", 1, "a bridge or another cluster stack");

    send_request(&mut stack, json!({"request": "expect", "within_ms": null}));
    env.ok("reset");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_lab_node_is_refused() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 1");
    labs.env.fails("lab run 1 -- uo2cb reset", 1, "cannot reset a node that belongs to a lab");
}

#[test]
fn an_embedded_node_is_refused() {
    let env = TestEnv::new();
    let _node = Node::builder().control(env.path("socket")).start().unwrap();
    let error = Client::connect(&env.path("socket")).unwrap().reset().unwrap_err();
    assert!(error.to_string().contains("embedded in a program"), "{error}");
}
