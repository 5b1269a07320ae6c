//! Runs the same program in a sandbox and in both fallbacks, and compares its output.

use std::process::Command;

use uo2cb_test_support::port::reserve;
use uo2cb_test_support::restriction::Restriction;

use super::fixture::NOTICE;
use crate::common::labs::require_namespaces;
use crate::common::{PYTHON, TestEnv, User, assert_contains_all, expect_exit, require_file};

const NOBODY: u32 = 65534;
const CALLS: &str = include_str!("signals_and_descriptors.py");
const WAITS: &str = include_str!("interrupted_waits.py");
const USER_MODE: &str = "--heartbeat-mode user --log log";
const HUNG: &str = "--call-fault mkdir:node/hung=hang";
const SLOW: &str = "--call-fault mkdir:node/slow=delay:600s";

/// Runs `uo2cb run OPTIONS -- COMMAND`, where the file `program` has the given text. Both fallbacks must print what
/// the sandbox prints, and that must contain all of `expected`.
fn compare(options: &str, command: &str, program: &str, expected: &[&str]) {
    let env = TestEnv::mountable();
    require_namespaces(User::Current);

    let run = |env: &TestEnv, configure: &dyn Fn(&mut Command) -> &mut Command| {
        env.write("program", program);
        let mut shell = env.external("sh");
        shell.arg("-c").arg(format!("truncate -s 40M disk; exec uo2cb run {options} -- {command}"));
        expect_exit(configure(shell.env("PATH", env.search_path() + ":/usr/sbin:/sbin")), 0)
    };

    let (sandboxed, _) = run(&env, &|shell| shell.env("UO2CB_FALLBACK", "never"));
    assert_contains_all(&sandboxed, expected);
    let (traced, _) = run(&TestEnv::new(), &|shell| shell.env("UO2CB_FALLBACK", "force"));
    assert_eq!(traced, sandboxed, "without /dev/fuse");

    let env = TestEnv::for_nobody();
    let (traced, errors) = run(&env, &|shell| Restriction::NoUserNamespaces.apply(shell, (NOBODY, NOBODY)));
    assert_contains_all(&errors, &[NOTICE]);
    assert_eq!(traced, sandboxed, "with /dev/fuse");
}

fn compare_python(options: &str, program: &str, cases: &str, expected: &[&str]) {
    require_file(PYTHON);

    compare(options, &format!("{PYTHON} program {cases}"), program, expected);
}

#[test]
#[ignore = "host tier: needs root and util-linux"]
fn the_trees_are_in_every_mount_table() {
    let script = r#"c=/sys/kernel/config
        for dir in $c /sys/kernel/debug $c/cluster; do mountpoint $dir || :; done
        findmnt -no TARGET,SOURCE $c; findmnt -no TARGET -T $c/cluster; findmnt -lno TARGET | grep -cx $c
        test $(mountpoint -d $c) = $(stat -c %Hd:%Ld $c); df --output=source,target $c; mount | grep -c " $c "
        for dir in self thread-self $$ $$/task/$$ self/task/../.; do
            grep -c " $c " /proc/$dir/mounts /proc/$dir/mountinfo -h
        done
        grep " $c " /proc/mounts; (cd /proc/$$; grep -c " $c " mountinfo mountstats)
        mount -t configfs none $c; uo2cb status >/dev/null"#;

    compare(
        "",
        "sh -e program",
        script,
        &["/sys/kernel/config is a mountpoint", "cluster is not a mountpoint"],
    );
}

