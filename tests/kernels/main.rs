//! Tests that compare uo2cb with real kernels, which run in QEMU.
//!
//! | Module | Subject | Example of `UO2CB_SCENARIOS` |
//! |---|---|---|
//! | `conformance` | The recorded results of operations on the tree | `o2cb` |
//! | `o2net_interop` | Responses to a scripted o2net peer | |
//! | `kernel_interop` | Clusters of kernel and uo2cb nodes | |
//! | `partition` | Partitions and hung disks | `3a kkkk ooko` |
//! | `partition::on_the_fast_clock` | The same on the fast clock | `3a lines`: also print the log |
//! | `fencing` | Fence actions that reboot | |
//! | `kernel_mirror` | `uo2cb mount --kernel` | |
//! | `kernel_mirror::repeated_leaves` | Clean leaves and rejoins (in no tier) | `leaves=20` |
//! | `kernel_mirror::random_steps` | Two volumes under random crashes and joins | `seed=2 steps=8 guests=3` |
//! | `vm_failover` | Node failures under load (in no tier) | `rounds=20 cut=60` |
//!
//! The scenarios are in `tests/kernels/harness/partition/scenarios` and in `*.scenario` files.
//! `tests/kernels/harness/scenario/mod.rs` defines those files' syntax.

mod conformance;
mod fencing;
mod harness;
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
