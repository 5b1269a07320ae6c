//! A replacement for systemctl(1).

use std::fs;
use std::io::{self, Write};
use std::path::Path;
use std::process::Command;

use clap::Parser;
use uo2cb_sys::error::CommandError;

use super::service::{Service, State};
use super::unit::Unit;
use super::unit_enablement;
use crate::support::host_programs::{exec, host_program, run_host_program, write_output};

/// Exit statuses of `status`, as defined by the LSB.
pub(super) const NOT_RUNNING: u8 = 3;
const NO_SUCH_UNIT: u8 = 4;

/// With these options and commands, the host's systemctl works even though systemd is not running.
const OFFLINE_OPTIONS: [&str; 5] = ["--root", "--global", "--version", "--help", "-h"];
const OFFLINE_COMMANDS: [&str; 8] =
    ["preset", "preset-all", "link", "revert", "add-wants", "add-requires", "get-default", "set-default"];

/// The command line of systemctl(1), as far as the sandbox emulates it.
#[derive(Parser)]
#[command(no_binary_name = true, disable_help_flag = true, args_override_self = true)]
struct SystemctlOptions {
    #[arg(default_value = "list-units")]
    command: String,
    units: Vec<String>,
    #[arg(short, long)]
    quiet: bool,
    #[arg(long)]
    now: bool,
    #[arg(short, long, value_delimiter = ',')]
    property: Vec<String>,
    #[arg(short = 'P', value_delimiter = ',')]
    value_of: Vec<String>,
    #[arg(long)]
    value: bool,
    #[arg(short, long = "type", value_delimiter = ',')]
    types: Vec<String>,
    #[arg(long, value_delimiter = ',')]
    state: Vec<String>,
    #[arg(long)]
    failed: bool,
    #[arg(short, long)]
    all: bool,
    #[arg(long)]
    no_legend: bool,
    /// Options that make no difference here.
    #[arg(short = 'l', long = "full", short_alias = 'f', aliases = [
        "force", "no-pager", "no-block", "no-ask-password", "no-reload", "plain", "system", "wait",
    ])]
    _ignored: bool,
    #[arg(short = 'n', long = "lines")]
    _lines: Option<String>,
}

fn unsupported(what: &str) -> CommandError {
    CommandError::new(format!(
        "{what} is not supported, because systemd does not run in the sandbox; see `uo2cb help sandbox`"
    ))
}

/// The host's systemctl, which is told not to contact systemd.
fn offline_systemctl() -> Result<Command, CommandError> {
    let mut command = host_program("systemctl")?;
    command.env("SYSTEMD_OFFLINE", "1");
    Ok(command)
}

pub(crate) fn systemctl(arguments: &[String]) -> Result<u8, CommandError> {
    let is_offline = |word: &String| OFFLINE_OPTIONS.contains(&word.split('=').next().unwrap_or_default());
    if arguments.iter().any(is_offline) {
        return exec(offline_systemctl()?.args(arguments));
    }

    let options = SystemctlOptions::try_parse_from(arguments)
        .map_err(|_| unsupported(&format!("`{}`", arguments.join(" "))))?;
    let command = options.command.as_str();
    match command {
        _ if OFFLINE_COMMANDS.contains(&command) => return exec(offline_systemctl()?.args(arguments)),
        // There is nothing to reload, because every call of this systemctl reads the unit files again.
        "daemon-reload" | "daemon-reexec" => return Ok(0),
        "is-system-running" => return options.print("running"),
        "list-units" | "list-unit-files" => return options.list(),
        "reset-failed" if options.units.is_empty() => {
            for unit in Unit::all() {
                Service::new(unit).reset_failed()?;
            }
            return Ok(0);
        }
        _ if options.units.is_empty() => return Err(unsupported(&format!("`{command}` without a unit"))),
        _ => {}
    }

    // As in systemd, a failure of one unit does not keep the others from being processed.
    let mut statuses = Vec::new();
    for name in &options.units {
        let result = Service::load(name).and_then(|service| options.apply(service));
        match result {
            Ok(status) => statuses.push(status),
            Err(fail) => {
                CommandError { message: format!("systemctl: {}", fail.message), ..fail }.report();
                statuses.push(fail.code);
            }
        }
    }

    // A query such as `is-active` succeeds if it is true for at least one unit.
    let status = if command.starts_with("is-") { statuses.iter().min() } else { statuses.iter().max() };
    Ok(status.copied().unwrap_or_default())
}

