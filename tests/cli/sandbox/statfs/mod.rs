//! Tests the statfs(2) emulation that `uo2cb run` provides through a seccomp filter.

mod callers;
mod paths;
mod stopped_daemon;
mod users;

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::{self, JoinHandle};

use uo2cb_sandbox::syscall_filter::statfs::{Magic, TypedTree};
use uo2cb_sandbox::syscall_filter::{handler_pool, seccomp};
use uo2cb_test_support::create_executable;

use crate::common::{PYTHON, TestEnv, require_file, text};

/// The output of `stat -f -c %t` for configfs.
const CONFIGFS: &str = "62656570\n";

/// The output of `stat -f -c %t` for procfs.
const PROCFS: &str = "9fa0\n";

/// A helper program that calls statfs(2) in ways that no shell command does.
const PROBE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/sandbox/statfs/ask");

/// A mounted node whose trees get an emulated statfs(2). Its directory contains a copy of [`PROBE`].
struct Fixture {
    env: TestEnv,
    /// The node's trees. They are looked up only once, because the lookup can block if a test has stopped the
    /// daemon.
    trees: Vec<TypedTree>,
}

impl Fixture {
    /// For tests that run [`PROBE`].
    fn new() -> Self {
        require_file(PYTHON);
        Self::without_python()
    }

    fn without_python() -> Self {
        let env = TestEnv::mountable();
        create_executable::copy(Path::new(PROBE), &env.path("ask"));
        env.create_dirs(&["sysfs", "debugfs"]);
        env.ok("mount config --heartbeat-mode user --sysfs sysfs --debugfs debugfs");
        env.create_cluster();

        let dir = env.mount.parent().unwrap();
        let views = [("config", Magic::Configfs), ("sysfs", Magic::Sysfs), ("debugfs", Magic::Debugfs)];
        let trees = views.map(|(name, magic)| TypedTree::at(&dir.join(name), magic).unwrap()).into();
        Self { env, trees }
    }

    /// Runs a shell command in the test directory, with statfs(2) emulated. Returns its stdout and stderr.
    fn sh(&self, line: &str) -> String {
        let mut command = self.env.shell(line);
        let (child, supervisor) = self.start(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        let output = child.wait_with_output().unwrap();
        supervisor.join().unwrap();
        text(&output.stdout) + &text(&output.stderr)
    }

    /// Like [`Self::sh`], but without the emulation.
    fn sh_unfiltered(&self, line: &str) -> String {
        let output = self.env.shell(line).output().unwrap();
        text(&output.stdout) + &text(&output.stderr)
    }

    /// Starts a command with the filter installed, and a thread that handles its calls.
    fn start(&self, command: &mut Command) -> (Child, JoinHandle<()>) {
        let (handover, _errors) = seccomp::on_spawn(command, &[]).unwrap();
        let child = command.spawn().unwrap();
        let listener = handover.listener().unwrap().unwrap();
        let trees = self.trees.clone();
        (child, thread::spawn(|| handler_pool::serve(listener, trees, Box::new(|_| unreachable!())).unwrap()))
    }
}
