//! The workload of `--regions`: asks the stack to join and leave regions as the schedule says, keeps the joined
//! regions in use, and checks the answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use uo2cb_lab::client::send_request;
use uo2cb_lab::rpc::{LabAnswer, LabRequest, Membership, ScheduledFault};
use uo2cb_node::control::Client;
use uo2cb_protocol::{FaultKind, StackRule, Time, Violation, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::fast_clock::unix_now;
use uo2cb_sys::psi::cpu_stall_time;

use super::Runner;
use crate::stack::config::REGION;
use crate::stack::mount_generator::region_name;
use crate::stack::mount_helper::MountHelper;
use crate::stack::simulated_mount::Consumer;

/// The entry number of the mounts after the final crash, which are not in the schedule.
const UNSCHEDULED_MOUNT: usize = 0;
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// The workload on one node, from one boot to the next.
#[derive(Default)]
pub(super) struct NodeMounts {
    /// The PID of the node's process.
    incarnation: Option<u32>,
    pub(super) helper: Option<MountHelper>,
    regions: BTreeMap<String, Mount>,
}

#[derive(Default)]
struct Mount {
    /// The number of the schedule's entry for which the node has been asked to join. `None` after a leave.
    entry: Option<usize>,
    /// Keeps the region in use after a successful join.
    consumer: Option<Consumer>,
    /// The open request, with its start time.
    request: Option<(Request, Time)>,
    /// Whether the extra request before the leave has been made.
    has_probed: bool,
    retry_at: Option<Instant>,
    /// The exit status of the latest request, if it failed.
    failure: Option<i32>,
}

#[derive(Clone, Copy, PartialEq)]
enum Request {
    Join,
    Leave,
    /// A leave while the region is still in use, which the stack must refuse.
    BusyLeave,
    /// A join of a region that is already joined, which must do no harm.
    RepeatedJoin,
}

impl Request {
    fn action(self) -> &'static str {
        if self.is_join() { "join" } else { "leave" }
    }

    fn is_join(self) -> bool {
        matches!(self, Self::Join | Self::RepeatedJoin)
    }
}

impl Mount {
    /// The request that is needed next. `wanted` is the number of the active entry for this node and region.
    fn next_request(&self, wanted: Option<usize>) -> Option<Request> {
        let is_in_use = self.consumer.as_ref().is_some_and(|consumer| !consumer.has_exited());
        let is_holding = self.consumer.as_ref().is_some_and(Consumer::is_holding);
        match self.entry {
            None => wanted.map(|_| Request::Join),
            // The stack may give up a region, for example without quorum.
            Some(entry) if wanted == Some(entry) => (!is_in_use).then_some(Request::Join),
            Some(entry) if is_holding && entry % 2 == 1 && !self.has_probed => Some(Request::BusyLeave),
            Some(entry) if is_holding && entry % 4 == 0 && !self.has_probed => Some(Request::RepeatedJoin),
            Some(_) => Some(Request::Leave),
        }
    }
}

impl NodeMounts {
    /// Kills the running helpers. Their requests are repeated.
    pub(super) fn abort_requests(&mut self) {
        self.helper = None;
        for mount in self.regions.values_mut() {
            if let (Some((Request::BusyLeave, _)), Some(consumer)) = (mount.request.take(), &mount.consumer) {
                consumer.set_pinned(false);
            }
        }
    }

    pub(super) fn consumers(&self) -> impl Iterator<Item = &Consumer> {
        self.regions.values().filter_map(|mount| mount.consumer.as_ref())
    }

    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.regions.values().filter_map(|mount| mount.retry_at).filter(|at| *at > Instant::now()).min()
    }
}

