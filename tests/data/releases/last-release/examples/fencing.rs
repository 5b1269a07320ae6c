//! Runs three nodes on one file in this process, makes one node's disk hang, and checks that the node fences itself
//! before the others declare it dead. With o2cb's default timeouts, that takes more than a minute of real time. The
//! fast clock skips the waiting. Needs neither privileges nor /dev/fuse.
//!
//! Copy this file to `tests/fencing.rs` in your project, and add uo2cb and tempfile to its dev-dependencies.

use std::error::Error;
use std::net::TcpListener;
use std::time::Duration;

use uo2cb::setup::Cluster;
use uo2cb::{FastClock, Node};

const REGION: &str = "cluster/c/heartbeat/R";
/// The limit for each wait, on the fast clock.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The nodes that `node` sees as up.
fn members(node: &Node) -> Vec<String> {
    node.state().regions.into_iter().flat_map(|region| region.up).map(|up| up.name).collect()
}

#[test]
pub fn a_node_with_a_hung_disk_is_fenced_and_declared_dead() -> Result<(), Box<dyn Error>> {
    let disk = tempfile::NamedTempFile::new()?;
    disk.as_file().set_len(8 * 512)?;
    // Reserve a port on 127.0.0.1, so that parallel tests get different ports. The nodes listen on the same
    // port number at other loopback addresses.
    let reservation = TcpListener::bind("127.0.0.1:0")?;
    let port = reservation.local_addr()?.port();
    let cluster: Cluster = format!("n1=127.0.1.1:{port},n2=127.0.1.2:{port},n3=127.0.1.3:{port}").parse()?;

    let clock = FastClock::new()?;
    let mut nodes = Vec::new();
    for name in ["n1", "n2", "n3"] {
        let node = Node::builder().clock(&clock).stop_on_fence(true).changeable_faults(true).start()?;
        cluster.apply(&node, name)?;
        node.mkdir(REGION)?;
        for (attribute, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "4")] {
            node.write(format!("{REGION}/{attribute}"), value)?;
        }
        node.start_region(REGION, disk.path())?;
        nodes.push(node);
    }
    assert!(clock.wait_until(TIMEOUT, || nodes.iter().all(|node| members(node) == ["n1", "n2", "n3"])));

    let start = clock.now();
    nodes[2].set_faults("hang".parse()?)?;
    // n3 must have fenced itself before either peer declares it dead.
    assert!(clock.wait_until(TIMEOUT, || nodes[..2].iter().any(|node| members(node) == ["n1", "n2"])));
    assert!(nodes[2].fenced().is_some_and(|reason| reason.contains("heartbeat write timeout")));

    assert!(clock.wait_until(TIMEOUT, || nodes[..2].iter().all(|node| members(node) == ["n1", "n2"])));
    assert!(clock.now() - start >= Duration::from_secs(60));
    assert_eq!((nodes[0].fenced(), nodes[1].fenced()), (None, None));
    Ok(())
}
