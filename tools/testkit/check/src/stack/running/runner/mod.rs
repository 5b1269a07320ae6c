//! Executes one run of the stack check: boots a lab, injects and heals the scheduled faults, waits for the
//! cluster to stabilize, and finally kills one node permanently.
//!
//! The lab supervisor runs the stacks, injects the faults and runs the checker. This module sends it the steps, simulates
//! the mounted volumes, and sets the deadlines.
//!
//! This file has the phases of a run. Each phase waits in the [`event_loop`], which calls the other parts. A part keeps
//! its state in a type with private fields, so the other files reach that state only through the part's methods.
//!
//! | Part | State | Job |
//! |---|---|---|
//! | [`event_loop`] | [`EventLoop`] | Receives snapshots, and collects violations. |
//! | [`deadlines`] | [`Deadlines`] | Limits the time of each phase. |
//! | [`service_start`] | | Waits for the service after each of its boots. |
//! | [`goals`] | [`GoalWait`] | Waits for the cluster to form or to recover. |
//! | [`timed_steps`] | [`TimedSteps`] | Sends the steps of a stage to the supervisor. |
//! | [`injector`] | [`Injector`], [`SlowFault`] | Follows the faults, and injects those on consumers. |
//! | [`action_faults`] | [`ActionFaults`] | Follows the faults at actions. |
//! | [`consumers`] | | Keeps a consumer on each member. |
//! | [`reactions`] | [`Reaction`] | Lets a restarted or resumed stack act. |
//! | [`mounts`] | [`NodeMounts`], [`FinalRequests`] | Requests joins and leaves, and checks the answers. |
//! | [`fences`] | [`FenceWatch`] | Finds needless fences, and those of an isolated node. |
//! | [`fence_loops`] | [`LoopWatch`] | Finds a node that is fenced after each boot. |
//! | [`freeze_watch`] | [`FreezeWatch`] | Notices a fence that the final kill has overtaken. |

mod action_faults;
mod consumers;
mod deadlines;
mod event_loop;
mod fence_loops;
mod fences;
mod freeze_watch;
mod goals;
mod injector;
mod mounts;
mod reactions;
mod service_start;
mod timed_steps;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::LabDir;
use uo2cb_lab::actions::is_interruption;
use uo2cb_lab::client::{Subscription, query_status, send_request};
use uo2cb_lab::rpc::{Goal, LabRequest, LabSnapshot, ScheduledFault};
use uo2cb_lab::stack_output::OutputPipes;
use uo2cb_lab::stack_process::StackLauncher;
use uo2cb_lab::volume::{self, VolumeSpec};
use uo2cb_protocol::{Fault, FaultKind, FaultTarget, StackRule, Time, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_timeline::recorded_faults;

use self::action_faults::ActionFaults;
use self::deadlines::Deadlines;
use self::event_loop::EventLoop;
use self::fence_loops::LoopWatch;
use self::fences::{FenceWatch, unprovoked_fences};
use self::freeze_watch::FreezeWatch;
use self::goals::GoalWait;
use self::injector::{Injector, SlowFault};
use self::mounts::{FinalRequests, NodeMounts};
use self::reactions::Reaction;
use self::timed_steps::TimedSteps;
use super::simulated_mount::Consumer;
use super::workload::Workload;
use crate::lab::artifact_paths::{LAB_SUBDIR, check_writable, output_path, volume_path, write_merged_log};
use crate::lab::error_extraction::{last_error_in, last_lines_in};
use crate::lab::journal_writer::record_run_start;
use crate::lab::lab_command::{check_logs, run_lab_command, stop_with_timeline};
use crate::output_dir::owned_files::{claim, clear};
use crate::stack::context::StackContext;
use crate::stack::generating::freeze_trial::frozen_nodes;
use crate::stack::generating::trial_timing::reaction_time;
use crate::stack::outcome::{LastPhase, Run, RunOutcome};
use crate::stack::schedule::{PERMANENT, end_of, last_requesters, reboots_service, stages};
use crate::workers::cancel::Cancel;

/// A fence that follows a fault within the grace period is attributed to that fault. This is the minimum
/// grace period. The stack needs time to detect the failure, wait for the reboot, and detect the node's
/// return.
const FENCE_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// How long a rerun continues after its last fault is healed.
const RERUN_TAIL_TIME: Duration = Duration::from_secs(2);
/// How long a rerun waits for joins and leaves.
const RERUN_MOUNT_TIME: Duration = Duration::from_secs(5);

/// The state that the parts keep for one node.
#[derive(Default)]
struct Node {
    /// The consumer of the first region.
    consumer: Option<Consumer>,
    /// The PID of the node's process in the boot that the check has stopped.
    stopped_incarnation: Option<u32>,
    reaction: Option<Reaction>,
    slow: SlowFault,
    mounts: NodeMounts,
}

impl Node {
    /// The consumers of all regions.
    fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.consumer.iter().chain(self.mounts.consumers())
    }

    fn is_stopping(&self, incarnation: u32) -> bool {
        self.stopped_incarnation == Some(incarnation)
    }
}

