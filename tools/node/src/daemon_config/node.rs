//! The settings of a node, however it is started.

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uo2cb_blockio::Script;
use uo2cb_control::CallFault;
use uo2cb_core::{Release, View};

use super::encoding;
use crate::daemon::fence_action::FenceAction;
use crate::daemon::log::LogFormat;
use crate::error::Error;
use crate::mountpoint;

/// The settings of a node. A [`Builder`](crate::Builder) and a [`DaemonConfig`](super::DaemonConfig) each contain one,
/// and the parts of the node read it directly. A field that has the name of an option of `uo2cb mount` has that option's
/// meaning.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the options are documented in the help")]
pub struct NodeConfig {
    pub role: Role,

    #[serde(with = "encoding")]
    pub mount_points: Vec<(View, PathBuf)>,
    pub mounting: Mounting,
    pub allow_other: bool,
    /// The directory that gets a shadow of all trees, for a host without FUSE.
    #[serde(with = "encoding")]
    pub shadow: Option<PathBuf>,
    /// Empty directories next to `cluster`, for the host's other configfs subsystems.
    pub other_subsystems: Vec<String>,
    /// The control socket. A daemon chooses its own.
    #[serde(with = "encoding")]
    pub control: Option<PathBuf>,

    pub mainline: bool,
    /// The mode that is written to `cluster/heartbeat_mode` at the start, if any.
    pub heartbeat_mode: Option<String>,
    #[serde(with = "encoding")]
    pub kernel_version: Release,
    pub block_devices_only: bool,
    /// Whether the local node may have an address that the host lacks. No peer can reach such a node. This is for a
    /// sandbox that cannot have a network of its own.
    pub accepts_any_address: bool,

    #[serde(with = "encoding")]
    pub disk_fault: Option<Script>,
    #[serde(with = "encoding")]
    pub call_faults: Vec<CallFault>,
    pub changeable_faults: bool,
    pub consumer_timeout: Option<Duration>,
    /// Whether only nodes on the same fast clock can use this node's network.
    pub has_private_network: bool,

    #[serde(with = "encoding")]
    pub fence: FenceAction,

    #[serde(with = "encoding::LogFormatVariants")]
    pub log_format: LogFormat,
    pub trace: bool,
}

impl NodeConfig {
    /// Mounts the configfs, sysfs and debugfs trees on these directories, unless they are replaced in the meantime.
    pub fn mount_on(&mut self, dirs: &[PathBuf; 3]) -> Result<(), Error> {
        self.mount_points = encoding::VIEWS.into_iter().zip(dirs.clone()).collect();
        self.record_mount_identities()
    }

    /// Makes the start fail if one of the mount points is replaced from now on.
    pub fn record_mount_identities(&mut self) -> Result<(), Error> {
        let identities = self.mount_points.iter().map(|(_, dir)| mountpoint::identity(dir));
        self.mounting = Mounting::Unchanged(identities.collect::<Result<_, _>>()?);
        Ok(())
    }

    /// Whether mkdir(2) and rmdir(2) are logged even without `trace`, for `uo2cb lab logs`.
    pub(crate) fn logs_directories(&self) -> bool {
        self.role == Role::LabNode && self.heartbeat_mode.as_deref() == Some("user")
    }

    /// Whether a node on a fast clock accepts loop devices. This is safe in a sandbox, which has reserved the backing
    /// files for nodes on the same clock.
    pub(crate) fn has_private_loop_devices(&self) -> bool {
        self.role == Role::Run
    }

    /// The directory of the control socket.
    pub(crate) fn runtime_dir(&self) -> Option<&Path> {
        self.control.as_deref()?.parent()
    }
}

/// Who has started the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Role {
    /// A program that embeds the node. In all other roles, the node has a daemon.
    #[default]
    Library,
    /// `uo2cb mount`, which returns once the daemon is ready.
    Background,
    /// `uo2cb mount --foreground`, which is the daemon itself.
    Foreground,
    /// `uo2cb run`, which stops the daemon and waits for its exit. Its standard error may be used until then.
    Run,
    /// A lab's supervisor, which is also told of the first failed write to the log.
    LabNode,
}

/// How the mount points are checked.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Mounting {
    /// The node checks the directories before it mounts on them.
    #[default]
    Checked,
    /// Like `Checked`, but each directory must still have this [identity](mountpoint::identity).
    Unchanged(Vec<String>),
    /// A sandbox has just created the directories and runs no command yet, so they need no checks.
    Private,
}

impl Mounting {
    /// The expected identities, in the order of the mount points.
    pub(crate) fn identities(&self) -> &[String] {
        match self {
            Self::Unchanged(identities) => identities,
            Self::Checked | Self::Private => &[],
        }
    }
}
