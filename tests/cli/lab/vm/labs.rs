//! Tests of `uo2cb lab up --vm` and `uo2cb lab check --vm`.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until_every;

use super::fixture::{panic_command, with_kernel};
use crate::checks::check_stack::patched_example;
use crate::common::labs::Labs;
use crate::common::random_kill::{MarkedProcesses, Role, kill_count_and_rng};
use crate::common::{User, assert_contains_all, expect_exit, kernel, ok, text};

const KILLS: usize = 2;
/// The longest delay before a kill. A kill may come while the VMs boot, or afterwards.
const MAX_DELAY_MS: u64 = 25_000;

/// Disables address space randomization in the guest. With randomization, QEMU must translate the code of a
/// program and its libraries again each time the program starts, which is slow.
const NO_ASLR: &str = "--append norandmaps";

/// Each `lab status` queries every guest, which is expensive under emulation.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Serializes the tests with VM labs, which use a lot of CPU.
static VM_LAB_LOCK: std::sync::Mutex<()> = std::sync::Mutex::new(());

#[test]
#[ignore = "vm tier: needs QEMU"]
fn lab_cleans_up_after_any_kill() {
    let kernel = kernel();
    let _guard = VM_LAB_LOCK.lock();
    let (kills, mut rng) = kill_count_and_rng(KILLS);

    for role in [Role::Keeper, Role::Qemu, Role::Parent].into_iter().cycle().take(kills) {
        let labs = Labs::of(User::Nobody);
        let mut started = MarkedProcesses::new(&labs.env);
        let up = format!("lab up --vm {NO_ASLR} --nodes 2");
        let mut up = started.spawn(&mut with_kernel(&labs, &up, &kernel));

        std::thread::sleep(Duration::from_millis(rng.below(MAX_DELAY_MS)));
        started.kill(role, &up);
        let down = labs.run("lab down");
        up.wait().unwrap();

        // If the kill prevented the lab from starting, there is no lab to shut down.
        assert!(down.status.success() || text(&down.stderr).contains("no lab found"), "{down:?}");
        started.assert_cleaned_up();
    }
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn vm_lab_runs_commands_and_survives_faults() {
    let kernel = kernel();
    let labs = Labs::of(User::Nobody);
    let _guard = VM_LAB_LOCK.lock();

    let inner = labs.path("inner");
    fs::create_dir(&inner).unwrap();
    std::os::unix::fs::chown(&inner, Some(65534), Some(65534)).unwrap();
    let up = format!("lab --dir ../lab up --vm {NO_ASLR} --nodes 3");
    ok(with_kernel(&labs, &up, &kernel).current_dir(&inner));
    until_every(POLL_INTERVAL, "every node sees all nodes as up", || {
        (1..=3).all(|node| labs.node(node) == ("up".into(), vec!["n1".into(), "n2".into(), "n3".into()]))
    });
    let vms = qemu_pidfds(&labs);
    assert_eq!(vms.len(), 3);

    let printed =
        labs.ok("lab run 2 -- cat /proc/sys/kernel/hostname /sys/kernel/config/cluster/c/heartbeat/R/dev");
    assert_eq!(printed, "n2\nvda\n");
    working_directory_is_shared(&labs, &inner);
    commands_reach_all_nodes(&labs);
    ssh_and_scp_reach_other_nodes(&labs);
    the_data_directory_supports_shared_mappings(&labs);
    changed_programs_are_not_served_from_cache(&labs);
    labs.fails(
        "lab run 2 -- ./uo2cb bridge corosync --region R --fence-policy wait=30s",
        "use --fence-policy confirm",
    );

    a_guest_kills_n3(&labs, &vms[2]);
    an_isolated_node_is_fenced_and_rejoins(&labs);
    a_node_with_a_background_process_stops(&labs);
    assert_contains_all(&labs.read("lab/n2.console"), &["sysrq: Resetting"]);
    a_kernel_panic_is_a_violation(&labs);
    a_killed_daemon_is_noticed(&labs);
    a_crash_during_a_shutdown_is_reported(&labs);

    labs.ok("lab down");
    assert!(vms.iter().all(has_exited));
}

fn commands_reach_all_nodes(labs: &Labs) {
    let mut all: Vec<_> = labs.ok("lab run all -- hostname").lines().map(str::to_owned).collect();
    all.sort();
    assert_eq!(all, ["n1: n1", "n2: n2", "n3: n3"]);

    let mut command = labs.command("lab run 1 -- sh -c");
    let output = command.arg("ssh -o Some=thing root@n3 'hostname; exit 7'; echo $?").output().unwrap();
    assert_eq!(text(&output.stdout), "n3\n7\n", "{output:?}");
}

fn a_guest_kills_n3(labs: &Labs, qemu_of_n3: &OwnedFd) {
    let job = labs.command("lab run 3 -- sleep 1000").spawn().unwrap();

    labs.ok("lab run 1 -- ./uo2cb lab kill 3");

    assert!(has_exited(qemu_of_n3));
    assert_contains_all(&labs.read("lab/faults.log"), &[r#""by":1"#]);
    assert_eq!(job.wait_with_output().unwrap().status.to_string(), "signal: 9 (SIGKILL)");
    labs.ok("lab wait down n3");
}

/// Isolates n2. Afterwards, all three nodes run again.
fn an_isolated_node_is_fenced_and_rejoins(labs: &Labs) {
    labs.ok("lab partition 2");
    until_every(POLL_INTERVAL, "n2 is fenced", || labs.node(2).0 == "fenced");
    let why = &labs.status("lab").nodes[1].lab.why;
    assert!(why.contains("doesn't include the lowest active node 1"), "{why}");

    labs.ok("lab heal");
    labs.ok("lab start 2, 3");
    until_every(POLL_INTERVAL, "n2 and n3 have rejoined", || labs.node(1).1.len() == 3);
}

fn a_node_with_a_background_process_stops(labs: &Labs) {
    ok(labs.command("lab run 1 --shared-namespaces -- sh -c").arg("sleep 1000 >/dev/null 2>&1 &"));
    labs.ok("lab run 1 -- pgrep -x sleep");

    labs.ok("lab stop 1");
    labs.ok("lab wait down n1 --on 2,3");
}

fn a_kernel_panic_is_a_violation(labs: &Labs) {
    let script = format!("{}; sleep 60", panic_command());
    let (_, printed) = expect_exit(labs.command("lab run 2 -- sh -c").arg(script), 137);
    let crash = "kernel crashed: Kernel panic - not syncing: sysrq triggered crash; see ";
    assert_contains_all(&printed, &[crash, "n2.console"]);

    let status = labs.status("lab");
    assert!(status.nodes[1].lab.why.starts_with(crash), "{status:?}");
    let [violation] = &status.broken[..] else { panic!("{:?}", status.broken) };
    assert_eq!(violation.rule, "kernel");
    assert_eq!(violation.nodes, ["n2"]);
}

/// The VM keeps running when its daemon is killed.
fn a_killed_daemon_is_noticed(labs: &Labs) {
    let _ = labs.command("lab run 3 -- sh -c").arg("kill -9 $(pgrep -of 'mount --report')").output().unwrap();
    until_every(POLL_INTERVAL, "a daemon's death is noticed", || labs.node(3).0 == "failed");
}

/// Uses pidfds, because a PID could be reused during a test of several minutes.
fn qemu_pidfds(labs: &Labs) -> Vec<OwnedFd> {
    let pids = labs.status("lab").nodes.into_iter().filter_map(|node| Pid::from_raw(node.lab.pid? as i32));
    pids.map(|pid| pidfd_open(pid, PidfdFlags::empty()).unwrap()).collect()
}

fn has_exited(pidfd: &OwnedFd) -> bool {
    poll(&mut [PollFd::new(pidfd, PollFlags::IN)], Some(&Timespec::default())).unwrap() == 1
}

fn ssh_and_scp_reach_other_nodes(labs: &Labs) {
    let script = "mkdir /run/a; echo copied >/run/a/file; scp -rp /run/a n2:/run/b; \
                  echo unread | { ssh n2 -l root -n cat - /run/b/file; cat; }";
    assert_eq!(labs.sh(1, script), "copied\nunread\n");
}

fn the_data_directory_supports_shared_mappings(labs: &Labs) {
    let program = "import mmap, os, sqlite3\n\
        os.chdir(os.environ['UO2CB_DATA'])\n\
        db = sqlite3.connect('db'); print(*db.execute('pragma journal_mode=wal')); db.execute('create table t(n)')\n\
        file = open('mapped', 'w+b', 0); file.write(b'old'); mmap.mmap(file.fileno(), 3)[:] = b'new'";
    assert_eq!(ok(labs.command("lab run 1 -- /usr/bin/python3 -Sc").arg(program)), "('wal',)\n");
    assert_eq!(labs.read("lab/n1.data/mapped"), "new");
}

/// Restarts n1 and n3, and makes their kernels panic when a shutdown unmounts the volumes.
fn a_crash_during_a_shutdown_is_reported(labs: &Labs) {
    labs.ok("lab start 1,3");
    create_executable::script(&labs.path("umount"), &format!("#!/bin/sh\n{}\n", panic_command()));
    labs.ok("lab run 1,3 -- mount --bind umount /usr/bin/umount");

    labs.fails("lab stop 1", "kernel crashed: Kernel panic");
    let broken = labs.status("lab").broken;
    let [_, violation] = &broken[..] else { panic!("{broken:?}") };
    assert_eq!(violation.rule, "kernel");
    assert_eq!(violation.nodes, ["n1"]);

    labs.fails("lab down", "n3 failed: kernel crashed: Kernel panic");
    assert_contains_all(&labs.read("lab/n3.console"), &["Kernel panic"]);
}

/// Outside the shared directories, a guest caches the host's files. If the host changes such a file, the
/// guest must still see the change.
fn changed_programs_are_not_served_from_cache(labs: &Labs) {
    let outside = tempfile::tempdir_in("/var/tmp").unwrap();
    std::os::unix::fs::chown(outside.path(), Some(65534), Some(65534)).unwrap();
    let program = outside.path().join("program");
    let run =
        || labs.command("lab run 1 -- sh -c").arg(format!("{} 2>&1", program.display())).output().unwrap();
    assert!(!run().status.success());

    for word in ["there", "changed, and longer", "new"] {
        if word == "new" {
            fs::remove_file(&program).unwrap();
        }
        fs::write(&program, format!("#!/bin/sh\necho {word}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        assert_eq!(text(&run().stdout), format!("{word}\n"));
    }
}

/// `inner` is the directory in which the lab was started.
fn working_directory_is_shared(labs: &Labs, inner: &Path) {
    // A working directory in /dev/shm is a special case, because guests have their own /dev.
    let in_memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let outer = labs.env.dir.path();
    let lab = fs::canonicalize(labs.path("lab")).unwrap();
    let later = labs.path("later");
    fs::create_dir(&later).unwrap();
    for dir in [&later, in_memory.path()] {
        std::os::unix::fs::chown(dir, Some(65534), Some(65534)).unwrap();
    }

    // A guest passes its shared working directory on to the next guest.
    let nested =
        format!("lab --dir {0} run 1 -- ../uo2cb lab --dir {0} run 3 -- touch nested", lab.display());
    ok(labs.command(&nested).current_dir(&later));
    assert!(later.join("nested").exists());

    // `outer`, the test directory, is a special case because it contains the lab's directory. Sharing it must
    // not hide the node's tree, `$UO2CB_MOUNT`.
    for dir in [inner, &later, in_memory.path(), outer] {
        let mut command = labs.command(&format!("lab --dir {} run 2 -- sh -c", lab.display()));
        let output = ok(command.arg("echo $UO2CB_NODE >made; ls $UO2CB_MOUNT").current_dir(dir));
        assert_eq!(output, "cluster\n");
        assert_eq!(fs::read_to_string(dir.join("made")).unwrap(), "n2\n");
    }
}

/// Runs the stack check as an ordinary user, on the example stack with `patch`. Returns the report.
fn check_with_partition(patch: &str) -> String {
    let kernel = kernel();
    let labs = Labs::of(User::Nobody);
    let _guard = VM_LAB_LOCK.lock();
    labs.write("stack.py", patched_example(&[patch]));

    let mut check = labs.command(&format!(
        "lab check --vm {NO_ASLR} --nodes 2 --seed 2 --detection-time 4s --faults partition --only-faults 6"
    ));
    // The check copies the files out of the volume to find lost data. That must also work if the output
    // directory has a space in its name.
    check.args(["--output", "my check", "--", "python3", "stack.py"]);
    let output = check.env("UO2CB_KERNEL_IMAGE", kernel).output().unwrap();

    assert_eq!(output.status.code(), Some(1), "{output:?}");
    text(&output.stdout)
}

/// Each node declares the other dead. The check stops them immediately, so a loss of data is a matter of chance.
#[test]
#[ignore = "vm tier: needs QEMU"]
fn a_stack_that_does_not_fence_evicts_a_live_node() {
    let report = check_with_partition(include_str!("split-brain.patch"));

    assert!(report.starts_with("FAIL  live node evicted [live-eviction]: "), "{report}");
    assert_contains_all(&report, &["\n      seed 2, at "]);
}

#[test]
#[ignore = "vm tier: needs QEMU"]
fn the_stack_check_reports_exactly_the_lost_file() {
    let report = check_with_partition(include_str!("removes-a-file.patch"));

    let loss = "data loss [data-loss]: synced file n1-1 is missing or corrupted (1 in total)\n";
    assert_contains_all(&report, &[loss]);
}
