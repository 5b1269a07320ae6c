//! A table of the commands that talk to a node, and the states that the node can be in. Each test is one state.
//!
//! Each cell has its own node, mounted on `job/m`. The cells of a test run in parallel, because most of them wait.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::thread;

use uo2cb_control::Client;
use uo2cb_test_support::port::reserve;

use super::top::{assert_clean_exit, top, wait_for_text};
use crate::common::labs::Labs;
use crate::common::{
    KillOnDrop, TestEnv, User, assert_contains_all, expect_exit, kill, kill_and_wait, require_file,
    require_fuse, text, until, wait_for_exit,
};

/// The commands that end by themselves, with their exit status and a part of their output on a healthy node.
const REQUESTS: [(&str, i32, &str); 10] = [
    ("status", 0, "cluster    c"),
    ("metrics", 0, "uo2cb_info"),
    ("wait down n2 --timeout 1s --json", 1, "n2 may be up"),
    ("hold X", 1, "regions: R"),
    ("call-fault mkdir:*=EIO --json", 0, "mkdir"),
    ("region start S disk", 0, "steady"),
    ("region stop R", 0, ""),
    ("reset", 0, ""),
    ("bridge status", 1, "no bridge is running"),
    ("umount", 0, ""),
];

/// The commands that follow a node until n2 comes up, or until they are stopped.
const FOLLOWERS: [&str; 5] = [
    "watch",
    "hold R",
    "wait up n2 --timeout 1h",
    "wait event up --timeout 1h",
    "call-fault symlink:*=delay:1ms --wait",
];

struct Cell {
    env: TestEnv,
    pid: i32,
    socket: PathBuf,
    mount: &'static str,
}

impl Cell {
    fn new(options: &str) -> Self {
        let env = TestEnv::new();
        env.ok("format disk");
        mount_node(&env, options);
        Self { pid: env.pid(), socket: env.socket().unwrap(), env, mount: "job/m" }
    }

    /// The arguments that run `command` on this cell's node.
    fn select(&self, command: &str) -> String {
        let option = if command == "umount" { "" } else { "--mount" };
        format!("{command} {option} {}", self.mount)
    }

    fn client(&self) -> Client {
        Client::connect(&self.socket).unwrap()
    }

    fn expect_usual_result(&self, command: &str) {
        let (_, status, part) = REQUESTS.into_iter().find(|row| row.0 == command).unwrap();
        let (stdout, stderr) = self.env.expect_exit(&self.select(command), status);
        assert_contains_all(&(stdout + &stderr), &[part]);
    }

    /// Stops the node, and returns when it can no longer answer.
    fn pause(&self) {
        kill(self.pid, libc::SIGSTOP);
        until("all threads are stopped", || {
            let mut threads = fs::read_dir(format!("/proc/{}/task", self.pid)).unwrap().flatten();
            threads.all(|thread| {
                uo2cb_sys::procfs::state_and_parent(thread.path()).is_none_or(|found| found.0 == 'T')
            })
        });
    }

    /// Pauses the node for longer than a client waits for a reply.
    fn pause_and_resume(&self) {
        self.pause();
        self.env.fails("wait up n2 --timeout 11s", 1, "did not respond");
        kill(self.pid, libc::SIGCONT);
    }

    /// Renames the parent of the mount point, and starts another node at the old path.
    fn move_away(&mut self) {
        fs::rename(self.env.path("job"), self.env.path("old")).unwrap();
        self.mount = "old/m";
        mount_node(&self.env, "--fast-clock");
    }

    /// Starts a command of `FOLLOWERS`, and returns when it has reached the node.
    fn follow(&self, command: &str) -> KillOnDrop {
        let output = File::create(self.env.path("output")).unwrap();
        let mut process = self.env.command(&self.select(command));
        let child = KillOnDrop(process.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap());

        until("the command follows the node", || match command.split(' ').next() {
            Some("wait") => self.client().state().unwrap().consumers == 1,
            Some("call-fault") => !self.client().add_call_faults(&[]).unwrap().is_empty(),
            _ => self.env.read("output").contains("up: none"),
        });
        child
    }

