//! Tests that a node detects overlapping regions even if it reaches the same disk through different devices.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::process::Command;

use uo2cb_test_support::loop_device::LoopDevice;

use crate::common::ok;
use crate::node::devices::device_node::DeviceNode;
use crate::node::devices::loop_device::{Device, Layout};

const LAYOUT: Layout = Layout { start_block: 64, block_bytes: 512, blocks: 8 };

/// Tries to start a second region on `device`, and then removes that region. Returns the errno if the start
/// fails.
fn try_second_region(daemon: &DeviceNode, start_block: u64, device: &File) -> Result<(), i32> {
    let dir = daemon.at("cluster/c/heartbeat/S");
    fs::create_dir(&dir).unwrap();
    for (file, value) in [("block_bytes", 512), ("start_block", start_block), ("blocks", 8)] {
        fs::write(dir.join(file), value.to_string()).unwrap();
    }
    let result = fs::write(dir.join("dev"), device.as_raw_fd().to_string());
    fs::remove_dir(&dir).unwrap();
    result.map_err(|error| error.raw_os_error().unwrap())
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn overlap_is_detected_through_other_devices() {
    super::require_loop_devices();
    let device = Device::new(1 << 20, 512);
    let daemon = DeviceNode::new(1, 31);
    assert_eq!(daemon.start(LAYOUT, &device.open()), Ok(()));

    let other = LoopDevice::new(device.file.path(), 512, &[]).unwrap();
    // This device starts at block 32 of the file.
    let moved = LoopDevice::new(device.file.path(), 512, &["--offset", "16384"]).unwrap();
    let whole = LoopDevice::new(device.file.path(), 512, &["--partscan"]).unwrap();
    ok(Command::new("addpart").arg(whole.path()).args(["1", "48", "1000"]));

    // A container has no udev to create the partition's device node.
    let name = whole.path().file_name().unwrap().to_string_lossy().into_owned();
    let number = fs::read_to_string(format!("/sys/class/block/{name}p1/dev")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let partition = dir.path().join("partition");
    ok(Command::new("mknod").arg(&partition).arg("b").args(number.trim().split(':')));

    for (description, device, begin) in [
        ("the device itself", device.path(), 64),
        ("another loop device", other.path(), 64),
        ("one that begins elsewhere", moved.path(), 32),
        ("a partition", &partition, 16),
    ] {
        let device = File::open(device).unwrap();
        for (start_block, taken) in [(begin - 8, false), (begin - 7, true), (begin, true), (begin + 7, true)]
        {
            let expected = if taken { Err(libc::EBUSY) } else { Ok(()) };
            let result = try_second_region(&daemon, start_block, &device);
            assert_eq!(result, expected, "{description}, from block {start_block}");
        }
    }

    ok(Command::new("delpart").arg(whole.path()).arg("1"));
    daemon.until_line("the slots overlap another region on this node: R on ");
    assert_eq!(daemon.up(), [1]);
}
