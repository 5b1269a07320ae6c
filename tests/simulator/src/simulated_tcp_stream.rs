//! Simulates data transfer on TCP connections, including loss, retransmission, FIN and RST.

use uo2cb_core::net::CloseCause;

use super::event_loop::Simulation;
use super::simulated_tcp::{Loss, RESET, Side, SocketEvent, Tcp};
use super::{MS, Us};

/// The times at which TCP retransmits lost data, in milliseconds since the data was first lost. They were
/// observed between Linux kernels. The interval grows to at most 120 s.
const RETRANSMIT_TIMES: [Us; 15] = [
    210, 420, 840, 1_700, 3_350, 6_800, 13_400, 26_900, 53_800, 107_500, 215_000, 335_000, 455_000, 575_000,
    695_000,
];

impl Simulation {
    pub(super) fn send(&mut self, number: u64, side: Side, mut bytes: Vec<u8>) {
        let Some(tcp) = self.connections.get_mut(&number) else { return };
        if tcp.ends[side].full {
            return;
        }

        if core::mem::take(&mut tcp.breaks) {
            // Deliver half of the message, and then reset both ends.
            bytes.truncate(bytes.len() / 2);
            tcp.flows[side].bytes.append(&mut bytes);
            self.transmit(number, side);
            for side in Side::BOTH {
                let Some(tcp) = self.connections.get(&number) else { return };
                let at = tcp.flows[side.opposite()].arrival.max(self.now);
                self.schedule_arrival(number, side, RESET, at);
            }
            return;
        }

        let flow = &mut tcp.flows[side];
        if flow.bytes.len() + bytes.len() > self.config.buffer {
            tcp.ends[side].full = true;
            self.schedule_arrival(number, side, SocketEvent::Closed(CloseCause::Full), self.now);
            return;
        }
        flow.bytes.append(&mut bytes);
        if flow.lost.is_none() {
            self.transmit(number, side);
        }
    }

    /// Closes an endpoint. The peer receives RST if this endpoint has unread data, and FIN otherwise.
    pub(super) fn close(&mut self, number: u64, side: Side) {
        let Some(tcp) = self.connections.get_mut(&number) else { return };
        let established = tcp.established;
        let end = &mut tcp.ends[side];
        end.open = false;
        let unread = end.inbox.iter().any(|event| matches!(event, SocketEvent::Bytes(_)));
        let n = end.node;
        let id = end.id;
        if let Some(id) = id {
            self.nodes[n].sockets.remove(&id);
            self.forget_stream(n, id);
        }

        if !established {
            self.connections.remove(&number);
        } else if unread {
            self.send_reset(number, side);
        } else {
            self.send_fin(number, side);
        }
    }

    pub(super) fn send_fin(&mut self, number: u64, side: Side) {
        let Some(tcp) = self.connections.get_mut(&number) else { return };
        tcp.flows[side].fin = true;
        if tcp.flows[side].lost.is_none() {
            self.transmit(number, side);
        }
        self.forget_if_closed(number);
    }

    fn send_reset(&mut self, number: u64, side: Side) {
        let Some(tcp) = self.connections.get(&number) else { return };
        let n = tcp.ends[side].node;
        let other = tcp.ends[side.opposite()].node;
        let earliest = tcp.flows[side].arrival;
        if self.can_reach(n, other) {
            let at = (self.now + self.latency(n, other)).max(earliest);
            self.schedule_arrival(number, side.opposite(), RESET, at);
        }
    }

    pub(super) fn forget_if_closed(&mut self, number: u64) {
        if self.connections.get(&number).is_some_and(|tcp| tcp.ends.iter().all(|end| !end.open)) {
            self.connections.remove(&number);
        }
    }

    /// Transmits the unacknowledged data of one direction.
    fn transmit(&mut self, number: u64, side: Side) {
        let Some(tcp) = self.connections.get(&number) else { return };
        let n = tcp.ends[side].node;
        let other = tcp.ends[side.opposite()].node;
        let forward = self.nodes[n].powered && self.nodes[other].powered && self.can_reach(n, other);
        let back = self.can_reach(other, n);
        let latency = self.latency(n, other);

        let Some(tcp) = self.connections.get_mut(&number) else { return };
        let flow = &mut tcp.flows[side];
        if flow.bytes.is_empty() && !flow.fin {
            flow.lost = None;
            return;
        }

        let mut arrivals = Vec::new();
        if forward {
            // If ACKs cannot get back to the sender, deliver only the first batch of data. Later data has to
            // wait until that batch is acknowledged.
            let may_deliver = flow.arrived == 0 || back;
            if may_deliver && flow.bytes.len() > flow.arrived {
                arrivals.push(SocketEvent::Bytes(flow.bytes[flow.arrived..].to_vec()));
                flow.arrived = flow.bytes.len();
            }
            if flow.fin && back {
                arrivals.push(SocketEvent::Closed(CloseCause::Ended));
            }
            flow.arrival = flow.arrival.max(self.now + latency);
        }

        let at = flow.arrival;
        if forward && back {
            flow.arrived = 0;
            flow.lost = None;
            flow.fin = false;
            flow.bytes.clear();
        } else {
            let Loss { since, failures } = flow.lost.unwrap_or(Loss { since: self.now, failures: 0 });
            flow.lost = Some(Loss { since, failures: failures + 1 });
            if let Some(later) = RETRANSMIT_TIMES.get(failures) {
                let at = (since + later * MS).max(self.now + 1);
                self.schedule(at, n, move |sim| sim.transmit(number, side));
            }
        }

        for event in arrivals {
            self.schedule_arrival(number, side.opposite(), event, at);
        }
    }

    /// Handles the exit of a node's process. If the host is still `powered`, its kernel closes the process's
    /// connections.
    pub(super) fn drop_sockets(&mut self, n: usize, powered: bool) {
        self.nodes[n].powered = powered;
        self.nodes[n].listens = None;
        let open_side =
            |tcp: &Tcp| Side::BOTH.into_iter().find(|side| tcp.ends[*side].node == n && tcp.ends[*side].open);
        let sockets: Vec<_> =
            self.connections.iter().filter_map(|(number, tcp)| Some((*number, open_side(tcp)?))).collect();

        for (number, side) in sockets {
            let Some(tcp) = self.connections.get_mut(&number) else { continue };
            tcp.ends[side].open = false;
            tcp.ends[side].inbox.clear();
            if !tcp.established {
                self.connections.remove(&number);
            } else if powered && self.rngs[n].chance(50) {
                self.send_fin(number, side);
            } else if powered {
                self.send_reset(number, side);
            }
            self.forget_if_closed(number);
        }
    }

    /// Makes the connection between two nodes reset in the middle of its next message.
    pub(super) fn break_next(&mut self, a: usize, b: usize) {
        let between = |tcp: &&mut Tcp| {
            let nodes = [tcp.ends[Side::Client].node, tcp.ends[Side::Server].node];
            tcp.established && (nodes == [a, b] || nodes == [b, a])
        };
        if let Some(tcp) = self.connections.values_mut().find(between) {
            tcp.breaks = true;
        }
    }
}
