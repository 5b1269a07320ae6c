//! Compares the locks in a lab's /dlm with the kernel's.
//!
//! Each scenario holds the kernel's answers, and the vm tier checks that they are still current. `run_scenario.py`
//! describes the format.

use std::process::Command;

use crate::common::labs::Labs;
use crate::common::text;

fn runner(labs: &Labs, scenario: &str) -> Command {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/lab/locks");
    let mut command = labs.external("python3");
    command.arg(format!("{dir}/run_scenario.py")).arg(format!("{dir}/{}.txt", scenario.replace('_', "-")));
    command.env("PATH", format!("{}:/usr/sbin:/sbin", labs.search_path()));
    command
}

fn assert_as_recorded(runner: &mut Command) {
    let output = runner.output().unwrap();
    assert!(output.status.success(), "{}{}", text(&output.stdout), text(&output.stderr));
}

macro_rules! scenarios {
    ($($name:ident),*) => {$(
        mod $name {
            use super::*;
            use crate::common::User;

            #[needs(Fuse, Namespaces)]
            #[test]
            fn lab() {
                assert_as_recorded(&mut runner(&Labs::with_namespaces(User::Current), stringify!($name)));
            }

            #[cfg(target_arch = "x86_64")]
            #[test]
            #[ignore = "vm tier: needs QEMU"]
            fn kernel() {
                let labs = Labs::of(User::Current);
                let options = ["--vm", "--append", "norandmaps", "--kernel-image"];
                assert_as_recorded(runner(&labs, stringify!($name)).args(options).arg(crate::common::kernel()));
            }
        }
    )*};
}

scenarios!(
    healthy,
    crash_user,
    crash_user_waiter_first,
    reboot_user,
    eviction_user,
    reboot_disk,
    late_joiner,
    value_master
);
