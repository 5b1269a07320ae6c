//! The layout of a lab, derived from its configuration: the cluster, its regions and the options of each node.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};

use uo2cb_core::Release;
use uo2cb_node::LogFormat;
use uo2cb_node::daemon_config::{ClockSource, ClusterSetup, DaemonConfig, NewRegion, NodeConfig, Role};
use uo2cb_node::device::exclusive::ExclusiveDevice;
use uo2cb_node::device::ocfs2::Users;
use uo2cb_node::setup::{Cluster, Member, NAME as CLUSTER, Settings};
use uo2cb_process::daemonize;
use uo2cb_protocol::{Lab, LabRegion, SERVICE, host_name, make};
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::{escape_path, quote_path, shell_quote};

use crate::config::{LabConfig, NetworkMode};
use crate::disks::ReservedDisks;
use crate::state_dir::LabDir;
use crate::user_disk::{self, UserDisk};
use crate::{etc_files, volume};

/// The timeouts of all nodes, unless `--set` changes them. They are short, so that failures are detected
/// within seconds.
const LAB_TIMEOUTS: Settings = Settings {
    idle_timeout_ms: Some(5000),
    keepalive_delay_ms: Some(1000),
    reconnect_delay_ms: None,
    dead_threshold: None,
    global: None,
};
/// The lab's dead threshold for the disk heartbeat, in heartbeats of 2 s. A node is thus declared dead after
/// 14 s of silence, which exceeds the delays on a loaded host. Emulated VMs can be starved of CPU for 14 s,
/// so they keep the kernel's default of 62 s.
const DEAD_THRESHOLD: u32 = 7;

impl LabConfig {
    /// Derives the lab's layout from this configuration, and creates the disks.
    pub(crate) fn create_layout(
        &self,
        lab_dir: &LabDir,
        ReservedDisks { first: user_disk, others }: ReservedDisks,
        address: impl Fn(u8) -> SocketAddrV4,
    ) -> Result<LabLayout, CommandError> {
        let settings = self.settings.clone();
        let user_disk = match user_disk {
            None if self.mount => {
                let spec = volume::VolumeSpec {
                    nodes: self.nodes,
                    global: settings.global == Some(true),
                    bytes: self.volume_bytes,
                    options: &self.mkfs_options,
                };
                Some(UserDisk::reserve(&volume::create(lab_dir.disk("R"), &spec)?)?)
            }
            user_disk => user_disk,
        };

        let volume = match &user_disk {
            Some(user_disk) if self.is_vm() => user_disk.volume.as_ref(),
            _ => None,
        };
        if let Some((user_disk, volume)) = user_disk.as_ref().zip(volume) {
            user_disk.check(volume, self)?;
        }

        let cluster = volume.and_then(user_disk::cluster_of);
        let global = cluster.is_some_and(|(_, global)| global && self.heartbeat_mode == "disk");
        let regions = match (&user_disk, volume) {
            (Some(user_disk), Some(volume)) => {
                vec![(volume.uuid.to_string(), Some(user_disk.disk.path.clone()))]
            }
            (Some(user_disk), None) if self.mount => {
                let why = format!(
                    "no OCFS2 volume found; omit --disk, or create a volume with: mkfs.ocfs2 {}",
                    quote_path(&user_disk.disk.path)
                );
                return Err(CommandError::at(&user_disk.disk.path, why));
            }
            _ => (1..=self.regions)
                .map(|number| self.prepare_region(lab_dir, number, user_disk.as_ref()))
                .collect::<Result<_, _>>()?,
        };

        let name =
            |num: u8| self.node_names.get(usize::from(num) - 1).cloned().unwrap_or_else(|| format!("n{num}"));
        let number = |num: u8| self.node_numbers.get(usize::from(num) - 1).copied().unwrap_or(num);
        let member = |num| Member { name: name(num), num: number(num), address: address(num) };
        let members = (1..=self.nodes).map(member).collect();
        let name = cluster.map_or(CLUSTER, |(name, _)| name).to_owned();
        let local = volume.is_some_and(|volume| volume.users != Users::Nobody) && !global;

        let settings = Settings { global: settings.global.or(global.then_some(true)), ..settings };
        let names = regions.iter().map(|(name, _)| name.clone());
        let global_regions = if settings.global == Some(true) { names.collect() } else { Vec::new() };
        let mut layout = LabLayout {
            cluster: Cluster { name, members, settings: Settings::default(), regions: global_regions },
            mode: self.heartbeat_mode,
            net: self.network_mode,
            heartbeat_on_mount: local && settings.global != Some(true) && self.heartbeat_mode == "disk",
            mount_point: self.mount.then(|| volume::MOUNT_POINT.into()),
            log_format: self.log_format,
            kernel_version: self.kernel_version,
            trace: self.trace,
            clock_file: if self.fast { Some(lab_dir.clock_file()) } else { None },
            regions,
            service: self.service.as_ref().map(|_| *address(SERVICE).ip()),
            explicit_settings: settings,
            user_disk,
            extra_disks: others,
        };

        layout.apply_default_timeouts(false);
        Ok(layout)
    }
}