impl SystemctlOptions {
    fn print(&self, line: &str) -> Result<u8, CommandError> {
        if self.quiet { Ok(0) } else { write_output(&format!("{line}\n")) }
    }

    fn apply(&self, service: Service) -> Result<u8, CommandError> {
        let unit = &service.unit;
        let command = self.command.as_str();

        match command {
            "is-active" | "is-failed" => {
                let (wanted, otherwise) =
                    if command == "is-active" { (State::Active, NOT_RUNNING) } else { (State::Failed, 1) };
                let state = service.state();
                self.print(state.name())?;
                Ok(if state == wanted { 0 } else { otherwise })
            }
            "is-enabled" | "cat" if !unit.exists() => Err(unit.not_found(1)),
            "is-enabled" => {
                let state = unit_enablement::state(unit);
                self.print(state)?;
                Ok(u8::from(!matches!(state, "enabled" | "static")))
            }
            "enable" | "reenable" | "disable" | "mask" | "unmask" => {
                let status = self.install(&service)?;
                match command {
                    _ if status != 0 || !self.now => Ok(status),
                    "enable" | "reenable" => perform(service, "start"),
                    "disable" | "mask" if unit.exists() => perform(service, "stop"),
                    _ => Ok(0),
                }
            }
            "cat" => {
                for path in unit.file.as_ref().or(unit.script.as_ref()).into_iter().chain(&unit.drop_ins) {
                    let text = fs::read(path).map_err(|error| CommandError::at(path, error))?;
                    write_output(&format!("# {}\n{}", path.display(), String::from_utf8_lossy(&text)))?;
                }
                Ok(0)
            }
            "status" => status(&service),
            "show" => self.show(&service),
            "reset-failed" => service.reset_failed().map(|()| 0),
            _ => perform(service, command),
        }
    }

    fn install(&self, service: &Service) -> Result<u8, CommandError> {
        let unit = &service.unit;
        let command = self.command.as_str();
        match offline_systemctl() {
            _ if command.ends_with("mask") => {
                unit_enablement::set_masked(unit, command == "mask").map(|()| 0)
            }
            // Leave units other than `o2cb` and `ocfs2` to the host's systemctl. They may use aliases and
            // templates, which `unit_enablement::set_enabled` does not handle.
            Ok(mut host) if !service.is_stack() && (unit.file.is_some() || unit.script.is_none()) => {
                if self.quiet {
                    host.arg("--quiet");
                }
                host.args([command, "--", &unit.name]);
                Ok(u8::from(run_host_program(&mut host)? != 0))
            }
            _ => unit_enablement::set_enabled(unit, command != "disable").map(|()| 0),
        }
    }

    fn show(&self, service: &Service) -> Result<u8, CommandError> {
        let unit = &service.unit;
        let wanted: Vec<_> = self.property.iter().chain(&self.value_of).map(String::as_str).collect();
        // Every Debian init script asks for `LoadState`. Do not run the script again just for that.
        let state = if wanted == ["LoadState"] { State::Inactive } else { service.state() };

        let path = |path: Option<&Path>| path.map(|path| path.display().to_string()).unwrap_or_default();
        let fragment = path(unit.file.as_deref());
        let source = path(unit.script.as_deref());
        let properties = [
            ("Id", unit.name.as_str()),
            ("Names", &unit.name),
            ("Description", description(unit)),
            ("LoadState", load_state(unit)),
            ("ActiveState", state.name()),
            ("SubState", sub_state(service, state)),
            ("Result", if state == State::Failed { "exit-code" } else { "success" }),
            ("UnitFileState", if unit.exists() { unit_enablement::state(unit) } else { "" }),
            ("FragmentPath", &fragment),
            ("SourcePath", if unit.file.is_some() { "" } else { &source }),
            ("CanReload", if service.can_reload() { "yes" } else { "no" }),
            ("MainPID", "0"),
            ("NeedDaemonReload", "no"),
        ];
        if let Some(unknown) = wanted.iter().find(|name| !properties.iter().any(|(known, _)| known == *name))
        {
            return Err(unsupported(&format!("the property {unknown}")));
        }
        let only_values = self.value || !self.value_of.is_empty();
        let line = |(name, value): &(&str, &str)| {
            if only_values { format!("{value}\n") } else { format!("{name}={value}\n") }
        };
        let selected = properties.iter().filter(|(name, _)| wanted.is_empty() || wanted.contains(name));
        write_output(&selected.map(line).collect::<String>())
    }

