//! Determines the state of the services `o2cb` and `ocfs2` from configfs and the mount table.

use std::fs;
use std::path::{Path, PathBuf};

use crate::config::o2cb_defaults::{self, O2cbDefaults};
use crate::paths::{CLUSTER_CONF, CONFIG, subdirectories};

pub(super) const O2CB: &str = "o2cb.service";
pub(super) const OCFS2: &str = "ocfs2.service";
/// In start order.
pub(super) const SERVICES: [&str; 2] = [O2CB, OCFS2];

/// The configfs directory of the registered cluster.
pub(super) fn cluster() -> Option<PathBuf> {
    subdirectories(&Path::new(CONFIG).join("cluster")).next()
}

/// Checks that a cluster is online. The error says what is missing.
pub(super) fn check_online() -> Result<(), String> {
    let contains =
        |path: PathBuf, value: &str| fs::read_to_string(path).is_ok_and(|text| text.trim() == value);
    let Some(cluster) = cluster() else {
        let file = settings_file();
        let file = file.display();
        return Err(if is_disabled() {
            format!("the cluster is offline; set O2CB_ENABLED=true in {file}")
        } else {
            format!(
                "no cluster was registered; check O2CB_ENABLED and O2CB_BOOTCLUSTER in {file}, and {CLUSTER_CONF}"
            )
        });
    };

    if !subdirectories(&cluster.join("node")).any(|node| contains(node.join("local"), "1")) {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        return Err(format!("the cluster has no local node; {CLUSTER_CONF} needs a node named {host}"));
    }

    let heartbeat = cluster.join("heartbeat");
    if contains(heartbeat.join("mode"), "global") && subdirectories(&heartbeat).next().is_none() {
        return Err(format!(
            "global heartbeat did not start; add an OCFS2 volume with --device, and list its UUID in {CLUSTER_CONF}"
        ));
    }
    Ok(())
}

fn settings_file() -> PathBuf {
    let [red_hat, debian] = o2cb_defaults::PATHS.map(|path| Path::new("/etc").join(path));
    if red_hat.is_file() { red_hat } else { debian }
}

/// Whether the settings tell the init script to do nothing on `start`. Returns false if only a shell could tell.
pub(super) fn is_disabled() -> bool {
    O2cbDefaults::read(&fs::read(settings_file()).unwrap_or_default()).is_ok_and(|defaults| !defaults.enabled)
}

/// Reads the file `table`, which is in fstab(5) format. Returns the mount point and options of each entry
/// whose type is `file_system`.
fn entries(table: &str, file_system: &str) -> Vec<(String, String)> {
    let entry = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [source, point, kind, ref rest @ ..] if kind == file_system && !source.starts_with('#') => {
            Some((point.to_owned(), rest.first().copied().unwrap_or_default().to_owned()))
        }
        _ => None,
    };
    String::from_utf8_lossy(&fs::read(table).unwrap_or_default()).lines().filter_map(entry).collect()
}

/// Whether ocfs2_dlmfs is mounted. The init script mounts it, but `o2cb register-cluster` does not.
pub(super) fn has_dlmfs() -> bool {
    !entries("/proc/mounts", "ocfs2_dlmfs").is_empty()
}

/// Checks that the OCFS2 volumes in /etc/fstab are mounted.
pub(super) fn check_mounted() -> Result<(), String> {
    let mounted = entries("/proc/mounts", "ocfs2");
    let is_missing = |(point, options): &(String, String)| {
        !options.split(',').any(|option| option == "noauto")
            && !mounted.iter().any(|(other, _)| other == point)
    };
    match entries("/etc/fstab", "ocfs2").into_iter().find(is_missing) {
        Some((point, _)) => Err(format!(
            "{point} is not mounted, because the sandbox cannot mount OCFS2 volumes; add `noauto` in /etc/fstab, \
             or use `uo2cb run --vm`"
        )),
        None => Ok(()),
    }
}
