//! Runs a real cluster stack on real volumes. The script's other modes and phases are too slow for a tier.

use crate::common::{TestEnv, kernel, ok, require_file};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/scripts/whole-chain/run");

#[test]
#[ignore = "vm tier: needs QEMU and Corosync"]
fn the_bridge_keeps_two_volumes_running_after_a_signal_and_a_crash() {
    let kernel = kernel();
    require_file("/usr/sbin/corosync");
    let env = TestEnv::new();

    let mut script = env.external(SCRIPT);
    script
        .args(["bridge", "stop-bridge", "crash"])
        .env("PATH", env.search_path())
        .env("UO2CB_KERNEL_IMAGE", kernel);

    print!("{}", ok(&mut script));
}
