//! Helpers that the tests with VMs share.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use crate::common::TestEnv;

/// A shell command that panics a guest's kernel. It checks the boot ID first, so that it can never panic the
/// host.
pub(super) fn panic_command() -> String {
    let here = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    format!("grep -q {} /proc/sys/kernel/random/boot_id || echo c >/proc/sysrq-trigger", here.trim())
}

/// Removes the progress lines that a boot prints on a very busy host.
pub(super) fn without_boot_notices(stderr: &str) -> String {
    stderr.split_inclusive('\n').skip_while(|line| line.starts_with("booting Linux ")).collect()
}

/// Installs libgcc_s in the directory `lib` as Fedora does, with `libgcc_s.so.1` as a symlink to the real
/// file.
pub(super) fn copy_library_under_another_name(env: &TestEnv) {
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let library = maps.split_whitespace().find(|word| word.contains("/libgcc_s")).unwrap();
    fs::create_dir(env.path("lib")).unwrap();
    fs::copy(library, env.path("lib/libgcc_s-14.so.1")).unwrap();
    symlink("libgcc_s-14.so.1", env.path("lib/libgcc_s.so.1")).unwrap();
}

/// Builds the command `uo2cb ARGUMENTS --kernel-image KERNEL`. The kernel's path may contain spaces.
pub(super) fn with_kernel(env: &TestEnv, arguments: &str, kernel: &Path) -> std::process::Command {
    let mut command = env.command(arguments);
    command.arg("--kernel-image").arg(kernel);
    command
}
