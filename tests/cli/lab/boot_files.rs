//! A restarted node applies its /etc/ocfs2/cluster.conf and /etc/default/o2cb.

use crate::common::labs::Labs;
use crate::common::{TestEnv, User, assert_contains_all, expect_exit, for_each_user, ok};

/// Prints the node's configuration, or nothing if it has no cluster.
const SHOW: &str = "cd /sys/kernel/config/cluster; for c in */; do [ -d $c ] || continue; cd $c
    echo $c node/* heartbeat/*/ $(cat idle_timeout_ms keepalive_delay_ms heartbeat/dead_threshold heartbeat/mode); done";
/// Each timeout differs from o2cb's default, so that a test can tell whether a node has read its files.
const UP: &str = "lab up --nodes 2 --fast-clock --set dead_threshold=32";
const UNEDITED: &str = "c/ node/n1 node/n2 heartbeat/R/ 5000 1000 32 local\n";

/// Runs a script on n2, in which `$conf` and `$defaults` are the files that the init script reads.
fn sh(labs: &Labs, script: &str) -> String {
    let names = "conf=/etc/ocfs2/cluster.conf; defaults=/etc/default/o2cb";
    let red_hat = "[ -e /etc/sysconfig/o2cb ] && [ -d /run/world/kept ] && defaults=/etc/sysconfig/o2cb";
    ok(labs.command("lab run 2 -- sh -ec").arg(format!("{names}; {red_hat}; {script}")))
}

/// Restarts n2, and returns the standard error of `lab start`.
#[track_caller]
fn restart(labs: &Labs, status: i32) -> String {
    labs.ok("lab stop 2");
    labs.expect_exit("lab start 2", status).1
}

fn a_rolling_timeout_change_splits_the_cluster(user: User) {
    let labs = Labs::of(user);
    labs.ok(UP);
    labs.ok("lab wait connected n1 --on 2");
    assert_eq!(sh(&labs, SHOW), UNEDITED);

    assert_eq!(restart(&labs, 0), "");
    assert_eq!(sh(&labs, SHOW), UNEDITED);
    labs.ok("lab wait connected n1 --on 2");

    sh(&labs, "sed -i s/IDLE_TIMEOUT_MS=.*/IDLE_TIMEOUT_MS=9000/ $defaults");
    labs.ok("lab stop 2");
    labs.ok("lab wait down n2");
    // The node may be fenced as soon as it is up.
    labs.run("lab start 2");
    labs.ok("lab sleep 10s");

    assert!(!labs.run("lab wait connected n2 --on 1 --timeout 10s").status.success());
    assert_contains_all(&labs.ok("lab logs"), &["9000 ms", "5000 ms"]);
}
for_each_user!(a_rolling_timeout_change_splits_the_cluster, needs(Fuse, Namespaces));

fn edits_are_applied(labs: &Labs) {
    let edit = r#"printf '\357\273\277export O2CB_ENABLED="true"\r\n# later\r\nO2CB_BOOTCLUSTER=web # new\r\n' >$defaults
        printf "O2CB_HEARTBEAT_THRESHOLD='61'" >>$defaults
        sed -i 's/= c$/= web/; s/= local/= global/; s/= n1/= other/; s/number = 1/number = 9/' $conf
        printf 'heartbeat:\n\tcluster = web\n\tregion = R\n' >>$conf
        mv $conf $conf.new; ln -s $conf.new $conf"#;
    labs.ok("lab stop 1");
    sh(labs, edit);

    labs.ok("lab kill 2");
    let (_, warnings) = labs.expect_exit("lab start 2", 0);
    assert_contains_all(&warnings, &["warning: n2: /etc/", "o2cb:1: the file begins with a byte-order mark"]);
    assert_eq!(sh(labs, SHOW), "web/ node/n2 node/other heartbeat/R/ 30000 2000 61 global\n");

    sh(labs, "sed -i s/true/false/ $defaults");
    assert_contains_all(&restart(labs, 0), &["O2CB_ENABLED is not true"]);
    assert_eq!(sh(labs, SHOW), "");
    labs.ok("lab status");
}

#[needs(Fuse, Namespaces)]
#[test]
fn edits_are_applied_in_a_sandbox() {
    let labs = Labs::of(User::Current);
    labs.ok(UP);
    edits_are_applied(&labs);
}

#[test]
fn edits_are_applied_in_the_fallback() {
    let labs = Labs { env: TestEnv::new() };
    expect_exit(labs.command(UP).env("UO2CB_FALLBACK", "force"), 0);
    edits_are_applied(&labs);
}

#[needs(Fuse, Namespaces)]
#[test]
fn global_heartbeat_starts_only_the_listed_regions() {
    let labs = Labs::of(User::Current);
    labs.ok(&format!("{UP},mode=global --disks 2"));
    labs.ok("lab stop 1");
    let regions = || sh(&labs, "cd /sys/kernel/config/cluster/c/heartbeat; echo */");
    assert_eq!(regions(), "R/ R2/\n");

    let remove_first_stanza = "line=$(grep -n -m1 ^heartbeat: $conf); sed -i ${line%%:*},+3d $conf";
    sh(&labs, remove_first_stanza);
    assert_eq!(restart(&labs, 0), "");
    assert_eq!(regions(), "R2/\n");

    sh(&labs, remove_first_stanza);
    assert_contains_all(&restart(&labs, 0), &["warning: n2: no region was started", "(R, R2)"]);
    assert_eq!(regions(), "*/\n");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_bad_file_is_reported_and_can_be_repaired() {
    let labs = Labs::of(User::Current);
    labs.ok(UP);
    labs.ok("lab stop 1");
    sh(&labs, "cp $conf $defaults $UO2CB_DATA");
    for (edit, error) in [
        ("echo 'O2CB_IDLE_TIMEOUT_MS = 9000' >>$defaults", "/o2cb:6: \"O2CB_IDLE_TIMEOUT_MS = 9000\" is not"),
        (
            "sed -i s/=c$/=web/ $defaults",
            "cluster web is not defined (found c); select one with O2CB_BOOTCLUSTER",
        ),
        ("sed -i 's/number = 2/number = x/' $conf", "/etc/ocfs2/cluster.conf:15: number"),
        ("sed -i 's/= n2/= n7/' $conf", "the local node n2 is not one of the configured nodes"),
        ("rm $conf; mkfifo $conf", "cannot read /etc/ocfs2/cluster.conf: not a regular file"),
        (
            "sed -i s/local/global/ $conf; printf 'heartbeat:\n\tcluster = c\n\tregion = X\n' >>$conf",
            "no disk for region X",
        ),
        // Only the daemon can find this error.
        ("sed -i '17s/=.*/= 192.0.2.1/' $conf", "192.0.2.1 is not an address of this host"),
    ] {
        sh(&labs, edit);
        assert_contains_all(&restart(&labs, 1), &["n2 booted without a cluster", error, "uo2cb lab run 2"]);
        assert_eq!(sh(&labs, SHOW), "");
        sh(&labs, "rm $conf; cp $UO2CB_DATA/cluster.conf $conf; cp $UO2CB_DATA/o2cb $defaults");
    }
    assert_eq!(restart(&labs, 0), "");
    assert_eq!(sh(&labs, SHOW), UNEDITED);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_lab_has_short_timeouts_by_default() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 2 --fast-clock");
    assert_eq!(sh(&labs, SHOW), "c/ node/n1 node/n2 heartbeat/R/ 5000 1000 7 local\n");
}
