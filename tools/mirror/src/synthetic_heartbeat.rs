//! Synthetic heartbeats, which make the o2cb of a real kernel mirror the membership in uo2cb's configfs tree.
//! The kernel heartbeats on a private disk that no other node uses. This module generates the peers' blocks
//! for that disk, so that the kernel's live nodes are exactly the nodes that are up in the tree.
//!
//! A node goes down by way of its final block, which has generation 0 and marks a clean stop. The kernel
//! checks slots as [`Slot`](uo2cb_core::heartbeat::disk::Slot) does. Those rules have three pitfalls:
//!
//! - Writing a node's final block twice makes the node live again.
//! - A single final block has the same effect if the node has just joined and the kernel has not read its
//!   slot since.
//! - A new generation in a live node's slot marks the node as dead for one cycle.
//!
//! [`SyntheticHeartbeat`] avoids all three, for any sequence and timing of changes. A node keeps one
//! generation while it heartbeats. Its final block waits until the kernel has seen it live and has read its
//! slot again. After that block, the slot is not written until the kernel sees the node as dead.

use std::collections::BTreeMap;
use std::time::Duration;

use uo2cb_core::heartbeat::disk::{Block, DecodedBlock, PERIOD, next_seq};
use uo2cb_core::{NodeNum, NodeSet};

/// The dead threshold to configure in the kernel. The value is too large for the kernel's 16-bit counter of
/// missed heartbeats. So peers stay live during a pause in the synthetic heartbeats.
///
/// The value also makes the write timeout and the quorum delay very long. In practice, these timers never
/// make the kernel self-fence.
pub(crate) const DEAD_THRESHOLD: u32 = 1_000_000;
/// [`DEAD_THRESHOLD`] in milliseconds, as stored in the blocks.
pub(crate) const DEAD_MS: u32 = DEAD_THRESHOLD * PERIOD.as_millis() as u32;
/// The interval at which to call [`SyntheticHeartbeat::step`]. It is a quarter of the heartbeat period, so
/// that the kernel finds new blocks in every cycle.
pub(crate) const STEP: Duration = Duration::from_millis(PERIOD.as_millis() as u64 / 4);
/// After a node becomes live, its final block must wait for this many kernel heartbeats. The wait ensures
/// that the kernel reads the node's slot once more. One heartbeat is not enough, because it may have started
/// before the node became live.
const MIN_KERNEL_BEATS_BEFORE_LEAVE: u32 = 2;

/// The observed state of the kernel's heartbeat. Read `live` before `seq`. Otherwise a heartbeat that
/// happened before a node became live could be counted as a later one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Kernel {
    /// The nodes that are live in the region, from `livenodes` in its debugfs directory.
    pub live: NodeSet,
    /// The sequence number in the kernel's own slot. It changes with each heartbeat.
    pub seq: u64,
}

/// Generates the heartbeats of all peers on one kernel's private disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SyntheticHeartbeat {
    /// The kernel's own node. Only the kernel writes its slot.
    own: NodeNum,
    /// The slots of the peers that are heartbeating or leaving. Every other slot has its original contents or
    /// its node's final block.
    slots: BTreeMap<NodeNum, Phase>,
    /// The last sequence number written to any slot.
    seq: u64,
    kernel: Kernel,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// The node is heartbeating. Each call to `step` generates a new block with this generation. The final
    /// block must wait until the kernel has heartbeated `beats_left` more times. `beats_left` is `None` until
    /// the kernel sees the node as live.
    Beating { generation: u64, beats_left: Option<u32> },
    /// The final block has been written, but the kernel still sees the node as live.
    Leaving,
}

impl SyntheticHeartbeat {
    /// Resumes from the current contents of the slots, given in slot order. On a new disk, the slots are
    /// empty. After a daemon restart, they contain the blocks that the previous daemon wrote.
    pub(crate) fn resume(
        slots: impl IntoIterator<Item = DecodedBlock>,
        own: NodeNum,
        kernel: Kernel,
    ) -> Self {
        let found = (0..).map_while(NodeNum::new).zip(slots).filter(|(node, _)| *node != own);
        let mut synthetic = Self { own, slots: BTreeMap::new(), seq: 0, kernel };
        for (node, DecodedBlock { block, .. }) in found {
            synthetic.seq = synthetic.seq.max(block.seq);
            let live = kernel.live.contains(node);
            if block.generation != 0 {
                let beats_left = live.then_some(MIN_KERNEL_BEATS_BEFORE_LEAVE);
                synthetic.slots.insert(node, Phase::Beating { generation: block.generation, beats_left });
            } else if live {
                synthetic.slots.insert(node, Phase::Leaving);
            }
        }
        synthetic
    }

