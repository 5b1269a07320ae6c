//! Everything that a daemon needs to start. `uo2cb mount`, the sandbox, the fallback and labs each fill in a
//! [`DaemonConfig`], which reaches the daemon's process as JSON.

mod encoding;
mod node;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub use self::node::{Mounting, NodeConfig, Role};
use crate::setup::Cluster;

/// The configuration of a daemon: the settings of its node, and what the daemon's process does around that node.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the options are documented in the help")]
pub struct DaemonConfig {
    pub node: NodeConfig,
    pub owner: Owner,
    pub cluster: Option<ClusterSetup>,
    pub fast_clock: Option<ClockSource>,
    pub kernel: bool,
    #[serde(with = "encoding")]
    pub log: Option<PathBuf>,
    /// For tests: the failpoint at which the daemon panics.
    pub panic_at: Option<String>,
}

impl DaemonConfig {
    /// The mount point of the configfs tree, or the directory of the shadow. Empty if there is neither.
    pub fn dir(&self) -> &Path {
        let mount_point = self.node.mount_points.first().map(|(_, dir)| dir);
        mount_point.or(self.node.shadow.as_ref()).map_or(Path::new(""), PathBuf::as_path)
    }

    /// The arguments by which ps(1) tells this daemon from others.
    pub fn title(&self) -> Vec<OsString> {
        let local = self.cluster.iter().map(|cluster| cluster.local.clone().into());
        [self.dir().into()].into_iter().chain(local).collect()
    }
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
    /// Whether all peers are booting for the first time too. No peer can then notice the order in which regions start.
    pub is_first_boot_of_all: bool,
}

impl ClusterSetup {
    /// Whether each region must be steady before the next one starts, as with `o2cb start-heartbeat`. A node that reboots
    /// quickly is then always up in some region.
    pub fn starts_regions_in_turn(&self) -> bool {
        self.cluster.settings.global == Some(true) && !self.is_first_boot_of_all
    }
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
        let node = NodeConfig {
            mount_points: encoding::VIEWS.map(|view| (view, path.clone())).into(),
            kernel_version: "7.3".parse().unwrap(),
            disk_fault: Some("hang=write@30s..".parse().unwrap()),
            call_faults: vec!["mkdir:node/*=ENOMEM@2".parse().unwrap()],
            fence: "exec=/a b=c".parse().unwrap(),
            log_format: crate::LogFormat::Json,
            ..NodeConfig::default()
        };
        let config = DaemonConfig {
            node,
            cluster: Some(ClusterSetup {
                cluster,
                local: "n1".into(),
                regions,
                owns_disks: true,
                is_first_boot_of_all: false,
            }),
            fast_clock: Some(ClockSource::Shared(path)),
            ..DaemonConfig::default()
        };

        for config in [config, DaemonConfig::default()] {
            let json = serde_json::to_string(&config).unwrap();
            assert_eq!(serde_json::from_str::<DaemonConfig>(&json).unwrap(), config);
        }
    }
}
