//! Everything that a daemon needs to start. `uo2cb mount`, the sandbox, the fallback and labs each fill in a
//! [`DaemonConfig`], which reaches the daemon's process as JSON.

mod encoding;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uo2cb_blockio::Script;
use uo2cb_control::CallFault;
use uo2cb_core::Release;

use crate::daemon::fence_action::FenceAction;
use crate::error::Error;
use crate::mountpoint;
use crate::setup::Cluster;

/// The configuration of a daemon. A field that has the name of an option of `uo2cb mount` has that option's meaning.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the options are documented in the help")]
pub struct DaemonConfig {
    pub role: Role,
    pub owner: Owner,

    /// The mount point of the configfs tree, or the directory of the shadow.
    #[serde(with = "encoding")]
    pub dir: PathBuf,
    #[serde(with = "encoding")]
    pub sysfs: Option<PathBuf>,
    #[serde(with = "encoding")]
    pub debugfs: Option<PathBuf>,
    pub mounting: Mounting,
    pub allow_other: bool,
    /// Empty directories next to `cluster`, for the host's other configfs subsystems.
    pub other_subsystems: Vec<String>,

    /// `None` stands for `--mainline`, which has no choice of mode.
    pub heartbeat_mode: Option<String>,
    #[serde(with = "encoding")]
    pub kernel_version: Release,
    pub block_devices_only: bool,
    pub cluster: Option<ClusterSetup>,
    /// Whether the local node may have an address that the host lacks.
    pub accepts_any_address: bool,

    #[serde(with = "encoding")]
    pub disk_fault: Option<Script>,
    #[serde(with = "encoding")]
    pub call_faults: Vec<CallFault>,
    pub changeable_faults: bool,
    pub consumer_timeout: Option<Duration>,
    pub fast_clock: Option<ClockSource>,
    /// Whether only nodes on the same fast clock can use this node's network.
    pub has_private_network: bool,

    pub kernel: bool,
    #[serde(with = "encoding")]
    pub fence: FenceAction,

    #[serde(with = "encoding")]
    pub log: Option<PathBuf>,
    pub has_json_log: bool,
    pub trace: bool,

    /// For tests: the failpoint at which the daemon panics.
    pub panic_at: Option<String>,
}

impl DaemonConfig {
    /// Mounts the configfs, sysfs and debugfs trees on these directories, unless they are replaced in the meantime.
    pub fn mount_on(&mut self, dirs: &[PathBuf; 3]) -> Result<(), Error> {
        self.mounting =
            Mounting::Unchanged(dirs.iter().map(|dir| mountpoint::identity(dir)).collect::<Result<_, _>>()?);
        let [config, sysfs, debugfs] = dirs.clone();
        self.dir = config;
        self.sysfs = Some(sysfs);
        self.debugfs = Some(debugfs);
        Ok(())
    }

    /// Keeps a shadow in `dir` instead of mounting the trees.
    pub fn use_shadow(&mut self, dir: &Path) {
        self.mounting = Mounting::Shadow;
        self.dir = dir.into();
    }

    /// The arguments by which ps(1) tells this daemon from others.
    pub fn title(&self) -> Vec<OsString> {
        let local = self.cluster.iter().map(|cluster| cluster.local.clone().into());
        [self.dir.clone().into()].into_iter().chain(local).collect()
    }
}

/// Who has started the daemon.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Role {
    /// `uo2cb mount`, which returns once the daemon is ready.
    #[default]
    Background,
    /// `uo2cb mount --foreground`, which is the daemon itself.
    Foreground,
    /// `uo2cb run`, which stops the daemon and waits for its exit. Its standard error may be used until then.
    Run,
    /// A lab's supervisor, which is also told of the first failed write to the log.
    LabNode,
}

/// The process that the daemon must not outlive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Owner {
    /// The one that the environment names, if any.
    #[default]
    Inherited,
    /// The process with this PID.
    Process(i32),
    /// The process with this PID, or its caller if it is a shell that has run only `uo2cb mount`.
    Job(i32),
}

/// How the trees appear in their directories.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Mounting {
    /// The daemon checks the directories, and mounts on them.
    #[default]
    Checked,
    /// Like `Checked`, but each directory must still have this [identity](mountpoint::identity).
    Unchanged(Vec<String>),
    /// A sandbox has just created the directories and runs no command yet, so they need no checks.
    Private,
    /// The directory gets a shadow of all trees, for a host without FUSE.
    Shadow,
}

/// Where a node's fast clock is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ClockSource {
    /// In a new file beside the control socket.
    Own {
        /// The ID under which the caller has claimed disk images for this clock.
        id: Option<u64>,
    },
    /// In a file that several nodes may share.
    Shared(#[serde(with = "encoding")] PathBuf),
}

/// The cluster that a daemon sets up at its start, and again after each reset.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterSetup {
    /// The nodes and settings.
    pub cluster: Cluster,
    /// The name of the local node.
    pub local: String,
    /// The regions, in the order of their creation.
    pub regions: Vec<NewRegion>,
    /// Whether the caller has already checked that nothing else uses the regions' disks.
    pub owns_disks: bool,
}

/// A region to create.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewRegion {
    /// The name of its directory.
    pub name: String,
    /// The heartbeat device, if the region is to be started.
    #[serde(with = "encoding")]
    pub device: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    #[test]
    fn a_configuration_reaches_the_daemon_unchanged() {
        let path = PathBuf::from(OsString::from_vec(b"-a \xff=\n".into()));
        let regions = vec![NewRegion { name: "a=b".into(), device: Some(path.clone()) }];
        let cluster = "n1:7=127.0.0.1:9".parse().unwrap();
        let config = DaemonConfig {
            dir: path.clone(),
            kernel_version: "7.3".parse().unwrap(),
            cluster: Some(ClusterSetup { cluster, local: "n1".into(), regions, owns_disks: true }),
            disk_fault: Some("hang=write@30s..".parse().unwrap()),
            call_faults: vec!["mkdir:node/*=ENOMEM@2".parse().unwrap()],
            fast_clock: Some(ClockSource::Shared(path)),
            fence: "exec=/a b=c".parse().unwrap(),
            ..DaemonConfig::default()
        };

        for config in [config, DaemonConfig::default()] {
            let json = serde_json::to_string(&config).unwrap();
            assert_eq!(serde_json::from_str::<DaemonConfig>(&json).unwrap(), config);
        }
    }
}
