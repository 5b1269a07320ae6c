//! The mode that uo2cb chooses in each container, and proof that the mode works there.

use std::os::unix::fs::chown;
use std::process::Command;

use self::Mode::{Mounted, Sandbox, Shadow};
use super::ALLOW_FALLBACK;
use super::runc::Engine::{Docker, Podman};
use super::runc::{Container, Engine, SEARCH_PATH};
use crate::common::{
    AS_NOBODY, PYTHON, TestEnv, assert_contains_all, expect_error, expect_exit, ok, require_file,
};
use crate::integrations::ci_examples::{copy_examples, require_pytest};

const FUSE: &str = "--device /dev/fuse";
const USER: &str = "--user 2000";
/// This user has no entry in /etc/passwd and no home directory.
const NAMELESS: &str = "--user 3000";
const SYS_ADMIN: &str = "--cap-add SYS_ADMIN";
const NET_ADMIN: &str = "--cap-add NET_ADMIN";
const NET_RAW: &str = "--cap-add NET_RAW";
const NO_SECCOMP: &str = "--security-opt seccomp=unconfined";
const UNMASKED: &str = "--security-opt systempaths=unconfined";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mode {
    Sandbox,
    Mounted,
    Shadow,
}

#[derive(Clone, Copy)]
struct Expected {
    run: Mode,
    lab: Mode,
    /// What `lab up --net namespaces` names as denied, or `None` if such a lab has sandboxes.
    network_denial: Option<&'static str>,
}

const EVERYTHING: Expected = Expected { run: Sandbox, lab: Sandbox, network_denial: None };
const NO_FUSE: Expected = only(Shadow, "/dev/fuse does not exist");

const fn only(mode: Mode, denial: &'static str) -> Expected {
    Expected { run: mode, lab: mode, network_denial: Some(denial) }
}

type Shell<'a> = &'a dyn Fn(&str) -> Command;

/// Runs a script that starts a node and works on its tree. Returns the mode that the node has used.
fn mode_of(shell: Shell<'_>, before: &str, run: &str, after: &str) -> Mode {
    // The mounted fallback has its mount points in /tmp or in the lab directory.
    let on_node = "mkdir /sys/kernel/config/cluster/c/node/n9; uname -n; ls -d /tmp/uo2cb-fallback-*/*/*/cluster lab/*/cluster || :";
    let (out, err) = expect_exit(&mut shell(&format!("{before} {run} -- sh -ec '{on_node}'; {after}")), 0);
    assert!(out.lines().any(|line| line == "n1"), "{out}{err}");

    if !err.contains("using the ptrace fallback") {
        Sandbox
    } else if out.contains("/cluster\n") {
        Mounted
    } else {
        Shadow
    }
}

fn check_commands(shell: Shell<'_>, expected: Expected) {
    let run = "uo2cb run --nodes n1=127.0.0.1 --local n1 --cluster c";
    assert_eq!(mode_of(shell, "", run, ""), expected.run, "run");

    let up = "uo2cb lab up --nodes 2 --mode user";
    let down = "uo2cb lab run 2 --shared-namespaces -- true; uo2cb lab down";
    assert_eq!(mode_of(shell, &format!("{up};"), "uo2cb lab run 1", down), expected.lab, "lab");

    let up = format!("{up} --net namespaces");
    match expected.network_denial {
        Some(denial) => {
            let script = format!(
                "{up} && uo2cb lab run 1 --shared-namespaces -- true || {{ uo2cb lab down || :; exit 1; }}"
            );
            expect_error(&mut shell(&script), 1, denial);
        }
        None => {
            let down = format!("uo2cb lab partition 2; {down}");
            assert_eq!(
                mode_of(shell, &format!("{up};"), "uo2cb lab run 1", &down),
                Sandbox,
                "lab with a network"
            );
        }
    }
}

/// Also runs the demo and the pytest examples, which take much longer.
fn check_examples(shell: Shell<'_>, expected: Expected) {
    check_commands(shell, expected);
    assert_contains_all(&ok(&mut shell("unset UO2CB_FALLBACK; uo2cb demo")), &["Demo complete"]);

    require_pytest();

    let pytest = format!("{PYTHON} -m pytest --basetemp=tmp test_lab.py test_fencing.py test_tool.py");
    let summary = if expected.run == Sandbox { "= 8 passed in " } else { "= 7 passed, 1 error in " };
    assert_contains_all(&ok(&mut shell(&format!("{pytest} || true"))), &[summary]);
}

fn check_without_tmp(shell: Shell<'_>, expected: Expected) {
    check_commands(shell, expected);
    expect_error(&mut shell("uo2cb demo"), 1, "set TMPDIR");
    assert_contains_all(&ok(&mut shell("TMPDIR=$PWD uo2cb demo")), &["Demo complete"]);
}

