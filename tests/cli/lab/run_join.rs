//! Tests `lab run --shared-namespaces` and name resolution, which a real cluster stack needs. Its daemon and its CLI are
//! started by separate `lab run` commands, and it addresses nodes by name.

use std::fs;

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all, for_each_user, ok, processes, until};

/// Starts a background daemon, with `$0` in its command line so that the test can find it. On request, the
/// daemon reports the file system type of /sys/kernel/config.
const DAEMON: &str = r#"
mkfifo /run/ask /run/answer
echo 'while read line </run/ask; do stat -fc %t /sys/kernel/config >/run/answer; done' >/run/daemon
setsid sh /run/daemon "$0" </dev/null >/dev/null 2>&1 &
echo $! >/run/daemon.pid
"#;

const TOOL: &str = "echo >/run/ask; cat /run/answer";

fn daemons_are_found_by_later_commands(user: User) {
    let labs = Labs::of(user);
    labs.ok("lab up --mode user --nodes 2");
    let shell = |script: &str| {
        let mut command = labs.command("lab run 1 --shared-namespaces -- sh -c");
        command.arg(script);
        command
    };
    let mark = labs.path("mark").display().to_string();

    // Concurrent `--shared-namespaces` commands must enter the same sandbox.
    let mut concurrent = shell("echo >/run/also").spawn().unwrap();
    ok(shell(DAEMON).arg(&mark));
    assert!(concurrent.wait().unwrap().success());

    for (script, expected) in [
        // A stack's library reads these files first.
        ("cat /sys/o2cb/interface_revision", "5\n"),
        ("cat /sys/o2cb/heartbeat_mode", "user\n"),
        ("kill -0 $(cat /run/daemon.pid)", ""),
        ("ls /run/also", "/run/also\n"),
        ("hostname", "n1\n"),
        // The daemon's statfs(2) must still return the configfs magic, although the `lab run` that started the
        // daemon has exited.
        (TOOL, "62656570\n"),
    ] {
        assert_eq!(ok(&mut shell(script)), expected, "{script}");
    }
    assert_eq!(shell("exit 7").status().unwrap().code(), Some(7));
    let here = fs::canonicalize(labs.path(".")).unwrap();
    assert_eq!(labs.ok("lab run 1 --shared-namespaces -- pwd").trim(), here.to_str().unwrap());

    let sees_pid_file =
        |options: &str| labs.run(&format!("lab run {options} -- ls /run/daemon.pid")).status.success();
    assert!(sees_pid_file("1"));
    assert!(!sees_pid_file("2 --shared-namespaces"));

    // As on a real host, the daemon dies with the node, and /run is empty after the next boot.
    labs.ok("lab kill 1");
    until("the daemon has exited", || !processes::all().any(|pid| processes::cmdline(pid).contains(&mark)));
    labs.ok("lab start 1");
    assert!(!sees_pid_file("1 --shared-namespaces"));
}
for_each_user!(daemons_are_found_by_later_commands, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn node_names_resolve_to_their_addresses() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --mode user --nodes 2");
    let address = &labs.status("lab").nodes[1].lab.address;

    let found = labs.ok("lab run 1 -- getent hosts n2");
    assert_eq!(found.split_whitespace().collect::<Vec<_>>(), [address.split(':').next().unwrap(), "n2"]);
    assert_contains_all(&labs.ok("lab run 1 -- getent hosts localhost"), &["localhost"]);
}

/// The first `--shared-namespaces` command starts a process that lives as long as the node.
#[needs(Fuse, Namespaces)]
#[test]
fn background_processes_release_the_descriptors_of_the_caller() {
    let labs = Labs::of(User::Current);
    for command in [
        "lab up --mode user --nodes 2",
        "lab run 1 --shared-namespaces -- true",
        "lab run all --shared-namespaces -- true",
    ] {
        ok(&mut labs.shell(&format!("flock lock \"$0\" {command}")));
        until(command, || labs.shell("flock -n lock true").status().unwrap().success());
    }
}
