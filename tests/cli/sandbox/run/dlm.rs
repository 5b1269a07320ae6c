//! /dlm in a sandbox, compared with the kernel's ocfs2_dlmfs.
//!
//! `dlm/kernel.txt` holds the output of `dlm/probe.pl` on a real kernel, and the vm tier checks that it is
//! still current. To regenerate it, run this command in `dlm/`, with an empty 1 MiB image: `uo2cb run --vm
//! --disk IMAGE -- sh -c 'sh online.sh && perl probe.pl >kernel.txt'`.

use std::process::Stdio;

use super::fixture::require_sandbox;
use crate::common::labs::Labs;
use crate::common::table::check_table;
use crate::common::{KillOnDrop, User, collapse_whitespace, for_each_user, ok, until};

fn dlmfs_answers_like_the_kernel(user: User) {
    require_sandbox(user);

    let probe = include_str!("dlm/probe.pl");
    let (_env, mut command) =
        user.command(&["--nodes", "n1=127.0.0.1", "--local", "n1", "--", "perl", "-e", probe]);
    let sandbox = ok(&mut command);
    let kernel = include_str!("dlm/kernel.txt");

    for (sandbox, kernel) in sandbox.lines().zip(kernel.lines()) {
        assert_eq!(sandbox, kernel);
    }
    assert_eq!(sandbox.lines().count(), kernel.lines().count());
}
for_each_user!(dlmfs_answers_like_the_kernel, needs(Fuse, Namespaces));

/// Defines `busy REGION`, which prints whether rmdir of the region fails. A region that is not pinned is removed.
const BUSY: &str =
    "busy() { rmdir /sys/kernel/config/cluster/c/heartbeat/$1 2>/dev/null && echo removed || echo busy; }";

