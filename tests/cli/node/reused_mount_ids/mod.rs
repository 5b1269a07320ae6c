//! A node whose tree has been unmounted must leave later mounts alone. Before Linux 6.8, these can have the same
//! mount ID, so the tests also run in a guest; see `old_kernel`.

use crate::common::labs::require_namespaces;
use crate::common::{TestEnv, User, ok};

/// Set where no other process mounts anything, so that a test can insist on getting the freed ID.
pub(super) const IDLE_HOST_VAR: &str = "UO2CB_TEST_IDLE_HOST";
const STOP: &str = "TERM";
const SELF_FENCE: &str = "ABRT";

#[derive(PartialEq)]
enum Connection {
    KeptOpen,
    Closed,
}

#[track_caller]
fn assert_survives(replacement: &str, signal: &str, connection: Connection) {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);
    let keep_copy = (connection == Connection::KeptOpen).to_string();

    let mut script = env.external("unshare");
    script.args(["--user", "--map-root-user", "--mount", "sh", "-c", include_str!("replace_mount.sh"), "sh"]);
    let mounted = ok(script.arg(env.program_for_user_namespace()).args([&keep_copy, replacement, signal]));

    assert_eq!(mounted.trim(), replacement, "what remains mounted");
    assert!(!env.read("log").contains("cannot unmount"), "{}", env.read("log"));
    if std::env::var_os(IDLE_HOST_VAR).is_some() {
        assert!(env.path("reused").exists(), "the replacement did not get the freed mount ID");
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn stop_leaves_a_tmpfs_while_a_copy_of_the_tree_exists() {
    assert_survives("tmpfs", STOP, Connection::KeptOpen);
}

#[needs(Fuse, Namespaces)]
#[test]
fn stop_leaves_a_tmpfs() {
    assert_survives("tmpfs", STOP, Connection::Closed);
}

#[needs(Fuse, Namespaces)]
#[test]
fn stop_leaves_another_node() {
    assert_survives("node", STOP, Connection::Closed);
}

#[needs(Fuse, Namespaces)]
#[test]
fn self_fence_leaves_another_node() {
    assert_survives("node", SELF_FENCE, Connection::Closed);
}