    fn link_n2(&self) {
        let cluster = self.env.path(self.mount).join("cluster/c");
        symlink(cluster.join("node/n2"), cluster.join("heartbeat/R/n2")).unwrap();
    }

    fn expect_follower_to_see_n2(&self, command: &str, mut child: KillOnDrop) {
        self.link_n2();
        if matches!(command, "watch" | "hold R") {
            assert_contains_all(&self.env.read("output"), &["n2 (2) up"]);
            kill(child.0.id() as i32, libc::SIGTERM);
        }
        assert_eq!(wait_for_exit(&mut child.0).code(), Some(0), "{}", self.env.read("output"));
    }

    fn expect_follower_to_fail(&self, mut child: KillOnDrop, why: &str) {
        assert_eq!(wait_for_exit(&mut child.0).code(), Some(1));
        assert_contains_all(&self.env.read("output"), &[why]);
    }
}

impl Drop for Cell {
    fn drop(&mut self) {
        if Client::connect(&self.socket).is_ok() {
            let pid = rustix::process::Pid::from_raw(self.pid).unwrap();
            let _ = rustix::process::kill_process(pid, rustix::process::Signal::CONT);
        }
        self.env.run("umount job/m old/m");
    }
}

fn mount_node(env: &TestEnv, options: &str) {
    env.create_dirs(&["job", "job/m", "job/s", "job/g"]);
    let nodes = format!("n1={},n2=127.0.0.2", super::unused_address());
    env.ok(&format!("mount job/m --nodes {nodes} --local n1 --region R {options}"));
}

/// Runs `check` for each of the `rows`, on a new node with these `options`.
fn check_cells(rows: &[&str], options: &str, check: impl Fn(&mut Cell, &str) + Sync) {
    require_fuse();

    let mut failed = Vec::new();
    thread::scope(|scope| {
        let cells: Vec<_> =
            rows.iter().map(|row| scope.spawn(|| check(&mut Cell::new(options), row))).collect();
        for (row, cell) in rows.iter().zip(cells) {
            if cell.join().is_err() {
                failed.push(row);
            }
        }
    });
    assert!(failed.is_empty(), "failed cells: {failed:?}");
}

fn check_requests(check: impl Fn(&mut Cell, &str) + Sync) {
    check_cells(&REQUESTS.map(|row| row.0), "--fast-clock", check);
}

fn check_followers(check: impl Fn(&mut Cell, &str) + Sync) {
    check_cells(&FOLLOWERS, "--mode user", check);
}

/// The exit status of a command that cannot reach its node.
fn failure_status(command: &str) -> i32 {
    i32::from(command != "metrics")
}

#[needs(Fuse)]
#[test]
fn requests_to_a_paused_node_fail_without_effect_and_work_after_it_resumes() {
    check_requests(|cell, command| {
        cell.pause();
        let waited = if command.starts_with("wait") { 1 } else { 5 };
        let why = format!("(pid {}) did not respond within {waited} s because it is stopped", cell.pid);
        thread::scope(|scope| {
            // Without `--mount`, the selection sends no request to the node.
            if !matches!(command, "umount" | "bridge status") {
                scope.spawn(|| cell.env.fails(command, failure_status(command), &why));
            }
            cell.env.fails(&cell.select(command), failure_status(command), &why);
        });

        kill(cell.pid, libc::SIGCONT);

        assert_eq!(cell.env.status().regions.len(), 1);
        assert_eq!(cell.env.ok("call-fault"), "no call faults\n");
        cell.expect_usual_result(command);
    });
}

#[needs(Fuse)]
#[test]
fn requests_work_after_a_reset() {
    check_requests(|cell, command| {
        cell.env.ok("reset");
        cell.expect_usual_result(command);
    });
}

#[needs(Fuse)]
#[test]
fn requests_to_a_killed_node_give_advice_that_removes_all_its_mounts() {
    check_cells(&REQUESTS.map(|row| row.0), "--sysfs job/s --debugfs job/g", |cell, command| {
        kill_and_wait(cell.pid, libc::SIGKILL);

        if command != "umount" {
            cell.env.fails(&cell.select(command), failure_status(command), "`uo2cb umount job/m`");
        }
        cell.env.ok("umount job/m");

        assert!(cell.env.mounts().is_empty(), "still mounted: {:?}", cell.env.mounts());
        // A script may unmount each tree separately.
        cell.env.ok("umount job/s");
        cell.env.ok("umount job/g");
        cell.env.fails("umount job/s", 1, "no uo2cb node of this user is mounted there");
    });
}

