//! The files in /sys/kernel/debug/o2net, which describe the connections.

use alloc::vec::Vec;

use super::file;
use crate::attr_text::line;
use crate::net::{PeerPhase, PeerStatus};
use crate::nodeman::Node;
use crate::state_machines::StateMachines;
use crate::time::Instant;
use crate::tree::files;

files! {
    /// The tree lists these files from last to first, which gives the kernel's order.
    pub(super) enum File {
        SendTracking = file("send_tracking"),
        SockContainers = file("sock_containers"),
        Stats = file("stats"),
        ConnectedNodes = file("connected_nodes"),
    }
}

pub(super) fn show(machines: &StateMachines, file: File, out: &mut Vec<u8>) {
    let with_socket = machines.net.status().filter(|peer| peer.is_outbound.is_some());
    match file {
        File::ConnectedNodes => line(out, machines.net.connected()),
        File::Stats => {
            for peer in with_socket {
                show_stats(&peer, out);
            }
        }
        File::SockContainers => {
            for peer in with_socket {
                show_sock_container(machines, &peer, out);
            }
        }
        // The kernel lists the threads that are blocked in a send. uo2cb never blocks in a send.
        File::SendTracking => {}
    }
}

/// Formats a line of `stats`: format version, node, requests sent, three send times, requests handled, and
/// handler time. The times are 0, because uo2cb never blocks in a send or a handler.
fn show_stats(peer: &PeerStatus, out: &mut Vec<u8>) {
    let counters = peer.counters;
    line(out, format_args!("1,{},{},0,0,0,{},0", peer.num, counters.sent, counters.received));
}

fn show_sock_container(machines: &StateMachines, peer: &PeerStatus, out: &mut Vec<u8>) {
    let local = machines.nodes.local_node().and_then(Node::endpoint);
    let node = machines.nodes.node_by_num(peer.num).and_then(Node::endpoint);
    let (Some(local), Some(node), Some(outbound)) = (local, node, peer.is_outbound) else { return };

    let ephemeral_port = peer.port.unwrap_or_default();
    let (local_port, remote_port) =
        if outbound { (ephemeral_port, node.port) } else { (local.port, ephemeral_port) };

    let usecs = |at: Option<Instant>| at.map_or(0, |at| at.since_start().as_micros());
    let heard = usecs(peer.last_received);
    let last = peer.counters.last;
    let handshake_ok = matches!(peer.phase, PeerPhase::Connected | PeerPhase::Silent);
    let handled = usecs(last.map(|last| last.at));
    let kind = last.map(|last| last.kind);

    // The kernel prints a pointer or `(____ptrval____)` here. The value has no use, so print the node number
    // instead.
    line(out, format_args!("{}:", peer.num));
    line(out, "  krefs:           2");
    line(
        out,
        format_args!("  sock:            {}:{local_port} -> {}:{remote_port}", local.address, node.address),
    );
    line(out, format_args!("  remote node:     {}", node.name));
    line(out, format_args!("  page off:        {}", peer.inbox));
    line(out, format_args!("  handshake ok:    {}", u8::from(handshake_ok)));
    line(out, format_args!("  timer:           {} usecs", usecs(peer.idle_since)));
    for name in ["data ready:      ", "advance start:   ", "advance stop:    "] {
        line(out, format_args!("  {name}{heard} usecs"));
    }
    for name in ["func start:      ", "func stop:       "] {
        line(out, format_args!("  {name}{handled} usecs"));
    }
    line(out, format_args!("  func key:        0x{:08x}", kind.map_or(0, |kind| kind.key)));
    line(out, format_args!("  func type:       {}", kind.map_or(0, |kind| kind.message)));
}
