//! The three trees that users see, and the routing of their files to the state machines.
//!
//! - `configfs`: /sys/kernel/config, the only tree in which callers create and remove entries.
//! - `sysfs`: the o2cb files in /sys.
//! - `debugfs`: the o2cb files in /sys/kernel/debug.

mod configfs;
mod debugfs;
mod sysfs;

use alloc::collections::BTreeMap;

use self::debugfs::Debugfs;
use crate::call_context::Call;
use crate::consumer_registry::Consumers;
use crate::effect::Effects;
use crate::error::Refusal;
use crate::heartbeat::second_link;
use crate::ids::{ItemId, View};
use crate::state_machines::StateMachines;
use crate::time::Now;
use crate::tree::{Change, Op, Order, Outcome, Owner, Tree};

const INITIAL_CLUSTER_STACK: [u8; 4] = *b"o2cb";

#[derive(Debug)]
pub(crate) struct Views {
    pub(crate) config: Tree,
    sysfs: Tree,
    pub(crate) debugfs: Debugfs,
    /// The four-character stack name in /sys/fs/ocfs2/cluster_stack.
    cluster_stack: [u8; 4],
}

/// Adapts the state machines to the `Subsystem` trait.
struct EngineSubsystem<'a> {
    view: View,
    machines: &'a mut StateMachines,
    effects: &'a mut Effects,
    consumers: &'a Consumers,
    cluster_stack: &'a mut [u8; 4],
    /// The region of each directory in debugfs.
    regions: &'a BTreeMap<ItemId, ItemId>,
}

impl Views {
    pub(crate) fn new(owner: Owner, mainline: bool, order: Order, now: Now) -> Self {
        let mut views = Self {
            config: configfs::tree(owner, mainline, now),
            sysfs: sysfs::tree(owner, mainline, now),
            debugfs: Debugfs::new(owner, now),
            cluster_stack: INITIAL_CLUSTER_STACK,
        };
        views.config.set_order(order);

        // Discard the changes from building the trees. Nothing is cached yet, so nothing needs invalidation.
        views.take_changes(|_, _| {});
        views
    }

    /// Adds an empty directory next to `cluster`, as a mount point for another configfs subsystem. The change
    /// is not reported to mounts, so call this before the kernel has cached any part of the tree.
    pub(crate) fn add_mount_point(&mut self, name: &str, now: Now) -> Result<(), Refusal> {
        self.config.add(ItemId::ROOT, name, &configfs::mount_point(), now)?;
        self.config.take_changes();
        Ok(())
    }

    /// Returns the trees to their initial state, without calling the state machines.
    pub(crate) fn reset(&mut self, now: Now) {
        let Self { config, sysfs, debugfs, cluster_stack } = self;
        while let Some(&region) = debugfs.regions.values().next() {
            debugfs.remove_region(region, now);
        }
        for tree in [config, sysfs, &mut debugfs.tree] {
            tree.reset(now);
        }
        *cluster_stack = INITIAL_CLUSTER_STACK;
    }

    pub(crate) fn tree(&self, view: View) -> &Tree {
        match view {
            View::Config => &self.config,
            View::Sysfs => &self.sysfs,
            View::Debugfs => &self.debugfs.tree,
        }
    }

    fn tree_and_subsystem<'a>(
        &'a mut self,
        view: View,
        machines: &'a mut StateMachines,
        effects: &'a mut Effects,
        consumers: &'a Consumers,
    ) -> (&'a mut Tree, EngineSubsystem<'a>) {
        let Self { config, sysfs, debugfs: Debugfs { tree: debugfs, regions, .. }, cluster_stack } = self;
        let tree = match view {
            View::Config => config,
            View::Sysfs => sysfs,
            View::Debugfs => debugfs,
        };
        (tree, EngineSubsystem { view, machines, effects, consumers, cluster_stack, regions })
    }

    pub(crate) fn apply(
        &mut self,
        view: View,
        machines: &mut StateMachines,
        effects: &mut Effects,
        consumers: &Consumers,
        call: Call,
        op: &Op<'_>,
    ) -> Outcome {
        let (tree, mut subsystem) = self.tree_and_subsystem(view, machines, effects, consumers);
        let outcome = tree.apply(&mut subsystem, call, op);
        if matches!(outcome, Outcome::Ready(Err(Refusal::NodeLinked))) {
            return Outcome::Ready(Err(second_link::refusal(tree, op)));
        }
        outcome
    }

    /// Finishes a removal that waited for stores or for a heartbeat cycle.
    pub(crate) fn finish_removal(
        &mut self,
        machines: &mut StateMachines,
        effects: &mut Effects,
        consumers: &Consumers,
        item: ItemId,
        call: Call,
    ) {
        let (tree, mut subsystem) = self.tree_and_subsystem(View::Config, machines, effects, consumers);
        tree.finish_removal(&mut subsystem, item, call);
    }

    /// Calls `report` for each change that has not been taken yet, one tree after another.
    pub(crate) fn take_changes(&mut self, mut report: impl FnMut(View, Change)) {
        self.config.drain_changes(|change| report(View::Config, change));
        self.sysfs.drain_changes(|change| report(View::Sysfs, change));
        self.debugfs.tree.drain_changes(|change| report(View::Debugfs, change));
    }

    pub(crate) fn has_changes(&self) -> bool {
        self.config.has_changes() || self.sysfs.has_changes() || self.debugfs.tree.has_changes()
    }
}
