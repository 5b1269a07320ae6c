//! Waits for the liveness goals of a run, and checks that VM nodes keep writing and lose no data.

use std::time::{Duration, Instant};

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::client::send_request;
use uo2cb_lab::rpc::{Goal, LabRequest};
use uo2cb_protocol::{StackRule, Violation, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;

use super::{Abort, Runner};
use crate::lab::lab_command::run_lab_command;
use crate::stack::running::crash_loop_detector::CrashLoops;

#[derive(Default)]
pub(super) struct GoalWait {
    /// The liveness goal that the check is waiting for, until the check ends that wait early.
    goal: Option<Goal>,
    /// Set only while the check waits for all nodes to join.
    crash_loops: Option<CrashLoops>,
}

impl GoalWait {
    pub(super) fn record_stack_exit(&mut self, node: u8, now: Instant) {
        if let Some(loops) = &mut self.crash_loops {
            loops.record_exit(node, now);
        }
    }
}

impl Runner<'_> {
    /// Sets a deadline for the liveness goal and runs until the supervisor has decided whether it was met.
    pub(super) fn await_goal(&mut self, goal: Goal) -> Result<(), Abort> {
        let timeout = self.timeout_for(goal);
        let region = self.launcher.region.clone();
        let ms = timeout.as_millis() as u64;
        let name = match goal {
            Goal::Start => "the cluster to form".into(),
            Goal::Recovery => "the cluster to recover".into(),
            Goal::Dead(node) => format!("the removal of dead node n{node}"),
            Goal::Survivors(_) => "the survivors to continue".into(),
        };
        self.start_deadline(&name, timeout);

        let earlier_goals = self.snapshot.goals;
        send_request(&self.lab_dir, LabRequest::Expect { goal, region, ms, mounted: self.mounted_nodes() })?;
        // The same goal may have been decided before.
        self.run_until(|runner| runner.snapshot.goals > earlier_goals)?;

        let rule = match goal {
            Goal::Start => Some(StackRule::Start),
            Goal::Recovery => Some(StackRule::NoConvergence),
            Goal::Dead(_) | Goal::Survivors(_) => None,
        };
        let is_enforced = rule.is_some_and(|rule| !self.check.config.ignored_rules.contains(&rule));
        let crash_loops = is_enforced.then(|| self.check.crash_loops());
        self.goal_wait = GoalWait { goal: Some(goal), crash_loops };
        self.run_until(|runner| runner.snapshot.decided == Some(goal))?;
        self.goal_wait = GoalWait::default();

        self.await_writes(timeout)
    }

    /// If there is a workload, each member must write at least one more file before the run continues.
    fn await_writes(&mut self, timeout: Duration) -> Result<(), Abort> {
        self.start_fixed_deadline("writes to the volume", timeout);
        let counts_before = self.synced_counts();
        let deadline = self.start_time.elapsed() + timeout;
        let stalled_writer =
            |runner: &Self| runner.synced_counts().into_iter().find(|count| counts_before.contains(count));
        self.run_until(|runner| stalled_writer(runner).is_none() || runner.start_time.elapsed() >= deadline)?;

        let Some((node, _)) = stalled_writer(self) else { return Ok(()) };
        let timeout = timeout.as_secs();
        let console = escape_path(&self.lab_dir.node_path(node, "console"));
        Err(Abort::Error(CommandError::new(format!(
            "n{node} did not write a file to the volume within {timeout} s; see {console}"
        ))))
    }

    /// Tells the supervisor that the time for the goal is up, if a node is in a crash loop or a rerun is stuck.
    pub(super) fn end_hopeless_wait(&mut self) -> Result<(), CommandError> {
        let is_looping =
            self.goal_wait.crash_loops.as_mut().is_some_and(|loops| loops.detect(&self.snapshot));
        if !is_looping && !self.has_exceeded_idle_limit() {
            return Ok(());
        }
        let Some(goal) = self.goal_wait.goal.take() else { return Ok(()) };

        let region = self.launcher.region.clone();
        send_request(&self.lab_dir, LabRequest::Expect { goal, region, ms: 0, mounted: self.mounted_nodes() })
            .map(drop)
    }

    /// Each member, with the number of files that it has synced.
    fn synced_counts(&self) -> Vec<(u8, u64)> {
        let Some(workload) = &self.workload else { return Vec::new() };
        self.snapshot.members.iter().map(|node| (*node, workload.synced_count(*node))).collect()
    }

    /// Kills all nodes together, like a power failure, and checks their volume for data loss. Does nothing
    /// without a workload.
    pub(super) fn verify_volume(&mut self) -> Result<(), CommandError> {
        let Some(workload) = &mut self.workload else { return Ok(()) };
        let nodes: Vec<_> = self.nodes.keys().map(u8::to_string).collect();
        run_lab_command(self.lab_dir.path(), &["kill", &nodes.join(",")])?;

        let Some(text) = workload.find_data_loss()? else { return Ok(()) };
        let region = self.launcher.region.clone();
        let rule = StackRule::Data.to_string();
        let violation = make!(Violation { region, rule, text, time: unix_now(None).into() });
        self.record_violation(violation)
    }
}
