//! Tests a cluster stack against one mounted node from Rust. Copy this file to `tests/stack.rs` in your project, and
//! add uo2cb to its dev-dependencies. Mounting needs /dev/fuse; in a container without it, start from lab.rs.

use std::error::Error;
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{env, fs, process};

use uo2cb::Node;
use uo2cb::setup::Cluster;

#[test]
pub fn a_node_comes_and_goes() -> Result<(), Box<dyn Error>> {
    let dir = env::temp_dir().join(format!("stack-{}", process::id()));
    fs::create_dir(&dir)?;
    let node = Node::builder().user_heartbeat().mount(&dir).start()?;
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let cluster: Cluster = format!("n1=127.0.0.1:{port},n2=127.0.0.2:{port}").parse()?;
    cluster.apply(&node, "n1")?;
    node.mkdir("cluster/c/heartbeat/R")?;

    let (send, events) = channel();
    let watch =
        node.watch(move |event| drop(send.send((event.edge.to_string(), event.node.name.clone()))))?;
    let next = || events.recv_timeout(Duration::from_secs(180));
    // Here `ln` and `rm` act as the stack under test. It can be any process that uses the tree.
    let (target, link) = (dir.join("cluster/c/node/n2"), dir.join("cluster/c/heartbeat/R/n2"));
    assert!(Command::new("ln").arg("-s").args([&target, &link]).status()?.success());
    assert_eq!(next()?, ("up".into(), "n2".into()));
    assert!(Command::new("rm").arg(&link).status()?.success());
    assert_eq!(next()?, ("down".into(), "n2".into()));

    drop(watch);
    drop(node);
    fs::remove_dir(&dir)?;
    Ok(())
}
