//! Tests devices that fail while a node heartbeats on them. The node must self-fence before its peers declare
//! it dead.

use std::process::Command;
use std::time::Instant;

use uo2cb_test_support::poll::until;

use crate::common::ok;
use crate::node::devices::device_node::DeviceNode;
use crate::node::devices::loop_device::{Device, Layout};

const LAYOUT: Layout = Layout { start_block: 64, block_bytes: 512, blocks: 8 };
const DEAD_THRESHOLD: u32 = 4;

/// Timing tolerance for a busy host. With this much tolerance, the test cannot show that a node self-fences
/// before its peers declare it dead. `core/src/heartbeat/disk/tests/timeout.rs` checks that order in virtual
/// time.
const TOLERANCE_MS: u32 = 4000;
/// How long the process may take to exit after deciding to self-fence.
const EXIT_GRACE_MS: u32 = 6000;

/// Waits for the next heartbeat of node 1. Returns the time of the last poll that found its slot unchanged.
fn wait_for_heartbeat(device: &Device) -> Instant {
    let before = device.slot(LAYOUT, 1);
    let mut last_good = Instant::now();
    until("a beat", || {
        let polled_at = Instant::now();
        let seen = device.slot(LAYOUT, 1) != before;
        if !seen {
            last_good = polled_at;
        }
        seen
    });
    last_good
}

/// The time after which the log reports the write timeout.
fn logged_timeout_ms(log: &str) -> Option<u32> {
    let (_, rest) = log.split_once("Heartbeat write timeout to device ")?;
    let (_, rest) = rest.split_once(" after ")?;
    let (number, _) = rest.split_once(" milliseconds")?;
    number.parse().ok()
}

/// Breaks the device right after a heartbeat, and checks how long the node takes to self-fence.
fn check_self_fence(what: &str, break_device: fn(&Device)) {
    let device = Device::new(1 << 20, 512);
    let mut daemon = DeviceNode::new(1, DEAD_THRESHOLD);
    assert_eq!(daemon.start(LAYOUT, &device.open()), Ok(()));

    let last_good = wait_for_heartbeat(&device);
    break_device(&device);
    let status = daemon.exit_status();
    let took = last_good.elapsed();

    assert_eq!(status, Some(uo2cb::SELF_FENCE_STATUS), "{}", daemon.log());
    let formula = (DEAD_THRESHOLD - 1) * 2000;
    println!("{what}: {:.2} s", took.as_secs_f64());
    // Allow a tolerance in both directions. The test can be late in noticing the last good write, and also in
    // noticing the exit.
    let allowed = (formula - TOLERANCE_MS).into()..=(formula + TOLERANCE_MS + EXIT_GRACE_MS).into();
    assert!(allowed.contains(&took.as_millis()), "{what}: {took:?}");

    let decided = logged_timeout_ms(&daemon.log());
    let allowed = formula..=formula + TOLERANCE_MS;
    assert!(decided.is_some_and(|after| allowed.contains(&after)), "{}", daemon.log());
    for line in
        ["failed: ", "Heartbeat write timeout to device", "fenced: heartbeat write timeout on region R"]
    {
        daemon.until_line(line);
    }
    assert!(!uo2cb_node::mountpoint::ours(&daemon.at("")));
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn a_device_that_shrinks_fences_the_node() {
    super::require_loop_devices();
    check_self_fence("a device that shrinks", |device| {
        device.file.as_file().set_len(4096).unwrap();
        ok(Command::new("losetup").arg("--set-capacity").arg(device.path()));
    });
}

#[test]
#[ignore = "host tier: needs root and loop devices"]
fn a_device_that_becomes_read_only_fences_the_node() {
    super::require_loop_devices();
    check_self_fence("a device that becomes read-only", |device| {
        ok(Command::new("blockdev").arg("--setro").arg(device.path()));
    });
}
