//! The command and the shell script that replay a failed run.

use std::ffi::OsString;
use std::io;
use std::path::Path;

use uo2cb_lab::env_vars::exe_dir;
use uo2cb_sys::escape::shell_quote;

use crate::lab::artifact_paths::{LAB_SUBDIR, TIMELINE_FILE};
use crate::stack::config::REPLAY_DIR;
use crate::stack::context::StackContext;
use crate::stack::schedule::Schedule;

/// Returns the command line that replays the schedule in `file` with the check's other settings.
pub(crate) fn replay_command(check: &StackContext<'_>, file: &Path, options: Vec<OsString>) -> String {
    let config = &check.config;
    let mut args: Vec<OsString> = ["uo2cb", "lab", "check", "--replay"].map(Into::into).into();
    args.push(file.into());
    args.extend(options);

    if let Some(helper) = &config.mount_helper {
        args.extend(["--mount-helper".into(), helper.clone()]);
    }
    if let Some(service) = &config.service {
        args.extend(["--service".into(), service.clone()]);
    }
    if config.vm {
        args.push("--vm".into());
        args.extend(config.vm_options.iter().cloned());
    }

    args.push("--".into());
    shell_quote(args.iter().chain(&config.command))
}

/// Returns a script that replays `schedule`. It contains the schedule, so that it can be copied elsewhere.
pub(crate) fn script(check: &StackContext<'_>, title: &str, schedule: &Schedule) -> io::Result<String> {
    let title = title.replace(char::is_control, " ");
    let path = shell_quote([exe_dir()?]);
    let options = ["--keep", "--output", "by-hand.check"].map(Into::into).into();
    let command = replay_command(check, Path::new("/dev/stdin"), options);
    let lab = format!("by-hand.check/{REPLAY_DIR}/{LAB_SUBDIR}");
    let timeline = format!("by-hand.check/{REPLAY_DIR}/{TIMELINE_FILE}");

    Ok(format!(
        r#"#!/bin/sh
# {title}
# Replays the run in a new lab, and exits like the check. Run this script from the directory in which you ran the check.
# To watch the lab from another terminal, run: uo2cb lab --dir by-hand top
export UO2CB_LAB=by-hand PATH="$PATH":{path}
[ -h by-hand ] || ln -sT {lab} by-hand
{command} <<'END'
{schedule}END
status=$?
[ "$(readlink by-hand)" != {lab} ] || rm by-hand
if [ -e by-hand.html ] && ! grep -qs '<title>uo2cb: ' by-hand.html; then
    echo "by-hand.html is not a timeline, so it is not replaced" >&2
elif [ -e {timeline} ]; then
    cp {timeline} by-hand.html
fi
exit $status
"#
    ))
}
