//! Drives one scenario in its lab: boots the cluster, injects the fault, waits for the cluster to stabilize,
//! heals the fault, and waits for recovery.
//!
//! The driver appends its own actions and observations to the history. The verdict depends only on the
//! history.

mod nemesis;
mod node_inspection;
mod stabilization;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use uo2cb_fast_clock::unix_now;
use uo2cb_lab::LabDir;
use uo2cb_lab::client::{Subscription, send_request, send_without_reply};
use uo2cb_lab::rpc::{LabRequest, LabSnapshot, NodeAction};
use uo2cb_lab::stack_process::{StackLauncher, StackProcess};
use uo2cb_pacemaker::{Replay, Rule, Scenario, Violation};
use uo2cb_protocol::make;
use uo2cb_sys::error::CommandError;

use super::history_file::HistoryFile;
use super::outcome::{ScenarioOutcome, ScenarioRun};
use crate::lab::artifact_paths::output_path;
use crate::lab::journal_writer::record_scenario;
use crate::lab::lab_command::check_logs;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_BOOT_TIME: Duration = Duration::from_secs(8);
/// A placeholder for calls that require a region name. The Pacemaker check uses no heartbeat region.
const NO_REGION: &str = "none";

/// A set of nodes, given by their indices in the model.
type Group = BTreeSet<usize>;

fn lab_number(node: usize) -> u8 {
    node as u8 + 1
}

pub(super) struct Driver<'a> {
    params: ScenarioRun<'a>,
    dir: &'a Path,
    lab_dir: LabDir,
    launcher: StackLauncher,
    snapshot: LabSnapshot,
    stacks: BTreeMap<usize, StackProcess>,
    /// The nodes that are off. Each has the time at which the driver first saw it off, and the duration of
    /// its reboot.
    off_since: BTreeMap<usize, (Instant, Duration)>,
    /// The groups whose sizes were last written to the files `peers.nN`. A booting node reads its file to
    /// learn how many Corosync members to wait for.
    announced_groups: Vec<Group>,
    history: HistoryFile<'a>,
    /// The state of the cluster according to `history`.
    replay: Replay<'a>,
    /// Whether fenced nodes are kept off, so that the others have to take over without them.
    keeps_nodes_off: bool,
    /// Whether Pacemaker has been ready on at least one node.
    is_up: bool,
    /// Whether a fencing race is expected, because the two nodes have almost the same fencing delay.
    expects_race: bool,
    /// The number of CPU stalls that Corosync had reported when the fault was injected.
    earlier_stalls: usize,
    /// Set if the load on the host has made the result unreliable. Describes the symptom.
    pub(super) disturbance: Option<&'static str>,
    outcome: ScenarioOutcome,
}

impl<'a> Driver<'a> {
    pub(super) fn new(params: ScenarioRun<'a>, dir: &'a Path, lab: &Path) -> Result<Self, CommandError> {
        let root = params.root.filter(|root| *root != Path::new("/")).map(Path::to_path_buf);
        let shared_dirs = [dir.into()].into_iter().chain(root).collect();
        let history = HistoryFile::new(dir, params.model);

        let mut driver = Self {
            params,
            dir,
            lab_dir: LabDir::open(lab)?,
            launcher: StackLauncher {
                lab: lab.into(),
                region: NO_REGION.into(),
                shared_dirs,
                ..StackLauncher::default()
            },
            snapshot: LabSnapshot::default(),
            stacks: BTreeMap::new(),
            off_since: BTreeMap::new(),
            announced_groups: Vec::new(),
            replay: Replay::new(params.model, &history.history),
            history,
            keeps_nodes_off: false,
            is_up: false,
            expects_race: false,
            earlier_stalls: 0,
            disturbance: None,
            outcome: ScenarioOutcome {
                start_time: unix_now(None),
                target: params.target,
                ..ScenarioOutcome::default()
            },
        };

        driver.update()?;
        Ok(driver)
    }

    fn all_nodes(&self) -> Group {
        (0..self.params.model.nodes().len()).collect()
    }

    fn is_running(&self, node: usize) -> bool {
        self.snapshot.running.contains_key(&lab_number(node))
    }

    fn send(&self, request: LabRequest) -> Result<(), CommandError> {
        send_request(&self.lab_dir, request).map(drop)
    }

