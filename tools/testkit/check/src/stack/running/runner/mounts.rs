//! The workload of `--regions`: asks the stack to join and leave regions as the schedule says, keeps the joined
//! regions in use, and checks the answers.
//!
//! A mount step consists of a join, an optional *probe*, and a leave. The probe is an extra request while the region is
//! in use: a leave that the stack must refuse, or a repeated join that must succeed. A join or an ordinary leave is
//! repeated until it succeeds, and each call of the mount helper is one *attempt*.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use uo2cb_control::Client;
use uo2cb_fast_clock::unix_now;
use uo2cb_lab::client::send_request;
use uo2cb_lab::rpc::StackPhase;
use uo2cb_lab::rpc::{Fence, LabAnswer, LabRequest, Membership, ScheduledFault};
use uo2cb_protocol::{Fault, FaultKind, FaultTarget, StackRule, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::psi::cpu_stall_time;

use super::deadlines::has_expired;
use super::{Abort, Runner};
use crate::lab::journal_writer::record_fault;
use crate::stack::config::REGION;
use crate::stack::generating::fault_numbers::FIRST_TRIAL;
use crate::stack::generating::mount_generator::region_name;
use crate::stack::outcome::{MountRequest, RequestKind, RunOutcome};
use crate::stack::reporting::coverage::probe_request;
use crate::stack::running::mount_helper::{MountHelper, Reply};
use crate::stack::running::simulated_mount::Consumer;
use crate::stack::schedule::{PERMANENT, is_disturbance};

/// The step number of the mounts at and after the final kill, which are not in the schedule.
const UNSCHEDULED_MOUNT: usize = 0;
const RETRY_DELAY: Duration = Duration::from_millis(300);
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A node that goes down by itself during this many attempts to leave will never leave.
const MAX_SELF_FENCES: usize = 3;
/// If a node goes down by itself this soon after it has refused to leave, the request is repeated.
const REFUSAL_WATCH_TIME: Duration = Duration::from_secs(5);

/// The joins and leaves around the final kill, which are not in the schedule.
#[derive(Default)]
pub(super) struct FinalRequests {
    /// The node that the last phase of the run has killed permanently.
    dead_node: Option<u8>,
    /// The nodes that must now be members of exactly the regions that the schedule has not mounted on them.
    reversed_nodes: Vec<u8>,
}

impl FinalRequests {
    pub(super) fn exclude_dead_node(&mut self, node: u8) {
        self.dead_node = Some(node);
    }

    /// Makes `node` leave the regions that it has mounted, and join the others.
    pub(super) fn reverse_mounts_of(&mut self, node: u8) {
        self.reversed_nodes.push(node);
    }
}

/// The workload on one node.
#[derive(Default)]
pub(super) struct NodeMounts {
    /// The PID of the node's process.
    incarnation: Option<u32>,
    /// When the check learned of that process, as Unix time.
    boot_time: Duration,
    helper: Option<MountHelper>,
    /// Whether a fault of the check ends the node's current boot.
    is_taken_down: bool,
    regions: BTreeMap<String, Mount>,
}

/// A step that the node has been asked to join for, and has not left yet. A stack may remember its regions, so this
/// outlasts a reboot.
struct StepProgress {
    number: usize,
    /// The extra request that is still to be made before the leave.
    probe: Option<RequestKind>,
    /// Whether the node must mount the region even if the step's time is over.
    needs_mount: bool,
    /// How often the node has gone down by itself while it was asked to leave.
    self_fences: usize,
    /// When the node last refused to leave the region while it was in use, as Unix time.
    refused_at: Option<Duration>,
}

impl StepProgress {
    fn has_just_refused(&self, time: Duration) -> bool {
        self.refused_at.is_some_and(|at| time <= at + REFUSAL_WATCH_TIME)
    }
}

/// The state of one region on one node.
#[derive(Default)]
struct Mount {
    step: Option<StepProgress>,
    /// The step of the last completed leave.
    finished: Option<StepProgress>,
    /// Keeps the region in use after a successful join.
    consumer: Option<Consumer>,
    /// Whether a join has succeeded since the node booted.
    has_joined: bool,
    /// The unfinished request, as an index into the run's history.
    request: Option<usize>,
    /// The start of the attempt that awaits its answer, as Unix time.
    attempt: Option<Duration>,
    retry_at: Option<Instant>,
}

impl Mount {
    /// The request that is needed next. `wanted` is the number of the active step for this node and region.
    fn next_request(&self, wanted: Option<usize>) -> Option<RequestKind> {
        let Some(step) = &self.step else { return wanted.map(|_| RequestKind::Join) };
        let consumer = self.consumer.as_ref().filter(|consumer| !consumer.has_exited());
        if wanted == Some(step.number) {
            return consumer.is_none().then_some(RequestKind::Join);
        }

        Some(match (step.probe, consumer) {
            // The stack must not rejoin under the mount.
            (Some(RequestKind::RepeatedJoin), Some(consumer)) if consumer.lost_membership().is_some() => {
                RequestKind::Leave
            }
            (Some(probe), Some(_)) => probe,
            (_, None) if step.needs_mount => RequestKind::Join,
            _ => RequestKind::Leave,
        })
    }

    /// Forgets all but the step, because the node has gone down. Returns the violated rule if the node has now evaded
    /// a leave too often.
    fn reset(
        &mut self,
        requests: &mut [MountRequest],
        is_by_itself: bool,
        is_exact: bool,
        down_at: Duration,
    ) -> Option<StackRule> {
        let index = self.request;
        let mut kind = if is_by_itself { index.map(|index| requests[index].kind) } else { None };

        let has_just_refused = |step: &StepProgress| is_by_itself && step.has_just_refused(down_at);
        let step = self.step.take().or(self.finished.take().filter(has_just_refused));
        *self = Self { step, ..Self::default() };
        let step = self.step.as_mut()?;

        if has_just_refused(step) {
            kind = Some(RequestKind::BusyLeave);
            step.probe = kind;
            step.needs_mount = true;
        }
        step.refused_at = None;

        // Another join would hide a stale symlink. So it is only for a stack that has evaded the extra request.
        let request = index.map(|index| &mut requests[index]);
        if kind.is_none() && request.as_ref().is_none_or(|request| request.failure.is_none()) {
            step.needs_mount &= is_exact;
            if let Some(probe) =
                request.filter(|request| Some(request.kind) == step.probe && request.is_delivered)
            {
                probe.is_interrupted = true;
                step.probe = None;
                step.needs_mount = false;
            }
        }

        let kind = kind.filter(|kind| !kind.is_join())?;
        step.self_fences += 1;
        let rule = if kind == RequestKind::BusyLeave { StackRule::BusyLeave } else { StackRule::Leave };
        (step.self_fences == MAX_SELF_FENCES).then_some(rule)
    }

    fn is_due(&self) -> bool {
        self.attempt.is_none() && self.retry_at.is_none_or(|at| at <= Instant::now())
    }

    fn retry_after(&mut self, delay: Duration) {
        self.retry_at = Some(Instant::now() + delay);
    }
}

impl NodeMounts {
    /// The fence that ends the node's current boot. On a busy host, a peer may also fence a node that is already
    /// exiting.
    fn first_fence<'a>(&self, num: u8, fences: &'a [Fence]) -> Option<&'a Fence> {
        fences.iter().find(|fence| fence.node == num && fence.time.unix() >= self.boot_time)
    }

    /// When the node's current boot ended, as Unix time, or `now` if no fence says so. On a busy host, the check sees
    /// the exit seconds after the fence.
    fn down_at(&self, num: u8, fences: &[Fence], now: Duration) -> Duration {
        self.first_fence(num, fences).map_or(now, |fence| fence.time.unix())
    }

    /// Describes how the node went down. Returns `None` if the check or a peer took it down.
    fn own_exit(&self, num: u8, fences: &[Fence], dead_node: Option<u8>) -> Option<&'static str> {
        match self.first_fence(num, fences) {
            Some(fence) => (fence.by == num).then_some("fenced itself"),
            None if self.is_taken_down || dead_node == Some(num) => None,
            None => Some("crashed"),
        }
    }

    /// Records that a fault of the check ends the node's current boot.
    pub(super) fn expect_node_exit(&mut self) {
        self.is_taken_down = true;
    }

    pub(super) fn helper(&self) -> Option<&MountHelper> {
        self.helper.as_ref()
    }

    /// Kills the running helpers. Their requests are repeated.
    pub(super) fn abort_requests(&mut self) {
        self.helper = None;
        for mount in self.regions.values_mut() {
            mount.attempt = None;
        }
    }

    pub(super) fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.regions.values().filter_map(|mount| mount.consumer.as_ref())
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.regions.values().filter_map(|mount| mount.retry_at).filter(|at| *at > Instant::now()).min()
    }
}

