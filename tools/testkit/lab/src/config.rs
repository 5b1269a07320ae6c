//! The configuration of a lab, as the user requested it.

use std::ffi::OsString;
use std::path::PathBuf;

use uo2cb_core::Release;
use uo2cb_node::LogFormat;
use uo2cb_node::setup::Settings;
use uo2cb_protocol::SERVICE;
use uo2cb_sandbox::fallback::Fallback;

use crate::state_dir::FileNames;
use crate::teardown;

/// The configuration from which the supervisor starts a lab.
#[derive(Clone, Debug)]
pub struct LabConfig {
    /// The number of nodes, from 1 to 254.
    pub nodes: u8,
    /// The nodes' names in the cluster. A node without an entry is named after its number, for example `n3`.
    pub node_names: Vec<String>,
    /// The nodes' numbers in their trees, instead of 1, 2, ...
    pub node_numbers: Vec<u8>,
    /// Whether to report violations in the symlinks that a cluster stack creates. Applies only to the user
    /// heartbeat.
    pub check_links: bool,
    /// The heartbeat mode of all nodes: `disk` or `user`.
    pub heartbeat_mode: &'static str,
    /// The network between the nodes. It also determines whether the nodes are processes or VMs.
    pub network_mode: NetworkMode,
    /// The shell command of a service on one more host. It needs [`NetworkMode::Namespaces`].
    pub service: Option<OsString>,
    /// The command line of the stack that runs on every node. Empty if the lab runs none.
    pub stack: Vec<OsString>,
    /// Whether the stacks wait for [`LabRequest::StartStacks`](crate::rpc::LabRequest::StartStacks).
    pub defers_stack: bool,
    /// The number of heartbeat regions. Must be 1 if there are user disks or a volume.
    pub regions: u8,
    /// Existing disks to use instead of new ones. The first one holds the heartbeat region. Any others are
    /// only attached to the VMs.
    pub user_disks: Vec<PathBuf>,
    /// Whether the VMs will mount an OCFS2 volume. Without a user disk, the lab creates the volume.
    pub mount: bool,
    /// The size of a new volume, or `None` for the default of 1 GiB.
    pub volume_bytes: Option<u64>,
    /// Extra mkfs.ocfs2 options for a new volume, separated by spaces.
    pub mkfs_options: String,
    /// The cluster settings. Timeouts that are not set get the lab's short defaults.
    pub settings: Settings,
    /// The format of the nodes' logs.
    pub log_format: LogFormat,
    /// The kernel version whose behavior the nodes emulate.
    pub kernel_version: Release,
    /// Whether the nodes log every operation on the file systems that they serve.
    pub trace: bool,
    /// Whether the lab runs on a clock that skips idle time.
    pub fast: bool,
    /// Whether the owner was found by `--die-with-parent`, and may be a shell that ran only `lab up`.
    pub implicit_owner: bool,
    /// Set if the nodes' commands use the ptrace fallback instead of a sandbox.
    pub fallback: Option<Fallback>,
}

/// The network between the nodes of a lab.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NetworkMode {
    /// Each node has an address in the host's 127.0.0.0/8. Network faults cannot be injected.
    Loopback,
    /// Each node has its own network namespace, connected to a virtual switch.
    Namespaces,
    /// Each node is a VM, connected to a virtual switch.
    Vms,
}

impl NetworkMode {
    /// The name in `lab.json` and in the output of `lab status --json`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Loopback => "loopback",
            Self::Namespaces => "namespaces",
            Self::Vms => "machines",
        }
    }
}

impl LabConfig {
    pub(crate) fn is_vm(&self) -> bool {
        self.network_mode == NetworkMode::Vms
    }

    /// The entries that this lab may create in its directory.
    pub(crate) fn files(&self) -> FileNames {
        let has_own_disks = self.user_disks.is_empty() && (self.heartbeat_mode == "disk" || self.mount);
        let disk_count = if has_own_disks { self.regions } else { 0 };
        let disks = (1..=disk_count).map(|number| format!("{}.disk", region_name(number)));
        let service = self.service.iter().flat_map(|_| teardown::SERVICE_ENTRIES.map(String::from));
        teardown::entry_names(self.nodes, self.is_vm()).chain(disks).chain(service).collect()
    }

    /// The numbers of the nodes and of the service.
    pub(crate) fn hosts(&self) -> Vec<u8> {
        (1..=self.nodes).chain(self.service.as_ref().map(|_| SERVICE)).collect()
    }
}

/// The name of a region: R, R2, R3, ...
pub(crate) fn region_name(number: u8) -> String {
    if number == 1 { "R".to_owned() } else { format!("R{number}") }
}
