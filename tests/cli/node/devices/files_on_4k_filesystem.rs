//! Tests heartbeat files on a file system whose direct I/O requires 4096-byte units.

use crate::common::{TestEnv, ok};
use crate::node::devices::loop_device::Device;

/// Runs in its own mount namespace, so that it leaves no mounts behind.
const SCRIPT: &str = include_str!("files_on_4k_filesystem.sh");

#[test]
#[ignore = "host tier: needs root, loop devices and e2fsprogs"]
fn heartbeat_files_work_with_4096_byte_sectors() {
    super::require_loop_devices();
    let device = Device::new(64 << 20, 4096);
    let env = TestEnv::new();

    let mut shell = env.external("unshare");
    shell.args(["--mount", "--propagation", "slave", "sh", "-exc", SCRIPT, "sh"]);
    shell.arg(device.path()).arg(env.dir.path()).arg(env.program());
    shell.arg(uo2cb_test_support::port::reserve().to_string());
    let stdout = ok(&mut shell);

    for part in [
        "block_bytes 4096\nstart_block 1\nblocks 255\n",
        "small: this file system requires writes of at least 4096 bytes; use --block-bytes 4096\n",
        "region S is steady",
        "alive",
        "SEC=\"4096\"",
        "2 nodes are up",
    ] {
        assert!(stdout.contains(part), "{part}: {stdout}");
    }
    assert_eq!(stdout.matches("\"phase\":\"steady\"").count(), 2, "{stdout}");
}
