//! Tests of a fast clock whose file is changed, or whose participants are stopped.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use uo2cb::FastClock;
use uo2cb::protocol::WaitResult;
use uo2cb_test_support::port::reserve;

use super::{OTHER_CLOCK, env_with_disk, mount, start_lab, states};
use crate::common::labs::Labs;
use crate::common::{KillOnDrop, TestEnv, User, assert_contains_all, for_each_user, kill, until};

/// Mounts n1 and n2 on the clock in the file `clock`, and returns their port.
fn mount_two_nodes(env: &TestEnv) -> u16 {
    let port = reserve();
    for node in ["n1", "n2"] {
        env.ok(&mount(node, port, "--fast-clock=clock"));
    }
    port
}

fn unmount(env: &TestEnv, nodes: &[&str]) {
    for node in nodes {
        env.ok(&format!("umount {node}"));
    }
}

/// Asserts that `wait` does not count its timeout on a clock that the nodes do not follow, and says `why`.
#[track_caller]
fn assert_waits_in_real_time(env: &TestEnv, why: &str) {
    let skipped = || env.status_at("n1").clock.unwrap().skipped_ms;
    let before = skipped();

    let (_, err) = env.expect_exit("wait down n2 --mount n1 --timeout 300ms", 1);

    assert_contains_all(
        &err,
        &["warning: cannot use the fast clock", why, "waiting in real time", "n2 is up"],
    );
    assert_eq!(skipped(), before);
}

#[needs(Fuse)]
#[test]
fn a_copy_of_a_clock_file_is_another_clock() {
    let env = env_with_disk();
    let port = mount_two_nodes(&env);

    fs::copy(env.path("clock"), env.path("copy")).unwrap();
    env.fails(&mount("n3", port, "--fast-clock=copy"), 1, OTHER_CLOCK);

    fs::hard_link(env.path("clock"), env.path("link")).unwrap();
    env.ok(&mount("n3", port, "--fast-clock=link"));
    unmount(&env, &["n1", "n2", "n3"]);
}

#[needs(Fuse)]
#[test]
fn a_replaced_clock_file_is_not_used() {
    let env = env_with_disk();
    mount_two_nodes(&env);

    fs::copy(env.path("clock"), env.path("copy")).unwrap();
    fs::rename(env.path("copy"), env.path("clock")).unwrap();
    assert_waits_in_real_time(&env, "clock: the clock file was replaced");

    fs::remove_file(env.path("clock")).unwrap();
    assert_waits_in_real_time(&env, "clock: No such file");

    env.ok("mount n3 --fast-clock=clock");
    assert_waits_in_real_time(&env, "clock: the clock file was replaced");
    unmount(&env, &["n1", "n2", "n3"]);
}

