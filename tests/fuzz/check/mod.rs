//! The fuzz targets. This module is compiled twice: into the fuzzer (`target.rs`), and into a test that
//! replays the inputs in `corpus/` (`replay.rs`).

mod disk_heartbeat;
mod fixture;
mod input_decoding;
mod o2net_connections;
mod o2net_decoder;
mod slots;

// These modules are shared with the simulator. They are included by path because the fuzzer is built without
// the test crate.
#[allow(dead_code)]
#[path = "../../simulator/src/slot_model.rs"]
mod slot_model;
#[allow(dead_code)]
#[path = "../../simulator/src/tree_setup.rs"]
mod tree_setup;

/// Runs one input, and panics if an invariant is violated.
pub type Check = fn(&[u8]);

pub const CHECKS: [(&str, Check); 4] = [
    ("slots", slots::fuzz_slots),
    ("beats", disk_heartbeat::fuzz_heartbeat),
    ("messages", o2net_decoder::fuzz_messages),
    ("peers", o2net_connections::fuzz_peers),
];

pub use o2net_connections::fuzz_event_order;
