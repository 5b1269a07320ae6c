//! A daemon for the block device tests. Dropping it stops the daemon and removes its files.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use uo2cb_test_support::poll::until;
use uo2cb_test_support::{configfs_setup, port};

use crate::common::{Daemon, TestEnv};
use crate::node::devices::loop_device::Layout;

const REGION: &str = "cluster/c/heartbeat/R";

/// A daemon with the nodes n0 to n3 that accepts only block devices.
pub(crate) struct DeviceNode(Daemon);

impl DeviceNode {
    pub(crate) fn new(own: u8, dead_threshold: u32) -> Self {
        let mut daemon = Self(Daemon::spawn(TestEnv::new(), "--block-devices-only --log log", |_| {}));
        daemon.0.wait_until_ready();

        fs::create_dir(daemon.at("cluster/c")).unwrap();
        let port = port::reserve();
        for num in 0..4 {
            let node = daemon.at(&format!("cluster/c/node/n{num}"));
            configfs_setup::node(&node, num, &format!("127.0.0.{}", num + 1), port, false).unwrap();
        }
        fs::write(daemon.at(&format!("cluster/c/node/n{own}/local")), "1").unwrap();
        fs::write(daemon.at("cluster/c/heartbeat/dead_threshold"), dead_threshold.to_string()).unwrap();
        fs::create_dir(daemon.at(REGION)).unwrap();
        daemon
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.child.id()
    }

    pub(crate) fn at(&self, path: &str) -> PathBuf {
        self.0.env.at(path)
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.at(REGION).join(name)
    }

    /// Starts the region. The error is an errno.
    pub(crate) fn start(&self, layout: Layout, device: &File) -> Result<(), i32> {
        fs::write(self.file("block_bytes"), layout.block_bytes.to_string()).unwrap();
        fs::write(self.file("start_block"), layout.start_block.to_string()).unwrap();
        fs::write(self.file("blocks"), layout.blocks.to_string()).unwrap();
        let started = fs::write(self.file("dev"), device.as_raw_fd().to_string());
        started.map_err(|error| error.raw_os_error().unwrap())
    }

    pub(crate) fn up(&self) -> Vec<u8> {
        let status = self.0.env.client().state().unwrap();
        status.regions[0].up.iter().map(|node| node.num).collect()
    }

    #[track_caller]
    pub(crate) fn until_up(&self, nodes: &[u8]) {
        until(&format!("nodes {nodes:?} are up"), || self.up() == nodes);
    }

    pub(crate) fn log(&self) -> String {
        self.0.log()
    }

    pub(crate) fn lines(&self, with: &str) -> usize {
        self.log().lines().filter(|line| line.contains(with)).count()
    }

    #[track_caller]
    pub(crate) fn until_line(&self, with: &str) {
        until(with, || self.lines(with) > 0);
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.0.child.try_wait().unwrap().is_none()
    }

    pub(crate) fn exit_status(&mut self) -> Option<i32> {
        self.0.wait_for_exit().code()
    }
}