#[needs(Fuse)]
#[test]
fn each_tree_of_a_killed_node_can_be_unmounted() {
    check_cells(
        &["another node", "moved", "parallel", "restarted"],
        "--sysfs job/s --debugfs job/g",
        |cell, case| {
            kill_and_wait(cell.pid, libc::SIGKILL);
            let env = &cell.env;

            match case {
                "another node" => {
                    env.ok("umount job/m");
                    env.ok("mount config");
                    env.ok("umount job/s job/g config");
                }
                "moved" => {
                    fs::rename(env.path("job"), env.path("old")).unwrap();
                    env.ok("umount old/m");
                    env.ok("umount old/s old/g");
                }
                "parallel" => thread::scope(|scope| {
                    for tree in ["m", "s", "g"] {
                        scope.spawn(move || env.ok(&format!("umount job/{tree}")));
                    }
                }),
                _ => {
                    env.ok("umount job/m");
                    env.ok("mount job/m --sysfs job/s");
                    env.ok("umount job/m");
                    env.fails("umount job/s", 1, "no uo2cb node of this user is mounted there");
                }
            }
            assert!(env.mounts().is_empty(), "still mounted: {:?}", env.mounts());
        },
    );
}

#[needs(Fuse)]
#[test]
fn requests_to_a_moved_node_leave_the_node_at_its_old_path_alone() {
    check_requests(|cell, command| {
        cell.move_away();
        cell.env.create_dirs(&["job/m/cluster/c/heartbeat/other"]);
        let before = cell.env.status_at("job/m").regions;

        cell.expect_usual_result(command);

        assert_eq!(cell.env.status_at("job/m").regions, before);
        assert_eq!(cell.env.ok("call-fault --mount job/m"), "no call faults\n");
        if command == "status" {
            assert_contains_all(&cell.env.ok("status --mount old/m"), &["/old/m\n"]);
            cell.env.fails("status", 1, &format!("/old/m (pid {})", cell.pid));
            assert_eq!(cell.env.status_at("old/m").socket.as_deref(), cell.socket.to_str());
        }
    });
}

#[needs(Fuse)]
#[test]
fn requests_name_a_node_in_another_runtime_directory() {
    check_requests(|cell, command| {
        let other = TestEnv::new();
        let fail = |args: &str| {
            let mut process = other.command(args);
            expect_exit(process.current_dir(cell.env.dir.path()), failure_status(command)).1
        };

        let selected = fail(&cell.select(command));
        let unselected =
            if command == "umount" { text(&other.run("umount --all").stderr) } else { fail(command) };

        assert_contains_all(&selected, &["its control socket is not in"]);
        let mount = cell.env.path("job/m").canonicalize().unwrap();
        assert_contains_all(&unselected, &[mount.to_str().unwrap(), "UO2CB_RUNTIME_DIR"]);
        cell.expect_usual_result(command);
    });
}

#[needs(Fuse)]
#[test]
fn followers_of_a_paused_node_end_on_sigterm() {
    check_followers(|cell, command| {
        let mut child = cell.follow(command);
        cell.pause();

        kill(child.0.id() as i32, libc::SIGTERM);

        let status = wait_for_exit(&mut child.0);
        match command {
            "watch" | "hold R" => assert_eq!(status.code(), Some(0)),
            _ => assert_eq!(status.signal(), Some(libc::SIGTERM)),
        }
        kill(cell.pid, libc::SIGCONT);
        until("the consumer is released", || cell.env.status().consumers == 0);
    });
}

#[needs(Fuse)]
#[test]
fn followers_outlast_a_pause() {
    check_followers(|cell, command| {
        let child = cell.follow(command);
        cell.pause_and_resume();
        cell.expect_follower_to_see_n2(command, child);
    });
}