/// The consumers and mount helpers of a finished run. Keep them until the lab is down, because the stacks would react to
/// their end.
#[derive(Default)]
struct Clients {
    nodes: BTreeMap<u8, Node>,
    output: OutputPipes,
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.nodes.clear();
        self.output.flush();
    }
}

/// Executes one run in a new lab. An error means that the run is inconclusive.
pub(crate) fn execute_run(
    check: &StackContext<'_>,
    run: &Run,
    cancel: &Cancel,
) -> Result<RunOutcome, CommandError> {
    let dir = &run.dir;
    cancel.check()?;
    claim(dir, check.config.layout())?;

    let lab = dir.join(LAB_SUBDIR);
    start_lab(check, run, &lab)?;

    let (mut outcome, clients) = match Runner::new(check, &lab, run, cancel) {
        Ok(mut runner) => {
            runner.outcome.error = runner.run_and_verify().err();
            runner.finish()
        }
        Err(error) => (RunOutcome { error: Some(error), ..RunOutcome::default() }, Clients::default()),
    };

    check.progress.end_run(dir);
    if run.probes_service_restart && outcome.error.is_none() && outcome.violations.is_empty() {
        match service_start::probe_restart(check, &lab) {
            Ok(Some(why)) => drop(check.service_restart_error.set(why)),
            Ok(None) => {}
            Err(error) => outcome.error = Some(error),
        }
    }
    let is_interrupted = run.keep && outcome.error.is_some() && check.cancel.is_cancelled();
    let warning = outcome.warnings().next().filter(|_| is_interrupted);
    check.progress.set_warning(dir, warning.map(|(_, text)| text));
    let cleaned = clean_up(check, run, &mut outcome, clients);
    match outcome.error.take().or(cleaned.err()) {
        Some(error) if outcome.violations.is_empty() => Err(error),
        error => Ok(RunOutcome { error, ..outcome }),
    }
}

fn start_lab(check: &StackContext<'_>, run: &Run, lab: &Path) -> Result<(), CommandError> {
    let dir = &run.dir;
    let nodes = check.config.nodes.to_string();
    let mut up =
        ["up", "--nodes", &nodes, "--mode", "user", "--die-with-parent"].map(OsString::from).to_vec();

    if check.config.vm {
        volume::create(volume_path(dir), &VolumeSpec { nodes: check.config.nodes, ..VolumeSpec::default() })?;
        up.extend(["--vm".into(), "--disk".into(), volume_path(dir).into()]);
        up.extend(check.config.vm_options.iter().cloned());
    } else {
        up.extend(["--net", check.network()].map(Into::into));
    }

    if let Some(service) = &check.config.service {
        up.push(OsString::from_iter(["--service=".as_ref(), service.as_os_str()]));
    }
    if run.renumbering().is_some() {
        let numbers: Vec<_> = (0..check.config.nodes).rev().map(|number| number.to_string()).collect();
        up.extend(["--numbers".into(), numbers.join(",").into()]);
    }

    up.extend(["--defer-stack".into(), "--".into()]);
    up.extend(check.config.command.iter().cloned());
    run_lab_command(lab, &up)
}

/// Stops the lab, and keeps or removes the run's files as described at [`Run::keep`].
fn clean_up(
    check: &StackContext<'_>,
    run: &Run,
    outcome: &mut RunOutcome,
    clients: Clients,
) -> Result<(), CommandError> {
    let lab = run.dir.join(LAB_SUBDIR);
    let failed = !outcome.violations.is_empty();
    if run.keep && (check.common.keep || failed || outcome.has_warning() || outcome.error.is_some()) {
        stop_with_timeline(&run.dir, &format!("lab check, seed {}", run.seed), &[])?;
        drop(clients);
        write_merged_log(&lab, &run.dir)?;
    } else if failed {
        run_lab_command(&lab, &["down", "--keep"])?;
    } else {
        return clear(&run.dir);
    }

    outcome.recorded = recorded_faults(&LabDir::open(&lab)?.fault_log())?;
    Ok(())
}

