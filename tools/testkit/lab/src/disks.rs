//! Reserves the user's disks for a lab, and creates the lab's own heartbeat disks.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use uo2cb_core::heartbeat::disk::Block;
use uo2cb_node::device::exclusive::ExclusiveDevice;
use uo2cb_node::device::format;
use uo2cb_sys::error::CommandError;

use crate::config::{LabConfig, region_name};
use crate::state_dir::LabDir;
use crate::user_disk::UserDisk;

impl LabConfig {
    pub(crate) fn reserve_disks(&self) -> Result<ReservedDisks, CommandError> {
        let first = self.user_disks.first().map(|disk| UserDisk::reserve(disk)).transpose()?;
        let others = self.user_disks.iter().skip(1).map(|disk| ExclusiveDevice::acquire(disk));
        Ok(ReservedDisks { first, others: others.collect::<Result<_, _>>()? })
    }

    /// Returns the name of a region and the path of its disk. Only the disk heartbeat has such a path.
    /// Creates the disk unless the user supplied one.
    pub(crate) fn prepare_region(
        &self,
        lab_dir: &LabDir,
        number: u8,
        user_disk: Option<&UserDisk>,
    ) -> Result<(String, Option<PathBuf>), CommandError> {
        let name = region_name(number);
        if self.heartbeat_mode != "disk" {
            return Ok((name, None));
        }

        if let Some(user_disk) = user_disk {
            // If the nodes are VMs, fail now if the disk has no heartbeat slots. Nodes that are processes
            // report this error themselves at startup.
            if self.is_vm() {
                if let Some(why) = &user_disk.slots_error {
                    return Err(CommandError::at(&user_disk.disk.path, why));
                }
            }
            return Ok((name, Some(user_disk.disk.path.clone())));
        }

        let disk = lab_dir.disk(&name);
        let slot_bytes = format::create(&disk, 255, None)?;
        mark_slots_used(&disk, self.nodes, slot_bytes).map_err(|error| CommandError::at(&disk, error))?;
        Ok((name, Some(disk)))
    }
}

/// Initializes the slots of a new disk as if every node had left cleanly. This speeds up startup, because a
/// node becomes steady 2 s sooner if its slot has been used before.
fn mark_slots_used(disk: &Path, nodes: u8, slot_bytes: u32) -> io::Result<()> {
    let file = File::options().write(true).open(disk)?;
    for node in 1..=nodes {
        let mut slot = vec![0; slot_bytes as usize];
        Block { seq: 1, node, generation: 0, dead_ms: 0 }.encode(&mut slot);
        // The slots start at block 1.
        file.write_all_at(&slot, u64::from(slot_bytes) * (1 + u64::from(node)))?;
    }
    Ok(())
}

pub(crate) struct ReservedDisks {
    pub(crate) first: Option<UserDisk>,
    pub(crate) others: Vec<ExclusiveDevice>,
}
