//! Tests the disk heartbeat on loop devices. Needs root.

mod device_failure;
mod device_node;
mod files_on_4k_filesystem;
mod loop_device;
mod ocfs2_dump;
mod region_overlap;
mod sector_sizes;
mod slot_conflict;
mod stalled_journal;

use std::process::Command;

use crate::common::{can_mount, has_file, is_root, skip};

fn has_loop_devices() -> bool {
    is_root("block devices") && can_mount() && has_file("/dev/loop-control", "block devices")
}

fn has_ocfs2_tools() -> bool {
    for tool in ["mkfs.ocfs2", "debugfs.ocfs2"] {
        if let Err(error) = Command::new(tool).arg("-V").output() {
            skip(&format!("OCFS2 volumes: no {tool} (package ocfs2-tools): {error}"));
            return false;
        }
    }
    true
}
