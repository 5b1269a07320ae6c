//! /dlm, the emulated `ocfs2_dlmfs`.

mod dlmfs;
mod lab_locks;
mod region_pins;

use std::path::Path;
use std::{fs, io};

use rustix::mount::mount_bind;

use self::lab_locks::LabLocks;
use self::region_pins::RegionPins;
use crate::config::TreeSource;
use crate::file_server::FileSystem;
use crate::paths::{CONFIG, DLM, backup_mount, in_root};

/// The emulated `ocfs2_dlmfs`.
pub(crate) fn file_system(root: &Path, trees: &TreeSource) -> io::Result<FileSystem<'static>> {
    fs::create_dir_all(in_root(root, backup_mount(DLM)))?;
    let (tree, lab) = match trees {
        TreeSource::Mounted { config, runtime, node, lab_nodes, .. } => {
            (config.clone(), Some((lab_nodes.clone(), runtime.clone(), *node)))
        }
        _ => (CONFIG.into(), None),
    };
    Ok(FileSystem::directory(backup_mount(DLM), |point| {
        let lab =
            lab.map(|(names, runtime, node)| LabLocks::open(&runtime, node).map(|locks| (names, locks)));
        dlmfs::mount(point, Box::new(RegionPins::new(tree, lab.transpose()?)))
    }))
}

/// Creates /dlm, and binds the [`file_system`] to it if a cluster is online.
pub(crate) fn mount(root: &Path, trees: &TreeSource) -> io::Result<()> {
    let target = in_root(root, DLM);
    fs::create_dir(&target)?;
    if !matches!(trees, TreeSource::Start { cluster_conf: None, .. }) {
        mount_bind(in_root(root, backup_mount(DLM)), target)?;
    }
    Ok(())
}
