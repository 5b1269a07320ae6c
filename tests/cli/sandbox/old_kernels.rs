//! Imitates old kernels and old seccomp profiles, by denying the system calls that are newer than Linux 4.18.

use std::process::Command;

use libc::{ENOSYS, EPERM, c_long};
use uo2cb_test_support::port::reserve;
use uo2cb_test_support::restriction::{
    add_seccomp_listener, deny_calls, deny_seccomp_flags, deny_seccomp_listener,
};

use crate::common::labs::{Labs, require_namespaces};
use crate::common::{PYTHON, TestEnv, User, assert_contains_all, expect_error, ok, require_file, text};

/// The calls newer than Linux 4.18 that uo2cb or its C library makes. Each may fail with ENOSYS or EPERM.
///
/// | Calls | Without them |
/// |---|---|
/// | `open_tree`, `move_mount`, `pidfd_open`, a seccomp listener | The fallback replaces the sandbox. |
/// | `setns` on a pidfd | The same, but only in labs. |
/// | `pidfd_open`, `pidfd_send_signal` | uo2cb polls /proc, and uses kill(2). |
/// | `io_uring_*` | Threads do the disk I/O. |
/// | `fsopen`, `fsconfig`, `fsmount` | The fallback replaces the sandbox, and mounts use mount(2). |
/// | `mount_setattr`, `close_range`, `openat2`, `faccessat2` | uo2cb uses older calls. |
/// | `pidfd_getfd` | `losetup` fails in the sandbox, and a node opens a region's disk through /proc. |
/// | `clone3` | ENOSYS is harmless. After EPERM, a current glibc cannot start threads, and uo2cb says so. |
const NEW_CALLS: [(&str, c_long); 16] = [
    ("pidfd_send_signal", libc::SYS_pidfd_send_signal),
    ("io_uring_setup", libc::SYS_io_uring_setup),
    ("io_uring_enter", libc::SYS_io_uring_enter),
    ("io_uring_register", libc::SYS_io_uring_register),
    ("open_tree", libc::SYS_open_tree),
    ("move_mount", libc::SYS_move_mount),
    ("fsopen", libc::SYS_fsopen),
    ("fsconfig", libc::SYS_fsconfig),
    ("fsmount", libc::SYS_fsmount),
    ("pidfd_open", libc::SYS_pidfd_open),
    ("clone3", libc::SYS_clone3),
    ("close_range", libc::SYS_close_range),
    ("openat2", libc::SYS_openat2),
    ("pidfd_getfd", libc::SYS_pidfd_getfd),
    ("faccessat2", libc::SYS_faccessat2),
    ("mount_setattr", libc::SYS_mount_setattr),
];
/// Greater than every system call number.
const END_OF_CALLS: c_long = 512;

/// Uses a mount, a node with a disk, and a lab with each kind of command.
const TOUR: &str = include_str!("old_kernels/tour.sh");
const TOUR_OUTPUT: &str = "\
file system type: 62656570
local: 1
linked: n2
status after the kill: 137
";

#[derive(Clone, Copy)]
enum Kernel {
    Linux4_18,
    Linux5_4,
}

fn script(env: &TestEnv, script: &str) -> Command {
    let mut shell = env.external("timeout");
    shell.args(["--kill-after=10", "600", "sh", "-ec", script]);
    shell.env("PATH", env.search_path()).env("UO2CB_LAB", env.path("lab")).env("UO2CB_FALLBACK", "allow");
    shell.env("PORT", reserve().to_string());
    shell
}

/// A seccomp filter keeps fusermount3 from gaining privileges, so only root can mount under one.
fn tour(env: &TestEnv) -> Command {
    let require_fuse =
        uo2cb_node::mountpoint::open_fuse().is_ok() && uo2cb_node::mountpoint::has_mount_right();
    let mut tour = script(env, TOUR);
    tour.env("CAN_MOUNT", if require_fuse { "yes" } else { "" });
    tour
}

fn imitate(kernel: Kernel, command: &mut Command) -> &mut Command {
    let first_missing = match kernel {
        Kernel::Linux4_18 => libc::SYS_pidfd_send_signal,
        Kernel::Linux5_4 => libc::SYS_close_range,
    };
    deny_calls(deny_seccomp_listener(command), first_missing..END_OF_CALLS, ENOSYS)
}

#[test]
fn nodes_and_labs_work_on_linux_4_18() {
    let labs = Labs { env: TestEnv::new() };
    assert_eq!(ok(imitate(Kernel::Linux4_18, &mut tour(&labs))), TOUR_OUTPUT);
}

