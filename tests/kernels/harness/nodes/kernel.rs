//! A cluster node that runs the kernel's o2cb in a QEMU guest.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use uo2cb_tests::guest::{Builder, DEBUGFS, Error, Guest, TREE};
use uo2cb_tests::log_lines::{self, Line};

use super::Node;
use super::cluster::{self, Call, Cluster, Region};
use crate::harness::partition::NodeExit;

const BOOT_TIMEOUT: Duration = Duration::from_secs(300);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
/// The last line that a kernel logs when it self-fences.
const FENCE_MESSAGE: &str = "ocfs2 is very sorry to be fencing this system";

pub(crate) struct KernelNode {
    /// The guest. Its console remains readable after it has exited.
    guest: Guest,
    /// The socket of QEMU's monitor.
    monitor: PathBuf,
    exit: Option<NodeExit>,
    /// Whether the guest self-fences by panicking instead of rebooting. If so, the test kills QEMU as soon as
    /// the kernel logs that it is fencing itself. Killing QEMU keeps a hung write from reaching the disk.
    panics: bool,
}

impl KernelNode {
    /// Adds o2cb, the disk and the network to `guest`, boots it, and configures the cluster. Does not create
    /// the region.
    pub(crate) fn boot(
        cluster: &Cluster,
        node: u8,
        dead_threshold: u32,
        guest: Builder,
    ) -> Result<Self, Error> {
        let monitor = cluster.socket(&format!("monitor-{node}"));
        // `dmesg -n 7` sends all kernel messages except debug messages to the console.
        let guest = guest.module("ocfs2_nodemanager").disk(cluster.image()).setup("dmesg -n 7");
        let socket = format!("unix:{},server=on,wait=off", monitor.display());
        let guest = guest.argument("-monitor").argument(&socket);
        let guest = cluster.switch.guest(cluster::port(node), guest)?.boot(BOOT_TIMEOUT)?;
        let mut kernel = Self { guest, monitor, exit: None, panics: false };

        // Define the shell variables that `Node::run` documents.
        let path = cluster.region.path();
        let Region { start_block, blocks, .. } = &cluster.region;
        let variables = format!("r={TREE}/{path} disk=/dev/vda start={start_block} blocks={blocks}");
        kernel.run(&format!("c={TREE}/cluster/c debug={DEBUGFS} {variables}"))?;

        kernel.call(&cluster.setup_calls(node, dead_threshold))?;
        Ok(kernel)
    }

    /// Makes the node self-fence by panicking instead of rebooting, so that a hung write never reaches the
    /// disk. After a reboot, QEMU would exit normally and complete the write. After a panic, the test kills
    /// QEMU.
    pub(crate) fn fence_by_panic(&mut self) -> Result<(), Error> {
        self.panics = true;
        // Make the kernel halt after a panic, instead of rebooting, until QEMU is killed.
        self.run("echo 0 > /proc/sys/kernel/panic")?;
        self.call(&[Call::Write("cluster/c/fence_method".into(), "panic".into())])
    }

    fn has_logged_fence(&self) -> bool {
        self.guest.console().iter().any(|line| line.text.contains(FENCE_MESSAGE))
    }
}

impl Node for KernelNode {
    fn run(&mut self, command: &str) -> Result<String, Error> {
        Ok(self.guest.run(command, COMMAND_TIMEOUT)?.join("\n"))
    }

    fn call(&mut self, calls: &[Call]) -> Result<(), Error> {
        self.run(&cluster::command(calls)).map(drop)
    }

    fn start(&mut self) -> Result<(), Error> {
        super::start_disk_heartbeat(self)
    }

    fn enable_log_mask(&mut self, mask: &str) -> Result<(), Error> {
        self.run(&format!("echo allow > /sys/fs/o2cb/logmask/{mask}")).map(drop)
    }

    fn add_address(&mut self, address: Ipv4Addr) -> Result<(), Error> {
        self.run(&format!("ifconfig eth0:1 {address} netmask 255.255.255.0 up")).map(drop)
    }

    fn hang(&mut self, hang: bool) -> Result<(), Error> {
        // Simulate the hang by throttling writes to one byte per second. A limit of 0 ends the throttling.
        // The first write after throttling starts still completes.
        let mut monitor = UnixStream::connect(&self.monitor)?;
        writeln!(monitor, "block_set_io_throttle disk0 0 0 {} 0 0 0", u8::from(hang))?;

        let mut response = BufReader::new(monitor);
        // The command has finished when QEMU prints its second `(qemu)` prompt.
        for _ in 0..2 {
            response.read_until(b')', &mut Vec::new())?;
        }
        Ok(())
    }

    fn kill(&mut self) -> Result<(), Error> {
        self.guest.kill();
        self.exit = Some(NodeExit::Killed);
        Ok(())
    }

    fn debug(&mut self, file: &str) -> Result<String, Error> {
        Ok(self.run(&format!("cat {DEBUGFS}/{file}"))? + "\n")
    }

    fn log(&self) -> Vec<Line> {
        self.guest.console()
    }

    fn lines(&self) -> Vec<Line> {
        let strip_prefixes = |line: Line| {
            let quorum = log_lines::quorum_message(&line.text);
            let text = quorum.or_else(|| log_lines::kernel_message(&line.text).map(str::to_owned))?;
            Some(Line { at: line.at, text })
        };
        self.guest.console().into_iter().filter_map(strip_prefixes).collect()
    }

    fn try_wait(&mut self) -> Result<Option<NodeExit>, Error> {
        if self.exit.is_none() {
            if self.panics && self.has_logged_fence() {
                self.kill()?;
                self.exit = Some(NodeExit::Fenced);
            } else if let Some(status) = self.guest.try_wait()? {
                // Search for the fencing message again. The console output may have been incomplete before
                // QEMU exited.
                let fenced = status.success() && self.has_logged_fence();
                self.exit =
                    Some(if fenced { NodeExit::Fenced } else { NodeExit::Other(format!("QEMU: {status}")) });
            }
        }
        Ok(self.exit.clone())
    }
}
