//! One node: its mount, tree, heartbeat, control socket, log and library interface.

mod blocked_log;
mod call_faults;
mod callers;
mod cluster_setup;
mod consumers;
mod custom_logger;
mod custom_method;
mod devices;
mod disk;
mod dump;
mod fence_reports;
mod lease_example;
mod library_page;
mod log_limits;
mod memory_limits;
pub(crate) mod mount_points;
mod node_api;
mod node_states;
mod old_kernel;
mod read_calls;
mod region_start;
mod rejected_calls;
mod reset;
mod reused_mount_ids;
pub(crate) mod self_fencing;
mod settings;
mod signals;
mod slot_layouts;
mod top;
mod unresponsive;
mod wait;
mod wrong_guesses;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns an address for one node of a table. All share a port, because each reserved port keeps a file descriptor
/// open, and the tests of this process may have only 1,024.
fn unused_address() -> SocketAddrV4 {
    static PORT: LazyLock<u16> = LazyLock::new(uo2cb_test_support::port::reserve);
    static NEXT: AtomicU32 = AtomicU32::new(Ipv4Addr::new(127, 91, 0, 1).to_bits());

    SocketAddrV4::new(NEXT.fetch_add(1, Ordering::Relaxed).into(), *PORT)
}
