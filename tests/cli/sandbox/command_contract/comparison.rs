//! Each test runs all [`cases`] through one [`Launcher`], and compares each result with a direct run.

use std::collections::BTreeSet;

use uo2cb_test_support::restriction::Restriction;

use super::fixture::lab;
use super::launcher::Launcher;
use super::{cases, differences};
use crate::common::labs::{Labs, require_namespaces};
use crate::common::{TestEnv, User, kernel, ok, require_file, require_fuse_for_nobody};

/// Fails unless exactly the cases differ that `differences.txt` lists for these kinds of launcher.
fn compare(launcher: &Launcher<'_>, kinds: &[&str]) {
    require_file(cases::PERL);
    let env = TestEnv::new();
    let direct = Launcher::direct(&env);

    let mut differing = BTreeSet::new();
    for (name, case) in cases::ALL {
        let expected = case(&direct);
        let found = case(launcher);
        if expected == found {
            println!("same     {name}: {expected:?}");
        } else {
            println!("DIFFERS  {name}: directly {expected:?}, but on a node {found:?}");
            differing.insert(name);
        }
    }
    assert_eq!(differing, differences::cases(kinds));
}

const RELAY: &[&str] = &["relay"];
const SEVERAL_NODES: &[&str] = &["relay", "several-nodes"];

fn compare_lab_run(arguments: &str, kinds: &[&str]) {
    let labs = lab();
    compare(&Launcher::new(&labs, &format!("lab run {arguments}")), kinds);
}

#[needs(Fuse, Namespaces, "/usr/bin/perl")]
#[test]
fn run() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    compare(&Launcher::new(&env, "run"), RELAY);
}

#[needs(Fuse, Namespaces, "/usr/bin/perl")]
#[test]
fn lab_run() {
    compare_lab_run("1", RELAY);
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn lab_run_with_log() {
    compare_lab_run("1 --log", RELAY);
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn lab_run_with_shared_namespaces() {
    compare_lab_run("1 --shared-namespaces", RELAY);
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn lab_run_without_sandbox() {
    compare_lab_run("1 --no-sandbox", &[]);
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn lab_run_on_several_nodes() {
    compare_lab_run("all", SEVERAL_NODES);
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn rust_lab() {
    let env = Labs::with_namespaces(User::Current);
    let builder = uo2cb::lab::Lab::builder().program(env.program()).dir(env.path("lab"));
    let lab = builder.up("--mode user --nodes 1").unwrap();

    let command = lab.command(1, "env");
    compare(&Launcher::like(&env, &command), RELAY);
}

#[needs("/usr/bin/perl")]
#[test]
fn run_in_the_shadow_fallback() {
    compare(&Launcher::new(&TestEnv::new(), "run").with_variable("UO2CB_FALLBACK", "force"), RELAY);
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn lab_run_in_the_shadow_fallback() {
    let labs = Labs { env: TestEnv::new() };
    let mut up = labs.command("lab up --mode user --nodes 2");
    ok(up.env("UO2CB_FALLBACK", "force"));

    compare(&Launcher::new(&labs, "lab run 1 --shared-namespaces"), RELAY);
    compare(&Launcher::new(&labs, "lab run all"), SEVERAL_NODES);
}

#[test]
#[ignore = "host tier: needs root, to imitate a host without user namespaces"]
fn run_in_the_mounted_fallback() {
    require_fuse_for_nobody();

    let env = TestEnv::owned_by_nobody();
    compare(&Launcher::restricted(&env, "run", Restriction::NoUserNamespaces), RELAY);
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn lab_run_in_a_guest() {
    let kernel = kernel();
    let labs = Labs { env: TestEnv::new() };
    ok(labs.command("lab up --vm --mode user --nodes 2 --kernel-image").arg(kernel));

    compare(&Launcher::new(&labs, "lab run 1"), &["relay", "guest"]);
    compare(&Launcher::new(&labs, "lab run all"), &["relay", "guest", "several-nodes"]);
}
