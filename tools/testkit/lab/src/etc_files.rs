//! Generates a node's own files in /etc. The files initially describe the lab's cluster. Commands on the node
//! may edit these files, and the node applies them at its next boot.

use std::path::PathBuf;
use std::{fs, io};

use uo2cb_node::setup::{Conf, Settings};
use uo2cb_protocol::host_name;
use uo2cb_sandbox::{HOSTNAME, HOSTS, MACHINE_ID, etc_hosts, machine_id, o2cb_defaults};
use uo2cb_sys::dir_tree::TempDir;

use crate::rpc::NodeEntry;
use crate::state_dir::LabDir;

/// The path of cluster.conf below /etc.
pub(crate) const CLUSTER_CONF: &str = "ocfs2/cluster.conf";

/// Returns the directory with the node's /etc files, and creates it on first use.
pub fn ensure_dir(lab_dir: &LabDir, node: u8, node_entry: &NodeEntry) -> io::Result<PathBuf> {
    let etc = lab_dir.node_path(node, "etc");
    if !etc.exists() {
        // Fill a temporary directory and rename it, because another command may be doing the same.
        let new = TempDir::create(&lab_dir.runtime_dir(), ".etc-")?;
        for subdir in ["ocfs2", "default"] {
            fs::create_dir(new.path().join(subdir))?;
        }

        // Copy the host's /etc/default, so that programs other than o2cb keep their settings.
        for entry in fs::read_dir("/etc/default").into_iter().flatten().flatten() {
            // Subdirectories and unreadable files are skipped.
            let _ = fs::copy(entry.path(), new.path().join("default").join(entry.file_name()));
        }

        let conf = fs::read_to_string(lab_dir.cluster_conf())?;
        let settings = node_entry.settings.parse().unwrap_or_default();
        let identity_files = identity(lab_dir, node).into_iter();
        let files = identity_files.chain(cluster_files(conf, &settings, &node_entry.hosts));
        for (path, content) in files {
            fs::write(new.path().join(path), content)?;
        }

        match fs::rename(new.path(), &etc) {
            Err(_) if etc.exists() => {}
            other => other?,
        }
    }
    Ok(etc)
}

/// Returns the hostname and machine ID files, as pairs of a path below /etc and the content.
pub(crate) fn identity(lab_dir: &LabDir, node: u8) -> [(&'static str, String); 2] {
    [(HOSTNAME, host_name(node) + "\n"), (MACHINE_ID, machine_id(&lab_dir.mount_point(node)))]
}

/// Returns the cluster files that differ from the host's, as pairs of a path below /etc and the content.
/// `conf` is the content of cluster.conf.
pub(crate) fn cluster_files(conf: String, settings: &Settings, nodes: &str) -> [(&'static str, String); 3] {
    let host_entries = fs::read("/etc/hosts").unwrap_or_default();
    let hosts = etc_hosts::merge(nodes, &String::from_utf8_lossy(&host_entries));
    let defaults = defaults(&conf, settings);
    [(CLUSTER_CONF, conf), ("default/o2cb", defaults), (HOSTS, hosts)]
}

/// Generates /etc/default/o2cb for the cluster in `conf`, the lab's cluster.conf.
pub(crate) fn defaults(conf: &str, settings: &Settings) -> String {
    // The lab generated `conf` itself, so parsing is not expected to fail.
    let cluster = Conf::read(conf.as_bytes(), None).map(|conf| conf.cluster.name).unwrap_or_default();
    o2cb_defaults::generate(&cluster, settings)
}
