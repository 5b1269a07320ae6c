//! Simulates reachability, latency and packet filters between nodes.

use super::event_loop::Simulation;
use super::run_config::{Fault, Filter, Kind};
use super::{MS, Us};

impl Simulation {
    pub(super) fn active_faults(&self) -> impl Iterator<Item = &Fault> {
        self.config.faults.iter().filter(|fault| (fault.at..fault.end).contains(&self.now))
    }

    /// Whether packets from `from` currently reach `to`.
    pub(super) fn can_reach(&self, from: usize, to: usize) -> bool {
        !self.active_faults().any(|fault| match fault.kind {
            Kind::Blackhole(other) => (usize::from(fault.node), usize::from(other)) == (from, to),
            Kind::Partition(group) => (group >> from ^ group >> to) & 1 == 1,
            _ => false,
        })
    }

    pub(super) fn latency(&mut self, from: usize, to: usize) -> Us {
        let delay = |fault: &Fault| match fault.kind {
            Kind::Delay(other, delay) if (fault.node.into(), other.into()) == (from, to) => delay,
            _ => 0,
        };
        let delay = self.active_faults().map(delay).max().unwrap_or(0);
        delay + MS / 20 + self.rngs[from].below(MS)
    }

    /// The filter, if any, that currently applies to connection attempts from a node to an address.
    pub(super) fn connect_filter(&self, from: usize, to: [u8; 4]) -> Option<Filter> {
        self.active_faults().find_map(|fault| match fault.kind {
            Kind::Filtered(filter) if fault.node == to[3] && usize::from(fault.node) != from => Some(filter),
            _ => None,
        })
    }
}
