//! Acts as the service manager of each node: starts and restarts its stack, and its consumer or workload.

use std::process::ExitStatus;
use std::time::{Duration, Instant};

use uo2cb_lab::client::{send_request, send_without_reply};
use uo2cb_lab::rpc::{Goal, LabRequest, NodeAction};
use uo2cb_lab::stack_process::{StackExit, StackProcess};
use uo2cb_protocol::FaultKind;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::process_handle::ProcessHandle;

use super::{Node, Runner};
use crate::lab::artifact_paths::output_path;
use crate::stack::config::REGION;
use crate::stack::running::simulated_mount::Consumer;

const RESTART_DELAY: Duration = Duration::from_millis(500);
/// How long a stack may take to exit after SIGTERM.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The stack of one node, and its consumer of [`REGION`].
#[derive(Default)]
pub(super) struct Services {
    stack: Option<StackProcess>,
    /// When the node's stack is due to start.
    start_at: Option<Instant>,
    stack_incarnation: Option<u32>,
    /// The node's incarnation when its current sandbox was created. All commands on the node share that
    /// sandbox.
    sandbox_incarnation: Option<u32>,
    /// The deadline of a clean shutdown that is in progress. When it passes, the node is stopped even if its
    /// stack is still running.
    shutdown_deadline: Option<Instant>,
    /// When a stack that has got SIGTERM while its node stays up is killed.
    term_deadline: Option<Instant>,
    /// The incarnation for which the check has sent a stop request to the supervisor.
    stopped_incarnation: Option<u32>,
    consumer: Option<Consumer>,
    /// The stack's last exit status. An exit does not count if the whole node went down. The status therefore
    /// waits here, and moves to `outcome.exits` only if the node is still running.
    exit: Option<ExitStatus>,
}

impl Services {
    pub(super) fn consumer(&self) -> Option<&Consumer> {
        self.consumer.as_ref()
    }

    /// The stack, unless it has exited or has been told to exit.
    pub(super) fn running_stack(&mut self) -> Option<&mut StackProcess> {
        self.stack.as_mut().filter(|stack| stack.is_running())
    }

    pub(super) fn has_stack_in(&self, incarnation: u32) -> bool {
        self.stack.is_some() && self.stack_incarnation == Some(incarnation)
    }

    pub(super) fn is_stopping(&self, incarnation: u32) -> bool {
        self.shutdown_deadline.is_some() || self.stopped_incarnation == Some(incarnation)
    }

    /// The status of a stack that has exited in the node's current incarnation, and has not been restarted yet.
    pub(super) fn uncounted_exit(&self, incarnation: Option<u32>) -> Option<ExitStatus> {
        if self.stack_incarnation == incarnation { self.exit } else { None }
    }

    /// The process whose exit must wake the event loop.
    pub(super) fn pending_process(&self) -> Option<&ProcessHandle> {
        self.stack.as_ref()?.pending_process()
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        [self.start_at, self.shutdown_deadline, self.term_deadline].into_iter().flatten().min()
    }

    /// Arranges for the node to stop once its stack has exited.
    pub(super) fn start_shutdown(&mut self) {
        self.shutdown_deadline = Some(Instant::now() + SHUTDOWN_TIMEOUT);
    }

    pub(super) fn kill_stack_after_timeout(&mut self) {
        self.term_deadline = Some(Instant::now() + SHUTDOWN_TIMEOUT);
    }

    pub(super) fn terminate_stack(&mut self) {
        if let Some(stack) = &mut self.stack {
            stack.terminate();
        }
    }

