//! Controls the kernel's o2cb cluster stack through configfs and debugfs.

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddrV4, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::fs::{CWD, Mode, OFlags, fstatfs, openat, statfs};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use rustix::process::geteuid;
use uo2cb_core::{NodeNum, NodeSet, nodeman};
use uo2cb_node::mirror::KERNEL_CLUSTER_DIR;
use uo2cb_node::mirror::Log;
use uo2cb_node::setup::{Cluster, Member, Settings};
use uo2cb_sys::error::with_context;
use uo2cb_sys::procfs::fd_path;

use super::private_disk::{self, SLOT_BYTES, SLOT_COUNT, START_BLOCK};
use super::region_guard::{IfUsed, Ownership, RegionGuard};
use super::state::Probe;
use super::synthetic_heartbeat::DEAD_THRESHOLD;

const O2HB_DEBUG_DIR: &str = "/sys/kernel/debug/o2hb";
/// Has a directory for each lock domain. The path is relative to `O2HB_DEBUG_DIR`.
const LOCK_DOMAINS_DIR: &str = "../o2dlm";
/// Has a directory for each volume, from the start of its mount. The path is relative to `O2HB_DEBUG_DIR`.
const SUPERBLOCKS_DIR: &str = "../ocfs2";
const CLUSTER_STACK_FILE: &str = "/sys/fs/ocfs2/cluster_stack";
const REGIONS_DIR: &str = "heartbeat";
/// The debugfs file that shows whether a region has users.
const PINNED_FILE: &str = "pinned";
const THRESHOLD_FILE: &str = "heartbeat/dead_threshold";
const DEFAULT_THRESHOLD: &str = "31";
const MODE_FILE: &str = "heartbeat/mode";
const DEFAULT_MODE: &str = "local";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CONFIGFS_MAGIC: i64 = 0x6265_6570;

/// The kernel's configfs and debugfs directories. They are kept open, because the uo2cb tree may later be
/// mounted over the configfs directory.
#[derive(Debug)]
pub(super) struct KernelStack {
    config: OwnedFd,
    debug: OwnedFd,
    /// The kernel's original dead threshold, which is restored on cleanup.
    saved_threshold: OnceLock<String>,
    /// Whether the kernel has global heartbeat. The fence cannot ask configfs, which may block.
    is_global: AtomicBool,
    pub(super) ownership: Ownership,
}

/// A cluster that is registered in the kernel.
#[derive(Debug)]
pub(super) struct ExistingCluster {
    pub(super) cluster: Cluster,
    pub(super) local: Member,
    /// The name and the `dev` attribute of each region. `dev` is empty if the region has no device.
    pub(super) regions: Vec<(String, String)>,
}

impl KernelStack {
    /// Opens the kernel's o2cb stack. Fails if the kernel has none, or if another stack is in use.
    pub(super) fn find() -> io::Result<Self> {
        let fail = |message: String| Err(io::Error::other(message));
        if !geteuid().is_root() {
            return fail("only root can mirror a node into the kernel".into());
        }

        // Detach stale mounts that a killed daemon has left over the kernel's tree.
        while statfs(KERNEL_CLUSTER_DIR).is_err_and(|errno| errno == Errno::NOTCONN) {
            unmount(KERNEL_CLUSTER_DIR, UnmountFlags::DETACH)?;
        }

        let Ok(config) = open(KERNEL_CLUSTER_DIR) else {
            return fail(
                "not found; run `modprobe -a ocfs2 ocfs2_stack_o2cb loop` and `mount -t configfs \
                 configfs /sys/kernel/config` first"
                    .into(),
            );
        };
        if fstatfs(&config)?.f_type != CONFIGFS_MAGIC {
            return fail(
                "not the kernel's configfs; another node is running with --kernel, or a uo2cb tree is \
                 mounted on it"
                    .into(),
            );
        }

        let stack = fs::read_to_string(CLUSTER_STACK_FILE).unwrap_or_default();
        if stack.trim() != "o2cb" {
            return fail(format!(
                "ocfs2 is using the cluster stack {:?}; stop that stack, then run `echo o2cb > {CLUSTER_STACK_FILE}`",
                stack.trim()
            ));
        }

        private_disk::open_loop_control()?;
        let Ok(debug) = open(O2HB_DEBUG_DIR) else {
            return fail(format!(
                "{O2HB_DEBUG_DIR} not found; run `mount -t debugfs debugfs /sys/kernel/debug` first"
            ));
        };
        let ownership = Ownership::take()?;
        Ok(Self {
            config,
            debug,
            saved_threshold: OnceLock::new(),
            is_global: AtomicBool::new(false),
            ownership,
        })
    }

