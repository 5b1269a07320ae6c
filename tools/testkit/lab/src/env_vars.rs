//! The environment variables for a command that runs on a lab node, whichever way it is started.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use uo2cb_protocol::{Lab, host_name};
use uo2cb_sandbox::Environment;
use uo2cb_sys::which;

use crate::state_dir::LabDir;

/// Selects a command's region. A value that the user has set is kept.
const REGION_VAR: &str = "UO2CB_REGION";

/// Returns the directory of this executable. Commands on a node need it in `PATH` to fence other nodes.
pub fn exe_dir() -> io::Result<PathBuf> {
    Ok(env::current_exe()?.parent().unwrap_or(Path::new("/")).into())
}

/// Returns the environment variables for a command on `node`, and creates the node's data directory.
pub fn for_node(lab_dir: &LabDir, lab: &Lab, node: u8) -> io::Result<Environment> {
    let nodes: Vec<_> = lab.nodes.iter().map(|node| node.name.as_str()).collect();
    let region = env::var_os(REGION_VAR).filter(|region| !region.is_empty());
    let first_region = || lab.regions.first().map(|region| region.name.clone()).unwrap_or_default().into();

    // Stacks fence a node with `uo2cb lab kill NODE`, so this executable's directory is appended to `PATH`
    // below.
    let path = which::path();

    // The data directory acts as the node's local disk, and survives every crash of the node.
    let data = lab_dir.node_path(node, "data");
    fs::create_dir_all(&data)?;

    let extended_path = env::join_paths(env::split_paths(&path).chain([exe_dir()?]));
    Ok(vec![
        ("UO2CB_DATA", data.into()),
        ("UO2CB_LAB", lab_dir.path().into()),
        ("UO2CB_NODE", host_name(node).into()),
        ("UO2CB_NODES", nodes.join(" ").into()),
        (REGION_VAR, region.unwrap_or_else(first_region)),
        ("PATH", extended_path.unwrap_or(path)),
    ])
}