    pub(super) fn resume_stack(&mut self) {
        if let Some(stack) = &mut self.stack {
            stack.set_paused(false);
        }
    }
}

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
            node.services.sandbox_incarnation = self.snapshot.running.get(num).copied();
        }
        Ok(())
    }

    /// Starts the stack on each node that has booted, and restarts stacks that have exited.
    pub(super) fn supervise_stacks(&mut self) -> Result<(), CommandError> {
        let now = Instant::now();
        self.ensure_consumers()?;

        for num in 1..=self.check.config.nodes {
            self.reap_stack(num, now)?;
            self.finish_shutdown(num, now);
            self.start_stack_when_due(num, now)?;
        }
        Ok(())
    }

    /// Kills a stack that must no longer run, and handles the exit of a stack.
    fn reap_stack(&mut self, num: u8, now: Instant) -> Result<(), CommandError> {
        let Some(Node { services, mounts, .. }) = self.nodes.get_mut(&num) else { return Ok(()) };
        let Some(stack) = &mut services.stack else { return Ok(()) };
        let process = stack.node_pid;

        // If the node rebooted while `lab run` was starting, that command could start the stack in the new
        // boot, unknown to the check.
        let has_rebooted = self.snapshot.running.get(&num).is_some_and(|pid| *pid != process);
        let is_outdated = has_rebooted && stack.is_running();
        if is_outdated || services.term_deadline.take_if(|at| now >= *at).is_some() {
            stack.kill();
        }

        let exit = match stack.poll_exit() {
            None => return Ok(()),
            Some(StackExit::ExecFailed(reason)) if !self.outcome.started => {
                return Err(CommandError::new(reason));
            }
            Some(exit) => exit,
        };

        services.exit = stack.own_exit_status();
        services.term_deadline = None;
        // A helper could wait forever for an answer from the old stack.
        mounts.abort_requests();
        services.stack = None;

        if !matches!(exit, StackExit::Expected) {
            send_request(&self.lab_dir, LabRequest::StackExited { node: num, process })?;
        }
        Ok(())
    }

    /// Stops a node that is shutting down, once its stack has exited or its time is up.
    fn finish_shutdown(&mut self, num: u8, now: Instant) {
        let Some(Node { services, .. }) = self.nodes.get_mut(&num) else { return };
        let Some(deadline) = services.shutdown_deadline else { return };
        if services.stack.is_some() && now < deadline {
            return;
        }

        services.shutdown_deadline = None;
        services.stopped_incarnation = self.snapshot.running.get(&num).copied();
        let stop = LabRequest::Node { action: NodeAction::Stop, node: num, after_ms: None };
        send_without_reply(&self.lab_dir, &stop);
    }

    /// Starts the stack immediately after a boot, or [`RESTART_DELAY`] after its exit.
    fn start_stack_when_due(&mut self, num: u8, now: Instant) -> Result<(), CommandError> {
        let is_paused = self.has_active_fault(num, &FaultKind::Pause);
        let Some(Node { services, .. }) = self.nodes.get_mut(&num) else { return Ok(()) };
        let running = self.snapshot.running.get(&num).copied();
        let Some(incarnation) = running.filter(|pid| !services.is_stopping(*pid)) else {
            services.start_at = None;
            return Ok(());
        };
        if services.stack.is_some() || is_paused {
            return Ok(());
        }

        let is_restart = services.stack_incarnation == Some(incarnation);
        let delay = if is_restart { RESTART_DELAY } else { Duration::ZERO };
        if now < *services.start_at.get_or_insert(now + delay) {
            return Ok(());
        }
        services.start_at = None;

        // Creating the sandbox fails if the node has gone down again.
        let needs_sandbox = services.sandbox_incarnation != Some(incarnation);
        if needs_sandbox && self.launcher.create_namespaces(num).is_err() {
            services.start_at = Some(now + RESTART_DELAY);
            return Ok(());
        }
        services.sandbox_incarnation = Some(incarnation);
        services.stack_incarnation = Some(incarnation);

        if let Some(status) = services.exit.take() {
            if is_restart {
                self.outcome.exits.entry(num).or_default().add(status);
                self.goal_wait.record_stack_exit(num, now);
            }
        }

        let failed = |error| CommandError::at(&output_path(&self.run.dir, num), error);
        services.stack = Some(self.launcher.spawn(num, incarnation, &self.run.dir).map_err(failed)?);
        Ok(())
    }

    /// Ensures that each member of the region runs a consumer, or the workload if the nodes are VMs.
    fn ensure_consumers(&mut self) -> Result<(), CommandError> {
        for num in self.snapshot.members.clone() {
            let Some(node) = self.nodes.get_mut(&num) else { continue };
            let Some(incarnation) = self.snapshot.running.get(&num) else { continue };
            if node.services.is_stopping(*incarnation) {
                continue;
            }

            if let Some(workload) = &mut self.workload {
                let started = workload.ensure_writer(num, &self.launcher);
                started.map_err(|error| CommandError::at(&self.run.dir, error))?;
            } else if node.services.consumer.as_ref().is_none_or(Consumer::has_exited) {
                let consumer = self.start_consumer(num, *incarnation, REGION);
                self.nodes.entry(num).or_default().services.consumer = consumer;
            }
        }
        Ok(())
    }

    /// Returns `None` if the node has just gone down, or if its stack is exiting and may be leaving unused regions.
    pub(super) fn start_consumer(&self, num: u8, incarnation: u32, region: &str) -> Option<Consumer> {
        let node = self.nodes.get(&num).filter(|node| node.services.term_deadline.is_none())?;
        Consumer::start(&self.lab_dir, num, incarnation, region, node.slow.slowness()).ok()
    }
}