    fn list(&self) -> Result<u8, CommandError> {
        let files = self.command == "list-unit-files";
        let mut states: Vec<_> = self.state.iter().map(String::as_str).collect();
        if self.failed {
            states.push("failed");
        }
        let is_selected = |unit: &Unit| {
            (self.types.is_empty() || self.types.iter().any(|kind| unit.name.ends_with(&format!(".{kind}"))))
                && (self.units.is_empty() || self.units.iter().any(|pattern| matches(pattern, &unit.name)))
        };

        let mut rows = String::new();
        for service in Unit::all().into_iter().filter(is_selected).map(Service::new) {
            let unit = &service.unit;
            let columns = if files {
                vec![unit_enablement::state(unit)]
            } else {
                let state = service.state();
                if state == State::Inactive && !self.all && states.is_empty() || unit.name.contains("@.") {
                    continue;
                }
                vec![load_state(unit), state.name(), sub_state(&service, state), description(unit)]
            };
            if states.is_empty() || columns.iter().any(|column| states.contains(column)) {
                rows += &row(&unit.name, &columns);
            }
        }

        if !self.no_legend && !self.quiet {
            let header = if files {
                row("UNIT FILE", &["STATE"])
            } else {
                row("UNIT", &["LOAD", "ACTIVE", "SUB", "DESCRIPTION"])
            };
            write_output(&header)?;
        }
        write_output(&rows)?;
        Ok(u8::from(files && rows.is_empty()))
    }
}

fn row(name: &str, columns: &[&str]) -> String {
    let line = columns.iter().fold(format!("{name:<40}"), |line, column| format!("{line} {column:<8}"));
    format!("{}\n", line.trim_end())
}

/// Matches a name against a pattern in which `*` stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_prefix(prefix).and_then(|name| name.strip_suffix(suffix));
    let Some(inner) = inner else { return false };
    middle.split('*').try_fold(inner, |remaining, part| Some(remaining.split_once(part)?.1)).is_some()
}

/// Performs an action. There is no journal, so the output of a failed action goes to standard error.
fn perform(mut service: Service, action: &str) -> Result<u8, CommandError> {
    let result = service.perform(action).unwrap_or_else(|| Err(unsupported(&format!("`{action}`"))));
    if result.is_err() {
        let _ = io::stderr().write_all(service.output.as_bytes());
    }
    result.map(|()| 0)
}

pub(super) fn status(service: &Service) -> Result<u8, CommandError> {
    let unit = &service.unit;
    let state = service.state();
    let path = unit.file.as_ref().or(unit.script.as_ref()).ok_or_else(|| unit.not_found(NO_SUCH_UNIT))?;
    write_output(&format!(
        "* {} - {}\n     Loaded: {} ({}; {})\n     Active: {} ({})\n",
        unit.name,
        description(unit),
        load_state(unit),
        path.display(),
        unit_enablement::state(unit),
        state.name(),
        sub_state(service, state),
    ))?;
    Ok(if state == State::Active { 0 } else { NOT_RUNNING })
}

fn description(unit: &Unit) -> &str {
    unit.value("Description").unwrap_or(unit.base_name())
}

fn load_state(unit: &Unit) -> &'static str {
    match unit.exists() {
        _ if unit.masked => "masked",
        true => "loaded",
        false => "not-found",
    }
}

fn sub_state(service: &Service, state: State) -> &'static str {
    match state {
        State::Active if service.is_long_running() => "running",
        State::Active => "exited",
        State::Inactive => "dead",
        State::Failed => "failed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_names() {
        for pattern in ["o2cb.service", "o2cb*", "*", "*.service", "o*c*.*e"] {
            assert!(matches(pattern, "o2cb.service"), "{pattern}");
        }
        for pattern in ["o2cb", "ocfs2*", "*.socket", "o2cb.s*.service", "*b*b*"] {
            assert!(!matches(pattern, "o2cb.service"), "{pattern}");
        }
    }
}
