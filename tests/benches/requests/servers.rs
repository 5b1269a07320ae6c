//! Starts the FUSE servers to compare, each in its own process. For a fair comparison, their mount paths have
//! equal length.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use uo2cb_tests::fuse_server::Mount;
use uo2cb_tests::guest::Error;

pub(crate) struct Server(Mount);

/// The resources that a server has used since it started.
#[derive(Clone, Copy, Default)]
pub(crate) struct Usage {
    /// CPU time of all threads, in nanoseconds.
    pub(crate) nanos: u64,
    /// The number of read(2) calls. During a measurement, this is the number of FUSE requests, including
    /// FORGET. A server reads from other descriptors only while it is idle.
    pub(crate) reads: u64,
}

impl Server {
    /// Starts the daemon and creates the same tree that the null file system has.
    pub(crate) fn uo2cb(log: &Path) -> Result<Self, Error> {
        let mount = Mount::for_benchmark(log)?;
        let cluster = mount.root().join("cluster/c");
        fs::create_dir(&cluster)?;
        uo2cb_tests::configfs_setup::node(&cluster.join("node/n1"), 1, "127.0.0.1", 7777, false)?;
        fs::create_dir(cluster.join("heartbeat/R"))?;
        Ok(Self(mount))
    }

    pub(crate) fn null_fs(program: Command) -> Result<Self, Error> {
        Ok(Self(Mount::start(program, &[])?))
    }

    pub(crate) fn root(&self) -> &Path {
        self.0.root()
    }

    /// The options of the FUSE driver, such as `default_permissions`.
    pub(crate) fn mount_options(&self) -> Result<String, Error> {
        let mut findmnt = Command::new("findmnt");
        let output = findmnt.args(["--noheadings", "--output=FS-OPTIONS"]).arg(self.root()).output()?;
        if !output.status.success() {
            return Err("findmnt does not show the server's mount".into());
        }
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    pub(crate) fn usage(&self) -> Result<Usage, Error> {
        let proc = PathBuf::from(format!("/proc/{}", self.0.pid()));
        let mut usage = Usage::default();
        for task in fs::read_dir(proc.join("task"))? {
            let stat = fs::read_to_string(task?.path().join("schedstat"))?;
            usage.nanos += stat.split(' ').next().ok_or("schedstat is empty")?.parse::<u64>()?;
        }
        let io = fs::read_to_string(proc.join("io"))?;
        let reads = io.lines().find_map(|line| line.strip_prefix("syscr: "));
        usage.reads = reads.ok_or("the kernel does not count reads")?.parse()?;
        Ok(usage)
    }
}
