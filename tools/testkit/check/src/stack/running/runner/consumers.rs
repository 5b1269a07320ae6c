//! Keeps a consumer of the region on each member, or the workload if the nodes are VMs.

use uo2cb_lab::rpc::StackPhase;
use uo2cb_sys::error::CommandError;

use super::Runner;
use crate::stack::config::REGION;
use crate::stack::running::simulated_mount::Consumer;

impl Runner<'_> {
    pub(super) fn ensure_consumers(&mut self) -> Result<(), CommandError> {
        for num in self.snapshot.members.clone() {
            let Some(node) = self.nodes.get_mut(&num) else { continue };
            let Some(incarnation) = self.snapshot.running.get(&num) else { continue };
            if node.is_stopping(*incarnation) {
                continue;
            }

            if let Some(workload) = &mut self.workload {
                let started = workload.ensure_writer(num, &self.launcher);
                started.map_err(|error| CommandError::at(&self.run.dir, error))?;
            } else if node.consumer.as_ref().is_none_or(Consumer::has_exited) {
                let consumer = self.start_consumer(num, *incarnation, REGION);
                self.nodes.entry(num).or_default().consumer = consumer;
            }
        }
        Ok(())
    }

    /// Returns `None` if the node has just gone down, or if its stack is exiting and may be leaving unused regions.
    pub(super) fn start_consumer(&self, num: u8, incarnation: u32, region: &str) -> Option<Consumer> {
        let node = self.nodes.get(&num).filter(|_| self.stack_phase(num) != StackPhase::Exiting)?;
        Consumer::start(&self.lab_dir, num, incarnation, region, node.slow.slowness()).ok()
    }
}
