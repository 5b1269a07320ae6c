//! Acts as the service manager of each node: starts and restarts its stack, and its consumer or workload.

use std::sync::Arc;
use std::time::{Duration, Instant};

use uo2cb_lab::client::{send_request, send_without_reply};
use uo2cb_lab::rpc::{Goal, LabRequest, NodeAction};
use uo2cb_protocol::FaultKind;
use uo2cb_sys::error::CommandError;

use super::Runner;
use crate::artifact_paths::output_path;
use crate::stack::config::REGION;
use crate::stack::simulated_mount::Consumer;
use crate::stack_process::{StackExit, StackProcess};

const RESTART_DELAY: Duration = Duration::from_millis(500);

impl Runner<'_> {
    /// Creates one sandbox per node, which all commands on that node share. Any failure is fatal. A fence
    /// cannot be its cause, because no stack is running yet.
    pub(super) fn create_sandboxes(&mut self) -> Result<(), CommandError> {
        self.start_phase("the nodes to boot", self.check.timeout_for(Goal::Start));
        while self.snapshot.running.len() < self.nodes.len() {
            self.check_phase()?;
            self.wait(None)?;
        }
        for (num, node) in &mut self.nodes {
            self.launcher.create_namespaces(*num).map_err(|error| CommandError::new(error.to_string()))?;
            node.sandbox_incarnation = self.snapshot.running.get(num).copied();
        }
        Ok(())
    }

    /// Starts the stack on each node that has booted, and restarts stacks that have exited.
    pub(super) fn supervise_stacks(&mut self) -> Result<(), CommandError> {
        let now = Instant::now();
        self.ensure_consumers()?;

        for num in 1..=self.check.config.nodes {
            let is_paused = self.has_active_fault(num, &FaultKind::Pause);
            let Some(node) = self.nodes.get_mut(&num) else { continue };
            let incarnation = self.snapshot.running.get(&num).copied();
            if let Some(stack) = &mut node.stack {
                // If the node rebooted while `lab run` was starting, that command could start the stack in the new
                // boot, unknown to the check.
                let is_outdated = incarnation.is_some_and(|pid| pid != stack.node_pid) && stack.is_running();
                if is_outdated || node.term_deadline.take_if(|at| now >= *at).is_some() {
                    stack.kill();
                }
            }

            match node.stack.as_mut().and_then(StackProcess::poll_exit) {
                None => {}
                Some(StackExit::ExecFailed(reason)) if !self.outcome.started => {
                    return Err(CommandError::new(reason));
                }
                Some(exit) => {
                    node.exit = node.stack.as_mut().and_then(StackProcess::own_exit_status);
                    node.term_deadline = None;
                    // A helper could wait forever for an answer from the old stack.
                    node.mounts.abort_requests();
                    let process = node.stack.take().map_or(0, |stack| stack.node_pid);
                    if !matches!(exit, StackExit::Expected) {
                        send_request(&self.lab_dir, LabRequest::StackExited { node: num, process })?;
                    }
                }
            }

            if node.shutdown_deadline.is_some_and(|at| node.stack.is_none() || now >= at) {
                node.shutdown_deadline = None;
                node.stopped_incarnation = incarnation;
                let stop = LabRequest::Node { request: NodeAction::Stop, node: num, after_ms: None };
                send_without_reply(&self.lab_dir, &stop);
            }

            let Some(incarnation) = incarnation.filter(|incarnation| {
                node.stopped_incarnation != Some(*incarnation) && node.shutdown_deadline.is_none()
            }) else {
                node.start_at = None;
                continue;
            };
            if node.stack.is_some() || is_paused {
                continue;
            }
            let is_new = node.stack_incarnation != Some(incarnation);
            if now < *node.start_at.get_or_insert(if is_new { now } else { now + RESTART_DELAY }) {
                continue;
            }
            node.start_at = None;

            // Creating the sandbox fails if the node has gone down again.
            if node.sandbox_incarnation != Some(incarnation) && self.launcher.create_namespaces(num).is_err()
            {
                node.start_at = Some(now + RESTART_DELAY);
                continue;
            }
            node.sandbox_incarnation = Some(incarnation);
            node.stack_incarnation = Some(incarnation);

            let exit = node.exit.take();
            if !is_new {
                if let Some(status) = exit {
                    self.outcome.exits.entry(num).or_default().add(status);
                    if let Some(loops) = &mut self.crash_loops {
                        loops.record_exit(num, now);
                    }
                }
            }

            let started = self.launcher.spawn(num, incarnation, &self.run.dir);
            node.stack =
                Some(started.map_err(|error| CommandError::at(&output_path(&self.run.dir, num), error))?);
        }
        Ok(())
    }

    /// Ensures that each member of the region runs a consumer, or the workload if the nodes are VMs.
    fn ensure_consumers(&mut self) -> Result<(), CommandError> {
        for num in self.snapshot.members.clone() {
            let Some(node) = self.nodes.get_mut(&num) else { continue };
            let Some(incarnation) = self.snapshot.running.get(&num) else { continue };
            if node.shutdown_deadline.is_some() || node.stopped_incarnation == Some(*incarnation) {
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
        let node = self.nodes.get(&num).filter(|node| node.term_deadline.is_none())?;
        Consumer::start(&self.lab_dir, (num, incarnation), region, Arc::clone(&node.slowness)).ok()
    }
}
