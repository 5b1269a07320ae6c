//! Starts and stops a service, and determines its state.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use uo2cb_sys::error::CommandError;

use super::definition::{CommandLine, Definition, REQUIREMENTS, init_script};
use super::disabled_start;
use super::o2cb_state::{self, O2CB, OCFS2, SERVICES};
use super::spawn::{self, Outcome};
use super::unit::Unit;
use crate::paths::STATE;
use crate::support::errors::warn_verbatim;

/// The exit status of systemctl for a unit that does not exist.
const NOT_INSTALLED: u8 = 5;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Active,
    Inactive,
    Failed,
}

impl State {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Inactive => "inactive",
            Self::Failed => "failed",
        }
    }
}

type Action = fn(&mut Service) -> Result<(), CommandError>;

pub(super) struct Service {
    pub(super) unit: Unit,
    /// Further arguments for the init script, as in `service o2cb start CLUSTER`.
    pub(super) script_arguments: Vec<String>,
    pub(super) output: String,
}

impl Service {
    pub(super) fn new(unit: Unit) -> Self {
        Self { unit, script_arguments: Vec::new(), output: String::new() }
    }

    pub(super) fn load(name: &str) -> Result<Self, CommandError> {
        Unit::load(name).map(Self::new)
    }

    pub(super) fn is_stack(&self) -> bool {
        SERVICES.contains(&self.unit.name.as_str())
    }

    fn script(&self) -> Option<&Path> {
        init_script(&self.unit)
    }

    fn definition(&self, action: &str) -> Result<Definition, CommandError> {
        Definition::of(&self.unit, &self.script_arguments).map_err(|why| self.error(action, &why))
    }

    fn state_file(&self) -> PathBuf {
        Path::new(STATE).join(&self.unit.name)
    }

    /// The result of the last start or stop.
    fn recorded_state(&self) -> State {
        let text = fs::read_to_string(self.state_file()).unwrap_or_default();
        let recorded = [State::Active, State::Failed].into_iter().find(|state| state.name() == text);
        recorded.unwrap_or(State::Inactive)
    }

    fn record(&self, state: State) -> Result<(), CommandError> {
        fs::write(self.state_file(), state.name()).map_err(|error| self.state_error(&error))
    }

    fn state_error(&self, error: &io::Error) -> CommandError {
        CommandError::new(format!("cannot change the state of {}: {error}", self.unit.name))
    }

    /// The current state. It also reflects changes that were made without the service manager.
    pub(super) fn state(&self) -> State {
        let recorded = self.recorded_state();
        let started = recorded == State::Active;
        let active = match self.script() {
            _ if self.unit.name == O2CB => {
                disabled_start::is_active()
                    || o2cb_state::check_online().is_ok() && (started || o2cb_state::has_dlmfs())
            }
            // Require output as well as success, because a script without a `status` action often exits
            // silently with 0.
            Some(script) if !self.is_stack() && !spawn::is_called_by(&self.unit.name) => {
                spawn::run(&self.unit.name, Command::new(script).arg("status"), &[], None)
                    .is_ok_and(|(outcome, text)| outcome == Outcome::Succeeded && !text.is_empty())
            }
            _ => started,
        };

        match recorded {
            _ if active => State::Active,
            State::Failed => State::Failed,
            _ => State::Inactive,
        }
    }

    /// Whether systemd would report an active service as `running` instead of `exited`.
    pub(super) fn is_long_running(&self) -> bool {
        let leaves_process =
            if self.unit.name == O2CB { !disabled_start::is_active() } else { !self.is_stack() };
        leaves_process && self.script().is_some()
    }

    pub(super) fn can_reload(&self) -> bool {
        self.unit.value("ExecReload").is_some() && self.script().is_none()
    }

    pub(super) fn reset_failed(&self) -> Result<(), CommandError> {
        if self.recorded_state() == State::Failed { self.record(State::Inactive) } else { Ok(()) }
    }

