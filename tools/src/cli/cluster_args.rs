//! The options that describe an initial cluster with its regions, and the code that applies them to a node.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, ValueHint};
use uo2cb::setup::{Cluster, Conf, ConfigProblem, Settings};
use uo2cb_core::escape_control_chars;
use uo2cb_node::daemon_config::{ClusterSetup, NewRegion};
use uo2cb_node::device::slot_layout::{self, SlotHints};
use uo2cb_sandbox::{ClusterFiles, o2cb_defaults};
use uo2cb_sys::atomic_file::check_contents_not_input;
use uo2cb_sys::error::CommandError;
use uo2cb_sys::escape::escape_path;
use uo2cb_sys::escape::quote_path;

use crate::cli::common_args;

/// Ample for a cluster.conf with 255 nodes and 32 regions.
const MAX_CONF_BYTES: u64 = 256 * 1024;
const MAX_REPORTED_PROBLEMS: usize = 4;

/// The options that describe the initial cluster of a node.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Initial cluster configuration")]
#[allow(rustdoc::broken_intra_doc_links, reason = "the brackets are for --help")]
pub(crate) struct ClusterArgs {
    /// Configure a cluster with these nodes: NAME[:NUMBER]=ADDRESS[:PORT],...
    ///
    /// Nodes are numbered from 1. After a node with an explicit number, numbering continues from that number.
    /// The default port is 7777. Each node needs its own address; on a single host, use 127.0.0.1, 127.0.0.2
    /// and so on.
    #[arg(long, value_name = "NODES", group = "members")]
    nodes: Option<Cluster>,
    /// Configure the cluster from an ocfs2-tools cluster.conf, which may be a pipe
    ///
    /// A warning is printed for anything that ocfs2-tools would reject. A global heartbeat region listed in
    /// the file is created only if you give its device with --region UUID=DEVICE. Such regions start in the
    /// order of the file.
    #[arg(long, value_name = "FILE", group = "members", value_hint = ValueHint::FilePath)]
    pub(crate) cluster_conf: Option<PathBuf>,
    /// Name of the cluster [default: c, or the only cluster in the cluster.conf]
    #[arg(long, value_name = "NAME", requires = "members")]
    cluster: Option<String>,
    /// Name of the local node [default: the node named after this host]
    #[arg(long, value_name = "NODE", requires = "members")]
    pub(crate) local: Option<String>,
    /// Set cluster attributes: NAME=VALUE,...
    ///
    /// NAME is idle_timeout_ms, keepalive_delay_ms or reconnect_delay_ms. With the disk heartbeat, it can
    /// also be dead_threshold or mode (local or global).
    #[arg(long, value_name = "SETTINGS", requires = "members")]
    set: Option<Settings>,
    /// Create a region. With DEVICE (a block device or file), also start the region and wait until it is
    /// steady. May be repeated
    #[arg(long = "region", value_name = "NAME[=DEVICE]", value_parser = OsStringValueParser::new().try_map(|text| parse_region(&text)), requires = "members", value_hint = ValueHint::AnyPath)]
    pub(crate) regions: Vec<NewRegion>,
}

/// The result of validating [`ClusterArgs`].
pub(crate) struct ResolvedCluster {
    pub(crate) setup: ClusterSetup,
    /// The contents of the user's cluster.conf, if there is one.
    file: Option<Vec<u8>>,
}

