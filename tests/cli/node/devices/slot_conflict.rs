//! Tests a second writer in a node's own slot.

use std::time::{Duration, Instant};

use uo2cb_test_support::poll::until;
use uo2cb_test_support::starvation_monitor::{Monitor, repeat_if_starved};

use crate::node::devices::device_node::DeviceNode;
use crate::node::devices::loop_device::{Device, Layout};

const LAYOUT: Layout = Layout { start_block: 2, block_bytes: 512, blocks: 8 };

const HALF_PERIOD: Duration = Duration::from_secs(1);

/// Two daemons use the same node number. The first loses the slot and self-fences, and the second keeps the
/// slot.
///
/// A fake peer heartbeats in another slot. Without that peer, the first daemon would be the only live node
/// and would keep extending its own write timeout, as kernels do.
#[test]
#[ignore = "host tier: needs root and loop devices"]
fn duplicate_node_number() {
    super::require_loop_devices();
    let device = Device::new(1 << 16, 512);
    let mut first = DeviceNode::new(1, 5);
    let mut second = DeviceNode::new(1, 5);
    let _peer = device.fake_peer(LAYOUT, 0, 5);
    assert_eq!(first.start(LAYOUT, &device.open()), Ok(()));

    // Start the second daemon half a heartbeat period after the first daemon has written its slot. If both
    // daemons wrote at nearly the same instant, the later writer would always read back its own block and
    // never notice the conflict.
    let mut before = device.slot(LAYOUT, 1);
    let mut beat = Instant::now();
    until("a heartbeat of the first node is observed without delay", || {
        let found = device.slot(LAYOUT, 1);
        let last = beat;
        beat = Instant::now();
        let has_changed = found != before;
        before = found;
        has_changed && beat - last < Duration::from_millis(200)
    });
    until("half an interval after it", || beat.elapsed() > HALF_PERIOD);

    // The second daemon starts only if the first one self-fences within a few heartbeats. CPU starvation can
    // make the first daemon too slow, so retry in that case.
    let start = |monitor: &Monitor| {
        monitor.watch(first.pid());
        monitor.watch(second.pid());
        Ok(second.start(LAYOUT, &device.open()))
    };
    let problems =
        |started: &Result<(), i32>| started.err().iter().map(|errno| format!("errno {errno}")).collect();
    assert_eq!(repeat_if_starved("the second start", start, problems).unwrap(), Ok(()), "{}", second.log());

    assert_eq!(first.exit_status(), Some(uo2cb::SELF_FENCE_STATUS));
    assert!(first.lines("Heartbeat generation mismatch on device") > 0, "{}", first.log());
    assert!(second.lines("Heartbeat generation mismatch on device") > 0, "{}", second.log());
    assert!(second.is_running());
    assert_eq!(second.up(), [0, 1]);
}
