//! Tests the heartbeat task, which stands in for a region's o2hb kernel thread. The region's `pid` attribute
//! holds the task's PID.

use std::fs;

use super::fixture::{create_disk, require_sandbox};
use crate::common::labs::Labs;
use crate::common::{User, for_each_user, ok, until};

const REGIONS: &str = "/sys/kernel/config/cluster/c/heartbeat";

/// The IDs of the daemon's threads that perform disk I/O.
fn disk_threads(daemon: u32) -> Vec<u32> {
    let threads = fs::read_dir(format!("/proc/{daemon}/task")).unwrap().flatten();
    let does_io =
        |thread: &fs::DirEntry| fs::read(thread.path().join("comm")).is_ok_and(|name| name == b"disk\n");
    threads.filter(does_io).map(|thread| thread.file_name().to_str().unwrap().parse().unwrap()).collect()
}

#[needs(Fuse, Namespaces)]
#[test]
fn the_task_is_named_after_the_region_and_exits_with_it() {
    let user = User::Current;
    require_sandbox(user);

    let script = format!(
        "cd {REGIONS}; pid=$(cat a-long-region-name/pid); cat /proc/$pid/comm
         rmdir a-long-region-name; timeout 60 sh -c \"while [ -e /proc/$pid ]; do sleep 0.1; done\""
    );
    let options = ["--nodes", "n1=127.0.0.1", "--local", "n1", "--region", "a-long-region-name=disk"];
    let (env, mut command) = user.command(&options);
    create_disk(&env, user, 1 << 20);

    assert_eq!(ok(command.args(["--fast-clock", "--", "sh", "-ec", &script])), "o2hb-a-long-reg\n");
}

fn commands_on_a_lab_node_see_the_task_and_set_the_heartbeats_priority(user: User) {
    let labs = Labs::of(user);
    labs.up_fast("--nodes 1 --disks 2");
    let run = |options: &str, script: &str| {
        let script = format!("cd {REGIONS}; {script}");
        ok(labs.command(&format!("lab run 1 {options} -- sh -ec")).arg(script))
    };

    let names = "cat /proc/$(cat R/pid)/comm /proc/$(cat R2/pid)/comm; cmp R/pid R/pid";
    for options in ["", "--shared-namespaces"] {
        assert_eq!(run(options, names), "o2hb-R\no2hb-R2\n", "{options}");
    }

    // The I/O priority of a heartbeat task persists after the command that sets it has exited. It does not
    // affect the tasks of other regions.
    run("", "ionice -c 2 -n 1 -p $(cat R/pid)");
    let priority = "ionice -p $(cat R/pid)";
    let wanted = "best-effort: prio 1\n";
    assert_eq!(run("", priority), wanted);
    assert_ne!(run("", "ionice -p $(cat R2/pid)"), wanted);
    run(
        "--shared-namespaces",
        &format!("timeout 60 sh -c 'until {priority} | grep -q \"prio 1\"; do sleep 0.1; done'"),
    );

    let daemon = labs.status("lab").nodes[0].lab.pid.unwrap();
    let threads = disk_threads(daemon);
    let best_effort_1 = Some(uo2cb_blockio::IoPriority(2 << 13 | 1));
    until("the disk I/O has the priority", || {
        threads.iter().any(|thread| uo2cb_blockio::IoPriority::of(*thread) == best_effort_1)
    });

    run(
        "--shared-namespaces",
        "pid=$(cat R2/pid); rmdir R2; timeout 60 sh -c \"while [ -e /proc/$pid ]; do sleep 0.1; done\"",
    );
}
for_each_user!(commands_on_a_lab_node_see_the_task_and_set_the_heartbeats_priority, needs(Fuse, Namespaces));
