//! Tests `uo2cb vm kernel` with the host's apt-get and a local archive of mock packages.

use std::fs;

use crate::common::{TestEnv, assert_contains_all, fails, ok, require_file, stderr_of};

/// A script that creates an apt repository, in which the newest kernel is split across several packages. The
/// script does not run `apt-get update`, so apt starts without package lists.
const ARCHIVE: &str = include_str!("create_archive.sh");

#[test]
#[ignore = "host tier: needs apt-get and dpkg-deb"]
fn kernel_is_downloaded_without_package_lists_and_found() {
    require_file("/usr/bin/apt-get");

    let env = TestEnv::new();
    ok(&mut env.shell(&format!("set -e; {ARCHIVE}")));
    let command = |args: &str| {
        let mut command = env.command(args);
        command.env("XDG_CACHE_HOME", env.path("cache")).env("APT_CONFIG", env.path("apt.conf"));
        command.env_remove("UO2CB_KERNEL_IMAGE");
        command
    };

    let old = env.path("cache/uo2cb/kernels/linux-image-9.8-amd64_9.8-1");
    let copy = env.path("cache/uo2cb/kernels/linux-image-9.8-amd64_9.8-1-patched");
    for dir in [&old, &copy] {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join(".uo2cb-download"), "linux-image-9.8-amd64_9.8-1").unwrap();
    }

    for _ in 0..2 {
        let output = ok(&mut command("vm kernel"));
        assert_contains_all(&output, &["Linux 9.9-amd64 is available", "/linux-image-9.9-amd64_9.9-1\n"]);
    }

    let cached = || fs::read_dir(env.path("cache/uo2cb/kernels")).unwrap().count();
    assert!(!old.exists());
    assert!(copy.exists());
    assert_eq!(cached(), 2);
    assert!(env.path("cache/uo2cb/kernels/linux-image-9.9-amd64_9.9-1/.uo2cb-download").exists());
    assert_eq!(fs::read_dir(env.path("cache/uo2cb")).unwrap().count(), 1);

    // The mock kernel cannot boot, but it must be found.
    let why = stderr_of(&mut command("run --vm -- true"));
    assert!(!why.contains("no kernel"), "{why}");
    assert!(!why.contains("no usable kernel"), "{why}");

    fs::remove_dir_all(env.path("archive")).unwrap();
    fs::remove_dir_all(env.path("cache")).unwrap();
    fails(&mut command("vm kernel"), 1, "uo2cb: vm kernel: apt-get: ");
}
