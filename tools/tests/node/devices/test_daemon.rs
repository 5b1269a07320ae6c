//! A daemon for the block device tests. Dropping it stops the daemon and removes its files.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use uo2cb::control::Client;
use uo2cb_tests::fuse_server::Mount;
use uo2cb_tests::poll::{until, until_some};
use uo2cb_tests::{configfs_setup, host_programs, port};

use crate::node::devices::loop_device::Layout;

const REGION: &str = "cluster/c/heartbeat/R";

pub(crate) fn program() -> PathBuf {
    host_programs::uo2cb().unwrap()
}

/// A daemon with the nodes n0 to n3 that accepts only block devices. The daemon is terminated when the thread
/// that started it exits. This also releases the loop device that the daemon has open.
pub(crate) struct Daemon {
    mount: Mount,
    dir: TempDir,
}

impl Daemon {
    pub(crate) fn new(own: u8, dead_threshold: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut server = Command::new(program());
        server.arg("mount").env("UO2CB_RUNTIME_DIR", dir.path().join("run")).stderr(Stdio::null());
        let log = dir.path().join("log");
        let options = ["--foreground", "--block-devices-only", "--log", log.to_str().unwrap()];
        let daemon = Self { mount: Mount::start(server, &options).unwrap(), dir };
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
        self.mount.pid()
    }

    pub(crate) fn at(&self, path: &str) -> PathBuf {
        self.mount.root().join(path)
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
        let socket = self.dir.path().join(format!("run/{}.sock", self.pid()));
        let status = Client::connect(&socket).unwrap().state().unwrap();
        status.regions[0].up.iter().map(|node| node.num).collect()
    }

    #[track_caller]
    pub(crate) fn until_up(&self, nodes: &[u8]) {
        until(&format!("nodes {nodes:?} are up"), || self.up() == nodes);
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap()
    }

    pub(crate) fn lines(&self, with: &str) -> usize {
        self.log().lines().filter(|line| line.contains(with)).count()
    }

    #[track_caller]
    pub(crate) fn until_line(&self, with: &str) {
        until(with, || self.lines(with) > 0);
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.mount.try_wait().unwrap().is_none()
    }

    pub(crate) fn exit_status(&mut self) -> Option<i32> {
        until_some("the process has exited", || self.mount.try_wait().unwrap()).code()
    }
}
