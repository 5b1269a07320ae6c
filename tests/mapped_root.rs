//! Runs a test as mapped root in new user and mount namespaces, which an ordinary user can create.

use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use rustix::process::geteuid;
use uo2cb_tests::{host_programs, skip};

/// Set in the process that runs inside the namespaces.
const INSIDE: &str = "UO2CB_TEST_IN_NAMESPACES";

/// Runs `body` as root in new namespaces. `test` must be the full name of the calling test.
///
/// A multithreaded process cannot enter a user namespace. This function therefore starts the test executable
/// again inside the namespaces, to run only that test.
pub(crate) fn run_as_mapped_root(test: &str, body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return match uo2cb::mountpoint::may_mount(false) {
            Ok(()) => body(),
            Err(why) => skip(&format!("FUSE in a user namespace: {why}")),
        };
    }
    if let Err(why) = host_programs::output(unshare().arg("true")) {
        return skip(&format!("user namespaces: {why}"));
    }
    let mut command = unshare();
    command.arg(std::env::current_exe().unwrap()).args(["--exact", test, "--nocapture"]);
    let output = command.env(INSIDE, "1").env("UO2CB", host_programs::uo2cb().unwrap()).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    print!("{stdout}{stderr}");
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{test} failed in its namespaces");
    // The test harness captures the output printed above, so report the child's skipped tests again.
    stderr.lines().filter_map(|line| line.strip_prefix("SKIPPED ")).for_each(skip);
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.arg("--mount");
    // Do not create a user namespace if root runs the tests in another user's checkout (`sudo cargo test`).
    // Inside the namespace, root could not access that checkout.
    let owner = std::fs::metadata(env!("CARGO_MANIFEST_DIR")).unwrap().uid();
    if !geteuid().is_root() || owner == 0 {
        command.args(["--user", "--map-root-user"]);
    }
    command
}
