//! The ways to run a command.

use std::ffi::OsString;
use std::process::Command;

use uo2cb_test_support::restriction::Restriction;

use crate::common::{TestEnv, text};

const NOBODY: (u32, u32) = (65534, 65534);

pub(super) struct Launcher<'a> {
    pub(super) env: &'a TestEnv,
    /// The words that precede the command.
    prefix: Vec<OsString>,
    /// The number of nodes on which the command runs.
    pub(super) nodes: usize,
    variable: Option<(&'static str, &'static str)>,
    restriction: Option<Restriction>,
}

impl<'a> Launcher<'a> {
    /// The oracle. env(1) reports a command that cannot be executed as a shell does.
    pub(super) fn direct(env: &'a TestEnv) -> Self {
        Self { env, prefix: vec!["env".into()], nodes: 1, variable: None, restriction: None }
    }

    /// `uo2cb ARGUMENTS -- COMMAND`. A lab must have two nodes.
    pub(super) fn new(env: &'a TestEnv, arguments: &str) -> Self {
        let mut prefix = vec![env.program().into()];
        prefix.extend(arguments.split_whitespace().chain(["--"]).map(OsString::from));
        let nodes = if arguments.contains(" all") { 2 } else { 1 };
        Self { prefix, nodes, ..Self::direct(env) }
    }

    /// Appends the command to the arguments of `template`.
    pub(super) fn like(env: &'a TestEnv, template: &Command) -> Self {
        let prefix =
            [template.get_program()].into_iter().chain(template.get_args()).map(Into::into).collect();
        Self { prefix, ..Self::direct(env) }
    }

    pub(super) fn restricted(env: &'a TestEnv, arguments: &str, restriction: Restriction) -> Self {
        Self { restriction: Some(restriction), ..Self::new(env, arguments) }
    }

    pub(super) fn with_variable(self, name: &'static str, value: &'static str) -> Self {
        Self { variable: Some((name, value)), ..self }
    }

    /// Builds the command line `OUTER... LAUNCHER... INNER...`.
    pub(super) fn command(&self, outer: &[&str], inner: &[&str]) -> Command {
        let mut words = outer.iter().map(OsString::from).chain(self.prefix.iter().cloned());
        let mut command = self.env.external(words.next().unwrap());
        command.args(words).args(inner).envs(self.variable).env("PATH", self.env.search_path());
        command.env("UO2CB_LAB", self.env.path("lab"));
        if let Some(restriction) = self.restriction {
            restriction.apply(&mut command, NOBODY);
        }
        command
    }

    /// Removes uo2cb's own messages and the names of the nodes. If the nodes agree, returns the lines of one node,
    /// followed by the lines of the caller.
    pub(super) fn normalize(&self, output: &[u8]) -> String {
        let output = text(output);
        let lines = output.split_inclusive('\n').filter(|line| !line.contains("using the ptrace fallback"));
        if self.nodes == 1 {
            return lines.collect();
        }

        let mut first = String::new();
        let mut second = String::new();
        let mut caller = String::new();
        for line in lines {
            match line.split_at_checked(4) {
                Some(("n1: ", rest)) => first += rest,
                Some(("n2: ", rest)) => second += rest,
                _ => caller += line,
            }
        }
        if first == second { first + &caller } else { format!("the nodes disagree: {output}") }
    }
}
