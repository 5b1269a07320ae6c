//! Follows the advice of the error messages, the manual and the Containerfile.

use super::ALLOW_FALLBACK;
use super::runc::{Container, Engine};
use crate::common::{assert_contains_all, collapse_whitespace, expect_error, ok, stderr_of};

const INSTALL: &str = include_str!("../../../../docs/start/install.md");
const CONTAINERFILE: &str = include_str!("../../../../tools/packages/Containerfile");

const NEEDS_EVERYTHING: &str = "export UO2CB_FALLBACK=never
    uo2cb run --hostname n1 -- true
    uo2cb lab up --nodes 2 --mode user --net namespaces
    uo2cb lab run 1 --shared-namespaces -- true; uo2cb lab partition 2; uo2cb lab down";
const MOUNT: &str = "mkdir -p tree; uo2cb mount tree; mkdir tree/cluster/c; uo2cb umount tree";

/// The options that the manual lists under the comment `purpose`.
///
/// A private network needs `NET_ADMIN`, and a lab's switch needs `NET_RAW`, which Podman does not grant by default.
/// Docker's seccomp profile denies `pivot_root`, and Podman's denies `sethostname` without `SYS_ADMIN`. In a user
/// namespace, a new /proc can be mounted only if the container masks no part of its own.
fn options_for(purpose: &str) -> String {
    let lines = INSTALL.lines().skip_while(|line| *line != format!("# {purpose}")).skip(1);
    let lines = lines.take_while(|line| line.trim_start().starts_with("--"));
    let options = lines.map(|line| line.trim_matches([' ', '\\'])).collect::<Vec<_>>().join(" ");

    assert!(!options.is_empty(), "{purpose}");
    options
}

pub(super) fn documented_options() -> String {
    options_for("Everything, as root")
}

/// The container options that a message recommends.
fn options_in(message: &str) -> &str {
    let start = message.find(" with --").unwrap() + " with ".len();
    message[start..].split([';', '\n']).next().unwrap()
}

#[test]
fn the_containerfile_recommends_the_documented_options() {
    assert_contains_all(&collapse_whitespace(&CONTAINERFILE.replace('#', "")), &[&documented_options()]);
}

#[test]
#[ignore = "host tier: needs root and runc"]
fn the_documented_options_work() {
    for engine in [Engine::Docker, Engine::Podman] {
        for (options, script) in [
            (documented_options(), NEEDS_EVERYTHING),
            (documented_options(), MOUNT),
            (format!("--user 2000 {}", options_for("All but `uo2cb mount`, as any user")), NEEDS_EVERYTHING),
            (options_for("Only `uo2cb mount`"), MOUNT),
            (format!("--user 2000 {}", options_for("Only `uo2cb mount`")), MOUNT),
        ] {
            let container = Container::start(engine, &options);
            ok(&mut container.shell(script));
        }
    }
}

#[test]
#[ignore = "host tier: needs root and runc"]
fn both_remedies_for_a_denied_sandbox_work() {
    let admin = "--device /dev/fuse --cap-add SYS_ADMIN";
    for (engine, options, denial) in [
        (Engine::Docker, String::new(), "/dev/fuse does not exist"),
        (Engine::Docker, format!("{admin} --cap-add NET_ADMIN"), "pivot_root(2) fails"),
        (Engine::Podman, "--device /dev/fuse".into(), "mounting a new /proc fails"),
        (Engine::Podman, admin.into(), "lacks CAP_NET_ADMIN"),
        (Engine::Docker, format!("{admin} --cap-drop SETPCAP"), "CAP_SETPCAP"),
    ] {
        let container = Container::start(engine, &options);
        let message = expect_error(&mut container.shell("uo2cb run -- true"), 125, denial);

        assert_contains_all(&message, &["set UO2CB_FALLBACK=allow"]);
        ok(&mut container.shell("UO2CB_FALLBACK=allow uo2cb run -- true"));

        let container = Container::start(engine, &format!("{options} {}", options_in(&message)));
        ok(&mut container.shell(NEEDS_EVERYTHING));
    }
}