#[test]
fn nodes_and_labs_work_on_linux_5_4() {
    let labs = Labs { env: TestEnv::new() };
    assert_eq!(ok(imitate(Kernel::Linux5_4, &mut tour(&labs))), TOUR_OUTPUT);
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_error_without_the_fallback_names_the_call() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    let mut run = env.command("run -- true");
    let output = imitate(Kernel::Linux4_18, run.env("UO2CB_FALLBACK", "never")).output().unwrap();
    assert_eq!(output.status.code(), Some(125));
    assert_contains_all(&text(&output.stderr), &["Function not implemented", "Linux 5."]);
}

#[test]
fn the_fallback_needs_no_seccomp_flag() {
    let env = TestEnv::new();
    assert_eq!(ok(deny_seccomp_flags(&mut script(&env, "uo2cb run -- ls /sys/kernel/config"))), "cluster\n");
}

#[needs(Fuse, Namespaces)]
#[test]
fn an_inherited_seccomp_listener_selects_the_fallback() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    let labs = Labs { env };
    assert_eq!(ok(add_seccomp_listener(&mut tour(&labs))), TOUR_OUTPUT);

    let mut refused = script(&labs, "UO2CB_FALLBACK=never uo2cb run -- true");
    expect_error(add_seccomp_listener(&mut refused), 125, "a seccomp listener is already installed");
}

#[test]
#[ignore = "host tier: slow"]
fn a_lab_has_network_namespaces_under_an_inherited_seccomp_listener() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    let labs = Labs { env };
    let steps = "uo2cb lab up --mode user --nodes 2 --net namespaces --die-with-parent >/dev/null
        uo2cb lab run 1 -- ls /sys/kernel/config; uo2cb lab down >/dev/null";
    assert_eq!(ok(add_seccomp_listener(&mut script(&labs, steps))), "cluster\n");
}

/// Before Linux 5.8, statx(2) reports neither the mount ID nor whether a file is the root of its mount.
#[test]
#[ignore = "host tier: needs strace"]
fn symlink_targets_resolve_without_the_mount_id_of_statx() {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    require_file("/usr/bin/strace");
    env.write("links", include_str!("old_kernels/links.sh"));

    // Sets stx_mask to STATX_BASIC_STATS, stx_blksize to 4096 and stx_attributes to 0.
    let old_statx = "strace -f -o /dev/null -e trace=statx \
                     -e inject=statx:poke_exit=@arg5=ff070000001000000000000000000000";
    let links = ok(&mut script(&env, &format!("unshare -Urm {old_statx} sh -e links")));
    assert_eq!(links.matches("/node/n2\n").count(), 5, "{links}");
}

#[test]
#[ignore = "host tier: slow"]
fn each_denied_call_is_replaced_or_named() {
    let mut failures = Vec::new();
    for (name, call) in NEW_CALLS {
        for errno in [ENOSYS, EPERM] {
            let labs = Labs { env: TestEnv::new() };
            let output = deny_calls(&mut tour(&labs), [call], errno).output().unwrap();
            let errors = text(&output.stderr);

            // Only the C library decides whether it can do without this call.
            if (name, errno) == ("clone3", EPERM) && !output.status.success() {
                assert_eq!(errors.lines().count(), 1, "{errors}");
                assert!(errors.contains("clone3(2)"), "missing `clone3(2)`: {errors}");
                continue;
            }
            if !output.status.success() || text(&output.stdout) != TOUR_OUTPUT {
                failures.push(format!("{name}, errno {errno}: {}{errors}", text(&output.stdout)));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
#[ignore = "host tier: needs python3-pytest"]
fn the_demos_and_the_checks_work_on_old_kernels() {
    require_file(PYTHON);
    require_namespaces(User::Current);

    // test_tool.py listens on a fixed address of the host. Other tests of the fallback take the same lock.
    let steps = format!(
        "uo2cb demo; uo2cb demo --partition
        for file in conftest.py tool.py test_tool.py; do uo2cb examples ci/$file >$file; done
        flock --close \"$LOCK\" {PYTHON} -m pytest -k 'not loads_the_modules' test_tool.py
        uo2cb fail-each -- sh -c 'mkdir /sys/kernel/config/cluster/c || exit 1'
        uo2cb examples stack.py >stack.py
        uo2cb lab check --runs 1 --faults partition -- {PYTHON} stack.py"
    );

    for kernel in [Kernel::Linux4_18, Kernel::Linux5_4] {
        let labs = Labs { env: TestEnv::new() };
        let mut script = script(&labs, &steps);
        script.env("LOCK", std::env::current_exe().unwrap());
        assert_contains_all(&ok(imitate(kernel, &mut script)), &["Demo complete", " passed", "PASS"]);
    }
}
