//! Derives the cluster that a node starts at boot from its cluster.conf and /etc/default/o2cb, as the o2cb init
//! script does.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use uo2cb_node::setup::{Cluster, Conf, ConfigProblem, Settings};
use uo2cb_sandbox::o2cb_defaults::{self, O2cbDefaults};

use crate::cluster_layout::LabLayout;
use crate::etc_files::{self, CLUSTER_CONF};

/// Ample for a cluster.conf with 255 nodes and 32 regions.
const MAX_FILE_BYTES: u64 = 256 * 1024;
const MAX_SYMLINKS: usize = 8;

/// What a node starts at boot.
#[derive(Default)]
pub(crate) struct BootConfig {
    /// `None` if the node boots without a cluster.
    pub(crate) cluster: Option<Cluster>,
    /// Whether the cluster comes from files that a user has edited.
    pub(crate) is_edited: bool,
    pub(crate) warnings: Vec<String>,
    /// The reason why the node's files could not be applied.
    pub(crate) error: Option<String>,
}

impl BootConfig {
    /// Reads the files of `node` from `etc`, the directory that stores its /etc. That directory exists only after
    /// a sandboxed command has run on the node.
    pub(crate) fn read(etc: &Path, layout: &LabLayout, node: u8) -> Self {
        if !etc.exists() {
            return Self::of_lab(layout);
        }
        Self::from_files(etc, layout, node).unwrap_or_else(Self::failed)
    }

    /// A boot without a cluster. The node itself still comes up, so that a command on it can repair the files.
    pub(crate) fn failed(error: String) -> Self {
        Self { error: Some(error), ..Self::default() }
    }

    fn of_lab(layout: &LabLayout) -> Self {
        Self { cluster: Some(layout.cluster.clone()), ..Self::default() }
    }

    fn from_files(etc: &Path, layout: &LabLayout, node: u8) -> Result<Self, String> {
        let [red_hat, debian] = o2cb_defaults::PATHS;
        let defaults_path = if resolve(etc, red_hat).is_file() { red_hat } else { debian };
        let defaults = read_file(etc, defaults_path)?;
        let conf = read_file(etc, CLUSTER_CONF);

        // A lab may have names and settings that ocfs2-tools would reject, so unedited files are not parsed.
        let lab_conf = layout.cluster.to_conf();
        let is_lab_conf = conf.as_deref() == Ok(lab_conf.as_bytes());
        if is_lab_conf && defaults == etc_files::defaults(&lab_conf, &layout.cluster.settings).as_bytes() {
            return Ok(Self::of_lab(layout));
        }

        let defaults = O2cbDefaults::read(&defaults).map_err(|problem| locate(defaults_path, &problem))?;
        let mut warnings: Vec<_> = defaults.warnings.iter().map(|one| locate(defaults_path, one)).collect();
        if !defaults.enabled || defaults.boot_cluster.is_empty() {
            let why = if defaults.enabled { "O2CB_BOOTCLUSTER is empty" } else { "O2CB_ENABLED is not true" };
            warnings.push(format!("no cluster was started, because {why} in /etc/{defaults_path}"));
            return Ok(Self { warnings, ..Self::default() });
        }

        let conf = read_conf(&conf?, &defaults.boot_cluster, defaults_path)?;
        warnings.extend(conf.warnings.iter().map(|one| locate(CLUSTER_CONF, one)));

        let mut cluster = conf.cluster;
        cluster.settings = Settings { global: cluster.settings.global, ..defaults.settings };
        if layout.uses_user_heartbeat() {
            // The init script skips an attribute that does not exist.
            cluster.settings.dead_threshold = None;
        }
        check(&cluster, layout, node).map_err(|why| format!("/etc/{CLUSTER_CONF}: {why}"))?;

        if cluster.settings.global == Some(true) && cluster.regions.is_empty() {
            let regions = Vec::from_iter(layout.region_names()).join(", ");
            warnings.push(format!(
                "no region was started, because /etc/{CLUSTER_CONF} has heartbeat_mode = global but no heartbeat: \
                 stanza; add one for each region to start ({regions})"
            ));
        }
        Ok(Self { cluster: Some(cluster), is_edited: true, warnings, error: None })
    }
}

/// Reads the cluster `name`, which the file `defaults_path` selects, from a cluster.conf.
fn read_conf(file: &[u8], name: &str, defaults_path: &str) -> Result<Conf, String> {
    Conf::read(file, Some(name)).map_err(|problems| {
        let Some(first) = problems.iter().next() else { return problems.to_string() };
        if first.line.is_some() {
            return locate(CLUSTER_CONF, first);
        }
        // At boot, this variable takes the place of the option of `uo2cb mount`.
        locate(CLUSTER_CONF, first).replace("--cluster", &format!("O2CB_BOOTCLUSTER in /etc/{defaults_path}"))
    })
}

/// Checks that `node` of the lab can start `cluster`.
fn check(cluster: &Cluster, layout: &LabLayout, node: u8) -> Result<(), String> {
    cluster.local(Some(&layout.node_name(node))).map_err(|problems| problems.to_string())?;
    if cluster.settings.global != Some(true) {
        return Ok(());
    }

    if layout.uses_user_heartbeat() {
        return Err("heartbeat_mode = global requires a lab with the disk heartbeat".into());
    }
    let known: Vec<_> = layout.region_names().collect();
    match cluster.regions.iter().find(|region| !known.contains(&region.as_str())) {
        Some(region) => {
            Err(format!("the lab has no disk for region {region}, only for {}", known.join(", ")))
        }
        None => Ok(()),
    }
}

fn locate(path: &str, ConfigProblem { line, what }: &ConfigProblem) -> String {
    match line {
        Some(line) => format!("/etc/{path}:{line}: {what}"),
        None => format!("/etc/{path}: {what}"),
    }
}

/// Returns the host's path of the node's file `/etc/PATH`. An absolute symlink into one of the node's own
/// directories is followed as on the node.
fn resolve(etc: &Path, path: &str) -> PathBuf {
    let mut path = etc.join(path);
    for _ in 0..MAX_SYMLINKS {
        let Ok(target) = fs::read_link(&path) else { break };
        path = match target.strip_prefix("/etc") {
            Ok(inner) if inner.iter().next().is_some_and(|dir| etc.join(dir).exists()) => etc.join(inner),
            _ => path.parent().unwrap_or(etc).join(target),
        };
    }
    path
}

fn read_file(etc: &Path, path: &str) -> Result<Vec<u8>, String> {
    let read = || {
        // Opening a FIFO must not block the supervisor.
        let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(resolve(etc, path))?;
        let metadata = file.metadata()?;
        if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
            return Err(io::Error::other(format!(
                "not a regular file of at most {} KiB",
                MAX_FILE_BYTES / 1024
            )));
        }

        let mut contents = Vec::new();
        file.take(MAX_FILE_BYTES).read_to_end(&mut contents)?;
        Ok(contents)
    };
    read().map_err(|error: io::Error| format!("cannot read /etc/{path}: {error}"))
}
