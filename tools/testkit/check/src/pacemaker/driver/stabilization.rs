//! Waits until the cluster has finished reacting to a change.
//!
//! The cluster is stable when Pacemaker's membership matches the nodes that can communicate, no action is pending,
//! and the scheduler finds nothing to do. If the scheduler does find work but the controller stays idle, Pacemaker
//! has given up, for example on fencing. That state counts as stable after a longer wait.

use std::time::{Duration, Instant};

use uo2cb_fast_clock::unix_now;
use uo2cb_pacemaker::status_parser::{self, StableState};
use uo2cb_pacemaker::{Event, Scenario};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::psi::cpu_stall_time;

use super::{Driver, Group};

/// The interval between queries to Pacemaker. Each change in the history restarts the interval.
const QUERY_INTERVAL: Duration = Duration::from_millis(750);
/// How long the controller may stay idle while work is pending. After that, Pacemaker is assumed to have
/// given up. The cluster's `transition-delay` extends this period.
const GIVE_UP_PERIOD: Duration = Duration::from_secs(6);
/// How long the quorum device may need to connect and vote after a boot.
const FIRST_VOTE_PERIOD: Duration = Duration::from_secs(8);
/// How long the nodes may wait for the quorum device's first vote. The device's `sync_timeout` extends this limit.
const VOTE_TIMEOUT: Duration = Duration::from_secs(15);
/// After this many exits without a vote, corosync-qdevice is assumed to fail at every start.
const MAX_DEVICE_EXITS: usize = 3;
/// How long any cluster may take to stabilize. `time_limit` adds time for the cluster's size and its
/// configured delays.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(150);
const TIME_PER_INSTANCE: Duration = Duration::from_millis(500);
/// The maximum factor by which CPU starvation extends a time limit.
const MAX_TIMEOUT_FACTOR: u32 = 4;
/// After this many failed attempts to stop a resource, the cluster is assumed to retry forever.
const MAX_STOP_ATTEMPTS: usize = 20;

/// A time limit that CPU starvation extends.
struct Deadline {
    limit: Duration,
    start: Instant,
    stalled_before: Duration,
}

impl Deadline {
    fn after(limit: Duration) -> Self {
        Self { limit, start: Instant::now(), stalled_before: cpu_stall_time() }
    }

    fn has_passed(&self) -> bool {
        let stalled = cpu_stall_time().saturating_sub(self.stalled_before);
        self.start.elapsed() >= self.limit + stalled.min(self.limit * (MAX_TIMEOUT_FACTOR - 1))
    }
}