impl ClusterArgs {
    /// The cluster.conf and the regions' disks.
    pub(crate) fn input_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.regions.iter().filter_map(|region| region.device.as_ref()).chain(&self.cluster_conf)
    }

    /// Fails if `output` is a cluster.conf or a heartbeat disk, even one that no option names.
    pub(crate) fn check_output_contents(&self, output: Option<&Path>) -> Result<(), CommandError> {
        check_contents_not_input(output, "a cluster.conf", |path| {
            let mut bytes = Vec::new();
            let read = File::open(path).and_then(|file| file.take(MAX_CONF_BYTES).read_to_end(&mut bytes));
            read.is_ok() && Conf::read(&bytes, self.cluster.as_deref()).is_ok()
        })?;

        check_contents_not_input(output, "a heartbeat disk", is_heartbeat_disk)
    }

    /// Validates the options, and prints warnings to standard error. Returns `None` if the options define no
    /// cluster.
    pub(crate) fn resolve(&self) -> Result<Option<ResolvedCluster>, CommandError> {
        let warn = |line: &str| {
            // Standard error may be closed.
            let _ = writeln!(io::stderr(), "uo2cb: {}", escape_control_chars(line));
        };

        let (mut cluster, file) = match (&self.nodes, &self.cluster_conf) {
            (Some(nodes), _) => {
                let name = self.cluster.clone().unwrap_or_else(|| nodes.name.clone());
                (Cluster { name, ..nodes.clone() }, None)
            }
            (None, Some(path)) => {
                let file = read_conf(path).map_err(|error| CommandError::at(path, error))?;
                let conf = Conf::read(&file, self.cluster.as_deref()).map_err(|errors| {
                    CommandError::new(format_problems(path, errors.iter()).join("\nuo2cb: "))
                })?;
                for line in format_problems(path, conf.warnings.iter()) {
                    warn(&format!("warning: {line}"));
                }
                if conf.cluster.members.is_empty() {
                    let name = &conf.cluster.name;
                    return Err(CommandError::at(path, format!("cluster {name} has no nodes")));
                }
                (conf.cluster, Some(file))
            }
            (None, None) => return Ok(None),
        };

        if let Some(settings) = &self.set {
            cluster.settings = settings.clone().or(cluster.settings);
        }

        let no_local = |error| CommandError::usage(format!("{error}; select the local node with --local"));
        let local = cluster.local(self.local.as_deref()).map_err(no_local)?.name.clone();
        if let Some(hint) = self.missing_device_hint(&cluster) {
            warn(&hint);
        }

        for NewRegion { name, device } in &self.regions {
            if device.is_none() && is_heartbeat_disk(Path::new(name)) {
                warn(&format!(
                    "warning: region {name} has no device; to use the file {name}, write --region R={}",
                    quote_path(Path::new(name))
                ));
            } else if let Some(hint) = region_name_hint(name, device.is_some()) {
                warn(&format!("warning: --region creates one region with the name {name}; {hint}"));
            }
        }

        let mut regions = self.regions.clone();
        if cluster.settings.global == Some(true) {
            sort_like_conf(&mut regions, &cluster.regions);
        }
        Ok(Some(ResolvedCluster {
            setup: ClusterSetup { cluster, local, regions, owns_disks: false, is_first_boot_of_all: false },
            file,
        }))
    }

    /// Returns a hint if the file lists global heartbeat regions whose devices were not specified.
    fn missing_device_hint(&self, cluster: &Cluster) -> Option<String> {
        if cluster.settings.global != Some(true) {
            return None;
        }

        let has_device =
            |name: &str| self.regions.iter().any(|one| one.device.is_some() && is_same_uuid(&one.name, name));
        let mut missing = cluster.regions.iter().filter(|name| !has_device(name));
        let first = missing.next()?;
        Some(match missing.count() {
            0 => format!("region {first} was not started; add --region {first}=DEVICE to start it"),
            more => {
                format!("region {first} and {more} more were not started; add --region UUID=DEVICE for each")
            }
        })
    }
}

/// blkid prints UUIDs in lower case and with dashes.
fn is_same_uuid(one: &str, other: &str) -> bool {
    one.replace('-', "").eq_ignore_ascii_case(&other.replace('-', ""))
}

/// Puts the regions that a cluster.conf has `listed` first, in its order, as `o2cb start-heartbeat` does.
///
/// A global region's o2net message key depends on the order of creation. Nodes with different keys cannot agree to
/// extend their write timeouts.
fn sort_like_conf(regions: &mut [NewRegion], listed: &[String]) {
    regions.sort_by_key(|region| {
        listed.iter().position(|name| is_same_uuid(name, &region.name)).unwrap_or(listed.len())
    });
}

/// The hint for a region name that looks like a list, or like a name with a disk.
fn region_name_hint(name: &str, has_device: bool) -> Option<&'static str> {
    let last_part = name.rsplit_once([':', ',', '@', ' ']).map(|(_, last)| Path::new(last));
    let is_disk = |path: &Path| path.is_file() || path.extension().is_some_and(|suffix| suffix == "img");

    if !has_device && last_part.is_some_and(is_disk) {
        Some("to give a region a disk, write --region NAME=FILE")
    } else if name.contains(',') {
        Some("for several regions, repeat the option")
    } else {
        None
    }
}

