//! Tests of the disk heartbeat through real mounts, with regular files as disks.
//!
//! These tests are slow, because the heartbeat period is two seconds and a region is steady after four
//! heartbeats. Each test has its own daemon, directory and port, so that they can run in parallel.

mod demo;
mod global;
mod status;

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::NamedTempFile;
use uo2cb_node::mountpoint;
use uo2cb_test_support::poll::until_some;

use crate::common::{Daemon, TestEnv, configfs_setup, require_fuse, until};

/// The tolerated delay on a busy host, in seconds. Exact timing is tested in virtual time and against a real
/// kernel. These tests only check that nothing happens too early or hangs.
const TOLERANCE_SECS: f64 = 10.0;

impl Daemon {
    /// Starts a daemon with the nodes n0 (local) to n2, and the region R, whose slots start at block 1.
    fn new(dead_threshold: u32, options: &str) -> Self {
        let env = TestEnv::new();
        fs::create_dir(env.path("debug")).unwrap();
        let mut daemon = Self::spawn(env, &format!("--log log {options}"), |_| {});
        daemon.wait_until_ready();

        fs::create_dir(daemon.at("cluster/c")).unwrap();
        let port = uo2cb_test_support::port::reserve();
        for num in 0..3 {
            let node = daemon.at(&format!("cluster/c/node/n{num}"));
            configfs_setup::node(&node, num, &format!("127.0.0.{}", num + 1), port, num == 0).unwrap();
        }
        fs::write(daemon.at("cluster/c/heartbeat/dead_threshold"), dead_threshold.to_string()).unwrap();
        daemon.create_region("R");
        daemon
    }

    fn at(&self, path: &str) -> PathBuf {
        self.env.at(path)
    }

    fn create_region(&self, name: &str) {
        configfs_setup::region(&self.at("cluster/c/heartbeat").join(name), 8).unwrap();
    }

    /// Returns when the region is steady.
    #[track_caller]
    fn start_region(&self, region: &str, disk: &Path) {
        let disk = File::options().read(true).write(true).open(disk).unwrap();
        let dev = self.at("cluster/c/heartbeat").join(region).join("dev");
        fs::write(dev, disk.as_raw_fd().to_string()).unwrap();
    }
}

/// Uses tmpfs if possible. Other load could slow down a real disk so much that a node with a write timeout of
/// a few seconds would self-fence.
fn disk() -> NamedTempFile {
    let memory = Path::new("/dev/shm");
    let disk = if memory.is_dir() { NamedTempFile::new_in(memory) } else { NamedTempFile::new() }.unwrap();
    disk.as_file().set_len(16 * 512).unwrap();
    disk
}
