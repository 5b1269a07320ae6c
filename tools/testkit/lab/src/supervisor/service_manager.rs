//! Acts as the service manager of each host. It starts the stack on each node, and the service on its host, at every
//! boot. It restarts a stack that exits, but not the service.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use uo2cb_fast_clock::unix_now;
use uo2cb_process::spawn;
use uo2cb_protocol::{LabNodeState, SERVICE, host_name};

use super::node::SHUTDOWN_TIMEOUT;
use super::{Event, Supervisor};
use crate::crash::Crash;
use crate::output_log::log_note;
use crate::rpc::{EarlyCrashes, StackPhase, StackStatus};
use crate::stack_output::Output;
use crate::stack_process::{StackExit, StackLauncher, StackProcess, failure_path, output_path};

/// An exit counts only if its node is still up after this time.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// How often to look for the exit of killed processes that are not children of the supervisor.
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct ServiceManager {
    /// Its command is not used.
    pub(super) launcher: StackLauncher,
    /// The directory that gets a copy of each stack's output.
    output_dir: Option<PathBuf>,
    /// Whether the stacks must not start yet.
    is_deferred: bool,
    units: BTreeMap<u8, Unit>,
    /// Describes the exit of the service, with its last output.
    pub(super) service_exit: Option<String>,
    /// Why a command could not be started.
    pub(super) error: Option<String>,
}

/// The command of one host.
struct Unit {
    command: Vec<OsString>,
    /// The PID of the host's process in the boot to which `state` belongs.
    boot: Option<u32>,
    state: State,
    /// The output of the last run. The processes that it has left behind may keep that open.
    output: Option<Output>,
    status: StackStatus,
}

enum State {
    /// The host is not up, or the service has exited.
    Idle,
    Waiting {
        start_at: Instant,
        exit: Option<Exit>,
    },
    Running(Running),
}

/// An exit that no fault has caused.
struct Exit {
    status: ExitStatus,
    early_crash: Option<Crash>,
    last_output: String,
}

pub(super) struct Running {
    pub(super) process: StackProcess,
    output: Output,
    /// When a stack that has got SIGTERM is killed.
    kill_at: Option<Instant>,
    pub(super) is_hung: bool,
}

impl Running {
    pub(super) fn terminate(&mut self) {
        self.process.terminate();
        self.kill_at = Some(Instant::now() + SHUTDOWN_TIMEOUT);
    }
}

impl ServiceManager {
    pub(super) fn new(launcher: StackLauncher) -> Self {
        Self {
            launcher,
            output_dir: None,
            is_deferred: true,
            units: BTreeMap::new(),
            service_exit: None,
            error: None,
        }
    }

    pub(super) fn add(&mut self, host: u8, command: Vec<OsString>) {
        let unit =
            Unit { command, boot: None, state: State::Idle, output: None, status: StackStatus::default() };
        self.units.insert(host, unit);
    }

    /// Lets the stacks start.
    pub(super) fn start(&mut self, seed: Option<u64>, output_dir: Option<PathBuf>) {
        self.launcher.seed = seed;
        self.output_dir = output_dir;
        self.is_deferred = false;
    }

    pub(super) fn manages(&self, host: u8) -> bool {
        self.units.contains_key(&host)
    }

    /// The process of a host's command, even if it has been told to exit.
    pub(super) fn process(&mut self, host: u8) -> Option<&mut Running> {
        match &mut self.units.get_mut(&host)?.state {
            State::Running(running) => Some(running),
            _ => None,
        }
    }

    /// The stack on a node, unless it has exited or has been told to exit.
    pub(super) fn running_stack(&mut self, node: u8) -> Option<&mut Running> {
        self.process(node).filter(|running| running.process.is_running())
    }

    /// Whether the stack on a node has got SIGTERM from a fault, and may be leaving its unused regions.
    pub(super) fn is_terminating(&mut self, node: u8) -> bool {
        self.process(node).is_some_and(|running| running.kill_at.is_some())
    }

    pub(super) fn statuses(&self) -> BTreeMap<u8, StackStatus> {
        let status = |unit: &Unit| {
            let phase = match &unit.state {
                State::Running(running) if running.process.is_running() => StackPhase::Running,
                State::Running(_) => StackPhase::Exiting,
                _ => StackPhase::Absent,
            };
            StackStatus { phase, boot: unit.boot, ..unit.status.clone() }
        };
        self.units
            .iter()
            .filter(|(host, _)| **host != SERVICE)
            .map(|(host, unit)| (*host, status(unit)))
            .collect()
    }

    /// Describes the crashes that have violated no rule.
    pub(super) fn early_crashes(&self) -> impl Iterator<Item = String> {
        self.units.iter().filter_map(|(node, unit)| Some(unit.status.early_crashes.as_ref()?.describe(*node)))
    }

    /// A time that has passed belongs to a host that is paused or deferred, and an event ends that.
    pub(super) fn next_timeout(&self) -> Option<Duration> {
        let now = Instant::now();
        let timer = |unit: &Unit| match &unit.state {
            State::Idle => None,
            State::Waiting { start_at, exit } => Some(*start_at).filter(|at| exit.is_some() || *at > now),
            State::Running(running) if running.process.is_awaiting_killed() => Some(now + KILL_POLL_INTERVAL),
            State::Running(running) => running.kill_at,
        };
        self.units.values().filter_map(timer).min().map(|at| at.saturating_duration_since(now))
    }
}

