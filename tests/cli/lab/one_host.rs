//! A lab node is one host: what its commands share, what a reboot keeps, and how a program reboots it.

use std::path::Path;
use std::process::Stdio;

use super::stack_command::{await_output, start_lab};
use crate::common::labs::Labs;
use crate::common::{KillOnDrop, User, assert_contains_all, expect_exit, for_each_user, ok, until};

/// A shell command that calls reboot(2) with `LINUX_REBOOT_CMD_RESTART`.
fn reboot() -> String {
    format!("perl -e 'syscall {}, 0xfee1dead, 672274793, 0x1234567, 0; print qq($!\\n)'", libc::SYS_reboot)
}

for_each_user!(a_reboot_keeps_the_system_directories_and_nothing_else, needs(Fuse, Namespaces));
fn a_reboot_keeps_the_system_directories_and_nothing_else(user: User) {
    let labs = Labs::with_namespaces(user);
    labs.ok("lab up --mode user --nodes 2");
    let show = "cat /etc/uo2cb-test /uo2cb-test /run/mount/file /dev/shm/file 2>/dev/null; ls /dlm; hostname";
    let show = |node| labs.sh(node, &format!("set +e; {show}"));

    labs.sh(1, "echo etc >/etc/uo2cb-test; echo top >/uo2cb-test; echo shm >/dev/shm/file; mkdir /dlm/app");
    labs.sh(
        1,
        "mkdir -p /run/mount; mount -t tmpfs none /run/mount; echo run >/run/mount/file; hostname new",
    );
    assert_eq!(show(1), "etc\ntop\nrun\nshm\napp\nnew\n");
    assert_eq!(show(2), "n2\n");

    for end in ["lab kill 1", "lab stop 1"] {
        labs.ok(end);
        labs.ok("lab start 1");
        assert_eq!(show(1), "etc\ntop\nn1\n", "{end}");
    }

    labs.ok("lab down");
    labs.ok("lab up --mode user --nodes 1");
    assert_eq!(show(1), "n1\n");
    assert!(!Path::new("/etc/uo2cb-test").exists() && !Path::new("/uo2cb-test").exists());
}

for_each_user!(a_disk_stays_until_its_last_command_exits, needs(Fuse, Namespaces));
fn a_disk_stays_until_its_last_command_exits(user: User) {
    let labs = Labs::with_namespaces(user);
    labs.ok("lab up --mode user --nodes 1");
    ok(&mut labs.shell("truncate -s 1M one two; chmod a+w one two"));
    let script = "touch started; read -r _; printf data | dd of=/dev/sdx conv=notrunc status=none";
    let mut first = labs.command("lab run 1 --shared-namespaces --device one=sdx -- sh -c");
    let mut first = KillOnDrop(first.arg(script).stdin(Stdio::piped()).spawn().unwrap());
    until("the first command runs", || labs.path("started").exists());

    labs.ok("lab run 1 --device one=sdx -- test -b /dev/sdx");
    labs.ok("lab run 1 -- test -b /dev/sdx");
    labs.fails("lab run 1 --device two=sdx -- true", "sdx");

    drop(first.0.stdin.take());
    assert!(first.0.wait().unwrap().success());
    assert!(labs.read("one").starts_with("data"));
    labs.ok("lab run 1 -- test ! -e /dev/sdx");
    labs.ok("lab run 1 --device two=sdx -- test -b /dev/sdx");
}

#[test]
#[ignore = "host tier: needs root, to create a directory in /var/lib"]
fn a_shared_path_ends_with_its_command() {
    let labs = Labs::for_root();
    labs.ok("lab up --mode user --nodes 1");
    let dir = tempfile::tempdir_in("/var/lib").unwrap();
    let path = dir.path().display();

    labs.ok(&format!("lab run 1 --share {path} -- touch {path}/shared"));
    labs.ok(&format!("lab run 1 -- touch {path}/private"));

    assert!(dir.path().join("shared").exists());
    assert!(!dir.path().join("private").exists());
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_node_refuses_to_run_a_command_on_another() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --mode user --nodes 2");

    let (_, error) = expect_exit(&mut labs.command("lab run 1 -- uo2cb lab run 2 -- true"), 125);

    assert_contains_all(&error, &["cannot run a command on n2 from a node"]);
}

/// This never runs as root, who would reboot the host if the fallback failed to intercept the call.
#[needs(Fuse, Namespaces)]
#[test]
fn reboot_kills_the_node_as_a_self_fence() {
    let user = if rustix::process::geteuid().is_root() { User::Nobody } else { User::Current };
    for fallback in ["never", "force"] {
        let labs = Labs::with_namespaces(user);
        ok(labs.command("lab up --mode user --nodes 2").env("UO2CB_FALLBACK", fallback));

        let invalid = reboot().replace("0x1234567", "0x7654321");
        assert_eq!(labs.sh(2, &invalid), "Invalid argument\n", "{fallback}");
        let output = labs.command("lab run 2 -- sh -c").arg(reboot()).output().unwrap();

        assert!(!output.status.success() && output.stdout.is_empty(), "{fallback}: {output:?}");
        labs.ok("lab wait fenced n2");
        assert_eq!(labs.status("lab").nodes[1].lab.fenced_by.as_deref(), Some("n2"), "{fallback}");

        labs.ok("lab start 2");
        labs.command("lab run 2 -- sh -c").arg(reboot()).status().unwrap();
        labs.ok("lab start 2");
    }
}