/// Why a run ends before its last phase.
enum Abort {
    /// The stack has violated a rule. The run's outcome has the violation.
    Violation,
    /// The lab or the check has failed, or the check was cancelled.
    Error(CommandError),
    /// A survivor of the final kill has gone down, which may be its late reaction to a freeze.
    LateFence,
}

impl From<CommandError> for Abort {
    fn from(error: CommandError) -> Self {
        Self::Error(error)
    }
}

struct Runner<'a> {
    // The input and the lab, which all parts read.
    check: &'a StackContext<'a>,
    run: &'a Run,
    cancel: &'a Cancel,
    start_time: Instant,
    lab_dir: LabDir,
    launcher: StackLauncher,
    /// The supervisor's latest view of the lab. Only the event loop replaces it.
    snapshot: LabSnapshot,

    // The state of the parts.
    events: EventLoop,
    deadlines: Deadlines,
    goal_wait: GoalWait,
    timed: TimedSteps,
    injector: Injector,
    nodes: BTreeMap<u8, Node>,
    workload: Option<Workload>,
    action_faults: ActionFaults,
    final_requests: FinalRequests,
    fence_watch: FenceWatch,
    loop_watch: LoopWatch,
    freeze_watch: FreezeWatch,

    /// The history of the run, to which all parts add.
    outcome: RunOutcome,
}

impl<'a> Runner<'a> {
    fn new(
        check: &'a StackContext<'a>,
        lab_path: &Path,
        run: &'a Run,
        cancel: &'a Cancel,
    ) -> Result<Self, CommandError> {
        let lab_dir = LabDir::open(lab_path)?;
        let dir = &run.dir;
        let lab = query_status(&lab_dir)?;
        let region = lab.regions.first().map(|region| region.name.clone()).unwrap_or_default();
        let subscription = Subscription::open(&lab_dir, &region, Some(check.boot_time()))?;
        let launcher = StackLauncher {
            lab: lab_dir.path().into(),
            region,
            vm: check.config.vm,
            seed: Some(run.seed),
            ..StackLauncher::default()
        };

        for node in &lab.nodes {
            File::create(output_path(dir, node.num)).map_err(|error| CommandError::at(dir, error))?;
        }

        // Use whole milliseconds, as the journal does, so that the console and the timeline show the same
        // rounded times.
        let start_time = Time::from(unix_now(None)).unix();
        record_run_start(&lab_dir, start_time)?;

        Ok(Self {
            check,
            run,
            cancel,
            start_time: Instant::now(),
            lab_dir,
            launcher,
            snapshot: LabSnapshot::default(),
            events: EventLoop::new(subscription)?,
            deadlines: Deadlines::new(),
            goal_wait: GoalWait::default(),
            timed: TimedSteps::default(),
            injector: Injector::default(),
            nodes: lab.nodes.iter().map(|node| (node.num, Node::default())).collect(),
            workload: if check.config.vm { Some(Workload::new(dir)) } else { None },
            action_faults: ActionFaults::default(),
            final_requests: FinalRequests::default(),
            fence_watch: FenceWatch::default(),
            loop_watch: LoopWatch::default(),
            freeze_watch: FreezeWatch::default(),
            outcome: RunOutcome { start_time, ..RunOutcome::default() },
        })
    }

    /// Goes through the phases, adds what is unfinished to the journal, and then checks the volume and the logs.
    fn run_and_verify(&mut self) -> Result<(), CommandError> {
        let result = self.run();
        if let Some(why) = &self.snapshot.service_exit {
            // The stack may have failed because of that.
            self.outcome.violations.clear();
            let mut cause = "";
            if self.outcome.steps.iter().any(|(_, step)| reboots_service(&step.fault)) {
                cause = "after an injected crash, ";
                // The probe has not waited long enough to see this.
                let _ = self.check.service_restart_error.set(why.clone());
            }
            return Err(CommandError::new(format!("{cause}{why}; see {}", escape_path(&self.run.dir))));
        }
        self.outcome.has_late_fence = matches!(result, Err(Abort::LateFence));
        let recorded = self.end_unfinished_holds();
        if let Err(Abort::Error(error)) = result {
            return Err(error);
        }
        recorded?;
        self.record_unfinished_requests()?;

        let verified = self.verify_volume();
        // An earlier violation still counts even if the volume cannot be read.
        if self.outcome.violations.is_empty() {
            verified?;
        }

        let logs = check_logs(&self.lab_dir);
        let writable = check_writable(&self.run.dir);
        logs.and(writable)
    }

