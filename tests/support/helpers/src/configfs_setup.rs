//! Creates nodes and regions in a mounted tree, one attribute at a time, as ocfs2-tools do.

use std::path::Path;
use std::{fs, io};

/// Creates a node at `dir`. If `local` is true, it becomes the daemon's local node.
pub fn node(dir: &Path, num: u8, address: &str, port: u16, local: bool) -> io::Result<()> {
    let port = port.to_string();
    let num = num.to_string();
    create_item(dir, &[("ipv4_address", address), ("ipv4_port", &port), ("num", &num)])?;
    if local { fs::write(dir.join("local"), "1") } else { Ok(()) }
}

/// Creates a disk heartbeat region at `dir`, with `blocks` slots of 512 bytes starting at block 1. Does not
/// set its device.
pub fn region(dir: &Path, blocks: u8) -> io::Result<()> {
    create_item(dir, &[("block_bytes", "512"), ("start_block", "1"), ("blocks", &blocks.to_string())])
}

fn create_item(dir: &Path, files: &[(&str, &str)]) -> io::Result<()> {
    fs::create_dir(dir)?;
    files.iter().try_for_each(|(file, value)| fs::write(dir.join(file), value))
}
