//! The fallback removes its own files and processes, and no others.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use super::fixture::{CLUSTER, forced, script};
use crate::common::labs::Labs;
use crate::common::random_kill::{MarkedProcesses, Role, kill_count_and_rng};
use crate::common::{TestEnv, ok, processes, until};

/// An unusual mode that identifies this test's semaphores. The tracer adds 0600.
const SEMAPHORE_MODE: &str = "623";

/// The private directories that contain a file called `marker` in their /dev/shm, or are named in `known`.
fn leftovers(marker: &str, known: &[PathBuf]) -> Vec<PathBuf> {
    let parent = format!("uo2cb-fallback-{}", rustix::process::geteuid().as_raw());
    let parents = [Path::new("/dev/shm").join(&parent), std::env::temp_dir().join(&parent)];
    let dirs = parents.iter().flat_map(fs::read_dir).flatten().flatten().map(|entry| entry.path());
    dirs.filter(|dir| dir.join("shm").join(marker).exists() || known.contains(dir)).collect()
}

/// The private directories that the marked processes have open.
fn open_private_dirs(processes: &MarkedProcesses) -> Vec<PathBuf> {
    let links = processes.all().into_iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd"))).flatten();
    let files = links.flatten().flat_map(|link| fs::read_link(link.path()));
    files
        .filter(|file| file.parent().is_some_and(|dir| dir.to_string_lossy().contains("uo2cb-fallback-")))
        .collect()
}

#[test]
fn nothing_outlives_the_next_command_after_any_kill() {
    let (kills, mut rng) = kill_count_and_rng(12);
    for round in 0..kills {
        let labs = Labs { env: TestEnv::new() };
        let marker = labs.dir.path().file_name().unwrap().to_str().unwrap();
        let steps = format!(
            "touch /dev/shm/{marker}; ipcmk -S 1 -p 0{SEMAPHORE_MODE}; setsid sleep 1000 & sleep 1000"
        );
        let mut started = MarkedProcesses::new(&labs);

        let has_lab = round % 3 == 2;
        let mut run = if has_lab {
            assert!(
                started.spawn(&mut forced(&labs, "lab up --nodes 2 --mode user")).wait().unwrap().success()
            );
            started.spawn(labs.command("lab run 1 --shared-namespaces -- sh -c").arg(&steps))
        } else {
            started.spawn(&mut script(&labs, CLUSTER, &steps))
        };

        thread::sleep(Duration::from_millis(rng.below(300)));
        let roles = [Role::Keeper, Role::Parent, Role::Supervisor, Role::Daemon, Role::Command];
        let role = if has_lab { roles[round % 5] } else { roles[1 + round % 4] };
        started.wait_for(role, &run);
        let dirs = open_private_dirs(&started);
        started.kill(role, &run);

        // The command survives the death of some of its processes, so end it in any case.
        if has_lab {
            labs.ok("lab down");
        }
        processes::kill_if_running(run.id() as i32);
        run.wait().unwrap();
        started.assert_cleaned_up();

        ok(&mut forced(&labs, "run -- true"));
        // The command of another test may still be removing the directory.
        until(&format!("{}: no directory is left", started.killed), || leftovers(marker, &dirs).is_empty());
        let semaphores = fs::read_to_string("/proc/sysvipc/sem").unwrap();
        let is_ours = |line: &str| line.split_whitespace().nth(2) == Some(SEMAPHORE_MODE);
        assert!(!semaphores.lines().any(is_ours), "{}: semaphores", started.killed);
    }
}

#[test]
fn a_directory_without_a_marker_is_kept_whatever_it_contains() {
    let env = TestEnv::new();
    let parent = env.path(format!("uo2cb-fallback-{}", rustix::process::geteuid().as_raw()));
    let lookalike = parent.join("aB3dE6/command/proc/sys/fs/ocfs2/nm");
    fs::create_dir_all(&lookalike).unwrap();
    fs::set_permissions(&parent, fs::Permissions::from_mode(0o700)).unwrap();

    ok(forced(&env, "run -- true").env("TMPDIR", env.dir.path()));
    assert!(lookalike.exists());
}

#[test]
fn a_directory_that_others_can_enter_is_not_used() {
    let env = TestEnv::new();
    let planted = env.path(format!("uo2cb-fallback-{}", rustix::process::geteuid().as_raw()));
    fs::create_dir_all(planted.join("precious")).unwrap();
    fs::set_permissions(&planted, fs::Permissions::from_mode(0o755)).unwrap();

    ok(forced(&env, "run -- true").env("TMPDIR", env.dir.path()));
    assert!(planted.join("precious").exists());
}