    /// Runs the scenario. A violation that occurred before an error is still reported.
    pub(super) fn run(&mut self) -> Result<ScenarioOutcome, CommandError> {
        let model = self.params.model;
        let clock = Instant::now();
        let mut executed = self.execute();
        let verdict = Replay::new(model, &self.history.history).verdict();

        // Report a violation only if `update` finds the history complete. A lost line can cause a false
        // violation: if a resource's stop is missing, the resource seems to be active on two nodes.
        if executed.is_ok() {
            executed = self.update().map(drop);
        }
        let mut run_error = None;
        if let Err(error) = executed {
            if verdict.violations.is_empty() || self.update().is_err() {
                return Err(error);
            }
            run_error = Some(error);
        }

        // A stall alone cannot cause the most severe violations, so those count. Clusters with
        // sbd are the exception, because load can delay the mock sbd.
        let is_certain = model.sbd.is_none()
            && verdict.violations.first().is_some_and(|worst| worst.rule <= Rule::UnfencedFileSystem);
        if self.has_second_fault(&verdict.violations) {
            self.disturbance = Some("a rebooted node lost its peer without an injected fault");
        } else if !verdict.passed() && !is_certain && self.count_stalls() > self.earlier_stalls {
            self.disturbance = Some("Corosync was starved of CPU");
        } else if verdict.passed() && self.expects_race && verdict.fences > 0 {
            self.disturbance = Some("one node won a fencing race although the delays favor neither");
        }

        let recorded = self.record_violations(&verdict.violations);
        let race_percent = if verdict.fences > 1 { self.outcome.race_percent } else { None };
        Ok(ScenarioOutcome {
            verdict,
            race_percent,
            duration: clock.elapsed(),
            error: run_error.or(recorded.err()),
            ..self.outcome
        })
    }

    /// Writes the violations to the lab's journal, and checks that no write to the lab's logs has failed.
    fn record_violations(&self, violations: &[Violation]) -> Result<(), CommandError> {
        for violation in violations {
            self.send(LabRequest::RecordViolation { violation: self.journal_entry(violation) })?;
        }
        check_logs(&self.lab_dir)
    }

    fn execute(&mut self) -> Result<(), CommandError> {
        let ScenarioRun { model, scenario, .. } = self.params;
        if scenario == Scenario::PartitionedStart {
            self.inject()?;
            self.boot_all()?;
        } else {
            self.boot_all()?;
            self.form_cluster()?;
            if !self.stabilize()? || self.replay.roles().is_empty() {
                return Ok(());
            }

            if scenario == Scenario::StopFailure {
                self.outcome.target = self.replay.choose_target(self.outcome.target);
            }
            self.inject()?;
            // Corosync needs at least half of `detection_time` to detect a lost node. Do not query the
            // cluster earlier.
            let end = Instant::now() + model.network().detection_time / 2;
            while Instant::now() < end {
                self.poll()?;
            }
        }

        if self.stabilize()? && self.keeps_nodes_off && !self.off_since.is_empty() {
            self.release_fenced_nodes()?;
        }

        self.keeps_nodes_off = false;
        let is_decided = self.replay.is_decided();
        if !is_decided {
            self.heal()?;
        }
        if let Some(fault) = self.replay.injection {
            let title = model.scenario_title(scenario, fault.target, fault.resource);
            record_scenario(&self.lab_dir, scenario, &title, fault.time)?;
        }

        // After a partitioned start, the cluster forms only now that the partition has healed. Grant the
        // tickets at this point, as a ticket manager would.
        let needs_tickets = scenario == Scenario::PartitionedStart && !model.tickets().is_empty();
        if !is_decided && self.stabilize()? && needs_tickets {
            self.grant_tickets()?;
            self.stabilize()?;
        }
        Ok(())
    }

    /// Lets the fenced nodes reboot, and waits until they have rejoined.
    fn release_fenced_nodes(&mut self) -> Result<(), CommandError> {
        self.keeps_nodes_off = false;
        self.record("released")?;

        // Shorten the reboots. They were slow only to let the other nodes detect the failure, which has
        // now happened.
        for (_, boot_time) in self.off_since.values_mut() {
            *boot_time = MIN_BOOT_TIME;
        }

        if self.off_since.keys().any(|node| !self.stays_off(*node)) {
            self.stabilize()?;
        }
        Ok(())
    }

    /// Waits until all nodes have joined, and then restores the cluster properties that were overridden for
    /// cluster formation.
    fn form_cluster(&mut self) -> Result<(), CommandError> {
        self.wait_until_stable()?.ok_or_else(|| self.startup_error())?;
        self.grant_tickets()?;
        for [command, option, xml] in &self.params.model.formation.restore {
            self.configure(&["cibadmin", command, option, xml])?;
        }
        Ok(())
    }

    fn grant_tickets(&self) -> Result<(), CommandError> {
        for ticket in self.params.model.tickets() {
            self.configure(&["crm_ticket", "--grant", "--force", "--ticket", ticket])?;
        }
        Ok(())
    }

    /// Runs a command that changes the CIB. Tries one node after another until the command succeeds.
    fn configure(&self, command: &[&str]) -> Result<(), CommandError> {
        if self.all_nodes().into_iter().any(|node| self.run_on_node(node, command).is_some()) {
            return Ok(());
        }
        let command = command.join(" ");
        Err(CommandError::new(format!("cannot configure the cluster in the lab: `{command}` failed")))
    }

    /// Starts all nodes, beginning with the host of the quorum device.
    fn boot_all(&mut self) -> Result<(), CommandError> {
        let count = self.all_nodes().len() + usize::from(self.params.model.network().quorum_device);
        for node in (0..count).rev() {
            self.boot(node)?;
        }
        Ok(())
    }

