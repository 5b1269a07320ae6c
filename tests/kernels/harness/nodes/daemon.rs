//! A cluster node that runs the uo2cb daemon on the host.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use uo2cb::{FastClock, SELF_FENCE_STATUS};
use uo2cb_control::{Client, sockets_in};
use uo2cb_tests::fuse_server::Mount;
use uo2cb_tests::guest::Error;
use uo2cb_tests::host_programs;
use uo2cb_tests::log_lines::{self, Line, Lines};

use super::cluster::{self, Call, Cluster, Region};
use super::{Node, wait_for};
use crate::harness::partition::NodeExit;
use crate::harness::switch::netns::NetNamespace;

/// How long to wait for the last log lines of an exited daemon, or for the first output of `uo2cb hold`.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(60);

/// A node that runs as a daemon in its own network namespace.
pub(crate) struct DaemonNode {
    mount: Mount,
    log: Lines,
    region: Region,
    image: PathBuf,
    uo2cb: PathBuf,
    runtime: PathBuf,
    /// In user heartbeat mode, the nodes that are symlinked into the region's directory when the region
    /// starts. Empty in disk heartbeat mode.
    members: Vec<u8>,
    is_fast: bool,
    hold: Option<Hold>,
    exit: Option<NodeExit>,
    // This field must be dropped last, because dropping it terminates the daemon. The daemon gets its
    // parent-death signal when the namespace's thread exits.
    netns: NetNamespace,
}

/// The `uo2cb hold` process, which keeps the region in use and prints the events that it receives.
struct Hold {
    process: Child,
    lines: Lines,
}

impl Drop for Hold {
    fn drop(&mut self) {
        // These calls fail if the process has already exited along with the daemon.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl DaemonNode {
    /// Starts a daemon in a new network namespace and configures the cluster. Does not create the region.
    pub(crate) fn start(
        cluster: &Cluster,
        node: u8,
        dead_threshold: u32,
        options: &[String],
    ) -> Result<Self, Error> {
        let netns = NetNamespace::new()?;
        cluster.switch.join(cluster::port(node), &netns)?;

        let runtime = cluster.socket(&format!("run-{node}"));
        let mut server = Command::new(&cluster.uo2cb);
        server.env("UO2CB_RUNTIME_DIR", &runtime).arg("mount").args(options).stderr(Stdio::piped());
        if let Some(file) = cluster.clock.as_ref().and_then(FastClock::path) {
            server.arg(format!("--fast-clock={}", file.display())).arg("--private-network");
        }
        let mount = || Mount::start_with(server, &["--debugfs", "--sysfs"], &["--foreground"]);
        let mut mount = netns.run(mount)??;
        let log = Lines::collect(mount.stderr().ok_or("no standard error")?);

        let user = options.iter().any(|option| option == "user");
        let mut daemon = Self {
            mount,
            log,
            region: cluster.region.clone(),
            image: cluster.image(),
            uo2cb: cluster.uo2cb.clone(),
            runtime,
            members: if user { cluster.nodes.clone() } else { Vec::new() },
            is_fast: cluster.clock.is_some(),
            hold: None,
            exit: None,
            netns,
        };

        let mut calls = cluster.setup_calls(node, dead_threshold);
        // The user heartbeat has no `dead_threshold` attribute.
        calls.retain(|call| {
            !user || !matches!(call, Call::Write(path, _) if path.ends_with("dead_threshold"))
        });
        daemon.call(&calls)?;
        Ok(daemon)
    }

    /// Returns the lines collected so far. With a fast clock, each line's time comes from the timestamp in
    /// its text. That clock skips idle time, so the real time at which a line was read is meaningless.
    fn timed(&self, lines: &Lines) -> Vec<Line> {
        lines.so_far().into_iter().map(|line| if self.is_fast { line.at_timestamp() } else { line }).collect()
    }

    fn extra_path(&self, option: &str, file: &str) -> PathBuf {
        self.mount.extra_mount(option).unwrap_or(Path::new("/nowhere")).join(file)
    }
}

impl Node for DaemonNode {
    fn run(&mut self, command: &str) -> Result<String, Error> {
        let tree = self.mount.root();
        let mut shell = host_programs::shell(command)?;
        shell.env("UO2CB_RUNTIME_DIR", &self.runtime);
        shell.env("c", tree.join("cluster/c")).env("r", tree.join(self.region.path()));
        shell.env("debug", self.extra_path("--debugfs", "")).env("disk", &self.image);
        let Region { start_block, blocks, .. } = &self.region;
        shell.env("start", start_block.to_string()).env("blocks", blocks.to_string());
        self.netns.run(move || host_programs::output(&mut shell))?
    }

