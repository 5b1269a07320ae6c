//! A stalled file system stops only the heartbeats of its own disks.

use crate::common::{TestEnv, ok};

#[test]
#[ignore = "host tier: needs root, loop devices and e2fsprogs"]
fn a_stalled_journal_stops_only_its_own_disk() {
    run(include_str!("stalled_journal.sh"));
}

#[test]
#[ignore = "host tier: needs root, loop devices and e2fsprogs"]
fn a_stalled_overlay_stops_only_its_own_disks() {
    run(include_str!("stalled_overlay.sh"));
}

fn run(script: &str) {
    super::require_loop_devices();
    let env = TestEnv::new();

    let mut shell = env.external("unshare");
    shell.args(["--mount", "--propagation", "slave", "bash", "-exc", script, "bash"]);
    shell.arg(env.program()).arg(uo2cb_test_support::port::reserve().to_string());

    ok(&mut shell);
}
