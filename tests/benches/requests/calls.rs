//! The file system operations that the `requests` benchmark measures.

use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Instant;

use rustix::fs::{AtFlags, CWD, Mode, OFlags};
use uo2cb_tests::listing;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Link,
    Directory,
    Read,
    Write,
    Stat,
    List,
}

impl Operation {
    pub(crate) const ALL: [Self; 6] =
        [Self::Link, Self::Directory, Self::Read, Self::Write, Self::Stat, Self::List];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Link => "symlink+unlink",
            Self::Directory => "mkdir+rmdir",
            Self::Read => "read",
            Self::Write => "write",
            Self::Stat => "stat",
            Self::List => "readdir",
        }
    }
}

pub(crate) struct MountPaths {
    cluster: String,
    target: String,
    link: String,
    directory: String,
    attribute: String,
}

impl MountPaths {
    pub(crate) fn new(root: &Path) -> Self {
        let cluster = root.join("cluster/c");
        let path = |tail: &str| cluster.join(tail).to_string_lossy().into_owned();
        Self {
            cluster: cluster.to_string_lossy().into_owned(),
            target: path("node/n1"),
            link: path("heartbeat/R/n1"),
            directory: path("node/n2"),
            attribute: path("idle_timeout_ms"),
        }
    }

    /// Returns the mean time per call in microseconds.
    pub(crate) fn run(&self, operation: Operation, count: u32) -> rustix::io::Result<f64> {
        let start = Instant::now();
        for _ in 0..count {
            self.run_once(operation)?;
        }
        Ok(start.elapsed().as_nanos() as f64 / 1000.0 / f64::from(count))
    }

    fn run_once(&self, operation: Operation) -> rustix::io::Result<()> {
        match operation {
            Operation::Link => {
                rustix::fs::symlink(&self.target, &self.link)?;
                rustix::fs::unlink(&self.link)
            }
            Operation::Directory => {
                rustix::fs::mkdir(&self.directory, Mode::from_raw_mode(0o755))?;
                rustix::fs::rmdir(&self.directory)
            }
            Operation::Read => {
                rustix::io::read(open(&self.attribute, OFlags::RDONLY)?, &mut [0; 64]).map(drop)
            }
            Operation::Write => {
                rustix::io::write(open(&self.attribute, OFlags::WRONLY)?, b"30000\n").map(drop)
            }
            Operation::Stat => rustix::fs::statat(CWD, &self.attribute, AtFlags::empty()).map(drop),
            Operation::List => listing::count(&*self.cluster).map(drop),
        }
    }
}

fn open(path: &str, flags: OFlags) -> rustix::io::Result<OwnedFd> {
    rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::empty())
}
