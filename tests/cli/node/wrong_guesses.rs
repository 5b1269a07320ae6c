//! A natural mistake fails immediately, and its error leads to the cause.

use std::fs;

use uo2cb::Node;
use uo2cb::setup::Cluster;
use uo2cb_core::Errno;

use super::unused_address;
use crate::common::{TestEnv, assert_contains_all};

#[test]
fn only_a_temporary_name_of_ln_gets_eperm_for_a_linked_node() {
    let node = Node::builder().user_heartbeat().start().unwrap();
    let cluster: Cluster = format!("Customer={}", unused_address()).parse().unwrap();
    cluster.apply(&node, "Customer").unwrap();
    node.mkdir("cluster/c/heartbeat/R").unwrap();
    let link = |name| node.symlink("cluster/c/node/Customer", format!("cluster/c/heartbeat/R/{name}"));
    link("CuFirst1").unwrap();

    for (name, errno) in [
        ("CuA1b2C3", Errno::EPERM),
        ("Customer", Errno::EEXIST),
        ("CuFirst1", Errno::EEXIST),
        ("other", Errno::EEXIST),
    ] {
        assert_eq!(link(name).unwrap_err().errno(), errno, "{name}");
    }
    assert_eq!(node.state().events, 1);
}

#[test]
fn a_wrong_command_line_gets_the_right_one() {
    let env = TestEnv::new();

    for (command, status, tip) in [
        ("mount config --disk shared", 2, "--region R=FILE"),
        ("mount config --device=shared", 2, "--region R=FILE"),
        ("stop config", 2, "uo2cb umount DIR"),
        ("down config", 2, "uo2cb umount DIR"),
        ("dump shared", 1, "`uo2cb format shared` creates an image"),
    ] {
        assert_contains_all(&env.expect_exit(command, status).1, &[tip]);
    }
}

#[needs(Fuse)]
#[test]
fn a_wrong_setup_gets_its_cause() {
    let env = TestEnv::mountable();
    let mount =
        format!("mount config --nodes n1={} --local n1 --region A,B --region R:disk.img", unused_address());
    assert_contains_all(&env.expect_exit(&mount, 0).1, &["repeat the option", "--region NAME=FILE"]);

    fs::write(env.at("cluster/c/heartbeat/mode"), "user\n").unwrap_err();
    assert_contains_all(&env.ok("status"), &["write to cluster/heartbeat_mode"]);

    fs::write(env.at("cluster/c/node/n1/local"), "0").unwrap();
    env.fails("wait mountable A,B --timeout 0", 1, "no node is local");
}