    /// Goes through the phases of the run.
    fn run(&mut self) -> Result<(), Abort> {
        let Run { steps, last_phase, .. } = self.run;
        if let Some(step) = self.run.renumbering() {
            self.record_effect(step.number, unix_now(None))?;
        }
        self.start_stacks()?;
        self.await_service()?;
        self.await_goal(Goal::Start)?;
        self.outcome.started = true;
        if self.check.config.service.is_some() && !steps.is_empty() {
            self.await_first_leases()?;
        }
        self.outcome.schedule_start = unix_now(None);

        for stage in stages(steps) {
            if let Some(number) = stage.recovery {
                self.await_recovery()?;
                self.count_effect(number, unix_now(None));
            }
            self.run_steps(stage.steps)?;
        }

        match last_phase {
            LastPhase::Faults => self.await_last_requests(),
            LastPhase::Recovery => self.await_recovery(),
            LastPhase::FinalKill => {
                self.await_recovery()?;
                self.run_final_kill()
            }
        }
    }

    fn start_stacks(&mut self) -> Result<(), CommandError> {
        self.start_phase("the nodes to boot", self.check.timeout_for(Goal::Start));
        while self.snapshot.running.len() < self.nodes.len() {
            self.check_phase()?;
            self.wait(None)?;
        }

        let dir =
            std::path::absolute(&self.run.dir).map_err(|error| CommandError::at(&self.run.dir, error))?;
        send_request(&self.lab_dir, LabRequest::StartStacks { seed: self.run.seed, output_dir: dir.into() })
            .map(drop)
    }

    /// A stack with leases often fences no peer until it has held its own lease for a whole term. The minimizer moves
    /// steps to the start of the schedule, where they would then have no effect.
    fn await_first_leases(&mut self) -> Result<(), Abort> {
        let term = self.check.detection_time();
        self.start_phase("the stacks to settle", term);
        let end = self.start_time.elapsed() + term;
        self.run_until(|runner| runner.start_time.elapsed() >= end)
    }

    /// Gives the last joins and leaves some time, without enforcing a deadline.
    fn await_last_requests(&mut self) -> Result<(), Abort> {
        self.await_reactions()?;
        self.start_fixed_deadline("the last requests", RERUN_MOUNT_TIME + RERUN_TAIL_TIME);
        let deadline = self.start_time.elapsed() + RERUN_MOUNT_TIME;
        self.run_until(|runner| !runner.has_pending_mounts() || runner.start_time.elapsed() >= deadline)?;

        let deadline = self.start_time.elapsed() + RERUN_TAIL_TIME;
        self.run_until(|runner| runner.start_time.elapsed() >= deadline)
    }

    /// Kills one node permanently. The survivors must remove it, and continue without it.
    fn run_final_kill(&mut self) -> Result<(), Abort> {
        let target = self.run.final_kill;
        let fault = make!(Fault { kind: FaultKind::Kill, target: make!(FaultTarget { node: Some(target) }) });
        let kill = ScheduledFault { number: 0, fault, at: Duration::ZERO, duration: PERMANENT };
        let killed_at = unix_now(None);
        self.freeze_watch.start_final_kill(&self.snapshot, self.nodes.keys().copied(), target);
        send_request(&self.lab_dir, LabRequest::Schedule { faults: vec![kill], min_holds_ms: Vec::new() })?;
        self.outcome.killed_permanently = true;
        self.loop_watch.record_disturbance(killed_at);
        self.final_requests.exclude_dead_node(target);

        // A request that starts now must stop waiting for the dead node. After other crashes, the reboot would end it.
        let requesters = last_requesters(target, self.check.config.nodes);
        let must_survive = !self.check.config.ignored_rules.contains(&StackRule::Survivors);
        if must_survive && requesters.early != target && self.check.config.regions > 0 {
            self.start_phase("the final crash", self.check.detection_time());
            self.run_until(|runner| !runner.snapshot.running.contains_key(&target))?;
            self.final_requests.reverse_mounts_of(requesters.early);
        }
        self.await_goal(Goal::Dead(target))?;

        self.outcome.detection_time = self.snapshot.reached.map(|time| time.unix().saturating_sub(killed_at));

        if !must_survive {
            return Ok(());
        }

        self.final_requests.reverse_mounts_of(requesters.late);
        self.await_mounts(self.check.timeout_for(Goal::Survivors(target)))?;
        self.await_goal(Goal::Survivors(target))?;
        self.outcome.has_checked_survivors = true;
        Ok(())
    }

