//! Runs two cluster stacks, each on a three-node lab in which one node is killed.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use crate::common::labs::Labs;
use crate::common::{
    User, assert_contains_all, for_each_user, kill, ok, require_file, require_root, stdout_lines,
};
use uo2cb_test_support::create_executable;

/// A region name in the format of an OCFS2 volume UUID.
const UUID: &str = "8F3C0D9A4B7E4C21A6D55E0B9C1F7A32";

/// Runs the unchanged example `agent.sh`, which is the starting point for stack authors.
fn minimal_example_agent_manages_links(user: User) {
    let labs = Labs::with_namespaces(user);
    let agent = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/agent.sh");
    create_executable::copy(Path::new(agent), &labs.path("agent.sh"));
    labs.ok("lab up --mode user");

    let run = |node: u8, action: &str| format!("lab run {node} -- ./agent.sh {action}");
    let members = |nodes: &[u8], members: &str| {
        for node in nodes {
            labs.ok(&run(*node, &format!("members {UUID} {members}")));
        }
    };

    members(&[1, 2, 3], "n1 n2 n3");
    let mut hold = labs.command("lab run 1 --no-sandbox --");
    let mut holder = hold.arg(labs.program()).args(["hold", UUID]).stdout(Stdio::piped()).spawn().unwrap();
    let mut events = stdout_lines(&mut holder);
    assert_contains_all(&events.next().unwrap(), &["n1 (1), n2 (2), n3 (3)"]);

    labs.fails(&run(1, &format!("leave {UUID}")), "is in use: unmount first");
    labs.fails(&run(1, &format!("members {UUID} n2 n3")), "n1 is not among the members (n2 n3)");
    labs.fails(&run(1, &format!("members {UUID}")), "n1 is not among the members ()");

    labs.ok("lab kill 3");
    members(&[1, 2], "n1 n2");
    // The stack may report the same members again.
    members(&[1, 2], "n2 n1");
    assert_contains_all(&events.next().unwrap(), &["n3 (3) down"]);

    kill(holder.id() as i32, libc::SIGTERM);
    assert!(events.next().unwrap().ends_with("released"), "the release is reported once");
    holder.wait().unwrap();

    labs.ok(&run(1, &format!("leave {UUID}")));
    labs.ok(&run(1, &format!("leave {UUID}")));
    assert!(!labs.path("lab/n1/cluster/c/heartbeat").join(UUID).exists());
}
for_each_user!(minimal_example_agent_manages_links, needs(Fuse, Namespaces));

#[test]
#[ignore = "host tier: needs root, loop devices and ocfs2-tools"]
fn ocfs2_hb_ctl_starts_a_disk_heartbeat() {
    require_file("/sbin/ocfs2_hb_ctl");
    require_file("/dev/loop-control");
    require_root();
    let labs = Labs::of(User::Current);

    fs::File::create(labs.path("volume")).unwrap().set_len(64 << 20).unwrap();
    labs.ok("lab up --set dead_threshold=11");
    let run = |node: u8| format!("lab run {node} --device volume=sdx -- ");
    labs.ok(&(run(1)
        + "mkfs.ocfs2 -q -x -F -J size=4M -b 4096 -C 4096 -N 4 --cluster-stack=o2cb --cluster-name=c /dev/sdx"));

    let start = |node| labs.command(&(run(node) + "ocfs2_hb_ctl -S -d /dev/sdx o2cb")).spawn().unwrap();
    for mut starting in [1, 2, 3].map(start) {
        assert!(starting.wait().unwrap().success());
    }

    let regions = fs::read_dir(labs.path("lab/n1/cluster/c/heartbeat")).unwrap();
    let names = regions.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let uuid = names.into_iter().find(|name| name.len() == UUID.len()).unwrap();
    for node in ["n2", "n3"] {
        labs.ok(&format!("lab wait up {node} {uuid} --on 1"));
    }

    labs.ok("lab kill 3");
    labs.ok(&format!("lab wait down n3 {uuid}"));

    // debugfs.ocfs2 shows the heartbeats, which a script could use to find the surviving nodes.
    let heartbeats = ok(labs.external("debugfs.ocfs2").args(["-R", "hb", "volume"]));
    assert!(heartbeats.contains("   2: "), "{heartbeats}");
}
