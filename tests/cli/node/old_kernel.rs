//! Repeats the tests of mounting and stopping on Linux 6.1, which has no unique mount IDs.

use super::reused_mount_ids::IDLE_HOST_VAR;
use crate::common::{TestEnv, kernel, ok, program};

const FILTERS: [&str; 5] = [
    "node::reused_mount_ids::",
    "node::mount_points::node_left_in_another_namespace",
    "node::mount_points::stopping_node_",
    "node::mount_points::second_signal_",
    "node::self_fencing::a_fence_unmounts_a_mount_that_has_moved",
];

#[test]
#[ignore = "vm tier: needs QEMU and binutils"]
fn mounting_and_stopping_work_on_linux_6_1() {
    let kernel = kernel();
    let env = TestEnv::owned_by_nobody();
    // The guest has too little memory for copies with debug information.
    for (name, path) in [("uo2cb", program()), ("tests", std::env::current_exe().unwrap())] {
        ok(env.external("install").arg("--strip").arg(path).arg(name));
    }

    // The shared directory is slow, and cannot hold sockets.
    let script = r#"
        /sbin/modprobe fuse; mount -t fusectl none /sys/fs/fuse/connections
        mkdir /uo2cb-test; mount -t tmpfs none /uo2cb-test; cp uo2cb /uo2cb-test
        TMPDIR=/uo2cb-test UO2CB=/uo2cb-test/uo2cb ./tests --include-ignored --test-threads 1 "$@""#;
    let mut guest = env.command("run --vm --kernel-image");
    guest.arg(kernel).args(["--", "sh", "-ec", script, "sh"]).args(FILTERS);
    guest.env("PATH", "/usr/bin:/bin").env(IDLE_HOST_VAR, "1");
    let output = ok(guest.env_remove("RUST_BACKTRACE"));

    for filter in FILTERS {
        assert!(output.contains(&format!("test {filter}")), "{filter} selects no test: {output}");
    }
}
