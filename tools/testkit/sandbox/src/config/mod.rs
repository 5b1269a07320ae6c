//! The configuration of a sandbox.

pub(crate) mod boot_id;
pub(crate) mod device;
pub mod etc_hosts;
pub(crate) mod log;
pub mod o2cb_defaults;

use std::ffi::OsString;
use std::fs;
use std::io::{self};
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use uo2cb_node::daemon_config::DaemonConfig;

use self::boot_id::BootIdentity;
use self::device::Device;
use self::log::Log;
use crate::paths::{CLUSTER_CONF, in_root};
use crate::support::errors::with_path;

/// The configuration of a sandbox.
#[derive(Debug)]
pub struct Sandbox {
    /// The source of the node's configfs, sysfs and debugfs trees.
    pub trees: TreeSource,
    /// The host name in the sandbox. `None` keeps the host's name.
    pub hostname: Option<String>,
    /// The network namespace to use.
    pub net: Net,
    /// The node's boot ID and boot time.
    pub boot: BootIdentity,
    /// The files that are presented as disks.
    pub devices: Vec<Device>,
    /// The name and address of each node, if the command line defines a cluster.
    pub nodes: Vec<(String, Ipv4Addr)>,
    /// The address of the local node, if the command line defines a cluster.
    pub local_address: Option<Ipv4Addr>,
    /// The canonical paths of the files that are named on the command line. Changes to these files reach the
    /// host.
    pub shared_paths: Vec<PathBuf>,
    /// Pairs of a host file and the copy that the command finds at its path. All paths are canonical.
    pub replaced_files: Vec<(PathBuf, PathBuf)>,
    /// The node's log. It also receives the messages that programs write to /dev/log.
    pub log: Log,
    /// A host directory with /etc/ocfs2 and /etc/default, where the lab reads them at each boot. It also has the node's
    /// first /etc/hosts, /etc/hostname and /etc/machine-id. Only lab nodes have one.
    pub persistent_etc: Option<PathBuf>,
    /// A host directory for data that outlives the sandbox, and its path below the sandbox's /run.
    pub data_dir: Option<(PathBuf, PathBuf)>,
    /// Whether this is a run of `fail-each`. To make such runs comparable, their processes get the same PIDs, and the
    /// project around the working directory is not shared.
    pub is_trial: bool,
    /// Additional environment variables for the command.
    pub environment: Environment,
}

/// The files in /etc from which ocfs2-tools and the o2cb init script learn about a cluster.
#[derive(Debug)]
pub struct ClusterFiles {
    /// The content of /etc/ocfs2/cluster.conf.
    pub conf: Vec<u8>,
    /// The content of /etc/default/o2cb.
    pub defaults: String,
}

impl ClusterFiles {
    /// Replaces the copies of the host's files in the sandbox whose root directory is `root`.
    pub(crate) fn write(&self, root: &Path) -> io::Result<()> {
        let [red_hat, debian] = o2cb_defaults::PATHS.map(|path| root.join("etc").join(path));
        let mut files =
            vec![(in_root(root, CLUSTER_CONF), &self.conf[..]), (debian, self.defaults.as_bytes())];
        if red_hat.exists() {
            files.push((red_hat, self.defaults.as_bytes()));
        }

        for (path, content) in files {
            // The copy of the host's file may be read-only.
            let _ = fs::remove_file(&path);
            fs::write(&path, content).map_err(with_path(&path))?;
        }
        Ok(())
    }
}

/// Environment variables as pairs of name and value.
pub type Environment = Vec<(&'static str, OsString)>;

/// Where the sandbox gets its trees. A tree is a FUSE mount that emulates o2cb's files in configfs, sysfs or
/// debugfs.
#[derive(Debug)]
pub enum TreeSource {
    /// The sandbox starts its own daemon. If the daemon exits, the command is killed.
    Start {
        /// The daemon's configuration, to which the sandbox adds the directories, and its own log if there is none.
        daemon: Box<DaemonConfig>,
        /// The files that describe the daemon's cluster. `None` keeps the host's files.
        cluster_conf: Option<ClusterFiles>,
        /// Whether the command starts with the emulated modules unloaded and configfs unmounted. If so,
        /// the daemon must not have a cluster.
        modules_unloaded: bool,
    },
    /// A running daemon has mounted the trees at these paths. The daemon must be in this process's PID
    /// namespace or in an ancestor of it.
    Mounted {
        /// The tree for /sys/kernel/config.
        config: PathBuf,
        /// The tree with o2cb's files in /sys.
        sysfs: PathBuf,
        /// The tree with o2cb's files in /sys/kernel/debug.
        debugfs: PathBuf,
        /// The directory of the daemon's control socket, for uo2cb commands in the sandbox.
        runtime: PathBuf,
        /// The node's number in its lab.
        node: u8,
        /// The names of all nodes of the lab.
        lab_nodes: Vec<String>,
        /// Whether this process is already in the node's IPC namespace. If so, the sandbox does not create a
        /// new one.
        ipc: bool,
        /// A detached mount of the [node's root file system](crate::namespaces::node_root). The fallback has none.
        root: Option<OwnedFd>,
    },
}

impl TreeSource {
    /// The [pipe](uo2cb_sys::reset) that resets a lab node.
    pub(crate) fn reset_pipe(&self) -> Option<PathBuf> {
        match self {
            Self::Start { .. } => None,
            Self::Mounted { runtime, node, .. } => Some(crate::paths::reset_pipe(runtime, *node)),
        }
    }
}

/// The network namespace of a sandbox.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Net {
    /// A new namespace, which the sandbox configures itself.
    Private,
    /// The caller's namespace, which is the host's network.
    Host,
    /// A private namespace that this process has already entered.
    Entered,
    /// The namespace of the process with this PID. That process is another `uo2cb run`, or any process in a
    /// sandbox.
    OfProcess(u32),
}

impl std::str::FromStr for Net {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.parse()) {
            ("private", _) => Ok(Self::Private),
            ("host", _) => Ok(Self::Host),
            (_, Ok(pid)) if pid > 0 => Ok(Self::OfProcess(pid)),
            _ => Err("expected `private`, `host` or a pid".into()),
        }
    }
}
