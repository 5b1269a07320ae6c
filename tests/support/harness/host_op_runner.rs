//! Runs operation lists against a tree mounted on the host.

use std::ffi::OsString;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use crate::guest::Error;
use crate::host_programs;
use crate::log_lines::Lines;
use crate::op_list::OpList;
use crate::starvation_monitor::Monitor;

const LIST_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs each list in the `probe` program and returns the results. Resets the tree before each list. `paths`
/// holds the probe's path arguments, and the first one is the tree's root. `monitor` watches the probe for
/// CPU starvation.
pub fn run_lists(paths: &[OsString], lists: &[OpList], monitor: &Monitor) -> Result<Vec<Vec<String>>, Error> {
    let program = host_programs::test_binary("probe")?;
    let mut results = Vec::new();
    for list in lists {
        host_programs::output(Command::new(&program).arg("--clean").args(paths.first()))?;
        results.push(run_list(Command::new(&program).args(paths), list, monitor)?);
    }
    Ok(results)
}

/// Runs one list. `probe` is a command line that starts the probe, directly or through another program.
pub(crate) fn run_list(probe: &mut Command, list: &OpList, monitor: &Monitor) -> Result<Vec<String>, Error> {
    let input = tempfile::NamedTempFile::new()?;
    std::fs::write(input.path(), &list.text)?;
    host_programs::set_death_signal(probe, Signal::KILL);
    let mut child = probe.stdin(input.reopen()?).stdout(Stdio::piped()).spawn()?;
    monitor.watch(child.id());
    let lines = Lines::collect(child.stdout.take().ok_or("the probe has no output")?);
    if !lines.wait_for_eof(LIST_TIMEOUT) {
        // Kill the probe but do not wait for it. If it is blocked in a FUSE request, it exits only when
        // the FUSE server exits.
        child.kill()?;
        return Err(format!("{}: timed out after {LIST_TIMEOUT:?}", list.name).into());
    }
    child.wait()?;
    Ok(lines.so_far().into_iter().map(|line| line.text).collect())
}
