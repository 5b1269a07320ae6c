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

use crate::common::{require_file, require_fuse, require_root};

fn require_loop_devices() {
    require_root();
    require_fuse();
    require_file("/dev/loop-control");
}

fn require_ocfs2_tools() {
    require_file("/sbin/mkfs.ocfs2");
    require_file("/sbin/debugfs.ocfs2");
}
