//! Tests that a sandbox shares only the user's data with the host (docs/reference/sandbox.md).
//!
//! Throw-away namespaces, mounts and loop devices act as the host, so a failure of the isolation does no
//! harm.

mod disks;
mod files;
mod guest;
mod kernel;
mod nodes;

use std::process::Command;

use super::fixture::wrap_in_shell;
use crate::common::table::{SEPARATOR, assert_outputs, parse_table};
use crate::common::{User, text};

/// Runs `script` in new mount, network and IPC namespaces, which simulate a host. The script has the right to
/// mount, and receives `command` as its arguments.
fn on_host(script: &str, command: &Command) -> Command {
    let user_namespace = if User::Current.is_root() { "" } else { "--map-root-user" };
    let unshare =
        format!("exec unshare {user_namespace} --mount --net --ipc sh -ec \"$HOST_SCRIPT\" sh \"$@\"");
    // In the real /dev/shm, uo2cb would remove another test's abandoned directory, but could not reach its semaphores.
    let script = format!("mount -n -t tmpfs none /dev/shm\n{script}");

    let mut host = wrap_in_shell(&unshare, command);
    host.env("HOST_SCRIPT", script).env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin");
    host
}

/// Like `check_table`, but runs the rows on a simulated host that the script `setup` prepares. The rows can
/// call the shell function `uo`, which runs `command`.
#[track_caller]
fn check_on_host(setup: &str, command: &Command, table: &str) {
    let rows = parse_table(table);
    let steps: String = rows.iter().map(|(step, _)| format!("( {step}\n) 2>&1; printf '\\036'\n")).collect();
    let uo = uo2cb_sys::escape::shell_quote([command.get_program()].into_iter().chain(command.get_args()));
    let script = format!("uo() {{ {uo} \"$@\"; }}\n{setup}\nset +e\n{steps}");

    let output = on_host(&script, command).output().unwrap();
    let stdout = text(&output.stdout);
    let outputs: Vec<_> = stdout.split_terminator(SEPARATOR).collect();
    assert_eq!(outputs.len(), rows.len(), "{stdout}{}", text(&output.stderr));
    assert_outputs(&rows, outputs.into_iter());
}