#[test]
#[ignore = "host tier: needs root and ocfs2-tools"]
fn a_scan_finds_the_disk() {
    require_file("/usr/sbin/mounted.ocfs2");

    let script = "uuid=0123456789ABCDEF0123456789ABCDEF
        mkfs.ocfs2 -q -x -F -N 2 -L scanned -U $uuid --cluster-stack=o2cb --cluster-name=c /dev/sdx >&2
        mounted.ocfs2 -d | grep -o '/dev/sdx.*scanned' | tr -s ' '; grep -o '40960 sdx' /proc/partitions
        cat /sys/block/sdx/size /sys/class/block/sdx/removable
        ocfs2_hb_ctl -S -u $uuid test; ocfs2_hb_ctl -K -u $uuid test; ls /sys/kernel/config/cluster/c/heartbeat";

    let options = format!("--fast-clock --nodes n1=127.0.0.1:{} --local n1 --device disk=sdx", reserve());
    compare(&options, "sh -e program", script, &["scanned\n40960 sdx\n81920\n"]);
}

#[test]
#[ignore = "host tier: needs root and hostname"]
fn all_sources_agree_on_the_host_name() {
    let script = "show() { hostname; uname -n; cat /proc/sys/kernel/hostname; }
        show; hostname second; show; echo third >/proc/sys/kernel/hostname; show
        cat /etc/hostname || :; echo fourth >/etc/hostname; cat /etc/hostname";

    compare(
        "--hostname first",
        "sh -e program",
        script,
        &["first\nfirst\nfirst\nsecond\n", "third\nthird\nthird\n"],
    );
}

#[test]
#[ignore = "host tier: needs root and python3"]
fn descriptors_behave_as_in_a_sandbox() {
    let cases = "stale_attribute stale_directory other_ways_to_write read_after_write short_lived_threads";
    let expected =
        ["stale write: 'ENOENT'", r"after a write: b'33000\n'", "inotify: True", "leaks memory: False"];
    compare_python(USER_MODE, CALLS, cases, &expected);
}

#[test]
#[ignore = "host tier: needs root and python3"]
fn signals_end_a_blocked_call() {
    let cases = "signals_during_a_call signals_with_threads job_control signal_storm";
    let options = format!("{USER_MODE} {HUNG} {SLOW}");
    compare_python(&options, CALLS, cases, &["slow, SIGTERM: -15", "threads, SIGUSR1: 4", "failures: []"]);
}

#[test]
#[ignore = "host tier: needs root and python3"]
fn a_blocked_call_does_not_block_other_processes() {
    let options = format!("{USER_MODE} {HUNG}");
    compare_python(&options, CALLS, "blocked_directory paths_that_leave_a_tree", &["others run: True"]);
}

#[test]
#[ignore = "host tier: needs root"]
fn a_terminated_call_to_a_paused_node_has_no_effect() {
    let script = "pid=$(basename $UO2CB_RUNTIME_DIR/*.sock .sock); kill -STOP $pid
        while grep -q '^State:.[RS]' /proc/$pid/task/*/status; do :; done
        timeout 0.5 mkdir /sys/kernel/config/cluster/c || echo terminated
        kill -CONT $pid; mkdir /sys/kernel/config/cluster/c";
    compare("", "sh -e program", script, &["terminated"]);
}

#[test]
#[ignore = "host tier: needs root"]
fn another_nodes_paused_mount_does_not_block_other_processes() {
    let env = TestEnv::for_nobody();
    env.write(
        "program",
        "kill -STOP $1; trap 'kill -CONT $1' EXIT
        while grep -q '^State:.[RS]' /proc/$1/task/*/status; do :; done
        stat config/missing/.. & until grep -q 'fuse\\|request_wait' /proc/$!/wchan; do :; done; echo meanwhile",
    );

    let mut shell = env.external("sh");
    shell
        .args(["-ec", &format!("uo2cb run -- sh -e program {}", env.mount())])
        .env("PATH", env.search_path());

    let (out, _) = expect_exit(Restriction::NoUserNamespaces.apply(&mut shell, (NOBODY, NOBODY)), 0);
    assert_eq!(out, "meanwhile\n");
}

#[test]
#[ignore = "host tier: needs root and python3"]
fn ignored_signals_do_not_interrupt_a_call() {
    let expected =
        ["epoll_wait, SIGCHLD: 0", "recv, SIGUSR1: EAGAIN", "epoll_wait, handled: EINTR", "write: 1048576"];
    compare_python("", WAITS, "", &expected);
}
