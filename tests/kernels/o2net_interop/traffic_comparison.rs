//! Compares the traffic between two daemons with a capture of two kernels. The kernels ran Linux 6.1 with the
//! same timeouts. `two-kernels.pcap` in this directory contains their handshake, keepalives, a clean leave, a
//! rejoin and a partition.

use std::collections::BTreeSet;
use std::path::Path;

use uo2cb_tests::guest::Error;
use uo2cb_tests::parallel;

use crate::harness::nodes::cluster::{Cluster, DEAD_THRESHOLD};
use crate::harness::nodes::{DaemonNode, Node as _, numbers};
use crate::harness::o2net_wire::{
    Capture, CapturedMessage, Handshake, KEEP_REQUEST, KEEP_RESPONSE, keepalive,
};
use crate::o2net_interop::testbed::wait;

const KERNEL_CAPTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kernels/o2net_interop/two-kernels.pcap");
/// How many messages to capture before a node leaves.
const MIN_MESSAGES: usize = 16;

/// Checks that kernels and daemons send the same messages, and that daemons answer each keepalive exactly
/// once.
pub(crate) fn compare(uo2cb: &Path) -> Result<(), Error> {
    let kernels = Capture::read(Path::new(KERNEL_CAPTURE))?.messages;
    let daemons = capture_daemons(uo2cb)?;

    let expected = [Handshake::VALID.bytes(), keepalive(KEEP_REQUEST), keepalive(KEEP_RESPONSE)];
    for (source, messages) in [("kernels", &kernels), ("daemons", &daemons)] {
        let messages: BTreeSet<_> = messages.iter().map(|message| message.bytes.clone()).collect();
        if messages != BTreeSet::from(expected.clone()) {
            return Err(format!("{source} send {messages:02x?}, and not {expected:02x?}").into());
        }
    }

    for side in daemons.iter().filter(|message| message.header.is_none()) {
        // Match on both endpoints. The listening endpoint alone is ambiguous, because an earlier connection
        // attempt may have used it too.
        let count = |ends, magic| {
            let sent = daemons.iter().filter(|message| (message.from, message.to) == ends);
            sent.filter(|message| message.bytes == keepalive(magic)).count()
        };
        let asked = count((side.from, side.to), KEEP_REQUEST);
        let answered = count((side.to, side.from), KEEP_RESPONSE);
        // The connection may have closed before the last response was sent.
        if answered > asked || asked > answered + 1 {
            return Err(
                format!("{asked} keepalive requests from {:?}, and {answered} answers", side.from).into()
            );
        }
    }
    Ok(())
}

fn capture_daemons(uo2cb: &Path) -> Result<Vec<CapturedMessage>, Error> {
    let cluster = Cluster::new(uo2cb, [1, 2])?;
    let mut nodes = Vec::new();
    for node in [1, 2] {
        nodes.push(DaemonNode::start(&cluster, node, DEAD_THRESHOLD, &[])?);
    }
    parallel::all(nodes.iter_mut().map(|node| || node.start())).into_iter().collect::<Result<Vec<_>, _>>()?;
    for (node, peer) in nodes.iter_mut().zip([2, 1]) {
        wait("connected", || Ok(numbers(&node.debug("o2net/connected_nodes")?).contains(&peer)))?;
    }

    let messages = || Ok::<_, Error>(Capture::read(&cluster.switch.capture(false))?.messages);
    wait("keepalives", || Ok(messages()?.len() >= MIN_MESSAGES))?;

    nodes[1].leave()?;
    wait("the leave", || Ok(numbers(&nodes[0].debug("o2net/connected_nodes")?).is_empty()))?;
    messages()
}