/// A guest has the file, and may be rebooted by a mistake.
#[cfg(target_arch = "x86_64")]
#[test]
#[ignore = "vm tier: needs QEMU"]
fn sysrq_resets_only_the_node() {
    let script = r#"
        unset UO2CB_RUNTIME_DIR; modprobe fuse; mkdir /w; mount -t tmpfs none /w
        cp uo2cb /w; cd /w; PATH=/w:$PATH
        for fallback in never force; do
            export UO2CB_FALLBACK=$fallback
            uo2cb run -- sh -c 'echo b >/proc/sysrq-trigger' 2>/dev/null || echo refused
            uo2cb lab up --mode user --nodes 1 >&2
            uo2cb lab run 1 -- sh -c 'echo h >/proc/sysrq-trigger && echo ignored'
            uo2cb lab run 1 -- sh -c 'echo c >/proc/sysrq-trigger; sleep 60; echo survived' || true
            uo2cb lab wait fenced n1 >&2
            uo2cb lab down >&2
        done
        dmesg | grep sysrq: || true"#;
    let env = crate::common::TestEnv::owned_by_nobody();
    let mut guest = env.command("run --vm --append norandmaps --kernel-image");

    let output = ok(guest.arg(crate::common::kernel()).args(["--", "sh", "-ec", script]));

    assert_eq!(output, "refused\nignored\n".repeat(2));
}

#[needs(Fuse, Namespaces)]
#[test]
fn peers_do_not_notice_a_quick_reboot_with_global_heartbeat() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --fast-clock --nodes 2 --disks 3 --set mode=global,dead_threshold=31");

    for step in ["sleep 10s", "kill 2", "start 2", "sleep 100s"] {
        labs.ok(&format!("lab {step}"));
    }

    let logs = labs.ok("lab logs");
    let has_event = |event| logs.lines().any(|line| line.contains(" n1 ") && line.contains(event));
    assert!(has_event("node n2 (2) up") && !has_event("node n2 (2) down"), "{logs}");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_stack_is_restarted_only_after_its_signaled_processes() {
    for on_signal in ["sleep 1; exit", ""] {
        let labs = Labs::with_namespaces(User::Current);
        let lock = "exec 9>/run/daemon.pid; flock -n 9 || echo overlap";
        labs.write(
            "daemon.sh",
            format!("{lock}; trap '{on_signal}' TERM; echo up; while :; do sleep 0.1; done"),
        );
        start_lab(&labs, "sh daemon.sh; exit $?");
        await_output(&labs, "up", 1);

        ok(labs.command("lab fault").arg("term-stack n1"));

        await_output(&labs, "up", 2);
        assert!(!labs.ok("lab logs").contains("overlap"), "{on_signal}");
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_stack_that_exits_in_a_loop_does_not_make_the_supervisor_grow() {
    let labs = Labs::with_namespaces(User::Current);
    start_lab(&labs, "sleep 600 & echo up");

    await_output(&labs, "up", 4);

    let threads = std::fs::read_dir(format!("/proc/{}/task", labs.supervisor_pid())).unwrap().flatten();
    let names = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
    assert_eq!(names.filter(|name| name == "output\n").count(), 1);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_stop_signals_a_detached_service_after_the_stack() {
    let stack = "setsid -f sh service.sh; until [ -e /run/service ]; do sleep 0.05; done
        trap 'sleep 0.5; ls /run/service >seen; exit' TERM; echo up; while :; do sleep 0.1; done";
    for is_managed in [true, false] {
        let labs = Labs::with_namespaces(User::Current);
        labs.write(
            "service.sh",
            "trap 'mv /run/service ended; exit' TERM; touch /run/service; sleep 600 & wait",
        );
        let _own = if is_managed {
            start_lab(&labs, stack);
            None
        } else {
            labs.ok("lab up --mode user --nodes 1");
            let mut run = labs.command("lab run 1 --shared-namespaces --log -- sh -c");
            Some(KillOnDrop(run.arg(stack).stdout(Stdio::null()).spawn().unwrap()))
        };
        await_output(&labs, "up", 1);

        labs.ok("lab stop 1");

        assert_eq!(labs.read("seen"), "/run/service\n", "{is_managed}");
        assert!(labs.path("ended").exists(), "{is_managed}");
    }
}
