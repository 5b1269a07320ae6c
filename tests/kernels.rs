//! Tests that compare uo2cb with real kernels, which run in QEMU.

mod conformance;
mod fencing;
mod kernel_interop;
mod kernel_mirror;
mod o2net_interop;
mod partition;
mod vm_failover;

/// `tests/run` runs this test first, because the VM tests of the `uo2cb` command do not download the kernels
/// themselves.
#[test]
#[ignore = "setup: tests/run runs it before the vm tier"]
fn fetch_kernels() {
    use uo2cb_tests::guest::{DEFAULT_SERIES, NEWEST, release};
    std::thread::scope(|scope| {
        for series in [DEFAULT_SERIES, NEWEST] {
            scope.spawn(move || println!("{series}: Linux {}", release(series).unwrap()));
        }
    });
}