fn in_runc(engine: Engine, options: &[&str], check: fn(Shell<'_>, Expected), expected: Expected) {
    // Root needs no permission for a sandbox.
    let permission = if (expected.run, expected.lab) == (Sandbox, Sandbox) { "" } else { ALLOW_FALLBACK };
    let container = Container::start(engine, &format!("{permission} {}", options.join(" ")));
    check(&|script| container.shell(script), expected);
}

macro_rules! table {
    ($($name:ident: $engine:ident, $options:expr, $check:ident, $expected:expr;)*) => {$(
        #[test]
        #[ignore = "host tier: needs root, runc and pytest"]
        fn $name() {
            in_runc($engine, &$options, $check, $expected);
        }
    )*};
}

table! {
    docker: Docker, [], check_examples, NO_FUSE;
    docker_read_only: Docker, [NAMELESS, "--read-only --tmpfs /tmp"], check_examples, NO_FUSE;
    docker_without_tmp: Docker, [NAMELESS, "--read-only"], check_without_tmp, NO_FUSE;
    docker_fuse: Docker, [FUSE], check_commands, only(Shadow, "unshare(2)");
    docker_fuse_user: Docker, [FUSE, USER], check_examples, only(Shadow, "unshare(2)");
    docker_sys_admin: Docker, [FUSE, SYS_ADMIN], check_examples, only(Mounted, "lacks CAP_NET_ADMIN");
    docker_sys_admin_user: Docker, [FUSE, SYS_ADMIN, USER], check_commands, only(Mounted, "pivot_root(2)");
    docker_sys_admin_nameless: Docker, [FUSE, SYS_ADMIN, NAMELESS], check_commands, only(Shadow, "pivot_root(2)");
    docker_net_admin: Docker, [FUSE, SYS_ADMIN, NET_ADMIN], check_commands, only(Mounted, "pivot_root(2)");
    podman: Podman, [], check_commands, NO_FUSE;
    podman_fuse: Podman, [FUSE], check_examples, only(Shadow, "sethostname(2)");
    podman_fuse_user: Podman, [FUSE, USER], check_commands, only(Shadow, "sethostname(2)");
    podman_sys_admin: Podman, [FUSE, SYS_ADMIN], check_commands,
        Expected { lab: Sandbox, ..only(Mounted, "lacks CAP_NET_ADMIN and CAP_NET_RAW") };
    podman_net_admin: Podman, [FUSE, SYS_ADMIN, NET_ADMIN], check_examples, only(Sandbox, "lacks CAP_NET_RAW");
    podman_net_raw: Podman, [FUSE, SYS_ADMIN, NET_ADMIN, NET_RAW], check_commands, EVERYTHING;
    podman_without_chroot: Podman, [FUSE, SYS_ADMIN, NET_ADMIN, NET_RAW, "--cap-drop SYS_CHROOT"], check_commands,
        Expected { run: Sandbox, ..only(Mounted, "CAP_SYS_CHROOT") };
    no_seccomp: Docker, [FUSE, NO_SECCOMP], check_commands, only(Shadow, "mounting a new /proc");
    no_seccomp_net_admin: Docker, [FUSE, NO_SECCOMP, SYS_ADMIN, NET_ADMIN], check_examples, EVERYTHING;
    no_seccomp_without_setpcap: Docker, [FUSE, NO_SECCOMP, SYS_ADMIN, NET_ADMIN, "--cap-drop SETPCAP"],
        check_commands, only(Mounted, "lacks CAP_SETPCAP");
    unmasked: Docker, [FUSE, NO_SECCOMP, UNMASKED], check_commands, EVERYTHING;
    unmasked_user: Docker, [FUSE, NO_SECCOMP, UNMASKED, USER], check_commands, EVERYTHING;
    unmasked_sys_admin: Docker, [FUSE, NO_SECCOMP, UNMASKED, SYS_ADMIN], check_commands, EVERYTHING;
    unmasked_sys_admin_nameless: Docker, [FUSE, NO_SECCOMP, UNMASKED, SYS_ADMIN, NAMELESS], check_commands,
        EVERYTHING;
}

fn in_bubblewrap(options: &str, expected: Expected) {
    const BWRAP: &str = "/usr/bin/bwrap";
    let env = TestEnv::for_nobody();
    require_file(BWRAP);

    chown(copy_examples(&env), Some(65534), Some(65534)).unwrap();

    let common = format!(
        "--unshare-all --die-with-parent --clearenv --setenv PATH {SEARCH_PATH} --setenv UO2CB_CONSUMER_TIMEOUT 60s \
         --ro-bind /usr /usr --ro-bind /etc /etc --symlink usr/bin /bin --symlink usr/sbin /sbin \
         --symlink usr/lib /lib --symlink usr/lib64 /lib64 --proc /proc --dev /dev --tmpfs /tmp \
         --ro-bind uo2cb /uo2cb/uo2cb --bind ci /builds --chdir /builds {options}"
    );
    let shell = |script: &str| {
        let mut command = env.external(AS_NOBODY[0]);
        command.args(&AS_NOBODY[1..]).arg(BWRAP).args(common.split_whitespace()).args(["sh", "-ec", script]);
        command
    };
    check_examples(&shell, expected);
}

#[test]
#[ignore = "host tier: needs root, bubblewrap and pytest"]
fn bubblewrap() {
    in_bubblewrap("", NO_FUSE);
}

#[test]
#[ignore = "host tier: needs root, bubblewrap and pytest"]
fn bubblewrap_sys() {
    in_bubblewrap("--ro-bind /sys /sys", NO_FUSE);
}

#[test]
#[ignore = "host tier: needs root, bubblewrap and pytest"]
fn bubblewrap_fuse() {
    in_bubblewrap("--dev-bind /dev/fuse /dev/fuse", EVERYTHING);
}