#[needs(Fuse)]
#[test]
fn followers_outlast_a_reset_unless_it_removes_their_subject() {
    check_followers(|cell, command| {
        let child = cell.follow(command);

        if command.starts_with("call-fault") {
            let (_, errors) = cell.env.expect_exit("reset", 1);
            assert_contains_all(&errors, &["the node has been reset, but the call fault"]);
        } else {
            cell.env.ok("reset");
        }

        if command.starts_with("wait up") {
            cell.expect_follower_to_see_n2(command, child);
        } else if command.starts_with("call-fault") {
            cell.expect_follower_to_fail(child, "there is no call fault to wait for");
        } else {
            cell.expect_follower_to_fail(child, "the node was reset");
        }
        assert!(!cell.env.read("output").contains("exited"), "{}", cell.env.read("output"));
    });
}

#[needs(Fuse)]
#[test]
fn wait_down_does_not_take_a_reset_for_a_death() {
    check_cells(
        &["wait down n2", "wait down n2 R", "wait down all", "wait event down"],
        "--mode user",
        |cell, command| {
            cell.link_n2();
            let child = cell.follow(command);

            cell.env.ok("reset");

            cell.expect_follower_to_fail(child, "the node was reset");
        },
    );

    // On a slow disk, the command polls the status while the node writes its final heartbeat.
    check_cells(&["reset", "umount"], "--disk-fault delay=300ms", |cell, command| {
        cell.env.ok("region start R disk");
        let child = cell.follow("wait down all");

        cell.env.ok(&cell.select(command));

        cell.expect_follower_to_fail(child, if command == "reset" { "was reset" } else { "exited" });
    });
}

#[needs(Fuse)]
#[test]
fn followers_report_a_killed_node() {
    check_followers(|cell, command| {
        let child = cell.follow(command);
        // The pause leaves a request unread, so that the client gets ECONNRESET instead of the end of the stream.
        cell.pause();
        cell.env.fails("wait up n2 --timeout 1s", 1, "did not respond");

        kill_and_wait(cell.pid, libc::SIGKILL);

        cell.expect_follower_to_fail(child, "the node exited");
    });
}

#[needs(Fuse)]
#[test]
fn followers_stay_with_a_moved_node() {
    check_followers(|cell, command| {
        let child = cell.follow(command);
        cell.move_away();
        cell.expect_follower_to_see_n2(command, child);
    });
}

#[needs(Fuse, "/usr/bin/script")]
#[test]
fn top_shows_each_state_and_ends_on_sigterm() {
    require_file("/usr/bin/script");

    check_cells(&["paused", "resumed", "reset", "killed", "moved"], "--mode user", |cell, state| {
        if state == "moved" {
            cell.move_away();
        }
        let terminal = top(&cell.env, &cell.select(""));
        wait_for_text(&terminal, "REGION R");

        match state {
            "paused" => cell.pause(),
            "resumed" => cell.pause_and_resume(),
            "reset" => _ = cell.env.ok("reset"),
            "killed" => kill_and_wait(cell.pid, libc::SIGKILL),
            _ => {}
        }

        match state {
            "paused" => wait_for_text(&terminal, "respond"),
            "killed" => wait_for_text(&terminal, "killed"),
            // The first region may still be in the late reply to a request from before the pause.
            _ => {
                for region in ["A", "B"] {
                    fs::create_dir(cell.env.path(cell.mount).join("cluster/c/heartbeat").join(region))
                        .unwrap();
                    wait_for_text(&terminal, &format!("REGION {region}"));
                    fs::remove_dir(cell.env.path(cell.mount).join("cluster/c/heartbeat").join(region))
                        .unwrap();
                }
            }
        }
        kill(cell.env.read("pid").trim().parse().unwrap(), libc::SIGTERM);
        assert_clean_exit(&cell.env, terminal);
    });
}

#[needs(Fuse)]
#[test]
fn a_region_start_outlasts_a_pause_and_reports_a_kill() {
    check_cells(&["resumed", "killed"], "--set dead_threshold=200", |cell, state| {
        let output = File::create(cell.env.path("output")).unwrap();
        let mut child = KillOnDrop(cell.env.command("region start R disk").stderr(output).spawn().unwrap());
        until("the region is starting", || cell.client().state().unwrap().regions[0].disk.is_some());

        if state == "resumed" {
            cell.pause_and_resume();
            assert_eq!(wait_for_exit(&mut child.0).code(), Some(0), "{}", cell.env.read("output"));
        } else {
            kill_and_wait(cell.pid, libc::SIGKILL);
            cell.expect_follower_to_fail(child, "the node exited");
        }
    });
}