impl Driver<'_> {
    /// The sets of running nodes that can communicate with each other.
    pub(super) fn groups(&self) -> Vec<Group> {
        let mut members = self.all_nodes();
        members.retain(|node| self.is_running(*node) && !self.replay.absent.contains(node));
        let is_partitioned = self.params.scenario.is_partition() && self.replay.is_fault_active();
        let (isolated, others): (Group, Group) =
            members.into_iter().partition(|node| is_partitioned && *node == self.outcome.target);
        [isolated, others].into_iter().filter(|group| !group.is_empty()).collect()
    }

    fn time_limit(&self) -> Duration {
        let model = self.params.model;
        let network = self.params.model.network();
        let work = TIME_PER_INSTANCE * (model.resources.len() * model.nodes().len()) as u32;
        self.params.common.timeout.unwrap_or(
            SETTLE_TIMEOUT + work + model.configured_delay + network.detection_time + network.sync_timeout,
        )
    }

    /// How long a state must last to count as stable. During this time, the sbd watchdog or a vote of the
    /// quorum device could still change the state.
    fn min_stable_time(&self) -> Duration {
        if !self.replay.is_fault_active() {
            return Duration::ZERO;
        }

        let model = self.params.model;
        let sbd = model.sbd.as_ref().filter(|sbd| sbd.resets_running_nodes());
        let watchdog = sbd.map(|sbd| sbd.timeout + Duration::from_secs(2));
        let vote = (self.params.scenario == Scenario::PartitionedStart && model.network().quorum_device)
            .then_some(FIRST_VOTE_PERIOD);
        watchdog.max(vote).unwrap_or_default()
    }

    /// Waits until the cluster is stable, and records the outcome in the history. Returns false on a timeout,
    /// or if the verdict is already decided.
    pub(super) fn stabilize(&mut self) -> Result<bool, CommandError> {
        let Some(states) = self.wait_until_stable()? else {
            if !self.replay.is_decided() {
                self.record("timeout")?;
            }
            return Ok(false);
        };

        let has_failure = states.iter().any(|state| state.has_failure);
        let is_first_state = self.replay.injection.is_none_or(|fault| {
            fault.scenario == Scenario::PartitionedStart && self.replay.is_fault_active()
        });
        if has_failure && is_first_state {
            self.record("failure")?;
        }

        // Record that Pacemaker has detected the fault. For a stop failure, that requires a failed action in
        // its status. In the other scenarios, a stable state implies that Pacemaker has seen the target leave.
        if self.replay.is_fault_active() && (self.params.scenario != Scenario::StopFailure || has_failure) {
            self.record("noticed")?;
        }

        for node in self.unclean_nodes(&states) {
            self.history.append(unix_now(None), node, "unclean")?;
        }
        self.record("stable")?;
        Ok(true)
    }

    /// The nodes that the cluster has failed to fence.
    fn unclean_nodes(&self, states: &[StableState]) -> Group {
        let mut unclean = Group::new();
        for state in states.iter().filter(|state| state.has_quorum) {
            unclean.extend(&state.unclean);
        }

        // Nodes that boot without quorum list all missing nodes as unclean, and rightly wait for them. The
        // view of nodes without quorum therefore counts only if resources have run and no node has rebooted.
        let is_waiting = self.params.scenario == Scenario::PartitionedStart && self.replay.roles().is_empty();
        let target = self.outcome.target;
        if !is_waiting
            && !self.replay.has_fenced()
            && states.last().is_some_and(|state| state.unclean.contains(&target))
        {
            unclean.insert(target);
        }
        unclean
    }

    /// Returns the state of each group once all of them are stable.
    pub(super) fn wait_until_stable(&mut self) -> Result<Option<Vec<StableState>>, CommandError> {
        let deadline = Deadline::after(self.time_limit());
        let mut vote_deadline = None;
        let mut last_query = Instant::now();
        let mut stable = None::<(Vec<StableState>, Instant)>;

        while !deadline.has_passed() {
            let has_changed = self.poll()?;
            if self.replay.injection.is_none()
                && self.has_logged(&self.all_nodes(), status_parser::NODE_LOST_MESSAGE)
            {
                self.disturbance = Some("Corosync lost a node before the fault was injected");
                return Err(CommandError::new("the lab was disturbed"));
            }

            if let Some((node, exits)) = self.node_awaiting_vote() {
                let limit = VOTE_TIMEOUT + self.params.model.network().sync_timeout;
                let vote_deadline = vote_deadline.get_or_insert_with(|| Deadline::after(limit));
                if exits >= MAX_DEVICE_EXITS || vote_deadline.has_passed() {
                    return Err(self.missing_vote_error(node));
                }
            }

            let entries = self.history.history.entries();
            let exits = entries.iter().filter(|entry| matches!(entry.event, Event::DaemonExited { .. }));
            if self.replay.is_decided()
                || !self.is_up && exits.count() >= self.all_nodes().len() && !self.replay.has_fenced()
            {
                break;
            } else if self.replay.is_fault_active() && self.replay.failed_stops >= MAX_STOP_ATTEMPTS {
                return Ok(Some(Vec::new()));
            } else if has_changed || self.off_since.keys().any(|node| !self.stays_off(*node)) {
                last_query = Instant::now();
                stable = None;
            }

            if last_query.elapsed() < QUERY_INTERVAL {
                continue;
            }

            let groups = self.groups_to_query();
            let states: Option<Vec<_>> = groups.iter().map(|group| self.settled_state(group)).collect();
            let unchanged = stable.take().filter(|(before, _)| Some(before) == states.as_ref());
            let since = unchanged.map_or_else(Instant::now, |(_, since)| since);
            last_query = Instant::now();
            let Some(states) = states else { continue };

            self.is_up = true;
            let has_no_work = |group| {
                self.transition_graph(group, &[]).is_some_and(|graph| !status_parser::has_actions(&graph))
            };
            let has_given_up = since.elapsed() >= GIVE_UP_PERIOD + self.params.model.transition_delay;
            if since.elapsed() < self.min_stable_time() || !has_given_up && !groups.iter().all(has_no_work) {
                stable = Some((states, since));
            } else if !self.update()? {
                // The history is unchanged, so Pacemaker has not acted during the queries.
                return Ok(Some(states));
            }
        }

        let has_acted = self.replay.has_fenced() || !self.replay.roles().is_empty();
        if self.is_up || has_acted { Ok(None) } else { Err(self.startup_error()) }
    }

    /// During the fault, a group whose nodes have all lost the race for the storage is not queried.
    fn groups_to_query(&self) -> Vec<Group> {
        let mut groups = self.groups();
        if self.replay.is_fault_active() {
            groups.retain(|group| !group.iter().all(|node| self.replay.has_lost_storage_race(*node)));
        }
        groups
    }

    /// The state of a group that is stable and runs no transition.
    fn settled_state(&self, group: &Group) -> Option<StableState> {
        let state = self.stable_state(group)?;
        if self.is_in_transition(group) { None } else { Some(state) }
    }
}
