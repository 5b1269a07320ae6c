//! Creates OCFS2 volumes in image files.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use uo2cb_node::device::ocfs2::{Uuid, heartbeat_area};
use uo2cb_tests::guest::Error;
use uo2cb_tests::host_programs::output;

use crate::harness::nodes::cluster::{BLOCK, Region};

/// Enough for four slots with journals.
const VOLUME_SIZE: usize = 64 << 20;

/// Checks that ocfs2-tools is installed.
pub(crate) fn can_make() -> Result<(), Error> {
    find_tools(&["mkfs.ocfs2", "fsck.ocfs2", "mount.ocfs2"])
}

/// Checks that these programs of ocfs2-tools are installed.
pub(crate) fn find_tools(tools: &[&str]) -> Result<(), Error> {
    for tool in tools {
        let found = Command::new(tool).arg("-V").stdout(Stdio::null()).stderr(Stdio::null()).status();
        found.map_err(|error| format!("no {tool} (package ocfs2-tools): {error}"))?;
    }
    Ok(())
}

/// Creates a volume for up to four nodes and returns its heartbeat region. `extra` holds additional options
/// for `mkfs.ocfs2`.
pub(crate) fn make(image: &Path, extra: &[&str]) -> Result<Region, Error> {
    // Fill the image with zeros, so that it is not sparse. With a sparse image, QEMU would write each
    // heartbeat as 4096 bytes and overwrite the neighboring slots.
    std::fs::write(image, vec![0; VOLUME_SIZE])?;
    // `-F` skips the check for other users of the volume. That check needs a cluster, and none is configured.
    // `-x` suppresses prompts.
    let options = ["-q", "-x", "-F", "-J", "size=4M", "-b", "4096", "-C", "4096", "-N", "4"];
    output(Command::new("mkfs.ocfs2").args(options).args(extra).arg(image))?;
    let file = File::open(image)?;
    let area = heartbeat_area(|offset, into| file.read_at(into, offset));
    let area = area.map_err(|fault| format!("no heartbeat area: {fault:?}"))?;
    let (start_block, blocks) = area.slots(BLOCK as u32);
    Ok(Region { name: Uuid(area.uuid).to_string(), start_block, blocks: blocks.into() })
}
