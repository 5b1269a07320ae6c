//! Node lists, `all`, and the hints for common mistakes on the command line.

use crate::common::labs::Labs;
use crate::common::{User, assert_contains_all};

#[needs(Fuse, Namespaces)]
#[test]
fn network_faults_accept_groups() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --nodes 4 --mode user --net namespaces");
    let partitioned =
        || -> Vec<_> { labs.status("lab").cut.into_iter().filter(|(from, to)| from < to).collect() };

    for groups in ["1,2 3,4", "n1,n2", "all 3,4"] {
        labs.ok(&format!("lab partition {groups}"));
        assert_eq!(partitioned(), [(1, 3), (1, 4), (2, 3), (2, 4)], "{groups}");
        assert_eq!(labs.status("lab").cut.len(), 8, "{groups}");
        labs.ok("lab heal 1 3,4");
        assert_eq!(partitioned(), [(2, 3), (2, 4)], "{groups}");
        labs.ok("lab heal all");
    }

    labs.fails("lab partition 1,2 2,3", "must be different nodes");
    labs.fails("lab partition 1,2,3,4", "the list leaves no other node");
    labs.fails("lab partition 1,2 3,5", "unknown node n5");
    assert_eq!(partitioned(), []);

    labs.ok("lab partition all");
    assert_eq!(partitioned().len(), 6);
}

#[needs(Fuse, Namespaces)]
#[test]
fn node_commands_accept_lists_and_all() {
    let labs = Labs::of(User::Current);
    labs.up_fast("--nodes 4");
    let states = || -> Vec<_> { (1..=4).map(|num| labs.node(num).0).collect() };
    labs.ok("lab wait up all R --on all");
    labs.ok("lab wait connected all");

    labs.ok("lab disk-fault 3,4 hang");
    labs.ok("lab wait fenced 3,4");
    labs.ok("lab wait down n3,n4");
    labs.fails("lab wait up 1,9", "unknown node 9");
    labs.ok("lab disk-fault all none");

    labs.ok("lab pause all");
    assert_eq!(states(), ["paused", "paused", "fenced", "fenced"]);
    labs.ok("lab resume all");
    labs.ok("lab start all");
    assert_eq!(states(), ["up"; 4]);
    labs.ok("lab kill all");
    assert_eq!(states(), ["killed"; 4]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_duration_without_a_unit_warns_once() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --mode user --net namespaces");
    let warning = "uo2cb: warning: the duration 100 has no unit and means seconds; write 100s or 100ms\n";

    let (_, stderr) = labs.expect_exit("lab delay 100 3", 0);
    assert_eq!(stderr, warning);
    assert_eq!(labs.status("lab").late[0].ms, 100_000);

    let (_, stderr) = labs.expect_exit("lab wait steady R --timeout 100", 0);
    assert_eq!(stderr, warning);

    let (_, stderr) = labs.expect_exit("lab wait steady R --timeout 0", 0);
    assert_eq!(stderr, "");
}

#[needs(Fuse, Namespaces)]
#[test]
fn common_mistakes_get_a_remedy() {
    let labs = Labs::of(User::Current);
    labs.write("my-stack", "#!/bin/sh\n");

    for (line, remedy) in [
        ("lab check -- ./my-stack", "Permission denied; make it executable with: chmod +x ./my-stack"),
        ("run -- ./my-stack", "chmod +x ./my-stack"),
        ("lab check -- my-stack", "to run the file in the current directory, write ./my-stack"),
        ("run -- script-that-is-missing", "No such file or directory\n"),
        ("run --disk my-stack", "use --device my-stack"),
        ("run ls -l", "put `--` before the command: uo2cb run -- ls -l"),
    ] {
        labs.fails(line, remedy);
    }

    assert_contains_all(&labs.ok("lab top --help"), &["\n  uo2cb lab top\n"]);
    assert_contains_all(&labs.ok("help --help"), &["Pages of the manual"]);
}