/// The cluster, regions, disks and options that all nodes of a lab share.
#[derive(Debug)]
pub(crate) struct LabLayout {
    pub(crate) cluster: Cluster,
    mode: &'static str,
    net: NetworkMode,
    /// Whether the lab leaves it to mount.ocfs2 to start the heartbeat. This is set only if the lab's single
    /// region belongs to an OCFS2 volume.
    heartbeat_on_mount: bool,
    /// Where the VMs mount the lab's volume.
    pub(crate) mount_point: Option<PathBuf>,
    pub(crate) log_format: LogFormat,
    kernel_version: Release,
    trace: bool,
    clock_file: Option<PathBuf>,
    regions: Vec<(String, Option<PathBuf>)>,
    /// The address of the lab's service.
    service: Option<Ipv4Addr>,
    /// The settings chosen by the user or implied by the volume.
    explicit_settings: Settings,
    /// The user-supplied disk, or the volume created for `--mount`.
    user_disk: Option<UserDisk>,
    /// Additional user-supplied disks, which the nodes can access but the lab does not use.
    extra_disks: Vec<ExclusiveDevice>,
}

impl LabLayout {
    pub(crate) fn apply_default_timeouts(&mut self, emulated: bool) {
        let dead_threshold = (self.mode == "disk" && !emulated).then_some(DEAD_THRESHOLD);
        self.cluster.settings =
            self.explicit_settings.clone().or(Settings { dead_threshold, ..LAB_TIMEOUTS });
    }

    /// The configuration of a node that starts `cluster` at boot, without its directories.
    pub(crate) fn daemon_config(
        &self,
        lab_dir: &LabDir,
        node: u8,
        cluster: Option<&Cluster>,
        is_first_boot: bool,
    ) -> DaemonConfig {
        let setup = |cluster: &Cluster| ClusterSetup {
            cluster: cluster.clone(),
            local: self.node_name(node),
            regions: self.boot_regions(cluster),
            owns_disks: true,
            is_first_boot_of_all: is_first_boot,
        };
        let node_config = NodeConfig {
            role: Role::LabNode,
            heartbeat_mode: Some(self.mode.into()),
            kernel_version: self.kernel_version,
            changeable_faults: true,
            has_private_network: true,
            log_format: self.log_format,
            trace: self.trace,
            ..NodeConfig::default()
        };
        DaemonConfig {
            node: node_config,
            cluster: cluster.map(setup),
            fast_clock: self.clock_file.clone().map(ClockSource::Shared),
            log: Some(lab_dir.node_path(node, "log")),
            ..DaemonConfig::default()
        }
    }

    pub(crate) fn first_region(&self) -> String {
        self.regions.first().map(|(name, _)| name.to_string()).unwrap_or_default()
    }