    /// Returns the cluster that an earlier daemon left in the kernel, if any. A daemon leaves its cluster
    /// there if file systems are still using it. Fails if the kernel's cluster was not created by a uo2cb
    /// daemon.
    pub(super) fn existing_cluster(&self) -> io::Result<Option<ExistingCluster>> {
        let Ok(dir) = self.cluster() else { return Ok(None) };
        self.read_mode(&dir)?;
        let mut regions = Vec::new();
        for region in directories(&dir.join(REGIONS_DIR))? {
            regions.push((name_of(&region), read(&region, "dev")?));
        }

        let ours = || read(&dir, THRESHOLD_FILE).is_ok_and(|value| value == DEAD_THRESHOLD.to_string());
        if regions.iter().all(|(_, device)| device.is_empty()) && ours() {
            // The daemon was killed while no region was active, so there is nothing to take over.
            for (name, _) in &regions {
                self.remove_region(name)?;
            }
            self.clear()?;
            return Ok(None);
        }

        let name = name_of(&dir);
        if !regions.iter().any(|(_, device)| private_disk::is_from_earlier_daemon(device)) {
            return Err(io::Error::other(format!(
                "cluster {name} is already registered in the kernel; take it offline first, for \
                 example with `o2cb unregister-cluster {name}`"
            )));
        }

        let invalid =
            |_| io::Error::other(format!("cluster {name} in the kernel has an invalid attribute value"));
        let mut members = Vec::new();
        let mut local = None;
        for dir in directories(&dir.join("node"))? {
            let member = read_node(&dir)?;
            // The daemon was killed while it added this node.
            if NodeNum::new(member.num.into()).is_none() || member.address.ip().is_unspecified() {
                continue;
            }
            if read(&dir, "local")? == "1" {
                local = Some(member.clone());
            }
            members.push(member);
        }

        let number = |file| read(&dir, file)?.parse().map(Some).map_err(invalid);
        let settings = Settings {
            idle_timeout_ms: number("idle_timeout_ms")?,
            keepalive_delay_ms: number("keepalive_delay_ms")?,
            reconnect_delay_ms: number("reconnect_delay_ms")?,
            ..Settings::default()
        };
        let local = local
            .ok_or_else(|| io::Error::other(format!("cluster {name} in the kernel has no local node")))?;
        let cluster = Cluster { name, members, settings, regions: Vec::new() };
        Ok(Some(ExistingCluster { cluster, local, regions }))
    }

    /// Bind-mounts `tree` over the kernel's tree, which stays accessible through the open descriptor.
    pub(super) fn cover(&self, tree: &Path) -> io::Result<()> {
        mount_bind(tree, KERNEL_CLUSTER_DIR)?;
        Ok(())
    }

    pub(super) fn uncover(&self) -> io::Result<()> {
        if uo2cb_node::mountpoint::ours(Path::new(KERNEL_CLUSTER_DIR)) {
            unmount(KERNEL_CLUSTER_DIR, UnmountFlags::DETACH)?;
        }
        Ok(())
    }

    fn path(&self, path: &str) -> PathBuf {
        fd_path(&self.config).join(path)
    }

