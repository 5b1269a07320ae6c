//! Tests the disk heartbeat on loop devices. Needs root.
//!
//! The cases are slow, because a region needs four heartbeats at two-second intervals to become steady. They
//! therefore run in parallel, each with its own daemons and device.

mod device_failure;
mod files_on_4k_filesystem;
mod loop_device;
mod ocfs2_dump;
mod region_overlap;
mod sector_sizes;
mod slot_conflict;
mod test_daemon;

use uo2cb_tests::{ocfs2_volume, parallel, skip};

fn can_run() -> bool {
    let why = if !rustix::process::geteuid().is_root() {
        "loop devices need root".to_owned()
    } else if let Err(why) = uo2cb::mountpoint::may_mount(false) {
        why.to_string()
    } else if !std::path::Path::new("/dev/loop-control").exists() {
        "there is no /dev/loop-control".to_owned()
    } else {
        return true;
    };
    skip(&format!("block devices: {why}"));
    false
}

#[test]
#[ignore = "host tier: needs root, loop devices, e2fsprogs and ocfs2-tools"]
fn block_devices() {
    if !can_run() {
        return;
    }
    let mut cases: Vec<(&str, fn())> = vec![
        ("sectors of 512 bytes", sector_sizes::small),
        ("sectors of 4096 bytes", sector_sizes::large),
        ("a device that shrinks", device_failure::shrunk),
        ("a device that becomes read-only", device_failure::read_only),
        ("a second daemon with the same number", slot_conflict::duplicate_node_number),
        ("several ways to a disk", region_overlap::all),
        ("a file system with sectors of 4096 bytes", files_on_4k_filesystem::large_sectors),
    ];
    if let Err(why) = ocfs2_volume::find_tools(&["mkfs.ocfs2", "debugfs.ocfs2"]) {
        skip(&format!("OCFS2 volumes: {why}"));
    } else {
        cases.push(("a volume of ocfs2", ocfs2_dump::two_nodes));
        cases.push(("volumes of all kinds", ocfs2_dump::all_kinds));
    }
    let cases = cases.into_iter().map(|(name, case)| {
        let run = move || {
            case();
            Ok(())
        };
        (name, run)
    });
    assert!(parallel::run_scenarios("devices", &[], cases));
}
