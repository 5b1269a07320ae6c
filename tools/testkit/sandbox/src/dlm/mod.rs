//! /dlm, the emulated `ocfs2_dlmfs`.

mod cluster;
mod dlmfs;
pub mod events;
mod region_pins;
pub mod table;
mod table_link;

use std::path::Path;
use std::{fs, io};

use rustix::mount::mount_bind;

use self::cluster::{Cluster, Lab};
use crate::config::TreeSource;
use crate::file_server::FileSystem;
use crate::paths::{CONFIG, DLM, backup_mount, in_root};

/// The emulated `ocfs2_dlmfs`.
pub(crate) fn file_system(root: &Path, trees: &TreeSource) -> io::Result<FileSystem<'static>> {
    fs::create_dir_all(in_root(root, backup_mount(DLM)))?;
    let (tree, lab) = match trees {
        TreeSource::Mounted { config, node, lab_nodes, .. } => {
            (config.clone(), Some(Lab { node: *node, nodes: lab_nodes.clone() }))
        }
        _ => (CONFIG.into(), None),
    };
    Ok(FileSystem::directory(backup_mount(DLM), |point| dlmfs::mount(point, Cluster::new(tree, lab))))
}

/// Creates /dlm, and binds the [`file_system`] to it if a cluster is online.
pub(crate) fn mount(root: &Path, trees: &TreeSource) -> io::Result<()> {
    let target = in_root(root, DLM);
    fs::create_dir_all(&target)?;
    if !matches!(trees, TreeSource::Start { cluster_conf: None, .. }) {
        mount_bind(in_root(root, backup_mount(DLM)), target)?;
    }
    Ok(())
}
