//! A test daemon. Its mount point, control socket and log are in a temporary directory. Dropping the
//! `TestEnv` stops the daemon and removes the directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::process::{Signal, geteuid};
use tempfile::TempDir;
use uo2cb::control::Client;
use uo2cb_tests::poll::{TIMEOUT, until, until_some};
use uo2cb_tests::{configfs_setup, host_programs, port, skip};

use crate::node::callers::worker::{SHARED, SHARED_NODE};

pub(crate) struct TestEnv {
    dir: TempDir,
    daemon: Child,
    /// The daemon's PID inside its own PID namespace, or `None` if it has no such namespace.
    namespace_pid: Option<u32>,
}

pub(crate) fn can_mount() -> bool {
    let result = uo2cb::mountpoint::may_mount(false);
    if let Err(why) = &result {
        skip(&format!("integration: {why}"));
    }
    result.is_ok()
}

pub(crate) fn can_mount_as_root(what: &str) -> bool {
    let root = geteuid().is_root();
    if !root {
        skip(&format!("integration: {what}: it needs root"));
    }
    root && can_mount()
}

#[track_caller]
pub(crate) fn stderr_of(command: &mut Command) -> String {
    let mut child = command.env("LC_ALL", "C").stderr(Stdio::piped()).spawn().unwrap();
    until_some(&format!("{command:?}"), || child.try_wait().unwrap());
    String::from_utf8_lossy(&child.wait_with_output().unwrap().stderr).trim().to_owned()
}

/// Returns the standard error of `ln -s TARGET LINK`, which is empty on success.
#[track_caller]
pub(crate) fn ln(cwd: &Path, target: impl AsRef<Path>, link: &Path) -> String {
    stderr_of(Command::new("ln").args(["-sT", "--"]).args([target.as_ref(), link]).current_dir(cwd))
}

impl TestEnv {
    pub(crate) fn mountable() -> Option<Self> {
        can_mount().then(Self::new)
    }

    pub(crate) fn mountable_as_root(what: &str) -> Option<Self> {
        can_mount_as_root(what).then(Self::new)
    }

    /// Starts a daemon with the user heartbeat, the cluster `c`, the node `s1` (number 200) and the region
    /// `shared`.
    pub(crate) fn new() -> Self {
        let env = Self::start("user", &[], None);
        env.create_cluster();
        env
    }

    /// Starts a daemon with the disk heartbeat, the cluster `c`, the local node `n1`, and the region `R`
    /// without a device.
    pub(crate) fn disk() -> Self {
        let env = Self::start("disk", &[], None);
        fs::create_dir(env.at("cluster/c")).unwrap();
        configfs_setup::node(&env.at("cluster/c/node/n1"), 1, "127.0.0.1", port::reserve(), true).unwrap();
        configfs_setup::region(&env.at("cluster/c/heartbeat/R"), 8).unwrap();
        env
    }

    /// Starts a daemon with an empty tree. `wrapper` is an optional command that runs the daemon.
    /// `namespace_pid` is the daemon's PID in the namespace that the wrapper creates.
    pub(crate) fn start(method: &'static str, wrapper: &[&str], namespace_pid: Option<u32>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("config")).unwrap();
        let daemon = spawn(dir.path(), method, wrapper);
        let mut env = Self { dir, daemon, namespace_pid };
        env.wait_until_mounted();
        env
    }

    pub(crate) fn create_cluster(&self) {
        fs::create_dir(self.at("cluster/c")).unwrap();
        configfs_setup::node(&self.at(SHARED_NODE), 200, "10.0.1.1", 7777, false).unwrap();
        fs::create_dir(self.at(SHARED)).unwrap();
    }

    fn wait_until_mounted(&mut self) {
        until("mounted", || {
            assert_eq!(self.daemon.try_wait().unwrap(), None, "the daemon exited immediately");
            // Wait for the control socket instead of the tree. After a daemon was killed, the kernel still
            // serves the old tree from its cache.
            self.socket().exists()
        });
    }

    pub(crate) fn restart(&mut self) {
        self.daemon = spawn(self.dir.path(), "user", &[]);
        self.wait_until_mounted();
    }

    pub(crate) fn root(&self) -> PathBuf {
        self.dir.path().join("config")
    }

    /// The directory that contains the mount point.
    pub(crate) fn outside(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn at(&self, path: &str) -> PathBuf {
        self.root().join(path)
    }

    pub(crate) fn kill(&mut self) {
        self.daemon.kill().unwrap();
        self.daemon.wait().unwrap();
    }

    pub(crate) fn client(&self) -> Client {
        Client::connect(&self.socket()).unwrap()
    }

    fn socket(&self) -> PathBuf {
        let number = self.namespace_pid.unwrap_or(self.daemon.id());
        self.dir.path().join(format!("run/{number}.sock"))
    }

    /// The host PID of a daemon that was started through a wrapper.
    pub(crate) fn host_pid(&self) -> u32 {
        let wrapper = self.daemon.id();
        let children = fs::read_to_string(format!("/proc/{wrapper}/task/{wrapper}/children")).unwrap();
        children.trim().parse().unwrap()
    }

    #[track_caller]
    pub(crate) fn until_line(&self, with: &str) {
        until(with, || fs::read_to_string(self.dir.path().join("log")).unwrap().contains(with));
    }

    /// The daemon's resident memory in KiB.
    pub(crate) fn resident_kib(&self) -> u64 {
        host_programs::resident_kib(self.daemon.id()).unwrap()
    }
}

fn spawn(dir: &Path, method: &str, wrapper: &[&str]) -> Child {
    let program = host_programs::uo2cb().unwrap();
    let mut command = match wrapper {
        [] => Command::new(program),
        [wrapper, options @ ..] => {
            let mut command = Command::new(wrapper);
            command.args(options).arg(program);
            command
        }
    };
    command
        .args(["mount", "config", "--foreground", "--heartbeat-mode", method, "--log", "log"])
        .args(geteuid().is_root().then_some("--allow-other"))
        .current_dir(dir)
        .env("UO2CB_RUNTIME_DIR", dir.join("run"))
        // Raise the acknowledgment timeout, because the consumers can be starved of CPU while many workers
        // run.
        .env("UO2CB_CONSUMER_TIMEOUT", "60s")
        .stdin(Stdio::null())
        .spawn()
        .unwrap()
}

impl Drop for TestEnv {
    fn drop(&mut self) {
        // unshare(1) ignores SIGTERM while it waits for its child.
        let signal = if self.namespace_pid.is_some() { Signal::KILL } else { Signal::TERM };
        host_programs::terminate(&mut self.daemon, signal, TIMEOUT);
        let root = self.root();
        while uo2cb::mountpoint::ours(&root) && uo2cb::mountpoint::detach(&root).is_ok() {}
    }
}
