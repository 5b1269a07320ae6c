//! A [`TestEnv`] with a daemon that can be restarted, or can run in its own PID namespace.

use std::fs;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::io::Errno;
use rustix::process::geteuid;
use uo2cb_control::Client;
use uo2cb_test_support::configfs_setup;
use uo2cb_test_support::poll::{until, until_some};

use crate::common::{TestEnv, require_fuse, require_root};
use crate::node::callers::worker::{SHARED, SHARED_NODE};

pub(crate) struct RunningNode {
    env: TestEnv,
    daemon: Child,
    /// The daemon's PID inside its own PID namespace, or `None` if it has no such namespace.
    namespace_pid: Option<u32>,
}

#[track_caller]
pub(crate) fn stderr_with_timeout(command: &mut Command) -> String {
    let mut child = command.env("LC_ALL", "C").stderr(Stdio::piped()).spawn().unwrap();
    until_some(&format!("{command:?}"), || child.try_wait().unwrap());
    String::from_utf8_lossy(&child.wait_with_output().unwrap().stderr).trim().to_owned()
}

/// Calls symlink(2) in another process. ln(1) would not reveal the errno.
#[track_caller]
pub(crate) fn ln(cwd: &Path, target: impl AsRef<Path>, link: &Path) -> Result<(), Errno> {
    let mut perl = Command::new("perl");
    perl.args(["-e", "symlink $ARGV[0], $ARGV[1] or print STDERR $! + 0", "--"])
        .args([target.as_ref(), link]);
    match stderr_with_timeout(perl.current_dir(cwd)).as_str() {
        "" => Ok(()),
        errno => Err(Errno::from_raw_os_error(errno.parse().expect(errno))),
    }
}

impl RunningNode {
    pub(crate) fn mountable() -> Self {
        require_fuse();
        Self::new()
    }

    pub(crate) fn mountable_as_root() -> Self {
        require_root();
        Self::mountable()
    }

    /// Starts a daemon with the user heartbeat, the cluster `c`, the node `s1` (number 200) and the region
    /// `shared`.
    pub(crate) fn new() -> Self {
        let env = Self::start("user", &[], None);
        env.create_shared_region();
        env
    }

    /// Starts a daemon with the disk heartbeat, the cluster `c`, the local node `n0`, and the region `R`
    /// without a device.
    pub(crate) fn disk() -> Self {
        let env = Self::start("disk", &[], None);
        env.create_disk_region().unwrap();
        env
    }

    /// Starts a daemon with an empty tree. `wrapper` is an optional command that runs the daemon.
    /// `namespace_pid` is the daemon's PID in the namespace that the wrapper creates.
    pub(crate) fn start(method: &'static str, wrapper: &[&str], namespace_pid: Option<u32>) -> Self {
        let env = TestEnv::new();
        let daemon = spawn(&env, method, wrapper);
        let mut node = Self { env, daemon, namespace_pid };
        node.wait_until_mounted();
        node
    }

    pub(crate) fn create_shared_region(&self) {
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
        self.daemon = spawn(&self.env, "user", &[]);
        self.wait_until_mounted();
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
        self.path(format!("run/{number}.sock"))
    }

    /// The host PID of a daemon that was started through a wrapper.
    pub(crate) fn host_pid(&self) -> u32 {
        let wrapper = self.daemon.id();
        let children = fs::read_to_string(format!("/proc/{wrapper}/task/{wrapper}/children")).unwrap();
        children.trim().parse().unwrap()
    }

    #[track_caller]
    pub(crate) fn until_line(&self, with: &str) {
        until(with, || self.read("log").contains(with));
    }

    /// The daemon's resident memory in KiB.
    pub(crate) fn resident_kib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.daemon.id())).unwrap();
        uo2cb_sys::procfs::field(&status, "VmRSS").unwrap().trim_end_matches(" kB").parse().unwrap()
    }
}

fn spawn(env: &TestEnv, method: &str, wrapper: &[&str]) -> Child {
    let program = env.program();
    let mut command = match wrapper {
        [] => env.external(program),
        [wrapper, options @ ..] => {
            let mut command = env.external(wrapper);
            command.args(options).arg(program);
            command
        }
    };
    command
        .args(["mount", "config", "--foreground", "--heartbeat-mode", method, "--log", "log"])
        .args(geteuid().is_root().then_some("--allow-other"))
        .spawn()
        .unwrap()
}

impl Deref for RunningNode {
    type Target = TestEnv;

    fn deref(&self) -> &TestEnv {
        &self.env
    }
}

impl Drop for RunningNode {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();

        // Without a socket, `TestEnv` only detaches the mount.
        let _ = fs::remove_file(self.socket());
    }
}
