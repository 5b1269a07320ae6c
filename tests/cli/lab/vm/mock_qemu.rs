//! Boot failures, kernel crashes and the choice of accelerator, with a script in place of QEMU.

use uo2cb_test_support::create_executable::script;

use super::fixture::{copy_library_under_another_name, without_boot_notices};
use crate::common::labs::require_namespaces;
use crate::common::{TestEnv, User, assert_contains_all, text};

/// A mock QEMU. It appends the name of its accelerator to the file `starts`. Then it runs the shell commands
/// in `$kvm` or `$tcg`, depending on that accelerator.
const QEMU: &str = include_str!("mock_qemu.sh");

/// Shell commands that replace /dev in a private mount namespace. The new /dev/kvm is an empty file, so it
/// can be opened on every host.
const WITH_KVM: &str = "mkdir -p dev && touch dev/null dev/full dev/kvm && mount --bind /dev/null dev/null && \
                        mount --bind /dev/full dev/full && mount --rbind dev /dev";

fn mock() -> TestEnv {
    require_namespaces(User::Current);

    let env = TestEnv::new();
    script(&env.path("qemu-system-x86_64"), QEMU);
    env.write("bzImage", "");
    env
}

/// Runs `uo2cb run --vm`, and returns its exit status and standard error. `options` may contain redirections.
/// `kvm` and `tcg` are the shell commands that the mock QEMU runs for each accelerator.
fn run(env: &TestEnv, options: &str, kvm: &str, tcg: &str) -> (i32, String) {
    let line = format!(
        r#"{WITH_KVM} && LD_LIBRARY_PATH=$PWD/lib PATH=$PWD:$PATH exec "$0" run --vm --kernel-image bzImage {options} -- true"#
    );
    let mut command = env.external("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", &line]).arg(env.program_for_user_namespace());
    let output = command.env("kvm", kvm).env("tcg", tcg).output().unwrap();
    (output.status.code().unwrap(), without_boot_notices(&text(&output.stderr)))
}

#[needs(Namespaces)]
#[test]
fn a_failed_boot_is_reported_while_kvm_hangs() {
    let env = mock();
    let panic = "Kernel panic - not syncing: no init";
    let crash = format!("the VM exited: {panic}; the console output is in vm.console");

    for (tcg, expected) in [
        (format!("echo '{panic}' >&2"), crash.as_str()),
        // With panic=0, QEMU does not exit.
        (format!("echo '{panic}' >&2; echo '---[ end {panic} ]---' >&2; hang"), &crash),
        ("echo 'qemu: invalid option' >&2".into(), "the VM exited: qemu: invalid option"),
    ] {
        assert_eq!(run(&env, "", "hang", &tcg), (125, format!("uo2cb: run --vm: {expected}\n")));
        assert!(!env.path("hang-ended").exists(), "uo2cb has waited for a hung QEMU");
    }
    assert_contains_all(&env.read("vm.console"), &[panic]);
}

#[needs(Namespaces)]
#[test]
fn only_one_guest_at_a_time_gets_the_extra_qemu_arguments() {
    let env = mock();
    assert_eq!(run(&env, "--qemu '-gdb tcp::1'", "boot; succeed", "hang"), (0, String::new()));
    // Ignore an emulated guest, which may have started between the two KVM guests on a busy host.
    assert_eq!(env.read("starts").replace("tcg -gdb\n", ""), "kvm\nkvm -gdb\n");
}

#[needs(Namespaces)]
#[test]
fn a_command_does_not_succeed_after_an_oops_or_lost_output() {
    let env = mock();
    let oops = "boot; echo '[ 1.0] divide error: 0000 [#1] SMP' >&2; succeed";
    let crash = "kernel crashed: divide error: 0000 [#1] SMP; the console output is in vm.console";
    assert_eq!(run(&env, "", "hang", oops), (125, format!("uo2cb: run --vm: {crash}\n")));

    let full = "uo2cb: cannot write the command's output: No space left on device\n";
    assert_eq!(run(&env, ">/dev/full", "hang", "boot; succeed"), (125, full.into()));
}

#[needs(Namespaces)]
#[test]
fn libraries_are_stored_under_the_names_that_the_loader_uses() {
    let env = mock();
    copy_library_under_another_name(&env);
    let list = "grep -aoE 'lib/libgcc_s[-.a-z0-9]*' $initrd >libraries; boot; succeed";
    assert_eq!(run(&env, "", "hang", list), (0, String::new()));
    assert_eq!(env.read("libraries"), "lib/libgcc_s.so.1\n");
}
