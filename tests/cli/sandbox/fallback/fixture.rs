//! Commands that force the fallback, so that they run on any host.

use std::process::Command;

use crate::common::labs::Labs;
use crate::common::{TestEnv, expect_exit};

pub(super) const NOTICE: &str = "using the ptrace fallback, which does not isolate the host";
/// The addresses are from a documentation range, so parallel tests do not conflict.
pub(super) const CLUSTER: &str =
    "--heartbeat-mode user --nodes n1=192.0.2.1,n2=192.0.2.2 --local n1 --region R";

pub(super) fn forced(env: &TestEnv, args: &str) -> Command {
    let mut command = env.command(args);
    command.env("UO2CB_FALLBACK", "force");
    command
}

/// A command that runs a shell script, in which `$c` is the cluster's directory.
pub(super) fn script(env: &TestEnv, options: &str, script: &str) -> Command {
    let mut command = forced(env, &format!("run {options} -- sh -ec"));
    command.arg(format!("c=/sys/kernel/config/cluster/c; {script}"));
    command
}

pub(super) fn lab(options: &str) -> Labs {
    let labs = Labs { env: TestEnv::new() };
    let (out, err) = expect_exit(&mut forced(&labs, &format!("lab up {options}")), 0);
    assert!(out.contains("uo2cb lab run"), "missing `uo2cb lab run`: {out}{err}");
    assert!(err.contains(NOTICE), "{out}{err}");
    labs
}
