//! The libFuzzer entry point. `UO2CB_FUZZ` selects the fuzz target.
#![no_main]

use std::sync::LazyLock;

use uo2cb_sim::fuzz;

static CHECK: LazyLock<fuzz::Check> = LazyLock::new(|| {
    let name = std::env::var("UO2CB_FUZZ").expect("a name");
    fuzz::CHECKS.iter().find(|(other, _)| *other == name).expect("a check").1
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| CHECK(input));