/// A join or leave that is not done yet.
struct Pending {
    node: u8,
    region: String,
    kind: RequestKind,
    /// `None` if the helper has not been started for it.
    delivered: Option<MountRequest>,
}

impl Runner<'_> {
    fn workload_regions(&self) -> impl Iterator<Item = String> + use<> {
        (1..=self.check.config.regions).map(region_name)
    }

    /// The number of the active step that mounts `region` on `node`.
    fn wanted_mount(&self, node: u8, region: &str) -> Option<usize> {
        let mut active = self.active_steps().into_iter();
        let scheduled = active
            .find(|one| one.fault.target.node == Some(node) && one.fault.region.as_deref() == Some(region));
        let is_reversed = self.final_requests.reversed_nodes.contains(&node);
        match scheduled {
            Some(step) if !is_reversed => Some(step.number),
            None if is_reversed => Some(UNSCHEDULED_MOUNT),
            _ => None,
        }
    }

    /// Like [`wanted_mount`](Self::wanted_mount), but an exact run first makes up for the steps whose time has passed
    /// while the node was busy or down.
    fn next_mount(&self, node: u8, region: &str, mount: &Mount) -> Option<usize> {
        if mount.step.is_some() {
            return self.wanted_mount(node, region);
        }

        let is_missed = |step: &&ScheduledFault| {
            step.fault.target.node == Some(node)
                && step.fault.region.as_deref() == Some(region)
                && self.snapshot.injected.iter().any(|one| one.number == step.number && one.healed)
                && !self.has_had_effect(step.number)
        };
        let mut steps = self.run.steps.iter().filter(|step| self.is_exact(step.number));
        let missed = steps.find(is_missed);
        missed.map(|step| step.number).or_else(|| self.wanted_mount(node, region))
    }

    /// Whether a mount and its requests must take place, even late.
    fn is_exact(&self, number: usize) -> bool {
        self.run.is_exact || number >= FIRST_TRIAL
    }

    /// The nodes that must be members of each region of the workload.
    pub(super) fn mounted_nodes(&self) -> BTreeMap<String, BTreeSet<u8>> {
        let members = |region: String| {
            let nodes = self.nodes.keys().copied().filter(|node| self.wanted_mount(*node, &region).is_some());
            let nodes = nodes.collect();
            (region, nodes)
        };
        self.workload_regions().map(members).collect()
    }

    /// Handles the helpers' answers, and sends the requests that are due.
    pub(super) fn supervise_mounts(&mut self) -> Result<(), CommandError> {
        if self.check.config.regions == 0 {
            return Ok(());
        }

        for num in 1..=self.check.config.nodes {
            let Some(node) = self.nodes.get_mut(&num) else { continue };
            let mut mounts = std::mem::take(&mut node.mounts);
            let result = self.supervise_mounts_on(num, &mut mounts);
            self.nodes.entry(num).or_default().mounts = mounts;
            result?;
        }
        Ok(())
    }

    fn supervise_mounts_on(&mut self, num: u8, mounts: &mut NodeMounts) -> Result<(), CommandError> {
        let node = &self.nodes[&num];
        let incarnation = self.snapshot.running.get(&num).copied().filter(|pid| !node.is_stopping(*pid));
        let has_current_stack = self.stack_phase(num) != StackPhase::Absent;
        let is_region_in_use = node.consumer.as_ref().is_some_and(Consumer::is_holding);

        if mounts.incarnation != incarnation {
            self.reset_mounts(num, mounts)?;
            mounts.incarnation = incarnation;
            mounts.boot_time = unix_now(None);
            mounts.is_taken_down &= incarnation.is_none();
        }
        let Some(pid) = incarnation else { return Ok(()) };

        self.read_replies(num, pid, mounts)?;

        if mounts.helper.is_none() {
            let is_paused = self.has_active_fault(num, &FaultKind::Pause);
            if !has_current_stack || is_paused || !mounts.regions.get(REGION).is_none_or(Mount::is_due) {
                return Ok(());
            }
            let helper =
                MountHelper::start(&self.launcher, num, pid, &self.check.config.helper(), &self.run.dir);
            mounts.helper = Some(helper.map_err(|error| CommandError::at(&self.run.dir, error))?);
        }

        self.send_requests(num, mounts, is_region_in_use);
        Ok(())
    }

    fn read_replies(&mut self, num: u8, pid: u32, mounts: &mut NodeMounts) -> Result<(), CommandError> {
        let Some(helper) = &mut mounts.helper else { return Ok(()) };
        let Some(replies) = helper.replies() else {
            // The shell that starts the helpers has exited.
            mounts.abort_requests();
            mounts.regions.entry(REGION.into()).or_default().retry_after(RETRY_DELAY);
            return Ok(());
        };

        for (region, reply) in replies {
            if let Some(mount) = mounts.regions.get_mut(&region) {
                self.handle_reply(num, pid, &region, mount, reply)?;
            }
        }
        Ok(())
    }

    /// Sends the requests that are due. `is_region_in_use` refers to [`REGION`].
    fn send_requests(&mut self, num: u8, mounts: &mut NodeMounts, is_region_in_use: bool) {
        let Some(helper) = &mut mounts.helper else { return };

        for region in self.workload_regions().chain([REGION.into()]) {
            let mount = mounts.regions.entry(region.clone()).or_default();
            if !mount.is_due() {
                continue;
            }

            let request = if region == REGION {
                (!self.snapshot.members.contains(&num) && !is_region_in_use).then_some(RequestKind::Join)
            } else {
                self.prepare_request(num, &region, mount)
            };
            if let Some(request) = request {
                mount.attempt = Some(unix_now(None));
                helper.request(request.action(), &region);
            }
        }
    }

    /// Forgets all but the steps of a node that has gone down.
    fn reset_mounts(&mut self, num: u8, mounts: &mut NodeMounts) -> Result<(), CommandError> {
        let down_at = mounts.down_at(num, &self.snapshot.fences, unix_now(None));
        let own_exit = mounts.own_exit(num, &self.snapshot.fences, self.final_requests.dead_node);
        mounts.helper = None;

        for (region, mount) in &mut mounts.regions {
            let last_step = mount.step.as_ref().or(mount.finished.as_ref());
            let is_exact = last_step.is_some_and(|step| self.is_exact(step.number));
            let violated = mount.reset(&mut self.outcome.requests, own_exit.is_some(), is_exact, down_at);
            if let Some(step) = &mount.step {
                self.record_end(step.number)?;
            }

            if let (Some(rule), Some(how)) = (violated, own_exit) {
                let text = format!("n{num} {how} in each of {MAX_SELF_FENCES} attempts to `leave {region}`");
                self.report_violation(rule, num, region, text)?;
            }
        }
        Ok(())
    }

    /// Returns the request that can be made now, and updates `mount` and the history for it.
    fn prepare_request(&mut self, num: u8, region: &str, mount: &mut Mount) -> Option<RequestKind> {
        let wanted = self.next_mount(num, region, mount);
        let kind = mount.next_request(wanted)?;
        let now = unix_now(None);

        if mount.step.is_none() {
            let number = wanted?;
            let probe =
                self.count_effect(number, now).and_then(|step| step.fault.probe.as_ref().map(probe_request));
            mount.step = Some(StepProgress {
                number,
                probe,
                needs_mount: self.is_exact(number),
                self_fences: 0,
                refused_at: None,
            });
        }

        let is_probe = matches!(kind, RequestKind::BusyLeave | RequestKind::RepeatedJoin);
        if !is_probe {
            mount.consumer = None;
        } else if !mount.consumer.as_ref().is_some_and(Consumer::is_holding) {
            mount.retry_after(HOLD_POLL_INTERVAL);
            return None;
        }

        let step = mount.step.as_mut()?;
        // A reboot must not let the stack evade the answer.
        step.needs_mount |= is_probe;
        if kind == RequestKind::Leave {
            step.probe = None;
            step.needs_mount = false;
        }

        let requests = &mut self.outcome.requests;
        if mount.request.is_none_or(|index| requests[index].kind != kind) {
            mount.request = Some(requests.len());
            let step = step.number;
            let is_trivial = kind == RequestKind::Leave && !mount.has_joined;
            requests.push(MountRequest {
                kind,
                step,
                started: now,
                is_trivial,
                is_delivered: false,
                is_interrupted: false,
                failure: None,
                latency: None,
            });
        }
        Some(kind)
    }

    /// Records that a helper has started, or checks its exit status and then completes or repeats the request.
    fn handle_reply(
        &mut self,
        num: u8,
        pid: u32,
        region: &str,
        mount: &mut Mount,
        reply: Reply,
    ) -> Result<(), CommandError> {
        let status = match (reply, mount.request) {
            (Reply::Started, Some(index)) => {
                self.outcome.requests[index].is_delivered = true;
                return Ok(());
            }
            (Reply::Started, None) => return Ok(()),
            (Reply::Exited(status), _) => status,
        };

        let Some(attempt) = mount.attempt.take() else { return Ok(()) };
        // The stack may join R by itself, so the answers for R do not matter.
        let Some(index) = mount.request else {
            mount.retry_after(RETRY_DELAY);
            return Ok(());
        };
        let kind = self.outcome.requests[index].kind;

        if kind == RequestKind::BusyLeave {
            // The region was in use throughout only if it still is.
            let Some(consumer) = mount.consumer.as_ref().filter(|consumer| consumer.is_holding()) else {
                return Ok(());
            };
            self.check_busy_leave(num, region, consumer.lost_membership() >= Some(attempt), status)?;
        } else if status != 0 {
            self.outcome.requests[index].failure = Some(status);
            mount.retry_after(RETRY_DELAY);
            return Ok(());
        } else if kind != RequestKind::RepeatedJoin {
            self.check_success(num, pid, region, kind, attempt)?;
        }

        self.complete_request(num, pid, region, mount, index)
    }

    /// Records the answer to the request at `index` in the history, and advances `mount`.
    fn complete_request(
        &mut self,
        num: u8,
        pid: u32,
        region: &str,
        mount: &mut Mount,
        index: usize,
    ) -> Result<(), CommandError> {
        let MountRequest { kind, step, started, .. } = self.outcome.requests[index];
        self.outcome.requests[index].latency = Some(unix_now(None).saturating_sub(started));
        self.record_progress();
        mount.request = None;

        match (kind, &mut mount.step) {
            (RequestKind::Join, Some(state)) => {
                state.needs_mount &= state.probe.is_some();
                mount.has_joined = true;
                mount.consumer = self.start_consumer(num, pid, region);
                // Limit the rate of joins if the node is no member after all.
                mount.retry_after(HOLD_POLL_INTERVAL);
                self.record_effect(step, started)
            }
            (RequestKind::Leave, _) | (_, None) => {
                *mount = Mount { finished: mount.step.take(), ..Mount::default() };
                self.record_end(step)
            }
            (_, Some(state)) => {
                state.refused_at = (kind == RequestKind::BusyLeave).then(|| unix_now(None));
                state.probe = None;
                state.needs_mount = false;
                Ok(())
            }
        }
    }

    /// Reports a join or leave whose success the tree contradicts. `attempt` is when the helper was asked.
    fn check_success(
        &mut self,
        num: u8,
        pid: u32,
        region: &str,
        kind: RequestKind,
        attempt: Duration,
    ) -> Result<(), CommandError> {
        let membership = self.membership(num, region)?;
        let is_join = kind.is_join();
        // The observer may lag behind the node, so confirm a wrong state there.
        if confirms_success(membership, kind, attempt) || self.is_member(pid, num, region) != Some(!is_join) {
            return Ok(());
        }

        let (rule, state) =
            if is_join { (StackRule::Join, "is not") } else { (StackRule::Leave, "is still") };
        let text = format!("`{} {region}` succeeded on n{num}, but the node {state} a member", kind.action());
        self.report_violation(rule, num, region, text)
    }

    /// Reports a leave of a region in use that has succeeded, or that has removed the node's symlink without an excuse.
    fn check_busy_leave(
        &mut self,
        num: u8,
        region: &str,
        has_lost_membership: bool,
        status: i32,
    ) -> Result<(), CommandError> {
        let is_excused = may_have_lost_quorum(
            &self.outcome,
            &self.snapshot.fences,
            self.check.detection_time(),
            self.start_time.elapsed(),
        );

        let text = if status == 0 {
            format!("`leave {region}` succeeded on n{num} while the region was in use")
        } else if has_lost_membership && !is_excused {
            format!(
                "`leave {region}` failed on n{num}, but removed the node's symlink while the region was in use"
            )
        } else {
            return Ok(());
        };
        self.report_violation(StackRule::BusyLeave, num, region, text)
    }

    /// Reports the nodes that have left a region under a mount, and have then joined it again without being fenced.
    pub(super) fn check_rejoins(&mut self) -> Result<(), CommandError> {
        let mut rejoins = Vec::new();
        for (num, node) in &self.nodes {
            rejoins.extend(node.consumers().filter_map(Consumer::take_rejoin).map(|region| (*num, region)));
        }

        for (num, region) in rejoins {
            let text = format!(
                "n{num} left region {region} with its file system mounted, and rejoined without a fence"
            );
            self.report_violation(StackRule::BusyLeave, num, &region, text)?;
        }
        Ok(())
    }

    fn membership(&self, node: u8, region: &str) -> Result<Membership, CommandError> {
        match send_request(&self.lab_dir, LabRequest::Membership { node, region: region.into() })? {
            LabAnswer::Membership(membership) => Ok(membership),
            _ => Err(CommandError::new("unexpected reply from the lab supervisor to a membership request")),
        }
    }

    /// Asks the node whether it has its own symlink. Returns `None` if it does not answer.
    fn is_member(&self, pid: u32, num: u8, region: &str) -> Option<bool> {
        let status = Client::connect(&self.lab_dir.control_socket(pid)).ok()?.state().ok()?;
        let region_status = status.regions.iter().find(|one| one.name == region);
        let name = format!("n{num}");
        Some(region_status.is_some_and(|region| region.up.iter().any(|up| up.name == name)))
    }

    fn pending_mounts(&self) -> Vec<Pending> {
        let unmounted = Mount::default();
        let mut pending = Vec::new();
        for (&node, state) in &self.nodes {
            if self.final_requests.dead_node == Some(node) {
                continue;
            }

            for region in self.workload_regions() {
                let mount = state.mounts.regions.get(&region).unwrap_or(&unmounted);
                let request = mount.request.map(|index| &self.outcome.requests[index]);
                let kind = request.map(|request| request.kind);
                let Some(kind) = kind.or_else(|| mount.next_request(self.next_mount(node, &region, mount)))
                else {
                    continue;
                };
                let delivered = request.filter(|request| request.is_delivered).cloned();
                pending.push(Pending { node, region, kind, delivered });
            }
        }
        pending
    }

    /// Adds the requests that have not been answered to the journal, so that they do not look like mounts.
    pub(super) fn record_unfinished_requests(&self) -> Result<(), CommandError> {
        for Pending { node, region, kind, delivered } in self.pending_mounts() {
            let Some(request) = delivered else { continue };
            let kind = if kind.is_join() { FaultKind::UnfinishedJoin } else { FaultKind::UnfinishedLeave };
            let fault =
                make!(Fault { kind, target: make!(FaultTarget { node: Some(node) }), region: Some(region) });
            let step =
                ScheduledFault { number: request.step, fault, at: Duration::ZERO, duration: PERMANENT };
            record_fault(&self.lab_dir, &step, request.started)?;
        }
        Ok(())
    }

    /// Whether a request is unfinished, or a node may still go down because it has just refused to leave.
    pub(super) fn has_pending_mounts(&self) -> bool {
        for (num, node) in &self.nodes {
            let down_at = node.mounts.down_at(*num, &self.snapshot.fences, unix_now(None));
            let mut finished = node.mounts.regions.values().filter_map(|mount| mount.finished.as_ref());
            if finished.any(|step| self.is_exact(step.number) && step.has_just_refused(down_at)) {
                return true;
            }
        }

        !self.pending_mounts().is_empty()
    }

    /// Runs until all joins and leaves have finished. Time spent waiting for a CPU extends `timeout`.
    pub(super) fn await_mounts(&mut self, timeout: Duration) -> Result<(), Abort> {
        self.start_deadline("joins and leaves", timeout);
        let started = Instant::now();
        let earlier_stalls = cpu_stall_time();
        let is_late =
            || has_expired(timeout, started.elapsed(), cpu_stall_time().saturating_sub(earlier_stalls));
        let is_stuck = |runner: &Self| {
            runner.has_exceeded_idle_limit()
                && runner.pending_mounts().iter().any(|one| one.delivered.is_some())
        };
        self.run_until(|runner| !runner.has_pending_mounts() || is_late() || is_stuck(runner))?;

        let mut pending = self.pending_mounts();
        pending.sort_by_key(|pending| {
            pending.delivered.as_ref().map_or(Duration::MAX, |request| request.started)
        });
        for request in pending {
            if !self.outcome.violations.is_empty() {
                break;
            }
            self.report_timeout(request)?;
        }

        // This ends the run if there is a violation.
        self.run_until(|_| true)
    }

    /// Reports a request that has missed its deadline. Fails if the check itself has not delivered the request.
    fn report_timeout(&mut self, pending: Pending) -> Result<(), CommandError> {
        let Pending { node, region, kind, delivered } = pending;
        let description = format!("`{} {region}` on n{node}", kind.action());

        let Some(request) = delivered else {
            // A stack that keeps exiting or fencing causes this itself, and then misses the next goal.
            if self.outcome.exits.contains_key(&node)
                || self.snapshot.fences.iter().any(|fence| fence.node == node)
            {
                return Ok(());
            }
            let why = format!("the check could not start {description}; the host may be overloaded");
            return Err(CommandError::new(format!("{why}; see {}", escape_path(&self.run.dir))));
        };

        let repeated = if kind == RequestKind::RepeatedJoin { ", which is already a member" } else { "" };
        let why = request.failure.map(|status| format!(" (last exit status: {status})")).unwrap_or_default();
        let rule = if kind.is_join() { StackRule::Join } else { StackRule::Leave };
        self.outcome.hung_since = Some(request.started);
        self.report_violation(
            rule,
            node,
            &region,
            format!("timed out waiting for {description}{repeated}{why}"),
        )
    }
}

/// Whether `membership` agrees with the success of a request that was made at `attempt`, as Unix time.
fn confirms_success(membership: Membership, kind: RequestKind, attempt: Duration) -> bool {
    let has_joined_and_left = kind.is_join() && membership.left.is_some_and(|left| left >= attempt.into());
    membership.is_member == kind.is_join() || has_joined_and_left
}

/// Whether a recent fault or fence gives a stack a reason to give up its regions. `now` counts from the run's start.
fn may_have_lost_quorum(
    outcome: &RunOutcome,
    fences: &[Fence],
    detection_time: Duration,
    now: Duration,
) -> bool {
    let since = now.saturating_sub(detection_time * 3);
    let is_recent =
        |(at, step): &(Duration, ScheduledFault)| is_disturbance(&step.fault) && *at + step.duration >= since;
    outcome.steps.iter().any(is_recent)
        || fences.iter().any(|fence| fence.time.unix() >= outcome.start_time + since)
}

#[cfg(test)]
mod tests;
