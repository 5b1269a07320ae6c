//! Compares uo2cb mounts with the recordings of real kernels in `tests/data/conformance/recorded` and
//! `tests/data/conformance/suse`.
//!
//! `UO2CB_SCENARIOS` selects the operation lists to run: `o2cb`, `nvmet`, `sysfs`, `regions` or
//! `regions/NAME`.

use uo2cb_tests::conformance::{self, Recording, Session};
use uo2cb_tests::guest::{DEFAULT_SERIES, Error, NEWEST};
use uo2cb_tests::heartbeat_disks::LoopDevices;
use uo2cb_tests::parallel;

use crate::mapped_root::run_as_mapped_root;

#[needs(Fuse, Namespaces)]
#[test]
fn rootless_lists_match_kernel_6_1() {
    run_as_mapped_root("conformance::rootless_lists_match_kernel_6_1", || {
        compare(DEFAULT_SERIES, conformance::rootless_sessions(), false);
    });
}

#[needs(Fuse, Namespaces)]
#[test]
fn rootless_lists_match_the_newest_kernel() {
    run_as_mapped_root("conformance::rootless_lists_match_the_newest_kernel", || {
        compare(NEWEST, conformance::rootless_sessions(), false);
    });
}

/// This test also reports unused entries in the table of known differences. No other test can tell that an
/// entry is unused, because only this one runs every operation list.
#[test]
#[ignore = "host tier: needs root, other users and loop devices"]
fn full_lists_match_kernel_6_1() {
    compare_as_root(DEFAULT_SERIES, parallel::selectors().is_empty());
}

#[test]
#[ignore = "host tier: needs root, other users and loop devices"]
fn full_lists_match_the_newest_kernel() {
    compare_as_root(NEWEST, false);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_user_heartbeat_matches_suse() {
    run_as_mapped_root("conformance::the_user_heartbeat_matches_suse", || {
        let matches = conformance::compare_with_suse().unwrap_or_else(|error| panic!("{error}"));
        assert!(matches, "see the lines above that begin with `failed: `");
    });
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_fallback_matches_fuse() {
    run_as_mapped_root("conformance::the_fallback_matches_fuse", || compare_fallback(false));
}

#[test]
#[ignore = "manual: needs root and loop devices, and some results depend on timing"]
fn the_fallback_matches_fuse_on_disks() {
    compare_fallback(true);
}

fn compare_fallback(with_disks: bool) {
    let mut sessions = conformance::select(conformance::full_sessions(DEFAULT_SERIES).unwrap()).unwrap();
    sessions.retain(|session| session.needs_disks() == with_disks);
    assert!(
        conformance::compare_fallback(&sessions).unwrap(),
        "see the lines above that begin with `failed: `"
    );
}

fn compare_as_root(series: &str, is_complete: bool) {
    uo2cb_node::mountpoint::may_mount().expect("this test needs root and FUSE");
    LoopDevices::new(1).expect("this test needs loop devices");
    compare(series, conformance::full_sessions(series), is_complete);
}

fn compare(series: &str, sessions: Result<Vec<Session>, Error>, is_complete: bool) {
    let run = || {
        conformance::compare_mounts(&conformance::select(sessions?)?, &Recording::load(series)?, is_complete)
    };
    let matches = run().unwrap_or_else(|error| panic!("{error}"));
    assert!(matches, "see the lines above that begin with `failed: `");
}