fn a_domain_pins_regions(user: User) {
    require_sandbox(user);

    for (mode, script, expected) in [
        ("local", "mkdir /dlm/R /dlm/pool; busy R; busy R2; rmdir /dlm/R; busy R", "busy removed removed"),
        (
            "global",
            "mkdir /dlm/a /dlm/b; busy R; rmdir /dlm/a; busy R2; rmdir /dlm/b; busy R2",
            "busy busy removed",
        ),
        ("global", "cd /dlm; mkdir $(seq 100); busy R; cd /; umount /dlm; busy R", "busy removed"),
        // The sandbox exits while the domain exists.
        ("global", "mkdir /dlm/a; busy R", "busy"),
    ] {
        let (env, mut command) = user.command(&["--fast-clock", "--nodes=n1=127.0.0.1", "--local=n1"]);
        env.ok("format r");
        env.ok("format s");

        command.args(["--region=R=r", "--region=R2=s", &format!("--set=mode={mode}"), "--", "sh", "-ec"]);
        assert_eq!(collapse_whitespace(&ok(command.arg(format!("{BUSY}; {script}")))), expected, "{script}");
    }
}
for_each_user!(a_domain_pins_regions, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn a_domain_on_a_lab_node_acknowledges_events_and_outlasts_its_command() {
    let labs = Labs::of(User::Current);
    labs.up_fast("");
    labs.ok("lab wait agreed R");

    let script = "mkdir /dlm/R; uo2cb lab kill 3 >&2; uo2cb wait down n3 >&2; busy R";
    assert_eq!(labs.sh(2, &format!("{BUSY}; {script}")), "busy\n");

    assert_eq!(labs.sh(2, &format!("{BUSY}; busy R; rmdir /dlm/R; busy R")), "busy\nremoved\n");
}

/// Defines `lock MODE`, which prints whether the lock R/lock is granted without a wait.
const LOCK: &str = r#"mkdir -p /dlm/R
    lock() { perl -MFcntl -le "print sysopen(L, '/dlm/R/lock', O_CREAT | O_NONBLOCK | $1) ? 'granted' : 'refused'" 2>/dev/null; }"#;

#[needs(Fuse, Namespaces)]
#[test]
fn a_lock_excludes_the_other_nodes_of_a_lab() {
    let labs = Labs::of(User::Current);
    labs.up_fast("--nodes 2");
    let while_held = |mode: &str, node: u8| {
        let held = labs.path(format!("held{mode}{node}"));
        let script = format!("{LOCK}; lock O_RDONLY >&2; exec 3{mode}/dlm/R/lock; touch \"$0\"; cat");
        let mut holder = labs.command("lab run 1 -- sh -ec");
        let mut holder = holder.arg(script).arg(&held).stdin(Stdio::piped()).spawn().unwrap();
        until("n1 holds the lock", || held.exists());

        let answers = labs.sh(node, &format!("{LOCK}; lock O_RDONLY; lock O_RDWR"));
        drop(holder.stdin.take());
        assert!(holder.wait().unwrap().success());
        // A closed lock stays with its node.
        labs.ok("lab run all -- rm -f /dlm/R/lock");
        collapse_whitespace(&answers)
    };

    assert_eq!(while_held("<>", 2), "refused refused");
    assert_eq!(while_held("<>", 1), "granted granted");
    assert_eq!(while_held("<", 2), "granted refused");
    assert_eq!(labs.sh(2, &format!("{LOCK}; lock O_RDWR")), "granted\n");
}

/// Each attempt waits for the lock that n1 holds.
const WAITING_ROWS: &str = r#"
mkdir /dlm/R; touch /dlm/R/lock 2>/dev/null; timeout 0.3 sh -c ': </dlm/R/lock' 2>/dev/null; echo $? => 124
timeout 1 perl -MTime::HiRes=alarm -e '$SIG{ALRM} = sub {}; alarm 0.1; open L, "+</dlm/R/lock"'; echo $? => 124
{ : <>/dlm/R/lock && test -e releasing && echo granted; } & : <>/dlm/R/other; touch release; wait => granted
"#;

#[needs(Fuse, Namespaces)]
#[test]
fn a_blocking_open_waits_for_the_other_node() {
    let labs = Labs::of(User::Current);
    labs.up_fast("--nodes 2");
    let script = "mkdir /dlm/R; exec 3<>/dlm/R/lock; touch held; until [ -e release ]; do sleep 0.05; done; touch releasing";
    let mut holder = KillOnDrop(labs.command("lab run 1 -- sh -ec").arg(script).spawn().unwrap());
    until("n1 holds the lock", || labs.path("held").exists());

    check_table(labs.command("lab run 2"), WAITING_ROWS);

    assert!(holder.0.wait().unwrap().success());
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_node_that_is_stopped_releases_its_locks() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 2 --mode user");
    for node in [1, 2] {
        labs.sh(node, "ln -s $PWD/node/* heartbeat/R");
    }
    let script = "mkdir /dlm/R; exec 3<>/dlm/R/lock; touch held; sleep 600";
    let mut holder = labs.command("lab run 2 --shared-namespaces -- sh -ec");
    let _holder = KillOnDrop(holder.arg(script).spawn().unwrap());
    until("n2 holds the lock", || labs.path("held").exists());

    labs.ok("lab stop 2");
    assert_eq!(labs.sh(1, &format!("{LOCK}; lock O_RDWR; uo2cb wait up n2 --timeout 0 >&2")), "granted\n");
}

/// The pause exceeds the time for which a client waits for a node.
#[needs(Fuse, Namespaces)]
#[test]
fn a_long_pause_fails_no_call() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 1 --mode user");
    let script = "until [ -e end ]; do mkdir /dlm/R; : <>/dlm/R/lock; rm -r /dlm/R; : >started; done";
    let mut user = KillOnDrop(labs.command("lab run 1 -- sh -ec").arg(script).spawn().unwrap());
    until("the loop runs", || labs.path("started").exists());

    for step in ["pause 1", "sleep 6s", "resume 1"] {
        labs.ok(&format!("lab {step}"));
    }

    labs.write("end", "");
    assert!(user.0.wait().unwrap().success());
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_symlink_from_before_the_first_domain_and_the_last_boot_evicts_nobody() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 2 --mode user");
    labs.sh(1, "ln -s $PWD/node/* heartbeat/R");
    labs.ok("lab kill 2");
    labs.ok("lab start 2");
    assert_eq!(labs.sh(2, &format!("ln -s $PWD/node/* heartbeat/R; {LOCK}; lock O_RDWR")), "granted\n");

    assert_eq!(labs.sh(1, &format!("rm heartbeat/R/n2; {LOCK}; lock O_RDWR")), "refused\n");
}

#[needs(Fuse, Namespaces)]
#[test]
fn outside_a_lab_no_lock_is_granted_while_another_node_is_in_its_region() {
    require_sandbox(User::Current);
    let options = ["--mode=user", "--nodes=n1=127.0.0.1,n2=127.0.0.2", "--local=n1", "--region=R"];
    let (_env, mut command) = User::Current.command(&options);
    let script = format!(
        "{LOCK}; cd /sys/kernel/config/cluster/c
        ln -s $PWD/node/n1 heartbeat/R; lock O_RDWR
        mkdir heartbeat/other; ln -s $PWD/node/n2 heartbeat/other; lock O_RDWR
        ln -s $PWD/node/n2 heartbeat/R; lock O_RDWR
        rm heartbeat/R/n2; lock O_RDWR"
    );

    assert_eq!(ok(command.args(["--", "sh", "-ec", &script])), "granted\ngranted\nrefused\ngranted\n");
}