    /// The peers that have a synthetic heartbeat. Directly after [`resume`](Self::resume), these are the
    /// nodes that were up in the tree before the restart.
    pub(crate) fn beating_peers(&self) -> NodeSet {
        let beating = self.slots.iter().filter(|(_, phase)| matches!(phase, Phase::Beating { .. }));
        beating.map(|(node, _)| *node).collect()
    }

    /// Returns the next blocks to write. `kernel` is the kernel's current state, and `up` lists the nodes
    /// that are up in uo2cb's tree. The caller writes each block to the slot of its node. If any write fails,
    /// start over with [`resume`](Self::resume).
    #[must_use]
    pub(crate) fn step(&mut self, unix: Duration, kernel: Kernel, up: NodeSet) -> Vec<Block> {
        let beats = u32::from(kernel.seq != self.kernel.seq);
        self.kernel = kernel;
        self.seq = next_seq(self.seq, unix);
        let seq = self.seq;

        for node in up.iter().filter(|node| *node != self.own) {
            self.slots.entry(node).or_insert(Phase::Beating { generation: seq, beats_left: None });
        }

        // Forget the nodes that have finished leaving. A node that is up again starts anew in the next step.
        self.slots.retain(|node, phase| *phase != Phase::Leaving || kernel.live.contains(*node));

        let mut blocks = Vec::new();
        for (&node, phase) in &mut self.slots {
            let Phase::Beating { generation, beats_left } = phase else { continue };
            let remaining = match *beats_left {
                Some(count) => count.saturating_sub(beats),
                None => MIN_KERNEL_BEATS_BEFORE_LEAVE,
            };
            *beats_left = kernel.live.contains(node).then_some(remaining);

            let is_final = !up.contains(node) && *beats_left == Some(0);
            let generation = if is_final { 0 } else { *generation };
            blocks.push(Block { seq, node: node.get(), generation, dead_ms: DEAD_MS });
            if is_final {
                *phase = Phase::Leaving;
            }
        }
        blocks
    }

    /// Whether the kernel's live peers are exactly the peers in `up`.
    #[cfg(test)]
    pub(crate) fn is_in_sync(&self, mut up: NodeSet) -> bool {
        let mut live = self.kernel.live;
        live.remove(self.own);
        up.remove(self.own);
        live == up
    }
}

#[cfg(test)]
mod tests {
    use uo2cb_core::heartbeat::disk::{Slot, SlotVerdict};
    use uo2cb_test_support::rng::Rng;

    use super::*;

    fn num(number: u8) -> NodeNum {
        NodeNum::new(number.into()).unwrap()
    }

    const OWN: u8 = 1;
    const NODES: u8 = 4;

    /// A model of a kernel, its disk, the configfs tree and the daemon. These parts advance in small steps
    /// that can interleave in any order.
    struct Sim {
        disk: [Block; NODES as usize],
        slots: [Slot; NODES as usize],
        /// The kernel's current cycle: the slots that it has read but not yet checked, and whether it has
        /// written its own block.
        beat: (Vec<Block>, bool),
        live: NodeSet,
        up: NodeSet,
        synthetic: SyntheticHeartbeat,
        /// The progress of the daemon's current step. The first field holds the kernel's live nodes, once the
        /// daemon has read them. The second field holds the blocks that are still to be written.
        daemon_step: (Option<NodeSet>, Vec<Block>),
        /// For each node, the up/down changes in the tree that the kernel has not yet mirrored.
        pending_changes: [Vec<bool>; NODES as usize],
        unix: Duration,
    }

    impl Sim {
        fn new() -> Self {
            Self {
                disk: Default::default(),
                slots: Default::default(),
                beat: Default::default(),
                live: NodeSet::EMPTY,
                up: NodeSet::EMPTY,
                synthetic: SyntheticHeartbeat::resume([], num(OWN), Kernel::default()),
                daemon_step: Default::default(),
                pending_changes: Default::default(),
                unix: Duration::from_secs(1000),
            }
        }