    fn boot_regions(&self, cluster: &Cluster) -> Vec<NewRegion> {
        if self.heartbeat_on_mount {
            return Vec::new();
        }

        // With global heartbeat, only the regions in cluster.conf start, as on a host.
        let starts_all = cluster.settings.global != Some(true);
        let mut regions = Vec::new();
        for (index, (name, disk)) in self.regions.iter().enumerate() {
            if starts_all || cluster.regions.contains(name) {
                let disk = disk.clone().filter(|_| self.mode == "disk");
                let device =
                    disk.map(|disk| if self.net == NetworkMode::Vms { volume::device(index) } else { disk });
                regions.push(NewRegion { name: name.clone(), device });
            }
        }
        regions
    }

    pub(crate) fn region_names(&self) -> impl Iterator<Item = &str> {
        self.regions.iter().map(|(name, _)| name.as_str())
    }

    pub(crate) fn node_name(&self, node: u8) -> String {
        let member = usize::from(node).checked_sub(1).and_then(|index| self.cluster.members.get(index));
        member.map(|member| member.name.clone()).unwrap_or_default()
    }

    pub(crate) fn uses_user_heartbeat(&self) -> bool {
        self.mode == "user"
    }

    /// Returns the files that give a VM the same configuration as a sandboxed node, as pairs of path and
    /// content.
    pub(crate) fn guest_files(&self, lab_dir: &LabDir) -> Vec<(PathBuf, String)> {
        let program = std::env::current_exe().unwrap_or_else(|_| "uo2cb".into());
        let etc = etc_files::cluster_files(self.cluster.to_conf(), &self.cluster.settings, &self.hosts());
        let etc = etc.into_iter().map(|(path, content)| (Path::new("/etc").join(path), content));
        // The printk level makes the kernel print the file systems' messages on the console.
        let system = [("/sys/fs/ocfs2/cluster_stack", "o2cb\n"), ("/proc/sys/kernel/printk", "7\n")];
        let system = system.map(|(path, content)| (path.into(), content.into()));
        // Multi-node programs use ssh to start processes on other nodes. These wrappers make that work
        // without an sshd.
        let program = shell_quote([daemonize::installed_exe(program)]);
        let ssh = include_str!("ssh.sh").replace("@LAB@", &shell_quote([lab_dir.path()]));
        let ssh = ssh.replace("@UO2CB@", &program);
        let scp = format!("#!/bin/sh\nexec {program} vm scp -- \"$@\"\n");
        let wrappers = [("/usr/bin/ssh", ssh.clone()), ("/usr/bin/rsh", ssh), ("/usr/bin/scp", scp)];
        etc.chain(system).chain(wrappers.map(|(path, script)| (path.into(), script))).collect()
    }

    /// Returns the paths of the disks that all nodes share.
    pub(crate) fn disks(&self) -> Vec<PathBuf> {
        let user_disk = self.user_disk.as_ref().map(|user_disk| vec![user_disk.disk.path.clone()]);
        let mut all =
            user_disk.unwrap_or_else(|| self.regions.iter().filter_map(|(_, disk)| disk.clone()).collect());
        all.extend(self.extra_disks.iter().map(|disk| disk.path.clone()));
        all
    }

    /// Returns the addresses and names of the nodes and the service in the format of /etc/hosts.
    pub(crate) fn hosts(&self) -> String {
        let line = |member: &Member| format!("{} {}\n", member.address.ip(), member.name);
        let service = self.service.map(|address| format!("{address} {}\n", host_name(SERVICE)));
        self.cluster.members.iter().map(line).chain(service).collect()
    }

    /// Returns the static part of the lab's description, without the nodes.
    pub(crate) fn describe(&self) -> Lab {
        let region = |(name, disk): &(String, Option<PathBuf>)| {
            make!(LabRegion { disk: disk.as_deref().map(escape_path), name: name.clone() })
        };
        make!(Lab {
            cluster: self.cluster.name.clone(),
            heartbeat_mode: self.mode.to_string(),
            net: self.net.name().to_owned(),
            regions: self.regions.iter().map(region).collect(),
            service: self.service.map(|address| address.to_string()),
        })
    }
}