    /// Returns the directory of the kernel's cluster. The kernel supports at most one.
    fn cluster(&self) -> io::Result<PathBuf> {
        directories(&self.path(""))?.pop().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Creates the cluster if it does not exist.
    pub(super) fn set_up(&self, cluster: &nodeman::Cluster, mode: Option<&str>) -> io::Result<()> {
        let dir = self.path(&cluster.name.to_string());
        if ensure_dir(&dir)? {
            write(&dir, "idle_timeout_ms", &cluster.idle_timeout_ms.to_string())?;
            write(&dir, "keepalive_delay_ms", &cluster.keepalive_delay_ms.to_string())?;
            write(&dir, "reconnect_delay_ms", &cluster.reconnect_delay_ms.to_string())?;
            let _ = self.saved_threshold.set(read(&dir, THRESHOLD_FILE)?);
            write(&dir, THRESHOLD_FILE, &DEAD_THRESHOLD.to_string())?;
            write(&dir, MODE_FILE, mode.unwrap_or(DEFAULT_MODE).trim())?;
        }
        self.read_mode(&dir)
    }

    fn read_mode(&self, cluster: &Path) -> io::Result<()> {
        self.is_global.store(read(cluster, MODE_FILE)? != DEFAULT_MODE, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn is_global(&self) -> bool {
        self.is_global.load(Ordering::Relaxed)
    }

    /// Gives the kernel exactly the nodes of `cluster` that have a number and an address. A node that is `in_use`
    /// is not removed or replaced. Does nothing if the kernel does not have the cluster.
    ///
    /// Returns the nodes that are now equal, and an error for each remaining difference.
    pub(super) fn update_nodes(
        &self,
        cluster: &nodeman::Cluster,
        in_use: NodeSet,
    ) -> io::Result<(NodeSet, Vec<io::Error>)> {
        let dir = self.path(&cluster.name.to_string()).join("node");
        let mut equal = NodeSet::EMPTY;
        let mut errors = Vec::new();
        if !dir.exists() {
            return Ok((equal, errors));
        }

        let mut missing: Vec<_> =
            cluster.nodes().filter_map(|node| Some((member(node)?, cluster.local() == Some(node)))).collect();
        for path in directories(&dir)? {
            let found = read_node(&path)?;
            let num = NodeNum::new(found.num.into());
            if missing.iter().any(|(wanted, _)| *wanted == found) {
                equal.extend(&num.into_iter().collect());
            } else if num.is_some_and(|num| in_use.contains(num)) {
                let why = format!("{} has changed in the tree, but is still alive in the kernel", found.name);
                errors.push(io::Error::other(why));
            } else {
                fs::remove_dir(&path).map_err(|error| with_context(short_path(&path), &error))?;
                continue;
            }
            missing.retain(|(wanted, _)| wanted.name != found.name);
        }

        for (node, is_local) in missing {
            match add_node(&dir.join(&node.name), &node, is_local) {
                Ok(()) => equal.extend(&NodeNum::new(node.num.into()).into_iter().collect()),
                Err(error) => errors.push(error),
            }
        }
        Ok((equal, errors))
    }

    /// Creates a region without starting its heartbeat.
    pub(super) fn create_region(&self, name: &str) -> io::Result<()> {
        let dir = self.region(name)?;
        ensure_dir(&dir)?;
        write(&dir, "block_bytes", &SLOT_BYTES.to_string())?;
        write(&dir, "start_block", &START_BLOCK.to_string())?;
        write(&dir, "blocks", &SLOT_COUNT.to_string())
    }

    /// Starts a region's heartbeat on `device`, and blocks until the region is steady.
    pub(super) fn start_region(&self, name: &str, device: &File) -> io::Result<()> {
        write(&self.region(name)?, "dev", &device.as_raw_fd().to_string())
    }

    /// Starts the guard that takes care of a region after this process has exited.
    pub(super) fn guard(&self, name: &str, if_used: IfUsed, log: &Log) -> io::Result<RegionGuard> {
        let regions = self.cluster()?.join(REGIONS_DIR);
        RegionGuard::start(&regions, name, &self.ownership, self.is_global(), if_used, log)
    }

    /// Removes a region from the kernel. A missing region is not an error. Fails with EBUSY while the
    /// region's volume is mounted.
    pub(super) fn remove_region(&self, name: &str) -> io::Result<()> {
        match self.region(name).and_then(fs::remove_dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn region(&self, name: &str) -> io::Result<PathBuf> {
        Ok(self.cluster()?.join(REGIONS_DIR).join(name))
    }

    pub(super) fn live(&self, region: &str) -> io::Result<NodeSet> {
        let text = self.debug(region, "livenodes")?;
        Ok(text.split_whitespace().filter_map(|num| NodeNum::new(num.parse().ok()?)).collect())
    }

    pub(super) fn live_in_any_region(&self) -> io::Result<NodeSet> {
        self.live(".")
    }

    /// The names of all lock domains. A volume has one, named after its UUID, while it is mounted or a tool locks it.
    pub(super) fn lock_domains(&self) -> io::Result<Vec<String>> {
        match fs::read_dir(fd_path(&self.debug).join(LOCK_DOMAINS_DIR)) {
            // The lock manager's module is not loaded.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            entries => entries?.map(|entry| Ok(name_of(&entry?.path()))).collect(),
        }
    }

    pub(super) fn has_lock_domain(&self, region: &str) -> bool {
        fd_path(&self.debug).join(LOCK_DOMAINS_DIR).join(region).exists()
    }

    /// Unlike a lock domain or a pin, a superblock exists while `o2cb_cluster_check` waits for connections.
    pub(super) fn has_superblock(&self, region: &str) -> bool {
        fd_path(&self.debug).join(SUPERBLOCKS_DIR).join(region).exists()
    }

    /// The volumes that are mounted with cluster locking, whether or not they have a region. The kernel crashes in
    /// `ocfs2_do_node_down` if it loses its last region under one of them.
    pub(super) fn clustered_mounts(&self) -> Vec<String> {
        let mut volumes = self.lock_domains().unwrap_or_default();
        volumes.retain(|volume| self.has_superblock(volume));
        volumes
    }

    /// Whether a file system depends on the region. The kernel does not pin a region that was started after the
    /// mount, or any of more than three global regions.
    pub(super) fn is_used(&self, region: &str) -> bool {
        let has_any_domain = || self.lock_domains().is_ok_and(|domains| !domains.is_empty());
        self.is_pinned(region) || self.has_lock_domain(region) || (self.is_global() && has_any_domain())
    }

    /// Returns the lock domain of a tool, if only such domains make a region [used](Self::is_used). A tool that is
    /// interrupted leaves its domain in dlmfs.
    pub(super) fn tool_domain(&self, region: &str) -> Option<String> {
        let mut domains = self.lock_domains().ok()?;
        domains.retain(|domain| domain == region || self.is_global());
        if domains.iter().any(|domain| self.has_superblock(domain)) { None } else { domains.pop() }
    }

    /// Whether the kernel refuses to remove the region.
    pub(super) fn is_pinned(&self, region: &str) -> bool {
        self.debug(region, PINNED_FILE).is_ok_and(|pinned| pinned.trim() != "0")
    }

    fn debug(&self, region: &str, file: &str) -> io::Result<String> {
        fs::read_to_string(fd_path(&self.debug).join(region).join(file))
    }

    /// Removes the cluster, if there is one. All its regions must have been removed.
    pub(super) fn clear(&self) -> io::Result<()> {
        let Ok(cluster) = self.cluster() else { return Ok(()) };
        // Restore these settings, because the kernel keeps them for the next cluster.
        let threshold = self.saved_threshold.get().map_or(DEFAULT_THRESHOLD, String::as_str);
        write(&cluster, THRESHOLD_FILE, threshold)?;
        write(&cluster, MODE_FILE, DEFAULT_MODE)?;
        for node in directories(&cluster.join("node"))? {
            fs::remove_dir(node)?;
        }
        fs::remove_dir(cluster)
    }
}

/// The kernel's o2net listens on the configured port plus one, because the daemon itself uses the configured
/// port.
fn kernel_port(port: u16) -> u16 {
    port.checked_add(1).unwrap_or(1)
}

/// Tries to connect to the kernel of another node.
pub(super) fn probe_kernel(cluster: Option<&nodeman::Cluster>, node: NodeNum) -> Probe {
    let node = cluster.and_then(|cluster| cluster.node_by_num(node));
    let Some(Member { address, .. }) = node.and_then(member) else { return Probe::Unreachable };
    match TcpStream::connect_timeout(&(*address.ip(), kernel_port(address.port())).into(), CONNECT_TIMEOUT) {
        Ok(_) => Probe::Accepted,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Probe::Refused,
        Err(_) => Probe::Unreachable,
    }
}

/// Returns `None` if the node is not completely configured.
pub(super) fn member(node: &nodeman::Node) -> Option<Member> {
    let address = SocketAddrV4::new(node.address?.0.into(), node.port?);
    Some(Member { name: node.name.to_string(), num: node.num?.get(), address })
}

/// Reads a node of the kernel. The result has the port of the tree.
fn read_node(dir: &Path) -> io::Result<Member> {
    let name = name_of(dir);
    let invalid = || io::Error::other(format!("node {name} in the kernel has an invalid attribute value"));
    let port = read(dir, "ipv4_port")?.parse().map_err(|_| invalid())?;
    let num = read(dir, "num")?.parse().map_err(|_| invalid())?;
    let ip = read(dir, "ipv4_address")?.parse().map_err(|_| invalid())?;
    Ok(Member { name, num, address: SocketAddrV4::new(ip, tree_port(port)) })
}

fn add_node(dir: &Path, node: &Member, is_local: bool) -> io::Result<()> {
    ensure_dir(dir)?;
    let mut attributes = vec![
        ("ipv4_port", kernel_port(node.address.port()).to_string()),
        ("ipv4_address", node.address.ip().to_string()),
        ("num", node.num.to_string()),
    ];
    if is_local {
        attributes.push(("local", "1".into()));
    }

    for (file, value) in &attributes {
        if let Err(error) = write(dir, file, value) {
            // A partly configured node could be mistaken for a complete one.
            let _ = fs::remove_dir(dir);
            return Err(error);
        }
    }
    Ok(())
}

fn tree_port(port: u16) -> u16 {
    port.checked_sub(1).filter(|port| *port > 0).unwrap_or(u16::MAX)
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn directories(dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(fs::read_dir(dir)?.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect())
}

fn read(dir: &Path, file: &str) -> io::Result<String> {
    let path = dir.join(file);
    let text = fs::read_to_string(&path).map_err(|error| with_context(short_path(&path), &error))?;
    Ok(text.trim().to_owned())
}

fn open(path: &str) -> io::Result<OwnedFd> {
    Ok(openat(CWD, path, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

/// Returns false if the directory already exists.
fn ensure_dir(dir: &Path) -> io::Result<bool> {
    match fs::create_dir(dir) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(false),
        Err(error) => Err(with_context(format!("mkdir {}", short_path(dir)), &error)),
    }
}

fn write(dir: &Path, file: &str, value: &str) -> io::Result<()> {
    let path = dir.join(file);
    fs::write(&path, value)
        .map_err(|error| with_context(format!("cannot write {value} to {}", short_path(&path)), &error))
}

/// Shortens a path to its last three components, for an error message.
fn short_path(path: &Path) -> String {
    let names: Vec<_> = path.iter().rev().take(3).collect();
    names.into_iter().rev().collect::<PathBuf>().display().to_string()
}