        /// Advances the kernel's heartbeat cycle by one step. A cycle first reads the slots. It then writes
        /// the kernel's block and checks the slots, in the order that `writes_first` selects.
        fn kernel(&mut self, writes_first: bool) {
            let (read, written) = &mut self.beat;
            if *written && read.is_empty() {
                self.beat = (self.disk.to_vec(), false);
            } else if !*written && (writes_first || read.is_empty()) {
                self.disk[usize::from(OWN)].seq += 1;
                *written = true;
            } else {
                let node = NODES - read.len() as u8;
                let found = DecodedBlock { block: read.remove(0), good: true, cksum: 0 };
                let up = match self.slots[usize::from(node)].check(&found, DEAD_THRESHOLD) {
                    SlotVerdict::Same => return,
                    SlotVerdict::Joined => self.live.insert(num(node)),
                    SlotVerdict::Left(_) => !self.live.remove(num(node)),
                };
                if node != OWN {
                    let pending = &mut self.pending_changes[usize::from(node)];
                    let index = pending.iter().position(|pending| *pending == up);
                    pending
                        .drain(..=index.unwrap_or_else(|| panic!("node {node}, up: {up}: unexpected event")));
                }
            }
        }

        fn daemon(&mut self) {
            let (live, blocks) = &mut self.daemon_step;
            if let Some(block) = blocks.pop() {
                self.disk[usize::from(block.node)] = block;
            } else if let Some(live) = live.take() {
                let seq = self.disk[usize::from(OWN)].seq;
                *blocks = self.synthetic.step(self.unix, Kernel { live, seq }, self.up);
            } else {
                *live = Some(self.live);
            }
        }

        /// Restarts the daemon, which loses the unwritten blocks of its current step. The new daemon rebuilds
        /// the tree from the disk: a node is up if its slot shows a heartbeat.
        fn restart(&mut self) {
            self.daemon_step = Default::default();
            let kernel = Kernel { live: self.live, seq: self.disk[usize::from(OWN)].seq };
            let found = self.disk.map(|block| DecodedBlock { block, good: true, cksum: 0 });
            self.synthetic = SyntheticHeartbeat::resume(found, num(OWN), kernel);
            let before = std::mem::replace(&mut self.up, self.synthetic.beating_peers());
            for node in (0..NODES).filter(|node| *node != OWN) {
                let up = self.up.contains(num(node));
                if up != before.contains(num(node)) {
                    self.pending_changes[usize::from(node)].push(up);
                }
            }
        }

        fn set_up(&mut self, node: u8, up: bool) {
            if if up { self.up.insert(num(node)) } else { self.up.remove(num(node)) } {
                self.pending_changes[usize::from(node)].push(up);
            }
        }

        /// Runs this many complete kernel cycles, interleaved with steps of the daemon.
        fn beats(&mut self, beats: usize) {
            for _ in 0..beats * (NODES as usize + 2) {
                self.kernel(true);
                (0..3).for_each(|_| self.daemon());
            }
        }

        fn others(&self) -> NodeSet {
            self.live.iter().filter(|node| *node != num(OWN)).collect()
        }
    }

    #[test]
    fn kernel_mirrors_a_change_within_three_cycles() {
        let mut sim = Sim::new();
        sim.beats(3);
        for round in 0..5 {
            // A node that has been up before becomes live one kernel heartbeat sooner.
            for (up, beats) in [(true, if round == 0 { 3 } else { 2 }), (false, 2)] {
                sim.set_up(2, up);
                sim.beats(beats);
                assert_eq!((sim.others().contains(num(2)), sim.synthetic.is_in_sync(sim.up)), (up, true));
                sim.beats(4);
            }
        }
    }

    #[test]
    fn slot_is_not_written_after_final_block() {
        let mut sim = Sim::new();
        sim.set_up(2, true);
        sim.beats(8);
        sim.set_up(2, false);
        sim.beats(4);
        let last = sim.disk[2];
        assert_eq!(last.generation, 0);
        sim.beats(40);
        assert_eq!(sim.disk[2], last);
    }

    /// The kernel must see only up/down changes that occurred in the tree, and must end with the same live
    /// nodes as the tree. This must hold for any sequence of symlink changes, restarts and pauses.
    #[test]
    fn kernel_mirrors_the_tree_under_random_interleavings() {
        for seed in 0..10_000 {
            let mut rng = Rng::new(seed);
            let mut sim = Sim::new();
            for _ in 0..30 {
                let speed = [1, 10, 100][rng.below(3) as usize];
                let most = [6, 40, 200][rng.below(3) as usize];
                for _ in 0..rng.below(most) {
                    if rng.below(speed + 10) < speed { sim.daemon() } else { sim.kernel(rng.below(2) == 0) }
                }
                sim.unix = Duration::from_secs(rng.below(3000));
                match rng.below(8) {
                    0 => sim.restart(),
                    _ => sim.set_up([0, 2, 3][rng.below(3) as usize], rng.below(2) == 0),
                }
            }
            sim.beats(12);
            assert_eq!(sim.others(), sim.up, "seed {seed}");
        }
    }
}
