//! Replacements for service(8) and invoke-rc.d(8). Requests for services other than `o2cb` and `ocfs2` go to
//! their init scripts or to the host's programs.

use std::process::Command;

use uo2cb_sys::error::CommandError;

use super::service::{Service, State};
use super::spawn::NO_REDIRECT_ENV;
use super::systemctl::{NOT_RUNNING, status};
use super::unit::Unit;
use super::unit_enablement;
use crate::support::errors::warn_verbatim;
use crate::support::host_programs::{exec, host_program, write_output};

pub(crate) fn service(arguments: &[String]) -> Result<u8, CommandError> {
    if arguments == ["--status-all"] {
        let line = |service: Service| {
            let mark = if service.state() == State::Active { '+' } else { '-' };
            format!(" [ {mark} ]  {}\n", service.unit.base_name())
        };
        let scripts = Unit::all().into_iter().filter(|unit| unit.script.is_some());
        return write_output(&scripts.map(Service::new).map(line).collect::<String>());
    }

    let service = arguments.first().and_then(|name| Service::load(name).ok());
    match (service, arguments, host_program("service")) {
        (Some(service), [_, action, rest @ ..], host) if service.is_stack() || host.is_err() => {
            perform(service, if action == "--full-restart" { "restart" } else { action }, rest)
        }
        // The host's program would pass the request to systemctl, which has fewer actions.
        (Some(Service { unit: Unit { script: Some(script), .. }, .. }), [_, action, rest @ ..], _)
            if !action.starts_with('-') =>
        {
            exec(Command::new(script).arg(action).args(rest).envs([NO_REDIRECT_ENV]).current_dir("/"))
        }
        (.., host) => exec(host?.args(arguments)),
    }
}

/// Emulates invoke-rc.d(8). The host's program needs a runlevel, which the sandbox lacks. It would start
/// nothing and still exit with 0.
///
/// policy-rc.d is ignored. Container images use it to deny every action, but the sandbox emulates a booted
/// host.
pub(crate) fn invoke_rc_d(arguments: &[String]) -> Result<u8, CommandError> {
    /// The exit statuses of `--query`.
    const DENIED: u8 = 101;
    const ALLOWED: u8 = 104;

    let (options, operands) =
        arguments.split_at(arguments.iter().take_while(|word| word.starts_with("--")).count());
    let service = operands.first().and_then(|name| Service::load(name).ok()).filter(Service::is_stack);
    let (Some(service), [_, action, rest @ ..]) = (service, operands) else {
        return exec(host_program("invoke-rc.d")?.args(arguments));
    };

    let has = |name: &str| options.iter().any(|option| option == name);
    let denied = ["start", "restart"].contains(&action.as_str())
        && !has("--force")
        && matches!(unit_enablement::state(&service.unit), "disabled" | "masked")
        && service.state() != State::Active;
    if has("--query") {
        return Ok(if denied { DENIED } else { ALLOWED });
    }

    let name = service.unit.base_name().to_owned();
    let result = if denied {
        Err(CommandError::with_status(DENIED, format!("{name} is disabled; run `systemctl enable {name}`")))
    } else {
        perform(service, action, rest)
    };
    match result {
        // During a package installation, only warn. dpkg's scripts start the service before it is configured,
        // and an error would abort the installation.
        Err(fail) if std::env::var_os("DPKG_MAINTSCRIPT_PACKAGE").is_some() => {
            warn_verbatim(&format!("invoke-rc.d: {}", fail.message));
            Ok(0)
        }
        other => other,
    }
}

/// Performs an action and prints its output. An action that systemctl does not have, such as `load`, is
/// passed to the init script.
fn perform(mut service: Service, action: &str, arguments: &[String]) -> Result<u8, CommandError> {
    service.script_arguments = arguments.to_vec();
    // An init script's `force-reload` also starts a stopped service, so it corresponds to systemctl's
    // `reload-or-restart`.
    let generic = if action == "force-reload" { "reload-or-restart" } else { action };
    if let Some(result) = service.perform(generic) {
        return write_output(&service.output).and(result.map(|()| 0));
    }

    match (&service.unit.script, action) {
        (Some(script), "status") => {
            // The exit status of o2cb's script is 0 even if the cluster is offline.
            let ran = Command::new(script).arg(action).args(arguments).envs([NO_REDIRECT_ENV]).status();
            ran.map_err(|error| CommandError::at(script, error))?;
            Ok(if service.state() == State::Active { 0 } else { NOT_RUNNING })
        }
        (Some(script), _) => exec(Command::new(script).arg(action).args(arguments).envs([NO_REDIRECT_ENV])),
        (None, "status") => status(&service),
        (None, _) => Err(CommandError::new(format!(
            "{} has no init script to perform `{action}`",
            service.unit.base_name()
        ))),
    }
}
