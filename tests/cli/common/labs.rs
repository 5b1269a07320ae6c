//! Labs for tests, as root and as an ordinary user.

use std::fs;
use std::ops::Deref;
use std::os::unix::fs::{MetadataExt, symlink};

use serde::Deserialize;
use uo2cb::protocol::{Lab, LabNode, Status};

use super::{Need, TestEnv, User, ok, processes, require_file, require_root, succeeds, text, until};

/// An option of `lab up`. With the lab's own timeouts, a host that stalls for 12 s would fence a healthy node.
pub const O2CB_TIMEOUTS: &str = "--set dead_threshold=31,idle_timeout_ms=30000,keepalive_delay_ms=2000";

/// `status` is `None` unless the node is running.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Node {
    #[serde(flatten)]
    pub lab: LabNode,
    pub status: Option<Status>,
}

/// Shuts down its labs when dropped.
pub struct Labs {
    pub env: TestEnv,
}

impl Labs {
    /// Labs of a user who can mount. An ordinary user also needs namespaces.
    pub fn of(user: User) -> Self {
        if user.is_root() { Self { env: TestEnv::mountable() } } else { Self::with_namespaces(user) }
    }

    pub fn with_namespaces(user: User) -> Self {
        let env = TestEnv::for_user(user);
        require_namespaces(user);
        Self { env }
    }

    pub fn for_root() -> Self {
        require_root();
        Self::of(User::Current)
    }

    /// Labs of the current user, on a host that has `file`.
    pub fn requiring(file: &str) -> Self {
        require_file(file);
        Self::of(User::Current)
    }

    /// Starts a lab with disk heartbeat on the fast clock, with o2cb's default timeouts.
    #[track_caller]
    pub fn up_fast(&self, options: &str) {
        self.ok(&format!("lab up --fast-clock {O2CB_TIMEOUTS} {options}"));
    }

    /// Runs a shell script on a node, in the cluster's configfs directory, and returns its stdout.
    #[track_caller]
    pub fn sh(&self, node: u8, script: &str) -> String {
        let mut command = self.command(&format!("lab run {node} -- sh -ec"));
        ok(command.arg(format!("cd /sys/kernel/config/cluster/c; {script}")))
    }

    #[track_caller]
    pub fn fails(&self, arguments: &str, with: &str) {
        let output = self.run(arguments);
        let err = text(&output.stderr);

        assert!(!output.status.success(), "`{arguments}` succeeded: {err}");
        assert_eq!(err.lines().count(), 1, "number of error lines of `{arguments}`: {err}");
        assert!(err.contains(with), "no {with:?} in the stderr of `{arguments}`: {err}");
    }

    #[track_caller]
    pub fn status(&self, dir: &str) -> Lab<Node> {
        serde_json::from_str(&self.ok(&format!("lab --dir {dir} status --json"))).unwrap()
    }

    #[track_caller]
    pub fn supervisor_pid(&self) -> i32 {
        self.status("lab").pid.try_into().unwrap()
    }

    /// Returns the state of a node and the names of the nodes that it considers up.
    #[track_caller]
    pub fn node(&self, num: usize) -> (String, Vec<String>) {
        let Node { lab, status } = self.status("lab").nodes.swap_remove(num - 1);
        let region = status.and_then(|status| status.regions.into_iter().next());
        let up = region.into_iter().flat_map(|region| region.up);
        (lab.state.to_string(), up.map(|node| node.name).collect())
    }

    /// Pauses the supervisor, so that it cannot acknowledge an event on n1. Resumes it once n1 has given up
    /// waiting. The lab must have been started with a short `UO2CB_CONSUMER_TIMEOUT`.
    pub fn cause_observation_gap(&self) {
        let supervisor = self.supervisor_pid();
        processes::kill(supervisor, libc::SIGSTOP);

        // `lab run` needs the supervisor, so access the tree directly.
        let tree = self.path("lab/n1/cluster/c");
        symlink(tree.join("node/n2"), tree.join("heartbeat/R/n2")).unwrap();

        processes::kill(supervisor, libc::SIGCONT);
        until(
            "the checker is active again",
            || matches!(&self.status("lab").blind[..], [gap] if gap.nodes == ["n1"] && gap.to.is_some()),
        );
    }

    /// All processes of a lab have the lab's directory as standard input.
    pub fn processes(&self, dir: &str) -> Vec<i32> {
        let lab_dir = fs::metadata(self.path(dir)).unwrap();
        let input = |pid: &i32| fs::metadata(format!("/proc/{pid}/fd/0"));
        let is_here = |at: fs::Metadata| (at.dev(), at.ino()) == (lab_dir.dev(), lab_dir.ino());
        processes::all().filter(|pid| input(pid).is_ok_and(is_here)).collect()
    }
}

impl Deref for Labs {
    type Target = TestEnv;

    fn deref(&self) -> &TestEnv {
        &self.env
    }
}

impl Drop for Labs {
    fn drop(&mut self) {
        let dirs = fs::read_dir(self.env.dir.path()).into_iter().flatten().flatten();
        for lab in dirs.filter(|dir| dir.path().join("lab.json").exists()) {
            self.run(&format!("lab --dir={} down", lab.file_name().to_string_lossy()));
        }
    }
}

/// `user` must be able to create user and network namespaces.
#[track_caller]
pub fn require_namespaces(user: User) {
    Need::Namespaces.require();
    if user == User::Nobody {
        let unshare = [user.prefix(), &["unshare", "--user", "--map-root-user", "--net", "true"]].concat();
        assert!(succeeds(&unshare), "this test needs user namespaces for the user nobody");
    }
}
