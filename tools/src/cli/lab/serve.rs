//! The hidden `uo2cb lab serve` command, with which the supervisor starts the sandbox of the lab's service.

use std::ffi::OsString;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};

use clap::Args;
use uo2cb_lab::LabDir;
use uo2cb_lab::client::query_status;
use uo2cb_node::daemon_config::{DaemonConfig, NodeConfig, Role};
use uo2cb_protocol::{LabNode, SERVICE, host_name};
use uo2cb_sandbox::fallback::Fallback;
use uo2cb_sandbox::{BootIdentity, Log, Net, Sandbox, TreeSource};
use uo2cb_sys::error::CommandError;

/// Run the lab's service in this process's network namespace
#[derive(Args)]
pub(crate) struct Serve {
    /// Use the ptrace fallback, as the lab's nodes do
    #[arg(long)]
    traced: bool,
    /// The shell command
    script: OsString,
}

impl Serve {
    pub(super) fn run(self, dir: &Path) -> Result<(), CommandError> {
        let lab_dir = LabDir::open(dir)?;
        let lab = query_status(&lab_dir)?;
        let host =
            |node: &LabNode| Some((node.name.clone(), *node.address.parse::<SocketAddrV4>().ok()?.ip()));
        let names: Vec<_> = lab.nodes.iter().map(|node| node.name.as_str()).collect();
        let data_dir = PathBuf::from("/run/service.data");

        let sandbox = Sandbox {
            // The host has never loaded o2cb's modules, so it has no tree.
            trees: TreeSource::Start {
                daemon: DaemonConfig {
                    node: NodeConfig { role: Role::Run, mainline: true, ..NodeConfig::default() },
                    log: Some("/dev/null".into()),
                    ..DaemonConfig::default()
                }
                .into(),
                cluster_conf: None,
                modules_unloaded: true,
            },
            hostname: Some(host_name(SERVICE)),
            net: Net::Entered,
            boot: BootIdentity::of(std::process::id(), None),
            devices: Vec::new(),
            nodes: lab.nodes.iter().filter_map(host).collect(),
            local_address: lab.service.and_then(|address| address.parse().ok()),
            shared_paths: Vec::new(),
            replaced_files: Vec::new(),
            log: Log::new(Some(lab_dir.node_path(SERVICE, "log")), true),
            persistent_etc: None,
            data_dir: Some((lab_dir.node_path(SERVICE, "data"), data_dir.clone())),
            is_trial: false,
            environment: vec![("UO2CB_DATA", data_dir.into()), ("UO2CB_NODES", names.join(" ").into())],
        };

        let command = ["sh".into(), "-c".into(), self.script];
        if self.traced {
            sandbox.run_traced(Fallback::Mounted, None, &command)
        } else {
            sandbox.run(&command)
        }
    }
}