impl Runner<'_> {
    fn workload_regions(&self) -> impl Iterator<Item = String> + use<> {
        (1..=self.check.config.regions).map(region_name)
    }

    /// The number of the active entry that mounts `region` on `node`.
    fn wanted_mount(&self, node: u8, region: &str) -> Option<usize> {
        let mut active = self.active_faults().into_iter();
        let found = active
            .find(|one| one.fault.cables.node == Some(node) && one.fault.region.as_deref() == Some(region));
        // After the final crash, the next node leaves the regions that it has mounted, and joins the others.
        let is_reversed = self.dead_node.is_some_and(|dead| node == 1 + dead % self.check.config.nodes);
        match found {
            Some(planned) if !is_reversed => Some(planned.number),
            None if is_reversed => Some(UNSCHEDULED_MOUNT),
            _ => None,
        }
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
        let has_stack = node.stack.is_some();
        let is_stopping =
            |pid: &u32| node.shutdown_deadline.is_some() || node.stopped_incarnation == Some(*pid);
        let incarnation = self.snapshot.running.get(&num).copied().filter(|pid| !is_stopping(pid));
        let has_current_stack = has_stack && node.stack_incarnation == incarnation;

        if mounts.incarnation != incarnation {
            for entry in mounts.regions.values().filter_map(|mount| mount.entry) {
                self.record_end(entry)?;
            }
            *mounts = NodeMounts { incarnation, ..NodeMounts::default() };
        }
        let Some(pid) = incarnation else { return Ok(()) };

        match mounts.helper.as_mut().map(MountHelper::replies) {
            Some(Some(replies)) => {
                for (region, status) in replies {
                    if let Some(mount) = mounts.regions.get_mut(&region) {
                        self.handle_reply(num, pid, &region, mount, status)?;
                    }
                }
            }
            Some(None) => {
                mounts.abort_requests();
                mounts.regions.entry(REGION.into()).or_default().retry_at =
                    Some(Instant::now() + RETRY_DELAY);
            }
            None => {}
        }

        let is_due =
            |mount: &Mount| mount.request.is_none() && mount.retry_at.is_none_or(|at| at <= Instant::now());
        if mounts.helper.is_none() {
            let is_paused = self.has_active_fault(num, &FaultKind::Pause);
            if !has_current_stack || is_paused || !mounts.regions.get(REGION).is_none_or(is_due) {
                return Ok(());
            }
            let helper =
                MountHelper::start(&self.launcher, num, pid, &self.check.config.helper(), &self.run.dir);
            mounts.helper = Some(helper.map_err(|error| CommandError::at(&self.run.dir, error))?);
        }
        let Some(helper) = &mut mounts.helper else { return Ok(()) };

        for region in self.workload_regions().chain([REGION.into()]) {
            let mount = mounts.regions.entry(region.clone()).or_default();
            if !is_due(mount) {
                continue;
            }
            let request = if region == REGION {
                (!self.snapshot.members.contains(&num)).then_some(Request::Join)
            } else {
                self.prepare_request(num, &region, mount)?
            };
            if let Some(request) = request {
                mount.request = Some((request, unix_now(None).into()));
                helper.request(request.action(), &region);
            }
        }
        Ok(())
    }

    /// Returns the request that is needed next, and updates `mount` for it.
    fn prepare_request(
        &mut self,
        num: u8,
        region: &str,
        mount: &mut Mount,
    ) -> Result<Option<Request>, CommandError> {
        let wanted = self.wanted_mount(num, region);
        let request = mount.next_request(wanted);
        match (request, wanted) {
            (Some(Request::Join), Some(entry)) => {
                mount.entry = Some(entry);
                mount.consumer = None;
                self.record_effect(entry, unix_now(None))?;
            }
            (Some(Request::BusyLeave), _) => {
                mount.has_probed = true;
                if let Some(consumer) = &mount.consumer {
                    consumer.set_pinned(true);
                }
            }
            (Some(Request::RepeatedJoin), _) => mount.has_probed = true,
            (Some(Request::Leave), _) => mount.consumer = None,
            _ => {}
        }
        Ok(request)
    }

    fn handle_reply(
        &mut self,
        num: u8,
        pid: u32,
        region: &str,
        mount: &mut Mount,
        status: i32,
    ) -> Result<(), CommandError> {
        let Some((request, started)) = mount.request.take() else { return Ok(()) };
        match request {
            Request::BusyLeave => return self.check_busy_leave(num, region, mount, status),
            Request::RepeatedJoin => return Ok(()),
            Request::Join | Request::Leave => {}
        }

        // The stack may join R by itself, so the answers for R do not matter.
        mount.failure = Some(status).filter(|status| *status != 0);
        if status != 0 || region == REGION {
            self.outcome.failed_joins += usize::from(status != 0 && request == Request::Join);
            mount.retry_at = Some(Instant::now() + RETRY_DELAY);
            return Ok(());
        }

        let membership = self.membership(num, region)?;
        let is_join = request == Request::Join;
        let has_joined_and_left = is_join && membership.left.is_some_and(|left| left >= started);
        // The observer may lag behind the node, so confirm a wrong state there.
        if membership.is_member != is_join
            && !has_joined_and_left
            && self.is_member(pid, num, region) == Some(!is_join)
        {
            let (rule, state) =
                if is_join { (StackRule::Join, "is not") } else { (StackRule::Leave, "is still") };
            let text =
                format!("`{} {region}` succeeded on n{num}, but the node {state} a member", request.action());
            return self.report_violation(rule, num, region, text);
        }

        if is_join {
            self.outcome.joins += 1;
            mount.consumer = self.start_consumer(num, pid, region);
            if !membership.is_member {
                mount.retry_at = Some(Instant::now() + RETRY_DELAY);
            }
        } else if let Some(entry) = mount.entry {
            self.outcome.leaves += 1;
            *mount = Mount::default();
            self.record_end(entry)?;
        }
        Ok(())
    }

    fn check_busy_leave(
        &mut self,
        num: u8,
        region: &str,
        mount: &Mount,
        status: i32,
    ) -> Result<(), CommandError> {
        // The region was in use throughout only if it still is.
        let Some(consumer) = mount.consumer.as_ref().filter(|consumer| consumer.is_holding()) else {
            return Ok(());
        };
        consumer.set_pinned(false);

        let text = if status == 0 {
            format!("`leave {region}` succeeded on n{num} while the region was in use")
        } else if consumer.has_lost_membership() && !self.may_have_lost_quorum() {
            format!(
                "`leave {region}` failed on n{num}, but removed the node's symlink while the region was in use"
            )
        } else {
            return Ok(());
        };
        self.report_violation(StackRule::BusyLeave, num, region, text)
    }

    /// Whether a recent fault or fence gives a stack a reason to give up its regions.
    fn may_have_lost_quorum(&self) -> bool {
        let since = self.start_time.elapsed().saturating_sub(self.check.detection_time() * 3);
        let is_recent = |(at, planned): &(Duration, ScheduledFault)| {
            !matches!(planned.fault.kind, FaultKind::Mount | FaultKind::SlowCall)
                && *at + planned.duration >= since
        };
        let mut fences = self.snapshot.fences.iter();
        self.outcome.faults.iter().any(is_recent)
            || fences.any(|fence| fence.time.unix() >= self.outcome.start_time + since)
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
        let found = status.regions.iter().find(|one| one.name == region);
        Some(found.is_some_and(|region| region.up.iter().any(|up| up.num == num)))
    }

    /// Returns the joins and leaves that are not done yet: the node, the region and the request.
    fn pending_mounts(&self) -> Vec<(u8, String, Request)> {
        let unmounted = Mount::default();
        let mut pending = Vec::new();
        for (num, node) in self.nodes.iter().filter(|(num, _)| self.dead_node != Some(**num)) {
            for region in self.workload_regions() {
                let mount = node.mounts.regions.get(&region).unwrap_or(&unmounted);
                let open = mount.request.map(|(request, _)| request);
                if let Some(request) = open.or_else(|| mount.next_request(self.wanted_mount(*num, &region))) {
                    pending.push((*num, region, request));
                }
            }
        }
        pending
    }

    pub(super) fn has_pending_mounts(&self) -> bool {
        !self.pending_mounts().is_empty()
    }

    /// Runs until all joins and leaves have finished. Time spent waiting for a CPU extends `timeout`.
    pub(super) fn await_mounts(&mut self, timeout: Duration) -> Result<(), Option<CommandError>> {
        let started = Instant::now();
        let earlier_stalls = cpu_stall_time();
        let is_late = || {
            let elapsed = started.elapsed();
            elapsed - cpu_stall_time().saturating_sub(earlier_stalls).min(elapsed * 9 / 10) >= timeout
        };
        self.run_until(|runner| !runner.has_pending_mounts() || is_late())?;

        for (num, region, request) in self.pending_mounts() {
            let failure = self.nodes[&num].mounts.regions.get(&region).and_then(|mount| mount.failure);
            let why = failure.map(|status| format!(" (last exit status: {status})")).unwrap_or_default();
            let text = format!("timed out waiting for `{} {region}` on n{num}{why}", request.action());
            let rule = if request.is_join() { StackRule::Join } else { StackRule::Leave };
            if self.outcome.violations.is_empty() {
                self.report_violation(rule, num, &region, text)?;
            }
        }
        self.run_until(|_| true)
    }

    fn report_violation(
        &mut self,
        rule: StackRule,
        num: u8,
        region: &str,
        text: String,
    ) -> Result<(), CommandError> {
        let node = format!("n{num}");
        self.record_violation(make!(Violation {
            by: Some(node.clone()),
            nodes: vec![node],
            region: region.to_owned(),
            rule: rule.to_string(),
            text,
            time: unix_now(None).into(),
        }))
    }
}
