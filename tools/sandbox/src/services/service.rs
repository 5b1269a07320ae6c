//! Starts and stops a service, and determines its state.

use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use uo2cb_sys::error::CommandError;

use super::o2cb_state::{self, O2CB, OCFS2, SERVICES};
use super::unit::{Unit, split_words};
use crate::replacement_support::STATE;

/// The search path that systemd gives to services.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The supported keys of `[Service]`. Some have no effect, because the sandbox supervises no processes and
/// has no journal.
const SUPPORTED_KEYS: &str = "Type RemainAfterExit Environment ExecStartPre ExecStart ExecStartPost ExecStop \
    ExecStopPost ExecReload ExecRestart TimeoutSec TimeoutStartSec TimeoutStopSec Restart RestartSec KillMode \
    StandardOutput StandardError SyslogIdentifier";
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

    /// The init script, unless a oneshot unit file takes precedence.
    fn script(&self) -> Option<&Path> {
        self.unit.script.as_deref().filter(|_| self.unit.file.is_none() || !self.is_oneshot())
    }

    fn is_oneshot(&self) -> bool {
        self.unit.value("Type") == Some("oneshot")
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
        fs::write(self.state_file(), state.name()).map_err(|error| {
            CommandError::new(format!("cannot change the state of {}: {error}", self.unit.name))
        })
    }

    /// The current state. It also reflects changes that were made without the service manager.
    pub(super) fn state(&self) -> State {
        let recorded = self.recorded_state();
        let started = recorded == State::Active;
        let active = match self.script() {
            _ if self.unit.name == O2CB => {
                o2cb_state::check_online().is_ok() && (started || o2cb_state::has_dlmfs())
            }
            // Require output as well as success, because a script without a `status` action often exits
            // silently with 0.
            Some(script) if !self.is_stack() => run(Command::new(script).arg("status"), &[])
                .is_ok_and(|(success, text)| success && !text.is_empty()),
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
        self.unit.name == O2CB || self.script().is_some() && !self.is_stack()
    }

    pub(super) fn reset_failed(&self) -> Result<(), CommandError> {
        if self.recorded_state() == State::Failed { self.record(State::Inactive) } else { Ok(()) }
    }

    /// Performs an action of systemctl, such as `start`. Returns `None` if the action is unknown.
    pub(super) fn perform(&mut self, action: &str) -> Option<Result<(), CommandError>> {
        let can_reload = self.unit.value("ExecReload").is_some() && self.script().is_none();
        let reload_or_restart: Action = if can_reload { Self::reload } else { Self::restart };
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
        ["Requires", "BindsTo"].iter().any(|key| self.unit.words(key).contains(&other))
    }

    /// Performs an action on `other`, and appends its output to this service's output.
    fn delegate(&mut self, other: &mut Self, action: &str) -> Result<(), CommandError> {
        let result = other.perform(action).unwrap_or(Ok(()));
        self.output += &std::mem::take(&mut other.output);
        result
    }

    fn start(&mut self) -> Result<(), CommandError> {
        // Start the dependencies first. Only dependencies on `o2cb` and `ocfs2` are honored. To rule out
        // cycles, `o2cb` has no dependencies, and `ocfs2` can depend only on `o2cb`.
        let name = self.unit.name.clone();
        for other in SERVICES.into_iter().take_while(|other| *other != name) {
            if self.requires(other) {
                self.delegate(&mut Self::load(other)?, "start")?;
            } else if self.unit.words("Wants").contains(&other) {
                // A failed `Wants=` dependency does not fail this unit.
                let _ = self.delegate(&mut Self::load(other)?, "start");
            }
        }
        // Record `Failed` first, so that a user who may not write the state file gets an error before any
        // command runs. A successful start overwrites this state.
        self.record(State::Failed)?;
        let result = self.run_commands("start", &["ExecStartPre", "ExecStart", "ExecStartPost"]);
        let result = result.and_then(|()| match name.as_str() {
            O2CB => o2cb_state::check_online(),
            OCFS2 => o2cb_state::check_mounted(),
            _ => Ok(()),
        });
        result.map_err(|why| self.error("start", &why))?;
        let remains = matches!(self.unit.value("RemainAfterExit"), Some("yes" | "true" | "on" | "1"));
        self.record(if remains || self.script().is_some() { State::Active } else { State::Inactive })
    }

    /// The service `ocfs2`, if it is active and has to stop before this one.
    fn dependent(&self) -> Option<Self> {
        let ocfs2 = Self::load(OCFS2).ok().filter(|_| self.unit.name == O2CB)?;
        (ocfs2.requires(O2CB) && ocfs2.state() == State::Active).then_some(ocfs2)
    }

    fn stop(&mut self) -> Result<(), CommandError> {
        let is_o2cb = self.unit.name == O2CB;
        // Stop `o2cb` whenever a cluster is registered, even if the service is not active. A failed start can
        // leave a cluster registered.
        let needed = self.state() == State::Active
            || self.recorded_state() == State::Active
            || is_o2cb && o2cb_state::cluster().is_some();
        if !needed {
            return Ok(());
        }
        if let Some(mut dependent) = self.dependent() {
            self.delegate(&mut dependent, "stop")?;
        }
        self.record(self.recorded_state())?;
        self.run_commands("stop", &["ExecStop", "ExecStopPost"]).map_err(|why| self.error("stop", &why))?;
        if is_o2cb && o2cb_state::cluster().is_some() {
            return Err(
                self.error("stop", "the cluster is still registered; stop its heartbeat regions first")
            );
        }
        self.record(State::Inactive)
    }

    fn restart(&mut self) -> Result<(), CommandError> {
        let dependent = self.dependent();
        self.stop()?;
        self.start()?;
        dependent.map_or(Ok(()), |mut dependent| self.delegate(&mut dependent, "start"))
    }

    fn reload(&mut self) -> Result<(), CommandError> {
        if self.script().is_none() && self.unit.value("ExecReload").is_none() {
            return Err(self.error("reload", "it has no ExecReload=; use `restart`"));
        }
        let result = self.run_commands("reload", &["ExecReload"]);
        let result =
            result.and_then(|()| if self.unit.name == OCFS2 { o2cb_state::check_mounted() } else { Ok(()) });
        result.map_err(|why| self.error("reload", &why))
    }

    /// Runs the commands of the unit settings `keys` in order. If the main setting for `action` (such as
    /// `ExecStart` for `start`) has no command, the init script runs in its place.
    fn run_commands(&mut self, action: &str, keys: &[&str]) -> Result<(), String> {
        let script = self.script().map(|script| script.to_string_lossy().into_owned());
        if script.is_none() && !self.is_oneshot() {
            return Err(
                "systemd does not run in the sandbox, which supports only init scripts and Type=oneshot \
                        services; run the program directly"
                    .into(),
            );
        }
        // Ignore the unit file's settings if the init script runs instead of that unit file.
        let use_settings = script.is_none() || self.unit.file.is_none();
        let unsupported = |what: &str| format!("{what} is not supported in the sandbox");
        let values = |key: &str| if use_settings { self.unit.values(key) } else { Vec::new() };
        let split =
            |line: &str| split_words(line).ok_or_else(|| unsupported(&format!("the syntax of `{line}`")));
        let is_unknown = |key: &&str| !SUPPORTED_KEYS.split_whitespace().any(|known| known == *key);
        let is_condition = |key: &&str| key.starts_with("Condition") || key.starts_with("Assert");
        let unknown = self.unit.keys("Service").find(is_unknown);
        if let (true, Some(key)) = (use_settings, unknown.or(self.unit.keys("Unit").find(is_condition))) {
            return Err(unsupported(&format!("{key}=")));
        }
        let environment =
            values("Environment").into_iter().map(split).collect::<Result<Vec<_>, _>>()?.concat();
        let mut commands = Vec::new();
        for key in keys {
            let lines = values(key);
            if let Some(script) =
                script.as_ref().filter(|_| lines.is_empty() && key[4..].eq_ignore_ascii_case(action))
            {
                commands.push([&[script.clone(), action.to_owned()], &self.script_arguments[..]].concat());
            }
            commands.extend(lines.into_iter().map(split).collect::<Result<Vec<_>, _>>()?);
        }
        for argv in commands {
            let Some((first, arguments)) = argv.split_first() else { continue };
            // The prefix `-` ignores a failure. `+` and `!` keep root privileges, which the command has anyway.
            let program = first.trim_start_matches(['-', '+', '!']);
            let result = run(Command::new(program).args(arguments), &environment);
            self.output += result.as_ref().map_or("", |(_, output)| output);
            match result {
                _ if first[..first.len() - program.len()].contains('-') => {}
                Ok((true, _)) => {}
                Ok((false, _)) => return Err(format!("`{}` failed", argv.join(" "))),
                Err(error) => return Err(format!("cannot run {program}: {error}")),
            }
        }
        Ok(())
    }
}

/// Runs a command of a service, detached from the caller. Returns whether it succeeded, and its output.
fn run(command: &mut Command, environment: &[String]) -> io::Result<(bool, String)> {
    const MAX_OUTPUT: u64 = 1 << 20;
    // Collect the output in a memfd. Reading a pipe would block until every daemon that the command leaves
    // running has exited.
    let mut output = File::from(rustix::fs::memfd_create("output", rustix::fs::MemfdFlags::CLOEXEC)?);
    let inherited = std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"UO2CB_"));
    command.env_clear().env("PATH", PATH).envs(inherited);
    command.envs(environment.iter().filter_map(|word| word.split_once('=')));
    // Without this variable, Debian's init scripts would call back into systemctl if /run/systemd/system
    // exists.
    command.env("SYSTEMCTL_SKIP_REDIRECT", "1");
    command.current_dir("/").process_group(0);
    let status =
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?).status()?;
    let mut text = Vec::new();
    output.rewind()?;
    output.take(MAX_OUTPUT).read_to_end(&mut text)?;
    Ok((status.success(), String::from_utf8_lossy(&text).into_owned()))
}
