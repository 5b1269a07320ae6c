//! Kills each process of a sandbox and of a lab in turn, at random moments. Nothing may be left behind.

use std::fs;
use std::thread;
use std::time::Duration;

use super::fixture::{create_disk, require_sandbox};
use crate::common::labs::{Labs, O2CB_TIMEOUTS};
use crate::common::random_kill::{MarkedProcesses, Role, kill_count_and_rng};
use crate::common::{TestEnv, User, for_each_user, until};

/// The number of kills per user. `UO2CB_TEST_KILLS` overrides it.
const KILLS: usize = 6;
/// The longest delay before a kill, which is well above a sandbox's normal startup time.
const MAX_DELAY_MS: u64 = 500;
const SANDBOX_ROLES: [Role; 5] =
    [Role::Parent, Role::Supervisor, Role::FileServer, Role::Daemon, Role::Command];
const LAB_ROLES: [Role; 6] =
    [Role::Keeper, Role::Parent, Role::Daemon, Role::Supervisor, Role::Command, Role::FileServer];
/// An unusual mode that identifies this test's semaphore.
const SEMAPHORE_MODE: &str = "421";

/// Whether a file in the test's directory backs a loop device.
fn has_loop_device(env: &TestEnv) -> bool {
    let disks = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    let mut files = disks.flat_map(|disk| fs::read_to_string(disk.path().join("loop/backing_file")));
    files.any(|file| file.starts_with(env.dir.path().to_str().unwrap()))
}

fn sandbox_cleans_up_after_any_kill(user: User) {
    require_sandbox(user);

    let (kills, mut rng) = kill_count_and_rng(KILLS);
    for round in 0..kills {
        let (env, mut command) = user.command(&["--device", "disk=sdx", "--", "sh", "-c"]);
        create_disk(&env, user, 1 << 20);
        let make = "touch /etc/ocfs2/x /run/x; mkdir /sys/kernel/config/cluster/c";
        command.arg(format!("ipcmk -S 1 -p 0{SEMAPHORE_MODE}; {make}; exec sleep 1000"));
        command.env("UO2CB_FALLBACK", "never");
        let mut started = MarkedProcesses::new(&env);
        let mut run = started.spawn(&mut command);

        thread::sleep(Duration::from_millis(rng.below(MAX_DELAY_MS)));
        let role = SANDBOX_ROLES[round % SANDBOX_ROLES.len()];
        if matches!(role, Role::FileServer | Role::Daemon) {
            started.wait_for(Role::Command, &run);
        }
        started.kill(role, &run);

        let what = started.killed.clone();
        until(&format!("{what}: the sandbox exits"), || run.try_wait().unwrap().is_some());
        started.assert_cleaned_up();
        until(&format!("{what}: no loop device is left"), || !has_loop_device(&env));

        let semaphores = fs::read_to_string("/proc/sysvipc/sem").unwrap();
        let is_ours = |line: &str| line.split_whitespace().nth(2) == Some(SEMAPHORE_MODE);
        assert!(!semaphores.lines().any(is_ours), "{what}: semaphores");
    }
}
for_each_user!(sandbox_cleans_up_after_any_kill, needs(Fuse, Namespaces));

fn lab_cleans_up_after_any_kill(user: User) {
    let (kills, mut rng) = kill_count_and_rng(KILLS);
    for round in 0..kills {
        let labs = Labs::with_namespaces(user);
        let mut started = MarkedProcesses::new(&labs.env);

        // Every third lab has disks and network namespaces, which take longer to set up. The offset gives
        // each role its turn in a long run.
        let with_disks = (round + round / LAB_ROLES.len()) % 3 == 2;
        let up = if with_disks {
            &format!("lab up --nodes 2 --net namespaces --fast-clock {O2CB_TIMEOUTS}")
        } else {
            "lab up --nodes 2 --mode user"
        };
        assert!(started.spawn(&mut labs.command(up)).wait().unwrap().success());
        let mut running = started.spawn(&mut labs.command("lab run 1 -- sleep 1000"));

        thread::sleep(Duration::from_millis(rng.below(MAX_DELAY_MS)));
        started.kill(LAB_ROLES[round % LAB_ROLES.len()], &running);

        labs.ok("lab down");
        running.wait().unwrap();
        started.assert_cleaned_up();
    }
}
for_each_user!(lab_cleans_up_after_any_kill, needs(Fuse, Namespaces));