#[needs(Fuse)]
#[test]
fn a_node_without_peers_is_connected_to_all_and_has_no_quorum_hold() {
    let env = TestEnv::mountable();
    env.ok(&format!("mount config --nodes n1=127.0.0.1:{} --local n1", reserve()));

    env.ok("wait connected all --timeout 0");
    env.fails("wait connected n1 --timeout 0", 1, "n1 is not a peer");
    assert!(!env.ok("metrics").contains("quorum_hold"));
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_lab_and_a_second_region_spare_the_slot_of_a_paused_node() {
    let labs = Labs::of(User::Current);
    let cell = Cell::new("--set dead_threshold=200");
    let disk = cell.env.path("disk");
    File::options().write(true).open(&disk).unwrap().set_len(1 << 20).unwrap();
    symlink(disk, labs.path("disk")).unwrap();
    labs.ok(&format!("mount config --nodes x={} --local x", super::unused_address()));
    thread::scope(|scope| {
        scope.spawn(|| cell.env.ok("region start R disk"));
        labs.ok("region start S disk --start-block 256");
    });

    cell.pause();

    let why = "slot 1 belongs to a node that is paused";
    thread::scope(|scope| {
        scope.spawn(|| labs.fails("lab up --nodes 1 --disk disk", why));
        labs.fails("region start R disk", why);
    });
}

#[needs(Fuse)]
#[test]
fn commands_do_not_wait_for_an_unrelated_mount_that_hangs() {
    check_cells(&["paused"], "--sysfs job/s", |hung, _| {
        let env = TestEnv::new();
        env.create_dirs(&["a"]);
        env.ok("format disk");
        let nodes = format!("a={},b={}", super::unused_address(), super::unused_address());
        let options = format!("--fast-clock=clock --nodes {nodes} --region R=disk");
        env.ok(&format!("mount a --local a {options}"));

        // This process has the disk open, and has its input and another file on the mount.
        let mut shell = env.shell(r#"exec sleep 600 <"$1" 6>"$1/TCP" 7<>disk 8>opened"#);
        let _writer = KillOnDrop(shell.arg(hung.env.path("job/s/fs/o2cb/logmask")).spawn().unwrap());
        until("the files are open", || env.path("opened").exists());
        hung.pause();

        let script =
            format!(r#"timeout -s KILL 60 "$0" dump disk --once && "$0" mount config --local b {options}"#);
        let output = env.shell(&script).output().unwrap();
        kill(hung.pid, libc::SIGCONT);

        assert!(output.status.success(), "{output:?}");
        env.ok("umount a config");
    });
}

/// The dead time of 320 s exceeds the default timeout on a fast clock.
#[test]
#[ignore = "host tier: slow"]
fn only_a_wait_for_a_death_outlasts_the_dead_time() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 4 --fast-clock --set dead_threshold=160");

    for (fault, condition) in
        [("kill 4", "down n4"), ("disk-fault 3 eio", "fenced n3"), ("kill 2", "agreed R")]
    {
        labs.ok(&format!("lab {fault}"));
        labs.ok(&format!("lab wait {condition}"));
    }
    labs.fails("lab wait up n2", "timed out after 300s");
    labs.fails("lab wait down n1 --timeout 9s", "timed out after 9s");
}

#[needs(Fuse, Namespaces)]
#[test]
fn advice_about_a_lab_works_in_any_directory() {
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 1 --mode user");
    let lab = labs.path("lab").canonicalize().unwrap();

    crate::common::fails(labs.command("lab status").current_dir(&lab), 1, lab.to_str().unwrap());
    labs.fails("status", "`uo2cb lab run NODE -- uo2cb ...`");
    assert_contains_all(&labs.ok("lab run n1 -- uo2cb status --json"), &[r#""socket":"/"#]);
}
