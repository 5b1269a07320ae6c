//! Runs a test as mapped root in new user and mount namespaces, which an ordinary user can create.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use rustix::process::geteuid;

use crate::Need;

/// Set in the process that runs inside the namespaces.
const INSIDE: &str = "UO2CB_TEST_IN_NAMESPACES";

/// Runs `body` as root in new namespaces. `test` must be the full name of the calling test.
///
/// A multithreaded process cannot enter a user namespace. This function therefore starts the test executable
/// again inside the namespaces, to run only that test. There, the variable `UO2CB` is set to `uo2cb`.
pub fn run(test: &str, uo2cb: &Path, body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    Need::Namespaces.require();

    let mut command = unshare();
    command.arg(std::env::current_exe().expect("the test executable exists")).args([
        "--exact",
        test,
        "--nocapture",
    ]);
    let output = command.env(INSIDE, "1").env("UO2CB", uo2cb).output().expect("unshare can be started");

    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    print!("{stdout}{stderr}");
    assert!(output.status.success(), "{test} failed in its namespaces: {}", output.status);
    assert!(stdout.contains(" 1 passed"), "{test} did not run in its namespaces");
}

fn unshare() -> Command {
    let mut command = Command::new("unshare");
    command.arg("--mount");
    // Do not create a user namespace if root runs the tests in another user's checkout (`sudo cargo test`).
    // Inside the namespace, root could not access that checkout.
    let owner = std::fs::metadata(env!("CARGO_MANIFEST_DIR")).expect("the sources exist").uid();
    if !geteuid().is_root() || owner == 0 {
        command.args(["--user", "--map-root-user"]);
    }
    command
}