#[test]
#[ignore = "host tier: needs root and runc"]
fn the_remedy_for_network_faults_works() {
    for options in
        ["--user 2000", "--device /dev/fuse --cap-add SYS_ADMIN --cap-drop SYS_CHROOT --cap-add NET_ADMIN"]
    {
        let container = Container::start(Engine::Podman, &format!("{options} --cap-add NET_RAW"));
        let message = stderr_of(&mut container.shell("uo2cb lab up --mode user --net namespaces"));
        assert_contains_all(&message, &["cannot create"]);
        assert_eq!(message.contains("run as root"), options.contains("--user"), "{message}");

        let options = format!("{options} --user 0 {}", options_in(&message));
        ok(&mut Container::start(Engine::Podman, &options).shell(NEEDS_EVERYTHING));
    }
}

/// The outer user namespace has its own copy of the sysctl, so the host's stays unchanged.
#[test]
#[ignore = "host tier: needs root and runc"]
fn the_remedy_for_disabled_user_namespaces_works() {
    let container = Container::start(Engine::Docker, &options_for("All but `uo2cb mount`, as any user"));

    let script = r#"exec unshare --map-root-user sh -ec '
        run() { setpriv --bounding-set -sys_admin uo2cb run -- true; }
        sysctl user.max_user_namespaces=0
        message=$(! run 2>&1); remedy=${message#*"as root, run: "}; ${remedy%%;*}
        run'"#;

    assert_eq!(
        ok(&mut container.shell(script)),
        "user.max_user_namespaces = 0\nuser.max_user_namespaces = 10000\n"
    );
}

#[test]
#[ignore = "host tier: needs root and runc"]
fn the_remedies_for_a_denied_mount_work() {
    for (user, cause) in [
        ("", "CAP_SYS_ADMIN is not available"),
        ("--user 2000", "CAP_SYS_ADMIN is not available"),
        ("--user 2000 --security-opt no-new-privileges", "no_new_privs"),
    ] {
        let mut options = format!("{ALLOW_FALLBACK} {user}");
        for denial in ["/dev/fuse does not exist", cause] {
            let container = Container::start(Engine::Docker, &options);
            let message = expect_error(&mut container.shell(MOUNT), 1, denial);
            if message.contains("use `uo2cb run`") {
                ok(&mut container.shell("uo2cb run -- true"));
            }
            let user = if message.contains("run as root") { "--user 0" } else { "" };
            options = format!("{options} {user} {}", options_in(&message));
        }
        ok(&mut Container::start(Engine::Docker, &options).shell(MOUNT));
    }
}

#[test]
#[ignore = "host tier: needs root and runc"]
fn a_device_file_without_the_cgroups_permission_is_not_blamed_on_its_mode() {
    let container = Container::start(Engine::Docker, "");
    let mut mount = container.shell(&format!("mknod -m 666 /dev/fuse c 10 229; {MOUNT}"));
    let message = expect_error(&mut mount, 1, "cannot open /dev/fuse");
    assert_eq!(options_in(&message), "--device /dev/fuse");
}

/// Root keeps what needs fewer rights than the default sandbox, even without asking for the fallback.
#[test]
#[ignore = "host tier: needs root and runc"]
fn root_is_refused_only_what_the_container_denies() {
    let admin = "--device /dev/fuse --cap-add SYS_ADMIN";
    let container = Container::start(Engine::Podman, admin);
    ok(&mut container.shell("uo2cb run --net host -- true"));

    // Podman's profile denies sethostname(2).
    let options = "--device /dev/fuse --security-opt systempaths=unconfined";
    ok(&mut Container::start(Engine::Podman, options).shell("uo2cb run -- true"));

    let container = Container::start(Engine::Docker, admin);
    ok(&mut container.shell("uo2cb lab up --nodes 1 --mode user; uo2cb lab run 1 --no-sandbox -- true"));
    expect_error(&mut container.shell("uo2cb lab run 1 -- true"), 125, "pivot_root(2) fails");
}

/// Podman lets an ordinary user create the lab's namespaces, but not a sandbox.
#[test]
#[ignore = "host tier: needs root and runc"]
fn a_lab_without_sandboxes_still_starts() {
    for (options, net) in [("--user 2000", "namespaces"), ("", "loopback")] {
        let container = Container::start(Engine::Podman, &format!("--device /dev/fuse {options}"));
        let script = format!("uo2cb lab up --mode user --net {net}; uo2cb lab kill 2; uo2cb lab down");
        expect_error(&mut container.shell(&script), 0, "`lab run` will need --no-sandbox");
    }
}