    /// Runs until all `steps` have started, and those that end have ended.
    fn run_steps(&mut self, steps: Vec<ScheduledFault>) -> Result<(), Abort> {
        let mut idle_time = if self.run.steps.is_empty() { self.run.idle_time } else { Duration::ZERO };
        let mut length = steps.iter().map(end_of).max().unwrap_or(idle_time);
        let nodes = self.check.config.nodes;
        let frozen = frozen_nodes(&steps, nodes, self.check.detection_time());
        if frozen > nodes / 2 {
            // All symlinks are still in place, so the cluster already looks recovered. But a stack may be about to fence
            // its own node, and may be unable to start again once the final kill has taken a peer.
            length += reaction_time(self.check.detection_time());
            idle_time = length;
            self.freeze_watch.record_freeze();
        }
        self.start_stage(steps.clone(), idle_time)?;

        // A node may be fenced at the end of a hold, and then has to reboot.
        let outage = self.check.detection_time() + self.check.boot_time();
        let mut extra_time = Duration::ZERO;
        for step in steps.iter().filter(|step| is_interruption(&step.fault)) {
            let hold_ms = self.action_faults.extended(step).fault.ms.unwrap_or_default();
            extra_time += Duration::from_millis(hold_ms) + outage;
        }
        self.deadlines.start_faults(extra_time);

        self.start_phase("the faults to end", length + self.timed.joins().join_limit());
        self.run_until(Self::have_steps_ended)?;
        self.await_service_reboot(&steps)?;

        self.outcome.ends_with_freeze =
            frozen == nodes && steps.iter().all(|step| self.has_had_effect(step.number));
        Ok(())
    }

    /// Waits for the stacks, the requests and the cluster, and removes the faults at actions. Those stay in place for the last
    /// joins and leaves, and for the rejoin after the last fault.
    fn await_recovery(&mut self) -> Result<(), Abort> {
        self.await_reactions()?;
        let earlier_interruptions = self.finished_interruptions();
        self.deadlines.start_recovery();
        self.await_mounts(self.timeout_for(Goal::Recovery))?;
        self.await_goal(Goal::Recovery)?;

        let disarm_time = self.check.detection_time() + self.deadlines.extra_time();
        self.start_phase("the end of the faults at actions", disarm_time);
        send_request(&self.lab_dir, LabRequest::EndActionFaults)?;
        self.run_until(|runner| {
            let is_armed = runner.active_steps().iter().any(|step| step.fault.call.is_some());
            !is_armed && !runner.snapshot.has_call_rules && !runner.is_holding() && runner.have_steps_ended()
        })?;

        if self.finished_interruptions() > earlier_interruptions {
            self.await_reactions()?;
            self.await_mounts(self.timeout_for(Goal::Recovery))?;
            self.await_goal(Goal::Recovery)?;
        }

        self.action_faults = ActionFaults::default();
        self.deadlines.end_recovery();
        self.end_stage();
        Ok(())
    }

    fn finish(mut self) -> (RunOutcome, Clients) {
        self.launcher.output.flush();
        // If the lab has stopped, the run has already failed for that reason.
        let _ = send_request(&self.lab_dir, LabRequest::FlushOutput);
        for (num, stack) in &self.snapshot.stacks {
            if !self.outcome.violations.is_empty() {
                let output = output_path(&self.run.dir, *num);
                self.outcome.last_errors.insert(*num, last_error_in(&output));
                self.outcome.last_lines.insert(*num, last_lines_in(&output));
            }

            if let Some(crashes) = &stack.early_crashes {
                let time = crashes.time.unix().saturating_sub(self.outcome.start_time);
                self.outcome.early_crashes.push((time, crashes.describe(*num)));
            }
        }

        self.outcome.steps.sort_by_key(|(at, _)| *at);
        let LabSnapshot { links, unlinks, regions, shortest_reboot, .. } = self.snapshot;
        let grace_period = FENCE_GRACE_PERIOD.max(self.check.detection_time() + self.check.boot_time() * 2);
        self.outcome.unprovoked_fences =
            unprovoked_fences(&self.outcome, &self.outcome.fences, self.check.config.nodes, grace_period);
        self.outcome.duration = self.start_time.elapsed();
        self.outcome.delayed_calls = self.nodes.values().map(|node| node.slow.delayed_calls()).sum();

        let outcome = RunOutcome { links, unlinks, regions, shortest_reboot, ..self.outcome };
        (outcome, Clients { nodes: self.nodes, output: self.launcher.output })
    }
}