    /// Performs an action of systemctl, such as `start`. Returns `None` if the action is unknown.
    pub(super) fn perform(&mut self, action: &str) -> Option<Result<(), CommandError>> {
        let reload_or_restart: Action = if self.can_reload() { Self::reload } else { Self::restart };
        let (if_active, if_inactive): (Action, Action) = match action {
            "start" => (|_| Ok(()), Self::start),
            "stop" => (Self::stop, Self::stop),
            "restart" => (Self::restart, Self::restart),
            "try-restart" | "condrestart" => (Self::restart, |_| Ok(())),
            "reload" => (Self::reload, |service| Err(service.error("reload", "it is not active"))),
            "reload-or-restart" => (reload_or_restart, Self::restart),
            "try-reload-or-restart" | "force-reload" => (reload_or_restart, |_| Ok(())),
            _ => return None,
        };

        Some(if !self.unit.exists() {
            Err(self.unit.not_found(NOT_INSTALLED))
        } else if self.unit.masked && action != "stop" {
            Err(self.error(action, "it is masked; run `systemctl unmask` first"))
        } else if spawn::is_called_by(&self.unit.name) {
            Err(self.error(action, "the request comes from one of its own commands"))
        } else if self.state() == State::Active {
            if_active(self)
        } else {
            if_inactive(self)
        })
    }

    fn error(&self, action: &str, why: &str) -> CommandError {
        CommandError::new(format!("cannot {action} {}: {why}", self.unit.name))
    }

    fn requires(&self, other: &str) -> bool {
        REQUIREMENTS.iter().any(|key| self.unit.dependencies(key).any(|name| name == other))
    }

    /// Performs an action on `other`, and appends its output to this service's output.
    fn delegate(&mut self, other: &mut Self, action: &str) -> Result<(), CommandError> {
        let result = other.perform(action).unwrap_or(Ok(()));
        self.output += &std::mem::take(&mut other.output);
        result
    }

    fn start(&mut self) -> Result<(), CommandError> {
        let definition = self.definition("start")?;
        self.start_dependencies()?;

        // Record `Failed` first, so that a user who may not write the state file gets an error before any
        // command runs. A successful start overwrites this state.
        self.record(State::Failed)?;
        let is_disabled = disabled_start::applies_to(&self.unit);
        let started = self.run(&definition.start, &definition, definition.start_timeout);
        let checked = match started {
            Ok(()) if is_disabled => {
                disabled_start::record(true).map_err(|error| self.state_error(&error))?;
                return self.record(State::Inactive);
            }
            Ok(()) if self.unit.name == O2CB => o2cb_state::check_online(),
            Ok(()) if self.unit.name == OCFS2 => o2cb_state::check_mounted(),
            other => other,
        };
        if let Err(why) = checked {
            // The first error is the one to report.
            let _ = self.run(&definition.after_stop, &definition, definition.stop_timeout);
            return Err(self.error("start", &why));
        }

        if definition.remains_active {
            return self.record(State::Active);
        }
        self.run_stop_commands(&definition).map_err(|why| self.error("start", &why))?;
        self.record(State::Inactive)
    }

    /// Starts `o2cb` and `ocfs2` if this service depends on them. To rule out cycles, `o2cb` has no
    /// dependencies, and `ocfs2` can depend only on `o2cb`.
    fn start_dependencies(&mut self) -> Result<(), CommandError> {
        for other in SERVICES {
            if other == self.unit.name {
                break;
            }
            if self.requires(other) {
                self.delegate(&mut Self::load(other)?, "start")?;
            } else if self.unit.dependencies("Wants").any(|name| name == other) {
                // A failed `Wants=` dependency does not fail this unit.
                let _ = self.delegate(&mut Self::load(other)?, "start");
            }
        }
        Ok(())
    }

    /// The active services that have to stop before this one, in start order.
    fn dependents(&self) -> Vec<Self> {
        if !self.is_stack() {
            return Vec::new();
        }
        let others = Unit::all().into_iter().filter(|unit| !SERVICES.contains(&unit.name.as_str()));
        let ocfs2 = if self.unit.name == O2CB { Unit::load(OCFS2).ok() } else { None };

        let mut dependents: Vec<Self> = Vec::new();
        for service in ocfs2.into_iter().chain(others).map(Self::new) {
            let through_ocfs2 = dependents.first().is_some_and(Self::is_stack) && service.requires(OCFS2);
            if (service.requires(&self.unit.name) || through_ocfs2) && service.state() == State::Active {
                dependents.push(service);
            }
        }
        dependents
    }

