//! The fuzz targets. `tests/simulator/fuzzer` runs them under libFuzzer, and `tests/system/fuzz.rs` replays their
//! corpus.

mod disk_heartbeat;
mod fixture;
mod input_decoding;
mod o2net_connections;
mod o2net_decoder;
mod slots;

/// Runs one input, and panics if an invariant is violated.
pub type Check = fn(&[u8]);

pub const CHECKS: [(&str, Check); 4] = [
    ("slots", slots::fuzz_slots),
    ("beats", disk_heartbeat::fuzz_heartbeat),
    ("messages", o2net_decoder::fuzz_messages),
    ("peers", o2net_connections::fuzz_peers),
];

pub use o2net_connections::fuzz_event_order;
