//! A common interface for the nodes of a test cluster, which are either real kernels or uo2cb daemons.

pub(crate) mod cluster;
mod daemon;
mod kernel;

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use cluster::Call;
pub(crate) use daemon::DaemonNode;
pub(crate) use kernel::KernelNode;

use crate::harness::partition::NodeExit;
use crate::harness::switch::netns;
use uo2cb_tests::guest::Error;
use uo2cb_tests::log_lines::Line;

/// The implementation that a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Kernel,
    Daemon,
}

impl Kind {
    /// The letter that denotes this kind in test parameters.
    pub(crate) fn letter(self) -> char {
        match self {
            Self::Kernel => 'k',
            Self::Daemon => 'o',
        }
    }

    pub(crate) fn from_letter(letter: char) -> Option<Self> {
        [Self::Kernel, Self::Daemon].into_iter().find(|kind| kind.letter() == letter)
    }
}

/// Controls and inspects a node. Operations on a node that has exited fail.
pub(crate) trait Node: Send {
    /// Runs a shell command on the node and returns its output. `$c` is the cluster directory, `$r` the
    /// region directory and `$debug` the debugfs root. `$disk`, `$start` and `$blocks` give the location of
    /// the region.
    fn run(&mut self, command: &str) -> Result<String, Error>;

    /// Applies calls to the node's tree. If one fails, the error includes the errno's message.
    fn call(&mut self, calls: &[Call]) -> Result<(), Error>;

    /// Creates and starts the region. Returns when the region is steady.
    fn start(&mut self) -> Result<(), Error>;

    /// Enables a log mask, such as `QUORUM`.
    fn enable_log_mask(&mut self, mask: &str) -> Result<(), Error>;

    /// Removes the region.
    fn leave(&mut self) -> Result<(), Error> {
        self.run("rmdir $r").map(drop)
    }

    /// Starts removing the region without waiting for completion.
    fn leave_async(&mut self) -> Result<(), Error> {
        self.run("rmdir $r >/dev/null 2>&1 &").map(drop)
    }

    /// Starts a consumer that keeps the region in use, as a mounted file system does. Kernel nodes do not
    /// support this and return false.
    fn hold(&mut self) -> Result<bool, Error> {
        Ok(false)
    }

    /// The events delivered so far to the consumer that `hold` started.
    fn notifications(&self) -> Vec<Line> {
        Vec::new()
    }

    /// Adds an IP address to the node's network interface.
    fn add_address(&mut self, address: Ipv4Addr) -> Result<(), Error>;

    /// Makes writes to the node's disk hang, or resumes them.
    fn hang(&mut self, hang: bool) -> Result<(), Error>;

    fn kill(&mut self) -> Result<(), Error>;

    /// The contents of a debugfs file such as `o2hb/livenodes`.
    fn debug(&mut self, file: &str) -> Result<String, Error>;

    /// The daemon's PID, or `None` for a kernel.
    fn pid(&self) -> Option<u32> {
        None
    }

    /// The node's raw log so far. For a kernel, this is the console output.
    fn log(&self) -> Vec<Line>;

    /// The node's log so far, without timestamps and other prefixes.
    fn lines(&self) -> Vec<Line>;

    /// Returns how the node exited, or `None` if it is still running. After an exit, the log is complete.
    fn try_wait(&mut self) -> Result<Option<NodeExit>, Error>;
}

/// Implements [`Node::start`] for the disk heartbeat.
fn start_disk_heartbeat(node: &mut dyn Node) -> Result<(), Error> {
    node.run(
        "mkdir $r && echo 512 >$r/block_bytes && echo $start >$r/start_block && echo $blocks >$r/blocks",
    )?;
    node.run("exec 7<>$disk; echo 7 >$r/dev && exec 7>&-").map(drop)
}

/// Checks that this host permits the network namespaces and FUSE mounts that nodes need.
pub(crate) fn can_run() -> Result<(), Error> {
    netns::can_run()?;
    Ok(uo2cb_node::mountpoint::may_mount()?)
}

/// Parses the node numbers in a debugfs file.
pub(crate) fn numbers(text: &str) -> Vec<u8> {
    text.split_whitespace().filter_map(|number| number.parse().ok()).collect()
}

/// Polls until `condition` holds. The interval is long, because querying a guest is expensive. `what`
/// describes the condition in the timeout error.
pub(crate) fn wait(
    what: &str,
    timeout: Duration,
    mut condition: impl FnMut() -> Result<bool, Error>,
) -> Result<(), Error> {
    poll_until(what, timeout, Duration::from_millis(250), || Ok(condition()?.then_some(())))
}

/// Polls until `find` returns a value, for example a log line.
pub(crate) fn wait_for<T>(
    what: &str,
    timeout: Duration,
    find: impl FnMut() -> Result<Option<T>, Error>,
) -> Result<T, Error> {
    poll_until(what, timeout, Duration::from_millis(10), find)
}

fn poll_until<T>(
    what: &str,
    timeout: Duration,
    interval: Duration,
    mut find: impl FnMut() -> Result<Option<T>, Error>,
) -> Result<T, Error> {
    let until = Instant::now() + timeout;
    loop {
        if let Some(found) = find()? {
            return Ok(found);
        }
        if Instant::now() > until {
            return Err(format!("{what}: not within {timeout:?}").into());
        }
        std::thread::sleep(interval);
    }
}
