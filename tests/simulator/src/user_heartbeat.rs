//! Simulates the user heartbeat, in which symlinks declare which nodes are up. There is no quorum and no
//! self-fencing.

use uo2cb_core::View;
use uo2cb_core::tree::{Object, Op};

use super::event_loop::Simulation;
use super::node::Purpose;
use super::tree_setup;
use super::{MS, SEC};

const REGION: &str = "cluster/c/heartbeat/R0";

impl Simulation {
    /// Creates the region and schedules the symlinks for all nodes, starting with the local node.
    pub(super) fn boot_user(&mut self, n: usize) {
        self.call(n, View::Config, REGION, None);
        self.nodes[n].regions[0].item =
            self.nodes[n].engine.as_ref().map(|engine| tree_setup::dir(engine, REGION));
        for num in 0..self.config.nodes {
            let wait = if num == self.nodes[n].own { 0 } else { self.rngs[n].below(20 * SEC) };
            self.notify_after(MS + wait, n, move |sim| sim.link(n, num, true));
        }
    }

    /// On node `n`, creates the symlink for node `num` if `up` is true, and removes it otherwise. Does
    /// nothing if no change is needed.
    pub(super) fn link(&mut self, n: usize, num: u8, up: bool) {
        let node = &mut self.nodes[n];
        let (Some(dir), Some(engine)) = (node.regions[0].item, &node.engine) else { return };
        if node.stopping || node.live.0.contains_key(&num) == up {
            return;
        }
        let name = format!("n{num}");
        let target = Object::Dir(tree_setup::dir(engine, &format!("cluster/c/node/{name}")));
        let edge = if up { node.live.join(num) } else { node.live.leave(num) };
        node.expected.extend(edge);
        let request = node.request(Purpose::Link);
        let name = name.as_bytes();
        let op = if up { Op::Symlink { dir, name, target: Ok(target) } } else { Op::Unlink { dir, name } };
        self.tree_op(n, request, View::Config, op);
    }
}
