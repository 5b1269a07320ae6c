//! Runs one command of a service, detached from the caller.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Pid, Signal, kill_process_group};

/// Keeps init scripts from redirecting themselves to `systemctl`.
pub(crate) const NO_REDIRECT_ENV: (&str, &str) = ("SYSTEMCTL_SKIP_REDIRECT", "1");

/// The search path that systemd gives to services.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Lists the units whose commands are ancestors of a process, separated by spaces.
const CALLING_UNITS_ENV: &str = "UO2CB_CALLING_UNITS";
const MAX_OUTPUT: u64 = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Succeeded,
    Failed,
    TimedOut(Duration),
}

fn calling_units() -> String {
    std::env::var(CALLING_UNITS_ENV).unwrap_or_default()
}

/// Whether a command of `unit` has started this process. Init scripts call systemctl, so running another of the
/// unit's commands could recurse forever.
pub(super) fn is_called_by(unit: &str) -> bool {
    calling_units().split(' ').any(|caller| caller == unit)
}

/// Runs a command of `unit`, and returns its outcome and output. `environment` contains assignments of the form
/// `NAME=VALUE`.
pub(super) fn run(
    unit: &str,
    command: &mut Command,
    environment: &[String],
    timeout: Option<Duration>,
) -> io::Result<(Outcome, String)> {
    let inherited = std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"UO2CB_"));
    command.env_clear().env("PATH", PATH).envs(inherited);
    command.envs(environment.iter().filter_map(|word| word.split_once('=')));
    command.env(CALLING_UNITS_ENV, format!("{} {unit}", calling_units()));
    command.envs([NO_REDIRECT_ENV]).current_dir("/").process_group(0);

    // Collect the output in a memfd. Reading a pipe would block until every daemon that the command leaves
    // running has exited.
    let mut output = File::from(memfd_create("output", MemfdFlags::CLOEXEC)?);
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?);
    let outcome = wait(command.spawn()?, timeout)?;

    let mut text = Vec::new();
    output.rewind()?;
    output.take(MAX_OUTPUT).read_to_end(&mut text)?;
    Ok((outcome, String::from_utf8_lossy(&text).into_owned()))
}

fn wait(mut child: Child, timeout: Option<Duration>) -> io::Result<Outcome> {
    if let Some(timeout) = timeout {
        let started = Instant::now();
        while child.try_wait()?.is_none() {
            if started.elapsed() >= timeout {
                kill_process_group(Pid::from_child(&child), Signal::KILL)?;
                child.wait()?;
                return Ok(Outcome::TimedOut(timeout));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
    Ok(if child.wait()?.success() { Outcome::Succeeded } else { Outcome::Failed })
}