    /// Makes the calls from inside the node's network namespace. The daemon listens in the network namespace
    /// of the process that writes the configfs attribute `local`.
    fn call(&mut self, calls: &[Call]) -> Result<(), Error> {
        let root = self.mount.root().to_owned();
        let calls = calls.to_owned();
        self.netns.run(move || cluster::apply(&root, &calls))?
    }

    fn start(&mut self) -> Result<(), Error> {
        if self.members.is_empty() {
            return super::start_disk_heartbeat(self);
        }
        let path = self.region.path();
        let link = |node: &u8| Call::Link(format!("cluster/c/node/n{node}"), format!("{path}/n{node}"));
        let mut calls = vec![Call::Mkdir(path.clone())];
        calls.extend(self.members.iter().map(link));
        self.call(&calls)
    }

    fn leave_async(&mut self) -> Result<(), Error> {
        self.run("rmdir $r >/dev/null 2>&1 &")?;
        let socket = sockets_in(&self.runtime).pop().ok_or("no control socket")?;
        wait_for("the removal has begun", OUTPUT_TIMEOUT, || {
            let status = Client::connect(&socket)?.state()?;
            Ok((status.waiting > 0 || status.regions.is_empty()).then_some(()))
        })
    }

    fn enable_log_mask(&mut self, mask: &str) -> Result<(), Error> {
        Ok(fs::write(self.extra_path("--sysfs", &format!("o2cb/logmask/{mask}")), "allow")?)
    }

    fn hold(&mut self) -> Result<bool, Error> {
        let mut command = Command::new(&self.uo2cb);
        command.args(["hold", &self.region.name, "--mount"]).arg(self.mount.root());
        command.env("UO2CB_RUNTIME_DIR", &self.runtime).stdout(Stdio::piped());
        let mut process = command.spawn()?;
        let output = process.stdout.take().ok_or("no standard output")?;
        let hold = self.hold.insert(Hold { process, lines: Lines::collect(output) });
        wait_for("the region is held", OUTPUT_TIMEOUT, || {
            Ok((!hold.lines.so_far().is_empty()).then_some(true))
        })
    }

    fn notifications(&self) -> Vec<Line> {
        self.hold.as_ref().map(|hold| self.timed(&hold.lines)).unwrap_or_default()
    }

    fn add_address(&mut self, address: Ipv4Addr) -> Result<(), Error> {
        self.netns.add_address(address)
    }

    fn hang(&mut self, _: bool) -> Result<(), Error> {
        // Nothing to do. The caller has started the daemon with a fault option that already schedules the
        // hang.
        Ok(())
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.mount.kill()?;
        self.log.wait_for_eof(OUTPUT_TIMEOUT);
        self.exit = Some(NodeExit::Killed);
        Ok(())
    }

    fn debug(&mut self, file: &str) -> Result<String, Error> {
        let text = fs::read_to_string(self.extra_path("--debugfs", file));
        Ok(text.map_err(|error| format!("{file}: {error}"))?)
    }

    fn pid(&self) -> Option<u32> {
        Some(self.mount.pid())
    }

    fn log(&self) -> Vec<Line> {
        self.log.so_far()
    }

    fn lines(&self) -> Vec<Line> {
        let text = |line: Line| Line { at: line.at, text: log_lines::daemon_message(&line.text).to_owned() };
        // These lines must meet the same expectations as a kernel's, which has up and down events only if the log
        // mask allows them. The daemon then logs them at the level DEBUG.
        let mut lines = self.timed(&self.log);
        lines.retain(|line| !line.text.contains(" INFO  o2hb: node n"));
        log_lines::expand_repeats(lines.into_iter().map(text).collect())
    }

    fn try_wait(&mut self) -> Result<Option<NodeExit>, Error> {
        if self.exit.is_none() {
            if let Some(status) = self.mount.try_wait()? {
                self.log.wait_for_eof(OUTPUT_TIMEOUT);
                self.exit = Some(match status.code() {
                    Some(SELF_FENCE_STATUS) => NodeExit::Fenced,
                    _ => NodeExit::Other(format!("our daemon: {status}")),
                });
            }
        }
        Ok(self.exit.clone())
    }
}