    fn stop(&mut self) -> Result<(), CommandError> {
        let is_o2cb = self.unit.name == O2CB;
        if is_o2cb && disabled_start::is_active() {
            self.stop_dependents()?;
            disabled_start::record(false).map_err(|error| self.state_error(&error))?;
        }

        // Stop `o2cb` whenever a cluster is registered, even if the service is not active. A failed start can
        // leave a cluster registered.
        let needed = self.state() == State::Active
            || self.recorded_state() == State::Active
            || is_o2cb && o2cb_state::cluster().is_some();
        if !needed {
            return Ok(());
        }

        let definition = self.definition("stop")?;
        self.stop_dependents()?;
        self.record(self.recorded_state())?;
        if let Err(why) = self.run_stop_commands(&definition) {
            let error = self.error("stop", &why);
            if self.is_stack() {
                return Err(error);
            }
            // systemd's stop job succeeds in this case, and leaves the unit in the failed state.
            warn_verbatim(&error.message);
            return self.record(State::Failed);
        }

        if is_o2cb && o2cb_state::cluster().is_some() {
            return Err(
                self.error("stop", "the cluster is still registered; stop its heartbeat regions first")
            );
        }
        self.record(State::Inactive)
    }

    fn stop_dependents(&mut self) -> Result<(), CommandError> {
        for mut dependent in self.dependents().into_iter().rev() {
            self.delegate(&mut dependent, "stop")?;
        }
        Ok(())
    }

    fn run_stop_commands(&mut self, definition: &Definition) -> Result<(), String> {
        let stopped = self.run(&definition.stop, definition, definition.stop_timeout);
        let cleaned_up = self.run(&definition.after_stop, definition, definition.stop_timeout);
        stopped.and(cleaned_up)
    }

    fn restart(&mut self) -> Result<(), CommandError> {
        let dependents = self.dependents();

        // Like systemd, do not stop an inactive service. A cluster that was registered by hand stays online.
        if self.state() != State::Inactive || self.recorded_state() == State::Active {
            self.stop()?;
        }

        self.start()?;
        for mut dependent in dependents {
            self.delegate(&mut dependent, "start")?;
        }
        Ok(())
    }

    fn reload(&mut self) -> Result<(), CommandError> {
        let definition = self.definition("reload")?;
        if definition.reload.is_empty() {
            return Err(self.error("reload", "it has no ExecReload=; use `restart`"));
        }

        let mut result = self.run(&definition.reload, &definition, definition.start_timeout);
        if result.is_ok() && self.unit.name == OCFS2 {
            result = o2cb_state::check_mounted();
        }
        result.map_err(|why| self.error("reload", &why))
    }

    /// Runs `commands` in order, until one fails. As in systemd, the timeout applies to each command.
    fn run(
        &mut self,
        commands: &[CommandLine],
        definition: &Definition,
        timeout: Option<Duration>,
    ) -> Result<(), String> {
        for CommandLine { program, arguments, ignore_failure } in commands {
            let result = spawn::run(
                &self.unit.name,
                Command::new(program).args(arguments),
                &definition.environment,
                timeout,
            );
            self.output += result.as_ref().map_or("", |(_, output)| output);

            let shown = || [std::slice::from_ref(program), arguments].concat().join(" ");
            match result {
                Ok((Outcome::TimedOut(timeout), _)) => {
                    return Err(format!("`{}` timed out after {timeout:?}", shown()));
                }
                Ok((Outcome::Succeeded, _)) => {}
                _ if *ignore_failure => {}
                Ok((Outcome::Failed, _)) => return Err(format!("`{}` failed", shown())),
                Err(error) => return Err(format!("cannot run {program}: {error}")),
            }
        }
        Ok(())
    }
}
