//! `lab logs --follow`.

use std::process::{Child, Stdio};

use crate::common::labs::Labs;
use crate::common::processes::wait_for_exit;
use crate::common::{User, assert_contains_all, stdout_lines};

fn follow(labs: &Labs) -> Child {
    labs.command("lab logs --follow").stdout(Stdio::piped()).spawn().unwrap()
}

#[needs(Fuse, Namespaces)]
#[test]
fn each_line_is_printed_once_until_the_lab_is_removed() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 2 --mode user");
    labs.ok("lab run 1 --log -- echo before");
    let mut follower = follow(&labs);
    let mut lines = stdout_lines(&mut follower);
    assert!(lines.any(|line| line.ends_with("n1   | before")));

    labs.ok("lab kill 2");
    assert!(lines.any(|line| line.ends_with("fault: n2 killed")));

    labs.ok("lab start 2");
    labs.ok("lab run 2 --log -- echo last");
    labs.ok("lab down");
    assert!(!labs.path("lab").exists());

    let rest = Vec::from_iter(lines).join("\n");
    assert_contains_all(&rest, &["n2   booted", "n2   | last", "n1   stopping"]);
    assert!(!rest.contains("| before"), "{rest}");
    assert!(wait_for_exit(&mut follower).success());
}

#[needs(Fuse, Namespaces)]
#[test]
fn following_ends_without_a_reader_or_a_running_lab() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 1 --mode user");
    let mut follower = follow(&labs);

    drop(follower.stdout.take());
    assert!(wait_for_exit(&mut follower).success());

    labs.ok("lab down --keep");
    assert_eq!(labs.ok("lab logs --follow"), labs.ok("lab logs"));
}