fn is_heartbeat_disk(path: &Path) -> bool {
    // After a crash, a log can consist of zeros, as a new disk does.
    let has_whole_sectors = path.metadata().is_ok_and(|file| file.len() % 512 == 0);
    has_whole_sectors && slot_layout::open(path).is_ok_and(|disk| SlotHints::default().find(&disk).is_ok())
}

fn format_problems<'a>(file: &Path, problems: impl Iterator<Item = &'a ConfigProblem>) -> Vec<String> {
    let file = escape_path(file);
    let mut lines: Vec<_> = problems
        .map(|ConfigProblem { line, what }| match line {
            Some(line) => format!("{file}:{line}: {what}"),
            None => format!("{file}: {what}"),
        })
        .collect();

    if lines.len() > MAX_REPORTED_PROBLEMS {
        let more = lines.len() - MAX_REPORTED_PROBLEMS;
        lines.truncate(MAX_REPORTED_PROBLEMS);
        lines.push(format!("{file}: and {more} more"));
    }
    lines
}

/// Reads a cluster.conf, which may be a pipe.
fn read_conf(path: &Path) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    File::open(path)?.take(MAX_CONF_BYTES).read_to_end(&mut contents)?;
    if contents.len() as u64 == MAX_CONF_BYTES {
        return Err(io::Error::other("file is too large for a cluster.conf"));
    }
    Ok(contents)
}

impl ResolvedCluster {
    /// The files that make this cluster the boot cluster of a sandbox.
    pub(crate) fn files(&self) -> Result<ClusterFiles, CommandError> {
        let defaults = o2cb_defaults::generate(&self.setup.cluster.name, &self.setup.cluster.settings);
        Ok(ClusterFiles { conf: self.conf()?, defaults })
    }

    /// The cluster.conf for ocfs2-tools. A user-supplied file is returned unchanged, even if it is invalid.
    /// The tools then reject it, as they would on a real host.
    fn conf(&self) -> Result<Vec<u8>, CommandError> {
        if let Some(file) = &self.file {
            return Ok(file.clone());
        }

        let mut cluster = self.setup.cluster.clone();
        if cluster.settings.global == Some(true) {
            // The init script restarts the listed regions. It finds each device by the UUID of its volume.
            let is_uuid =
                |name: &String| name.len() == 32 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
            cluster
                .regions
                .extend(self.setup.regions.iter().map(|region| region.name.clone()).filter(is_uuid));
        }

        let conf = cluster.to_conf();
        Cluster::from_conf(&conf, None).map_err(|errors| {
            let all: Vec<_> = errors.iter().map(|one| one.what.as_str()).collect();
            CommandError::usage(format!("ocfs2-tools would reject this cluster: {}", all.join("; ")))
        })?;
        Ok(conf.into())
    }
}

/// The path need not be UTF-8.
fn parse_region(text: &OsStr) -> Result<NewRegion, String> {
    let bytes = text.as_bytes();
    let equals = bytes.iter().position(|byte| *byte == b'=');
    let device = equals.map(|at| PathBuf::from(OsStr::from_bytes(&bytes[at + 1..])));
    let name = std::str::from_utf8(&bytes[..equals.unwrap_or(bytes.len())]).unwrap_or_default();
    if name.is_empty() || name.contains('/') || device.as_deref() == Some(Path::new("")) {
        return Err("expected NAME or NAME=DEVICE".into());
    }
    Ok(NewRegion { name: common_args::region_name(name), device })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_with_and_without_a_device() {
        let region = |name: &str, device: Option<&str>| NewRegion {
            name: name.into(),
            device: device.map(Into::into),
        };
        let parse = |text: &[u8]| parse_region(OsStr::from_bytes(text));

        assert_eq!(parse(b"R"), Ok(region("R", None)));
        assert_eq!(parse(b"R=/dev/a=b"), Ok(region("R", Some("/dev/a=b"))));
        let uuid = "8F3C0D9A4B7E4C21A6D55E0B9C1F7A32";
        assert_eq!(parse(b"8f3c0d9a-4b7e-4c21-a6d5-5e0b9c1f7a32=v"), Ok(region(uuid, Some("v"))));
        assert_eq!(parse(b"R=\xff").unwrap().device.unwrap().as_os_str().as_bytes(), b"\xff");

        for invalid in ["", "=", "R=", "=/dev/a", "a/b"] {
            parse(invalid.as_bytes()).unwrap_err();
        }
    }
}
