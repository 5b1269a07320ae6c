//! Generates a node's own files in /etc. The files initially describe the lab's cluster. Commands on the node
//! may edit these files.

use std::path::PathBuf;
use std::{fs, io};

use uo2cb_node::setup::Conf;
use uo2cb_sandbox::{HOSTNAME, HOSTS, MACHINE_ID, etc_hosts, machine_id};

use crate::rpc::NodeEntry;
use crate::state_dir::LabDir;

/// Returns the directory with the node's /etc files, and creates it on first use.
pub fn ensure_dir(lab_dir: &LabDir, node: u8, node_entry: &NodeEntry) -> io::Result<PathBuf> {
    let etc = lab_dir.node_path(node, "etc");
    if !etc.exists() {
        // Fill a temporary directory and rename it, because another command may be doing the same.
        let new = tempfile::Builder::new().prefix(".etc-").tempdir_in(lab_dir.runtime_dir())?;
        for subdir in ["ocfs2", "default"] {
            fs::create_dir(new.path().join(subdir))?;
        }

        // Copy the host's /etc/default, so that programs other than o2cb keep their settings.
        for entry in fs::read_dir("/etc/default").into_iter().flatten().flatten() {
            // Subdirectories and unreadable files are skipped.
            let _ = fs::copy(entry.path(), new.path().join("default").join(entry.file_name()));
        }

        let conf = fs::read_to_string(lab_dir.cluster_conf())?;
        let identity_files = identity(lab_dir, node).into_iter();
        let files = identity_files.chain(cluster_files(conf, &node_entry.settings, &node_entry.hosts));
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
    [(HOSTNAME, format!("n{node}\n")), (MACHINE_ID, machine_id(&lab_dir.mount_point(node)))]
}

/// Returns the cluster files that differ from the host's, as pairs of a path below /etc and the content.
/// `conf` is the content of cluster.conf.
pub(crate) fn cluster_files(conf: String, settings: &str, nodes: &str) -> [(&'static str, String); 3] {
    let host_entries = fs::read("/etc/hosts").unwrap_or_default();
    let hosts = etc_hosts::merge(nodes, &String::from_utf8_lossy(&host_entries));
    // The lab generated `conf` itself, so parsing is not expected to fail.
    let cluster = Conf::read(conf.as_bytes(), None).map(|conf| conf.cluster.name).unwrap_or_default();
    [("ocfs2/cluster.conf", conf), ("default/o2cb", o2cb_defaults(&cluster, settings)), (HOSTS, hosts)]
}

/// Generates /etc/default/o2cb with the lab's timeouts, for the init script of ocfs2-tools.
fn o2cb_defaults(cluster: &str, settings: &str) -> String {
    let mut lines = format!("O2CB_ENABLED=true\nO2CB_BOOTCLUSTER={cluster}\n");
    for (name, value) in settings.split(',').filter_map(|setting| setting.split_once('=')) {
        let variable = match name {
            "dead_threshold" => "O2CB_HEARTBEAT_THRESHOLD",
            "idle_timeout_ms" => "O2CB_IDLE_TIMEOUT_MS",
            "keepalive_delay_ms" => "O2CB_KEEPALIVE_DELAY_MS",
            "reconnect_delay_ms" => "O2CB_RECONNECT_DELAY_MS",
            _ => continue,
        };
        lines += &format!("{variable}={value}\n");
    }
    lines
}