impl Supervisor {
    /// Does the work that is due on each host.
    pub(super) fn supervise_units(&mut self) {
        for host in Vec::from_iter(self.manager.units.keys().copied()) {
            let Some(mut unit) = self.manager.units.remove(&host) else { continue };
            self.supervise_unit(host, &mut unit);
            self.manager.units.insert(host, unit);
        }
    }

    fn supervise_unit(&mut self, host: u8, unit: &mut Unit) {
        let now = Instant::now();
        let node = self.nodes.iter().find(|node| node.num == host);
        let is_paused = node.is_some_and(|node| node.state == LabNodeState::Paused);
        let boot = node
            .filter(|node| node.is_serving() && self.shutdown_started.is_none())
            .and_then(|node| node.pid());

        if let State::Running(running) = &mut unit.state {
            // If the node rebooted while `lab run` was starting, that command could start the stack in the new boot.
            let is_outdated = boot.is_some() && boot != unit.boot && running.process.is_running();
            if is_outdated || running.kill_at.take_if(|at| now >= *at).is_some() {
                running.process.kill();
            }

            let Some(how) = running.process.poll_exit() else { return };
            unit.status.ends += 1;
            let exit = if boot == unit.boot { self.examine_exit(host, running, how) } else { None };
            unit.state = State::Waiting { start_at: now + RESTART_DELAY, exit };
        }

        if boot != unit.boot {
            unit.boot = boot;
            unit.state = boot.map_or(State::Idle, |_| State::Waiting { start_at: now, exit: None });
        }

        match (&mut unit.state, boot) {
            (State::Waiting { start_at, exit }, Some(boot)) if now >= *start_at => match exit.take() {
                Some(exit) if host == SERVICE => {
                    self.record_service_exit(&exit);
                    unit.state = State::Idle;
                }
                exit => {
                    if let Some(exit) = exit {
                        self.count_exit(host, &mut unit.status, exit);
                    }
                    if !is_paused && (host == SERVICE || !self.manager.is_deferred) {
                        unit.state = self.start_command(host, boot, unit);
                    }
                }
            },
            _ => {}
        }
    }

    fn start_command(&mut self, host: u8, boot: u32, unit: &mut Unit) -> State {
        match self.spawn_command(host, boot, unit) {
            Ok(running) => State::Running(running),
            Err(error) => {
                let why = format!("cannot start the command of {}: {error}", host_name(host));
                self.journal.log_line(&why);
                self.manager.error.get_or_insert(why);
                State::Waiting { start_at: Instant::now() + RESTART_DELAY, exit: None }
            }
        }
    }

    fn spawn_command(&self, host: u8, boot: u32, unit: &mut Unit) -> io::Result<Running> {
        let ServiceManager { launcher, output_dir, .. } = &self.manager;
        let copy = output_dir.as_ref().filter(|_| host != SERVICE).map(|dir| output_path(dir, host));
        let (pipe, output) = match unit.output.take().and_then(|last| Some((last.reopen()?, last))) {
            Some(reopened) => reopened,
            None => launcher.output.open(self.lab_dir.path(), host, copy.as_deref())?,
        };
        unit.output = Some(output.clone());

        let failure = failure_path(&self.lab_dir.runtime_dir(), host);
        let process = launcher.spawn_command(host, boot, &unit.command, failure, pipe)?;

        let exit = process.handle().try_clone()?;
        let events = self.sender.clone();
        let wake = move || {
            exit.wait();
            let _ = events.send(Event::Due);
        };
        spawn("stack", wake).map_err(|error| io::Error::other(error.message))?;
        Ok(Running { process, output, kill_at: None, is_hung: false })
    }

    fn examine_exit(&mut self, host: u8, running: &mut Running, how: StackExit) -> Option<Exit> {
        match how {
            StackExit::Expected => return None,
            StackExit::Unprompted => {}
            StackExit::ExecFailed(why) => self.exec_error = self.exec_error.take().or(Some(why)),
        }

        let status = running.process.own_exit_status()?;
        let early_crash = self.judge_restarted_stack(host, running.process.node_pid, status);
        Some(Exit { status, early_crash, last_output: running.output.last_lines() })
    }

    fn count_exit(&mut self, node: u8, counts: &mut StackStatus, exit: Exit) {
        counts.exits += 1;
        counts.last_status = exit.status.into_raw();
        log_note(&self.lab_dir, node, &format!("the stack has exited ({}), and is restarted", exit.status));

        let Some(crash) = exit.early_crash else { return };
        let first = EarlyCrashes {
            count: 0,
            time: unix_now(None).saturating_sub(RESTART_DELAY).into(),
            how: crash.to_string(),
            output: exit.last_output,
        };
        counts.early_crashes.get_or_insert(first).count += 1;
    }

    fn record_service_exit(&mut self, Exit { status, last_output, .. }: &Exit) {
        let advice = if status.success() { "; it must stay in the foreground" } else { "" };
        let why = match &last_output[..] {
            "" => format!("the service has exited ({status}{advice}), and printed nothing"),
            output => format!("the service has exited ({status}{advice}); its last output: {output}"),
        };
        self.journal.log_line(&why);
        self.manager.service_exit.get_or_insert(why);
    }
}
