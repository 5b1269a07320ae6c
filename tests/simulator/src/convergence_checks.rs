//! The liveness conditions that must hold at the end of a run, after the cluster has had time to recover.

use uo2cb_core::net::PeerPhase;

use super::event_loop::Simulation;
use super::run_config::{Fault, Kind, Misconfiguration};

impl Simulation {
    /// Describes the first unmet condition, if any. Every node must see all nodes as live, be connected to
    /// them, and have no pending request.
    pub(super) fn convergence_problem(&self) -> Option<String> {
        // If two nodes share a slot, the cluster never settles, so there is nothing to check.
        let shares = |fault: &Fault| matches!(fault.kind, Kind::Config(Misconfiguration::Number(_)));
        if self.config.faults.iter().any(shares) {
            return None;
        }
        let mut nodes = 0..self.nodes.len();
        nodes.find_map(|n| self.heartbeat_problem(n)).or_else(|| self.connection_problem())
    }

    fn heartbeat_problem(&self, n: usize) -> Option<String> {
        let node = &self.nodes[n];
        let Some(engine) = &node.engine else { return Some(format!("node {n} is not running")) };
        if u32::from(node.own) >= node.blocks {
            return None;
        }
        if !node.requests.is_empty() || engine.pending_requests() > 0 {
            return Some(format!("node {n} waits for {:?}", node.requests));
        }

        if self.config.user {
            // This node must have one symlink for each node of the cluster. Network faults do not affect
            // symlinks.
            let all = node.live.equals(&(0..self.config.nodes).collect());
            return (!all).then(|| format!("node {n} has links to {:?}", node.live));
        }

        node.regions.iter().enumerate().find_map(|(at, region)| {
            let Some(active) = region.active.as_ref().filter(|active| active.steady) else {
                return Some(format!("node {n} region {at} is not steady"));
            };
            let mut slots = active.slots.iter().zip(&self.nodes).enumerate();
            let (num, _) = slots.find(|(num, (slot, node))| slot.live != (node.blocks as usize > *num))?;
            Some(format!("node {n} has the wrong state of {num} in region {at}"))
        })
    }

    /// Whether the configurations of two nodes allow them to connect.
    fn compatible(&self, a: usize, b: usize) -> bool {
        let one = &self.nodes[a];
        let other = &self.nodes[b];
        let wrong_address = |fault: &Fault| match fault.kind {
            Kind::Config(Misconfiguration::Address(of)) => {
                [(a, b), (b, a)].contains(&(fault.node.into(), of.into()))
            }
            _ => false,
        };

        one.dead_threshold == other.dead_threshold
            && !one.timeouts_differ
            && !other.timeouts_differ
            && self.nodes.iter().all(|node| node.blocks as usize > a.max(b))
            && !self.config.faults.iter().any(wrong_address)
    }

    /// Describes the first problem between two compatible nodes: a missing connection, a pending request or a
    /// quorum hold.
    fn connection_problem(&self) -> Option<String> {
        let all = 0..self.nodes.len();
        all.clone().find_map(|a| {
            let status = self.nodes[a].engine.as_ref()?.status();
            let held = status.quorum.map(|quorum| quorum.holds).unwrap_or_default();
            all.clone().filter(|b| *b != a && self.compatible(a, *b)).find_map(|b| {
                let peer = status.peers.iter().find(|peer| usize::from(peer.num.get()) == b);
                let connected =
                    peer.is_some_and(|peer| peer.phase == PeerPhase::Connected && peer.requests == 0);
                let held = held.iter().any(|hold| usize::from(hold.node.get()) == b);
                (!connected || held).then(|| format!("node {a}: {peer:?} of {b}, held: {held}"))
            })
        })
    }
}
