//! A temporary directory in which tests run `uo2cb`. It contains a mount point and a runtime directory.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;
use uo2cb_tests::{host_programs, skip};

/// Reports the test as skipped if FUSE mounts do not work on this host.
pub(crate) fn can_mount() -> bool {
    let result = uo2cb::mountpoint::may_mount(false);
    if let Err(why) = &result {
        skip(&format!("compat: {why}"));
    }
    result.is_ok()
}

pub(crate) struct TestDir {
    dir: TempDir,
    program: PathBuf,
}

impl TestDir {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        for (name, mode) in [("o", 0o755), ("run", 0o700)] {
            fs::create_dir(dir.path().join(name)).unwrap();
            fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
        }
        Self { dir, program: host_programs::uo2cb().unwrap() }
    }

    pub(crate) fn at(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(self.dir.path()).env("UO2CB_RUNTIME_DIR", self.at("run"));
        command.env_remove("UO2CB_MOUNT").env("LC_ALL", "C").stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    #[track_caller]
    pub(crate) fn ok(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        assert!(output.status.success(), "{arguments:?}: {}{}", text(&output.stdout), text(&output.stderr));
        text(&output.stdout)
    }

    #[track_caller]
    pub(crate) fn status(&self) -> Value {
        serde_json::from_str(&self.ok(&["status", "--json"])).unwrap()
    }

    pub(crate) fn socket(&self) -> PathBuf {
        let files = fs::read_dir(self.at("run")).unwrap().map(|entry| entry.unwrap().path());
        files.filter(|path| path.extension().is_some_and(|extension| extension == "sock")).last().unwrap()
    }

    pub(crate) fn connect(&self) -> UnixStream {
        UnixStream::connect(self.socket()).unwrap()
    }

    pub(crate) fn cluster(&self) {
        fs::create_dir(self.at("o/cluster/c")).unwrap();
        let port = uo2cb_tests::port::reserve();
        for num in [1, 2] {
            let (node, address) = (self.at(&format!("o/cluster/c/node/n{num}")), format!("127.0.0.{num}"));
            uo2cb_tests::configfs_setup::node(&node, num, &address, port, num == 1).unwrap();
        }
        fs::create_dir(self.at("o/cluster/c/heartbeat/R")).unwrap();
    }

    pub(crate) fn link(&self, node: &str) {
        symlink(self.at("o/cluster/c/node").join(node), self.at("o/cluster/c/heartbeat/R").join(node))
            .unwrap();
    }

    /// Starts region `R` on a disk, with the layout that `uo2cb format` creates.
    pub(crate) fn start(&self, disk: &Path) {
        for (file, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "255")] {
            fs::write(self.at("o/cluster/c/heartbeat/R").join(file), value).unwrap();
        }
        let disk = fs::OpenOptions::new().read(true).write(true).open(disk).unwrap();
        let number = std::os::fd::AsRawFd::as_raw_fd(&disk).to_string();
        fs::write(self.at("o/cluster/c/heartbeat/R/dev"), number).unwrap();
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        // The command fails if the node has already exited.
        let _ = self.run(&["umount", "o"]);
    }
}
