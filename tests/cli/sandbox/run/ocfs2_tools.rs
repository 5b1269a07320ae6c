//! Runs Debian's unmodified ocfs2-tools in the sandbox.

use super::fixture::{create_disk, require_root_sandbox, require_sandbox};
use crate::common::table::run_scripts;
use crate::common::{User, for_each_user, ok, require_file, text};

/// Whether a command must succeed, and a text that its output must contain.
#[derive(Clone, Copy)]
enum Outcome {
    Works(&'static str),
    Fails(&'static str),
}

use Outcome::{Fails, Works};

type Row = (&'static str, Outcome);

/// The commands whose result differs for an ordinary user.
const UNPRIVILEGED_OVERRIDES: [Row; 1] = [
    // ioprio_set(2) grants the real-time class only to the host's root. The tool ignores the status of ionice.
    ("ocfs2_hb_ctl -P -d /dev/sdx", Works("Operation not permitted")),
];

/// The value of `$MKFS` in the commands below.
const MKFS: &str =
    "mkfs.ocfs2 -q -x -F -J size=4M -b 4096 -C 4096 -N 4 --cluster-stack=o2cb --cluster-name=c";

const CONFIGURE: &[Row] = &[
    ("o2cb add-cluster x", Works("")),
    ("o2cb remove-cluster x", Works("")),
    ("o2cb add-cluster c", Works("")),
    ("o2cb add-node c n1 --ip 127.0.0.1 --port 7777 --number 1", Works("")),
    ("o2cb add-node c n2 --ip 127.0.0.2 --port 7777 --number 2", Works("")),
    ("o2cb remove-node c n2", Works("")),
    ("o2cb list-clusters", Works("c")),
    ("o2cb list-cluster c", Works("ip_address = 127.0.0.1")),
    ("o2cb list-nodes c", Works("name = n1")),
    ("o2cb cluster-status c", Fails("offline")),
    (
        "sed -i 's/^O2CB_ENABLED=.*/O2CB_ENABLED=true/; s/^O2CB_BOOTCLUSTER=.*/O2CB_BOOTCLUSTER=c/' /etc/default/o2cb",
        Works(""),
    ),
    ("/etc/init.d/o2cb load", Works("Mounting ocfs2_dlmfs filesystem at /dlm: OK")),
    ("o2cluster -r", Fails("Unable to access cluster service")),
    ("mounted.ocfs2 -d", Works("Device")),
];

const LOCAL: &[Row] = &[
    ("$MKFS /dev/sdx", Works("")),
    ("mounted.ocfs2 -d", Works("o2cb   c")),
    ("mounted.ocfs2 -f", Works("Not mounted")),
    ("o2cluster -o /dev/sdx", Works("o2cb,c,local")),
    ("o2cb register-cluster c", Works("")),
    ("o2cb cluster-status c", Works("online")),
    ("o2cluster -r", Works("o2cb,c,local")),
    ("o2cb unregister-cluster c", Works("")),
    ("/etc/init.d/o2cb online c", Works("Registering O2CB cluster \"c\": OK")),
    ("/etc/init.d/o2cb online-status c", Works("online")),
    ("pgrep -x o2hbmonitor", Works("")),
    ("/etc/init.d/o2cb status", Works("Checking O2CB cluster \"c\": Online")),
    ("ocfs2_hb_ctl -I -d /dev/sdx", Works(": 0 refs")),
    ("ocfs2_hb_ctl -S -d /dev/sdx o2cb", Works("")),
    ("ocfs2_hb_ctl -I -d /dev/sdx", Works(": 1 refs")),
    (
        "ocfs2_hb_ctl -I -u $(ls -d /sys/kernel/config/cluster/c/heartbeat/*/ | xargs basename)",
        Works(": 1 refs"),
    ),
    ("/etc/init.d/o2cb status", Works("Checking O2CB heartbeat: Active")),
    ("ocfs2_hb_ctl -P -d /dev/sdx", Works("")),
    ("debugfs.ocfs2 -R hb /dev/sdx", Works("   1: ")),
    ("ocfs2_hb_ctl -K -d /dev/sdx o2cb", Works("")),
    ("/etc/init.d/o2cb offline c", Works("Unregistering O2CB cluster \"c\": OK")),
    // o2hbmonitor has been signaled and exits shortly.
    ("for look in $(seq 1000); do pgrep -x o2hbmonitor || exit 1; sleep 0.01; done", Fails("")),
    ("/etc/init.d/o2cb start", Works("Registering O2CB cluster \"c\": OK")),
    ("/etc/init.d/o2cb stop", Works("Unmounting ocfs2_dlmfs filesystem: OK")),
    ("/etc/init.d/o2cb load", Works("Mounting ocfs2_dlmfs filesystem at /dlm: OK")),
    ("/etc/init.d/o2cb unload", Works("Unmounting ocfs2_dlmfs filesystem: OK")),
    ("/etc/init.d/o2cb status", Works("Driver for \"ocfs2_dlmfs\": Not loaded")),
];

const GLOBAL: &[Row] = &[
    ("$MKFS --global-heartbeat /dev/sdx", Works("")),
    ("o2cluster -o /dev/sdx", Works("o2cb,c,global")),
    ("o2cb add-heartbeat c /dev/sdx", Works("")),
    ("o2cb remove-heartbeat c /dev/sdx", Works("")),
    ("o2cb add-heartbeat c /dev/sdx", Works("")),
    ("o2cb heartbeat-mode c global", Works("")),
    ("o2cb list-heartbeats c | grep -E '[0-9A-F]{32}'", Works("region = ")),
    ("o2cb register-cluster c", Works("")),
    ("cat /sys/kernel/config/cluster/c/heartbeat/mode", Works("global")),
    ("o2cb start-heartbeat c", Works("Global heartbeat started")),
    ("/etc/init.d/o2cb status", Works("Heartbeat mode: Global")),
    ("o2info --volinfo /dev/sdx", Works("Node Slots: 4")),
    ("ls /sys/kernel/config/cluster/c/heartbeat", Works("mode")),
    ("o2cb stop-heartbeat c", Works("Global heartbeat stopped")),
    ("/etc/init.d/o2cb offline c", Works("Unregistering O2CB cluster \"c\": OK")),
    ("o2cb cluster-status c", Fails("offline")),
];

/// Programs that lock a clustered volume through /dlm.
const LOCKING: &[Row] = &[
    ("$MKFS /dev/sdx", Works("")),
    ("fsck.ocfs2 -f -y /dev/sdx", Fails("Unable to access cluster service")),
    ("/etc/init.d/o2cb online c", Works("Registering O2CB cluster \"c\": OK")),
    ("fsck.ocfs2 -f -y /dev/sdx", Works("All passes succeeded")),
    ("tunefs.ocfs2 -L other /dev/sdx && mounted.ocfs2 -d", Works("other")),
    ("echo y | tunefs.ocfs2 -N 5 /dev/sdx && tunefs.ocfs2 -Q '%N' /dev/sdx", Works("5")),
    ("echo y | mkfs.ocfs2 -J size=4M -b 4096 -C 4096 -N 4 -L over /dev/sdx 2>&1", Works("successful")),
    ("ls /dlm /sys/kernel/config/cluster/c/heartbeat | grep -v : | xargs", Works("dead_threshold mode")),
];

/// Runs [`CONFIGURE`] and then `rows` in one sandbox.
fn check(user: User, rows: &[Row]) {
    require_root_sandbox();
    require_sandbox(user);
    require_tools();

    let rows = [CONFIGURE, rows].concat();
    let (env, mut command) = user.command(&["--hostname", "n1", "--device", "disk=sdx"]);
    command.env("MKFS", MKFS);
    create_disk(&env, user, DISK_BYTES);

    let results = run_scripts(command, rows.iter().map(|(command, _)| *command));

    for ((command, outcome), (output, success)) in rows.iter().zip(&results) {
        let override_row = UNPRIVILEGED_OVERRIDES
            .iter()
            .find(|(overridden, _)| user == User::Nobody && overridden == command);
        let (must_succeed, expected) = match override_row.map_or(outcome, |(_, outcome)| outcome) {
            Works(expected) => (true, expected),
            Fails(expected) => (false, expected),
        };

        let context = format!("{user:?} {command}: {output}\nall: {results:#?}");
        assert_eq!(*success, must_succeed, "wrong exit status: {context}");
        assert!(output.contains(expected), "{expected:?} is missing: {context}");
    }
}

/// The smallest disk that mkfs.ocfs2 accepts.
const DISK_BYTES: u64 = 40 << 20;

fn require_tools() {
    ["/sbin/o2cb", "/etc/init.d/o2cb", "/usr/bin/killall"].into_iter().for_each(require_file);
}

fn tools_work_with_local_heartbeat(user: User) {
    check(user, LOCAL);
}
for_each_user!(tools_work_with_local_heartbeat, ignore = "host tier: needs root and ocfs2-tools");

fn tools_work_with_global_heartbeat(user: User) {
    check(user, GLOBAL);
}
for_each_user!(tools_work_with_global_heartbeat, ignore = "host tier: needs root and ocfs2-tools");

fn tools_lock_a_volume_through_dlmfs(user: User) {
    check(user, LOCKING);
}
for_each_user!(tools_lock_a_volume_through_dlmfs, ignore = "host tier: needs root and ocfs2-tools");

/// fsck.ocfs2 locks the volume through /dlm. This must also work if `uo2cb run` configures the cluster
/// itself, in which case no init script runs to mount /dlm.
fn fsck_works_without_the_init_script(user: User) {
    require_sandbox(user);
    require_tools();

    let (env, mut command) =
        user.command(&["--device", "disk=sdx", "--nodes", "n1=127.0.0.1", "--local", "n1"]);
    create_disk(&env, user, DISK_BYTES);
    let format = "mkfs.ocfs2 -q -x -F -J size=4M -N 4 --cluster-stack=o2cb --cluster-name=web disk";
    ok(env.external("sh").args(["-c", format]));

    ok(command.args(["--cluster", "web", "--", "fsck.ocfs2", "-f", "-y", "/dev/sdx"]));
}
for_each_user!(fsck_works_without_the_init_script, ignore = "host tier: needs root and ocfs2-tools");

/// The disk fails from the seventh write on. After the self-fence, the script exits with 3, but `uo2cb run`
/// must return 86, the exit status of a self-fence.
#[test]
#[ignore = "host tier: needs root and ocfs2-tools"]
fn failing_disk_causes_a_warning_and_then_a_fence() {
    let user = User::Nobody;
    require_sandbox(user);
    require_tools();

    let script = "$MKFS /dev/sdx
        o2cb add-cluster c && o2cb add-node c n1 --ip 127.0.0.1 --port 7777 --number 1 && o2cb register-cluster c
        echo 7 > /sys/kernel/config/cluster/c/heartbeat/dead_threshold
        ocfs2_hb_ctl -S -d /dev/sdx o2cb && o2hbmonitor -w 20 || exit 1
        while cat /sys/kernel/config/cluster/heartbeat_mode; do sleep 0.01; done; exit 3";
    // The region is steady after five writes. Writes fail only from the seventh on, so the heartbeat can
    // start.
    let options =
        ["--hostname", "n1", "--device", "disk=sdx", "--log", "log", "--disk-fault", "eio=write@7.."];
    let (env, mut command) = user.command(&options);
    create_disk(&env, user, DISK_BYTES);

    let output = command.env("MKFS", MKFS).args(["--", "sh", "-c", script]).output().unwrap();

    let log = env.read("log");
    let err = text(&output.stderr);
    assert_eq!(output.status.code(), Some(86), "{err}{log}");
    assert!(err.contains("uo2cb: the node was fenced: heartbeat write timeout on region "), "{err}");
    assert!(log.contains("o2hbmonitor: Last ping "), "{log}");
}
