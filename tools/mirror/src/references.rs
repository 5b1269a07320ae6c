//! Keeps ocfs2-tools from removing the regions that belong to the cluster stack.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use uo2cb_node::mirror::Log;

use super::ocfs2_tools_refcount::{Semaphores, Share};

/// The kind of program that creates a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Creator {
    /// One of ocfs2-tools, for a disk heartbeat of its own.
    Tool,
    Stack,
}

/// The references that keep ocfs2-tools from removing regions with the user heartbeat.
#[derive(Default)]
pub(super) struct References {
    /// An entry is `None` after a failure that has been logged.
    by_region: BTreeMap<String, Option<Share>>,
    /// The regions that a tool has created for a disk heartbeat of its own.
    created_by_tools: BTreeSet<String>,
}

impl References {
    /// Takes a region's reference, or restores it.
    pub(super) fn take(&mut self, region: &str, log: &Log) {
        if let Some(Some(share)) = self.by_region.get_mut(region) {
            // This fails if the semaphores have been removed.
            if share.hold_one().is_ok() {
                return;
            }
        }

        let result = Share::new(region).and_then(|mut share| share.hold_one().map(|()| share));
        if let (Err(error), false) = (&result, self.by_region.contains_key(region)) {
            log.warn(&format!(
                "region {region}: cannot take a reference, so ocfs2-tools will remove the region \
                 after a failed mount: {error}"
            ));
        }
        self.by_region.insert(region.to_owned(), result.ok());
    }

    pub(super) fn record_mkdir(&mut self, region: &str, creator: Creator) {
        if creator == Creator::Tool {
            self.created_by_tools.insert(region.to_owned());
        } else {
            self.created_by_tools.remove(region);
        }
    }

    pub(super) fn belongs_to_stack(&self, region: &str) -> bool {
        self.by_region.contains_key(region) && !self.created_by_tools.contains(region)
    }
}

/// Tells whether `thread`, which calls mkdir(2) for a region, belongs to one of ocfs2-tools. Reads /proc.
pub(super) fn creator(region: &str, thread: u32) -> Creator {
    if locked_by(region, thread).is_some() { Creator::Tool } else { Creator::Stack }
}

/// A tool that the gate has refused tries to remove the region, although the count is not zero. Reads /proc.
pub(super) fn is_refused_tool(region: &str, thread: u32) -> bool {
    locked_by(region, thread).is_some_and(|set| set.count().is_ok_and(|count| count > 0))
}

/// Returns a region's semaphores if the process of `thread` has their lock, as a tool does during mkdir(2) and rmdir(2).
fn locked_by(region: &str, thread: u32) -> Option<Semaphores> {
    let set = Semaphores::find(region).ok()?;
    let holder = set.lock_holder()?;
    let is_holder = holder == thread || Path::new(&format!("/proc/{holder}/task/{thread}")).exists();
    is_holder.then_some(set)
}