    fn boot(&mut self, node: usize) -> Result<(), CommandError> {
        let number = lab_number(node);
        let Some(node_pid) = self.snapshot.running.get(&number).copied() else { return Ok(()) };

        let mut args =
            vec!["bash".into(), self.dir.join("node.sh").into(), self.dir.into(), number.to_string().into()];
        args.extend(self.params.root.map(Into::into));
        self.launcher.command = args;

        let path = output_path(self.dir, number);
        let failed = |error: std::io::Error| CommandError::at(&path, error);
        File::options().create(true).append(true).open(&path).map_err(failed)?;

        let stack = self.launcher.spawn(number, node_pid, self.dir).map_err(failed)?;
        self.stacks.insert(node, stack);
        Ok(())
    }

    fn record(&mut self, event: &str) -> Result<(), CommandError> {
        self.history.append(unix_now(None), self.outcome.target, event)?;
        self.update().map(drop)
    }

    /// Reads the state of the lab and the history. Returns whether either has changed.
    fn update(&mut self) -> Result<bool, CommandError> {
        // Subscribe anew for each poll. A lasting subscription would receive a snapshot for every start and
        // stop of a resource.
        let snapshot = Subscription::open(&self.lab_dir, NO_REGION, None)?.next(SNAPSHOT_TIMEOUT)?;
        let snapshot = snapshot.ok_or_else(|| CommandError::new("the lab supervisor is not responding"))?;

        for fence in snapshot.fences.iter().skip(self.snapshot.fences.len()) {
            let node = usize::from(fence.node) - 1;
            self.history.append(fence.time.unix(), node, &format!("off n{}", fence.by))?;
        }
        let nodes_changed = snapshot.running != self.snapshot.running;
        self.snapshot = snapshot;

        let history_changed = self.history.update()?;
        if history_changed {
            self.replay = Replay::new(self.params.model, &self.history.history);
        }

        let groups = self.groups();
        if groups != self.announced_groups {
            for group in &groups {
                for node in group.iter().copied().map(lab_number) {
                    self.write_marker(&format!("peers.n{node}"), &format!("{}\n", group.len()))?;
                }
            }
            self.announced_groups = groups;
        }
        Ok(nodes_changed || history_changed)
    }

    /// Waits for a moment, updates the state, and reboots fenced nodes. Returns whether anything has changed.
    fn poll(&mut self) -> Result<bool, CommandError> {
        let ScenarioRun { common, cancel, model, progress, name, .. } = self.params;
        cancel.check()?;
        thread::sleep(POLL_INTERVAL);
        let has_changed = self.update()?;
        self.check_boot_scripts()?;

        let latest = if has_changed { self.history.history.entries().last() } else { None };
        progress
            .show(latest.and_then(|entry| model.describe_entry(entry)).map(|text| format!("{name}: {text}")));

        // By default, keep the node off for longer than Corosync needs to detect the failure, as a real reboot would.
        let boot_time = common
            .reboot_delay
            .unwrap_or_else(|| MIN_BOOT_TIME.max(model.network().detection_time + Duration::from_secs(3)));
        for node in self.all_nodes() {
            if let Some(node_pid) = self.snapshot.running.get(&lab_number(node)) {
                self.off_since.remove(&node);
                if self.stacks.get(&node).is_none_or(|stack| stack.node_pid != *node_pid) {
                    self.boot(node)?;
                }
                continue;
            }

            let (since, needed) = *self.off_since.entry(node).or_insert_with(|| (Instant::now(), boot_time));
            if since.elapsed() >= needed && !self.stays_off(node) {
                self.off_since.insert(node, (Instant::now(), boot_time));
                let request =
                    LabRequest::Node { action: NodeAction::Start, node: lab_number(node), after_ms: None };
                send_without_reply(&self.lab_dir, &request);
            }
        }
        Ok(has_changed)
    }

    /// Whether a node must stay off for now. A crashed node stays off until the fault is healed. So does a
    /// fenced node if the fence action was a power-off and not a reboot.
    fn stays_off(&self, node: usize) -> bool {
        let has_marker = |name| self.dir.join(format!("{name}.n{}", lab_number(node))).exists();
        self.keeps_nodes_off || has_marker("fail/power") || has_marker("off")
    }

    /// Converts a violation to an entry for the lab's journal. The entry's time, nodes and resource determine
    /// where the timeline shows the violation.
    fn journal_entry(&self, violation: &Violation) -> uo2cb_protocol::Violation {
        let model = self.params.model;
        let resource = violation.roles.first().map(|role| model.resources[role.resource].name.clone());
        make!(uo2cb_protocol::Violation {
            nodes: violation.nodes.iter().map(|node| model.nodes()[*node].clone()).collect(),
            region: resource.unwrap_or_default(),
            rule: violation.rule.name().to_owned(),
            text: violation.text.clone(),
            time: violation.time.into(),
        })
    }
}
