//! Tests region slots on devices with 512-byte and 4096-byte sectors.

use std::fs;

use crate::node::devices::device_node::DeviceNode;
use crate::node::devices::loop_device::{Device, Layout};

fn check_slots(sector: u32, own: u8) {
    let device = Device::new(1 << 20, sector);
    let daemon = DeviceNode::new(own, 3);
    let layout = Layout { start_block: 7, block_bytes: sector, blocks: 9 };

    assert_eq!(daemon.start(layout, &device.open()), Ok(()));
    assert_eq!(fs::read_to_string(daemon.file("dev")).unwrap(), format!("{}\n", device.name()));
    daemon.until_up(&[own]);
    let found = device.decode_slot(layout, own.into());
    assert!(found.good, "{found:?}");
    assert_eq!(found.block.node, own, "{found:?}");
    assert_ne!(found.block.generation, 0, "{found:?}");

    fs::remove_dir(daemon.file("")).unwrap();
    // Nothing else was written, neither in the other slots nor around the region.
    let all = fs::read(device.file.path()).unwrap();
    let blocks = all.chunks(sector as usize).enumerate();
    let written = blocks.filter(|(_, block)| block.iter().any(|byte| *byte != 0)).map(|(number, _)| number);
    assert_eq!(written.collect::<Vec<_>>(), [7 + usize::from(own)]);
    let last = device.decode_slot(layout, own.into());
    assert!(last.good, "{last:?}");
    assert_eq!(last.block.generation, 0, "{last:?}");
    assert_eq!(last.block.dead_ms, 6000, "{last:?}");
    assert!(device.slot(layout, own.into())[28..].iter().all(|byte| *byte == 0));
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn only_the_own_slot_is_written_with_512_byte_sectors() {
    super::require_loop_devices();
    check_slots(512, 3);
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn only_the_own_slot_is_written_with_4096_byte_sectors() {
    super::require_loop_devices();
    check_slots(4096, 2);
}