#[needs(Fuse)]
#[test]
fn nodes_continue_in_real_time_after_their_clock_file_is_damaged() {
    const DAMAGED: &str = "the clock file was truncated or overwritten";
    for length in [Some(0), Some(100), None] {
        let env = env_with_disk();
        let port = mount_two_nodes(&env);
        let skipped = env.status_at("n1").clock.unwrap().skipped_ms;

        match length {
            Some(length) => {
                fs::File::options().write(true).open(env.path("clock")).unwrap().set_len(length).unwrap();
            }
            None => {
                FastClock::open(env.path("other")).unwrap();
                fs::copy(env.path("other"), env.path("clock")).unwrap();
            }
        }

        for node in ["n1", "n2"] {
            until("the node logs the damage", || env.log(env.pid_at(node)).contains(DAMAGED));
        }
        assert_eq!(env.status_at("n1").clock.unwrap().skipped_ms, skipped);
        assert_waits_in_real_time(&env, DAMAGED);
        env.fails(&mount("n3", port, "--fast-clock=clock"), 1, DAMAGED);

        // n1 notices this only at a heartbeat, so its timers must still work.
        env.ok("umount n2");
        env.ok("wait down n2 --mount n1");
        env.ok("umount n1");
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_lab_and_its_waiter_survive_the_truncation_of_the_clock_file() {
    let labs = start_lab(User::Current);
    let errors = fs::File::create(labs.path("errors")).unwrap();
    let _waiter = start_waiter(&labs, "lab sleep 100000m", errors.into());

    fs::write(labs.status("lab").clock.unwrap().file.unwrap(), "").unwrap();

    until("the waiter warns", || labs.read("errors").contains("the clock now runs in real time"));
    labs.ok("lab stop 3");
    labs.ok("lab wait down n3");
    assert_eq!(states(&labs), ["up", "up", "stopped"]);
}

fn skipped_ms(labs: &Labs) -> u64 {
    labs.status("lab").clock.unwrap().skipped_ms
}

/// Starts a command that waits for a long time, and returns once it skips time.
fn start_waiter(labs: &Labs, command: &str, stderr: Stdio) -> KillOnDrop {
    let before = skipped_ms(labs);
    let waiter = KillOnDrop(labs.command(command).stderr(stderr).spawn().unwrap());
    until("the command skips time", || skipped_ms(labs) > before);
    waiter
}

#[track_caller]
fn assert_skips(labs: &Labs, command: &str) {
    let before = skipped_ms(labs);
    labs.ok(command);
    let after = skipped_ms(labs);
    assert!(after > before + 5000, "{command}: the skipped time went from {before} to {after} ms");
}

/// The second command is in a sandbox, from which it cannot see the processes of n3.
fn a_waiter_on_a_paused_node_is_ignored(user: User) {
    for command in ["lab sleep 30s", "lab run 1 -- uo2cb lab sleep 30s"] {
        let labs = start_lab(user);
        let _waiter = start_waiter(&labs, "lab run 3 -- uo2cb wait down n1 --timeout 100000m", Stdio::null());
        labs.ok("lab pause 3");
        assert_skips(&labs, command);
    }
}
for_each_user!(a_waiter_on_a_paused_node_is_ignored, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn a_stopped_waiter_is_ignored_until_it_continues() {
    let labs = start_lab(User::Current);
    let waiter = start_waiter(&labs, "lab sleep 100000m", Stdio::inherit());
    let pid = waiter.0.id() as i32;

    kill(pid, libc::SIGSTOP);
    assert_skips(&labs, "lab sleep 30s");

    let before = skipped_ms(&labs);
    kill(pid, libc::SIGCONT);
    until("the waiter skips time again", || skipped_ms(&labs) > before);
    assert_eq!(states(&labs), ["up"; 3]);
}

#[needs(Fuse)]
#[test]
fn a_stopped_node_is_declared_dead_on_the_fast_clock() {
    let env = env_with_disk();
    mount_two_nodes(&env);
    let pid = env.pid_at("n2");
    let before = env.status_at("n1").clock.unwrap().skipped_ms;

    kill(pid, libc::SIGSTOP);
    let waited: WaitResult = env.json("wait down n2 --mount n1 --json");
    kill(pid, libc::SIGKILL);

    assert!(waited.after_ms > 30_000, "{waited:?}");
    assert!(env.status_at("n1").clock.unwrap().skipped_ms > before);
    env.ok("umount n1");
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_waiter_names_the_process_that_blocks_the_clock() {
    let labs = start_lab(User::Current);
    let clock = FastClock::open(labs.status("lab").clock.unwrap().file.unwrap()).unwrap();
    let errors = fs::File::create(labs.path("errors")).unwrap();
    let _waiter = start_waiter(&labs, "lab sleep 100000m", errors.into());

    // No time is skipped while a condition is being evaluated.
    let warning = format!("runs in real time while it waits for pid {}", std::process::id());
    assert!(clock.wait_until(Duration::ZERO, || {
        until("the waiter warns", || labs.read("errors").contains(&warning));
        true
    }));
}
