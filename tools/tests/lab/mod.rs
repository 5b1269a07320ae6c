//! Tests of `uo2cb lab`: whole clusters on one host, with node failures and network partitions, as root and
//! as an ordinary user.

mod boot_files;
mod environment;
mod example_stacks;
mod exit_status;
mod fast_clock;
mod file_safety;
mod impairment;
mod network_interfaces;
mod node_identity;
mod node_lists;
mod node_processes;
mod observation_gap;
mod resource_limits;
mod run_join;
mod several_nodes;
mod stack_support;
mod timeline;
mod user_disks;
#[cfg(target_arch = "x86_64")]
mod vm;

use std::fs::{self, Permissions};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::common::labs::{Labs, O2CB_TIMEOUTS};
use crate::common::terminal::Terminal;
use crate::common::{
    PYTHON, User, assert_contains_all, for_each_user, has_file, has_terminated, kill, ok, processes,
    send_request, text, until,
};
use serde_json::json;
use uo2cb::protocol::LabNodeState;
use uo2cb_sys::procfs::state_and_parent;
use uo2cb_test_support::poll::until_some;
use uo2cb_test_support::port::reserve;

fn wait_until_n2_is_fenced(labs: &Labs) {
    // n2 cannot reach the lowest-numbered node, so it self-fences. n1 declares it dead when its heartbeats
    // stop.
    labs.ok("lab wait down n2 --on 1 --timeout 300s");
    until("n2 is reported as fenced", || labs.node(2).0 == "fenced");
    let why = &labs.status("lab").nodes[1].lab.why;
    assert!(why.contains("doesn't include the lowest active node 1"), "{why}");
    assert_eq!(labs.node(1), ("up".into(), vec!["n1".into()]));
}

/// This test covers a partition and a death in real time. Its write timeout is 20 s.
#[test]
fn the_higher_of_two_partitioned_nodes_is_fenced() {
    let Some(labs) = Labs::with_namespaces(User::Current) else { return };
    labs.ok("lab up --nodes 2 --net namespaces --set dead_threshold=11,idle_timeout_ms=3000");
    labs.ok("lab wait connected n2 --on 1");
    labs.ok("lab wait connected n1 --on 2");

    labs.ok("lab partition 2");
    wait_until_n2_is_fenced(&labs);
}

#[test]
#[ignore = "host tier: needs root, to switch to another user"]
fn one_node_is_killed_and_another_is_isolated() {
    let Some(labs) = Labs::of(User::Nobody) else { return };
    labs.up_fast("--net namespaces");
    // Each node is up when `lab up` returns, but its peers may notice only at their next heartbeat.
    labs.ok("lab wait agreed R");
    assert_eq!(labs.node(2), ("up".into(), vec!["n1".into(), "n2".into(), "n3".into()]));
    labs.ok("lab wait connected n2 --on 1");

    labs.ok("lab kill 3");
    labs.ok("lab wait down n3");
    assert_eq!(labs.node(3).0, "killed");
    labs.ok("lab kill 3");
    labs.fails("lab stop 3", "n3 is not running (it was killed)");

    labs.ok("lab partition 2");
    assert_eq!(labs.status("lab").cut.len(), 4);
    wait_until_n2_is_fenced(&labs);

    labs.ok("lab heal 2");
    labs.ok("lab start n2");
    until("n1 sees both", || labs.node(1) == ("up".into(), vec!["n1".into(), "n2".into()]));

    labs.ok("lab down --timeline page.html");
    assert!(!labs.path("lab").exists());
    let page = labs.read("page.html");
    assert_contains_all(
        &page,
        &["n3 killed", "partition n2 &lt;-&gt; all", "include the lowest active node"],
    );
    assert!(!page.contains("Skipped "), "the timeline parses every log line");
}

/// Acts as the agent of a cluster stack.
fn links_control_membership(user: User) {
    let Some(labs) = Labs::of(user) else { return };
    labs.ok("lab up --mode user");
    for node in 1..=3 {
        labs.sh(node, "for n in 1 2 3; do ln -s $PWD/node/n$n heartbeat/R/n$n; done");
    }
    labs.ok("lab wait connected n1 --on 2");

    let mut running = labs.command("lab run 3 -- sh -ec");
    let mut running = running.arg("echo here; sleep 600").stdout(Stdio::piped()).spawn().unwrap();
    BufReader::new(running.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();
    labs.ok("lab kill 3");
    assert!(!running.wait().unwrap().success(), "the command dies with its node");

    for node in 1..=2 {
        labs.sh(node, "rm heartbeat/R/n3");
    }
    labs.ok("lab wait down n3 --timeout 0");
    assert_eq!(labs.sh(1, "ls heartbeat/R"), "n1\nn2\n");
    assert_eq!(labs.sh(1, "hostname"), "n1\n");
    let status = labs.ok("lab status");
    assert!(!status.contains("FAIL"), "a dead node need not be linked: {status}");

    labs.sh(1, "rm heartbeat/R/n2");
    let status = labs.ok("lab status");
    let violation = "\nFAIL  live node evicted [live-eviction]: n1 removed n2 from region R while n2 was still a live member (at 20";
    assert!(status.contains(violation), "{status}");

    labs.expect_exit("lab run 1 -- false", 1);
    labs.expect_exit("lab run 1 --no-sandbox -- /none", 127);
    let plain = labs.ok("lab run 2 --no-sandbox -- env");
    assert!(plain.contains(&format!("UO2CB_MOUNT={}", labs.path("lab/n2").display())), "{plain}");
    labs.ok("lab down");
}
for_each_user!(links_control_membership);

/// Finds the process that kills `command` of `lab run --no-sandbox` when its node exits.
fn find_watcher(command: u32) -> i32 {
    let is_watcher =
        |pid: &i32| processes::cmdline(*pid).trim_end().ends_with(&format!("watch-node {command}"));
    until_some("the process that watches the command", || processes::all().find(is_watcher))
}

/// Whether a `cat` runs in the test's directory.
fn is_cat_running(labs: &Labs) -> bool {
    let is_cat = |pid| processes::cmdline(pid).trim_end().trim_start_matches("/bin/") == "cat";
    let is_here = |pid| fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == labs.dir.path());
    processes::all().any(|pid| is_cat(pid) && is_here(pid))
}

/// A command must die with its node even if the process that watches the node for it cannot act.
#[test]
fn commands_are_killed_with_their_node() {
    let Some(labs) = Labs::of(User::Current) else { return };
    labs.ok("lab up --mode user --nodes 2");

    for args in ["lab run 1 -- cat", "lab run 1 --no-sandbox -- /bin/cat"] {
        let mut command = labs.command(args);
        let mut running = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut input = running.stdin.take().unwrap();
        let mut output = BufReader::new(running.stdout.take().unwrap());
        writeln!(input, "here").unwrap();
        output.read_line(&mut String::new()).unwrap();

        // With a sandbox, `lab run` itself watches the node.
        let pid = running.id().try_into().unwrap();
        if args.contains("--no-sandbox") {
            kill(find_watcher(running.id()), libc::SIGKILL);
        } else {
            kill(pid, libc::SIGSTOP);
        }
        labs.ok("lab kill 1");
        until("the command is dead", || !is_cat_running(&labs));

        kill(pid, libc::SIGCONT);
        assert!(!running.wait().unwrap().success(), "{args}");
        labs.ok("lab start 1");
    }

    // `lab start` reports an error if the node is killed while it starts.
    labs.ok("lab kill 1");
    let starting = labs.command("lab start 1").stderr(Stdio::piped()).spawn().unwrap();
    until("n1 is starting", || labs.node(1).0 == "starting" || labs.node(1).0 == "up");
    let killed = labs.run("lab kill 1");
    let output = starting.wait_with_output().unwrap();

    assert!(killed.status.success(), "{killed:?}");
    if !output.status.success() {
        assert_contains_all(&text(&output.stderr), &["n1 was killed"]);
    }
}

#[test]
fn labs_run_in_parallel() {
    let Some(labs) = Labs::of(User::Current) else { return };
    let start = |dir: &str| {
        let mut command = labs.command(&format!("lab --dir {dir} up --mode user"));
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };

    // Two of the labs have the same directory.
    let all = ["a", "b", "b", "c"].map(start).map(|child| child.wait_with_output().unwrap());
    let failed: Vec<_> = all.iter().filter(|output| !output.status.success()).collect();
    assert_eq!(failed.len(), 1, "{failed:?}");
    let why = text(&failed[0].stderr);
    assert_eq!(why.lines().count(), 1, "{why}");
    assert!(why.contains("a lab is already running"), "{why}");

    let address = |dir: &str| labs.status(dir).nodes[0].lab.address.clone();
    assert_ne!(address("a"), address("b"));
    assert_ne!(address("b"), address("c"));
    assert_ne!(address("c"), address("a"));

    labs.ok("lab --dir a down");
    assert_eq!(labs.status("b").nodes[2].lab.state, LabNodeState::Up);

    labs.ok("lab --dir b down --keep");
    assert!(labs.path("b/n1.log").exists());

    labs.write("b/R.disk", "");
    let why = "b/R.disk: `lab up` would delete this file as a leftover of the previous lab";
    labs.fails("lab --dir b up --disk b/R.disk", why);
    labs.fails("lab --dir c down --timeline c/n9.log", "c/n9.log: this file would be removed with the lab");

    labs.ok("lab --dir b up --mode user --nodes 1");
    assert!(!labs.path("b/n2.log").exists(), "`lab up` removes the old logs");
}

#[test]
fn a_lab_dies_with_its_parent() {
    let Some(labs) = Labs::of(User::Current) else { return };
    for start in ["UP --die-with-parent", "out=$(UP --die-with-parent 2>&1; :)", "UP --owner $$"] {
        let start = start.replace("UP", "\"$1\" lab up --mode user");
        labs.write("job", format!("{start} && \"$1\" lab run 1 -- true && kill -9 $$"));
        let mut job = labs.shell("exec sh job \"$0\"").spawn().unwrap();
        assert_eq!(job.wait().unwrap().code(), None, "{start}");

        until("the lab has exited", || labs.processes("lab").is_empty());
        assert!(labs.mounts().is_empty(), "{:?}", labs.mounts());
        let reason = format!("its owner, sh (pid {}), has exited", job.id());
        labs.fails("lab status", &reason);
        assert_contains_all(&labs.read("lab/lab.log"), &[&reason]);
        labs.ok("lab down");
    }
}

/// Without its directory, a lab can no longer be reached.
#[test]
fn lab_stops_when_its_directory_is_removed() {
    let Some(labs) = Labs::of(User::Current) else { return };
    labs.ok("lab up --mode user --nodes 2");
    let supervisor = labs.supervisor_pid();

    // rm fails because it cannot remove the mounted trees.
    assert!(!labs.external("rm").args(["-rf", "lab"]).output().unwrap().status.success());

    until("the lab has exited", || has_terminated(supervisor));
    assert!(labs.mounts().is_empty(), "{:?}", labs.mounts());

    labs.ok("lab up --mode user --nodes 1");
    labs.fails("lab disk-fault 1 eio", "this lab has no disks");
}

#[test]
fn injected_disk_hang_fences_only_that_node() {
    let Some(labs) = Labs::of(User::Current) else { return };
    labs.up_fast("--nodes 2");

    labs.expect_exit("lab disk-fault 2 hanging", 2);
    labs.ok("lab disk-fault 2 delay=1ms");
    labs.ok("lab disk-fault 2 none");

    labs.ok("lab disk-fault 2 hang");
    labs.ok("lab wait down n2 --on 1");

    until("n2 is reported as fenced", || labs.node(2).0 == "fenced");
    let why = &labs.status("lab").nodes[1].lab.why;
    assert!(why.contains("heartbeat write timeout on region R"), "{why}");
    assert_eq!(labs.node(1).0, "up");
}

#[test]
fn pausing_a_node_pauses_its_commands() {
    let Some(labs) = Labs::of(User::Current) else { return };
    labs.ok("lab up --mode user --nodes 2");

    let size = |name: &str| labs.read_or_empty(name).len();
    let count = |name: &str| format!("while sleep 0.02; do echo >>{name}; done");
    // With `--no-sandbox`, a node controls only the command itself and not its children. That script must
    // therefore run its loop in the foreground.
    let scripts =
        [("run 2 --no-sandbox", count("plain")), ("run 2", format!("({}) & wait", count("sandbox")))];
    let mut commands = scripts.map(|(run, script)| {
        labs.command(&format!("lab {run} --")).args(["sh", "-c", &script]).spawn().unwrap()
    });

    let wait_for_growth = |name: &str| {
        let before = size(name);
        until(&format!("{name} resumes"), || size(name) > before);
    };
    wait_for_growth("plain");
    wait_for_growth("sandbox");

    labs.ok("lab pause 2");
    let before = ["plain", "sandbox"].map(size);
    // The paused node makes no progress while another node keeps running.
    labs.ok("lab run 1 -- sleep 0.5");
    assert_eq!(["plain", "sandbox"].map(size), before);

    labs.ok("lab resume 2");
    wait_for_growth("plain");
    wait_for_growth("sandbox");

    labs.ok("lab pause 2");
    labs.ok("lab down");
    for command in &mut commands {
        command.wait().unwrap();
    }
}

#[test]
#[ignore = "host tier: needs python3"]
fn a_pause_stops_all_threads_while_one_waits_for_the_tree() {
    let Some(labs) = Labs::with_namespaces(User::Current) else { return };
    if !has_file(PYTHON, "threads") {
        return;
    }

    let program = r#"
import os, threading, time
threading.Thread(target=time.sleep, args=[600], daemon=True).start()
os.mkdir("/sys/kernel/config/cluster/c/heartbeat/V")"#;

    labs.ok("lab up --mode user --nodes 2");
    labs.ok("lab call-fault 1 mkdir:heartbeat/V=delay:600s");
    let mut command = labs.command("lab run 1 --").args([PYTHON, "-c", program]).spawn().unwrap();
    let pid = until_some("the call is held", || {
        let log = labs.read("lab/n1.log");
        let mut lines = log.lines().flat_map(serde_json::from_str::<serde_json::Value>);
        lines.find(|line| line["injected"].is_string())?["pid"].as_u64()
    });
    let has_stopped_thread = || {
        let mut threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
        threads.any(|thread| state_and_parent(thread.path()).is_some_and(|(state, _)| state == 'T'))
    };

    labs.ok("lab pause 1");
    until("the second thread is stopped", has_stopped_thread);
    labs.ok("lab resume 1");
    until("the second thread resumes", || !has_stopped_thread());

    labs.ok("lab down");
    command.wait().unwrap();
}

/// Each fault is healed before any node has to self-fence.
#[test]
fn faults_can_be_injected_and_healed() {
    let Some(labs) = Labs::with_namespaces(User::Current) else { return };
    labs.up_fast("--nodes 2 --net namespaces --disks 2");
    let status = labs.status("lab").nodes.swap_remove(0).status.unwrap();
    let regions: Vec<_> = status.regions.iter().map(|region| &*region.name).collect();
    assert_eq!(regions, ["R", "R2"]);

    labs.ok("lab wait connected n2 --on 1");
    for (fault, undo, observer) in [("partition 1 2 --one-way", "heal", 2), ("pause 2", "resume 2", 1)] {
        labs.ok(&format!("lab {fault}"));
        labs.ok(&format!("lab wait quorum pending --on {observer}"));
        labs.ok(&format!("lab {undo}"));
        labs.ok(&format!("lab wait quorum released --on {observer}"));
    }

    labs.ok("lab delay 2s 1 2");
    let begin = Instant::now();
    labs.ok("lab run 1 --no-sandbox -- bash -c :</dev/tcp/10.9.0.2/7777");
    assert!(begin.elapsed() >= Duration::from_secs(4), "a round trip has twice the delay");

    labs.ok("lab heal");
    assert_eq!([1, 2].map(|num| labs.node(num).0), ["up", "up"]);
    labs.ok("lab down");
}

#[test]
fn a_lab_heartbeats_on_the_users_disk() {
    let Some(labs) = Labs::with_namespaces(User::Current) else { return };
    labs.ok("format shared");
    labs.ok(&format!("lab up --nodes 1 --disk shared {O2CB_TIMEOUTS}"));
    assert_contains_all(&labs.ok("dump shared --once"), &["\n1     written"]);
}

#[test]
fn a_missing_lab_or_unusable_path_is_reported_in_one_line() {
    let Some(labs) = Labs::of(User::Current) else { return };
    labs.fails("lab status", "lab: no lab found; start one with `uo2cb lab up`");
    labs.fails("lab --dir . up", "directory is not empty");
    labs.fails("lab up --disk none", "none: no such file; create it with: uo2cb format none");
}

#[test]
fn the_directory_is_private_only_while_the_lab_runs() {
    let Some(labs) = Labs::of(User::Current) else { return };
    // An interrupted `lab up` may leave `lab.json.new` behind. That file does not count as a lab.
    fs::create_dir_all(labs.path("begun")).unwrap();
    labs.write("begun/lab.json.new", "{");
    let mode = |dir: &str| fs::metadata(labs.path(dir)).unwrap().permissions().mode() & 0o7777;
    let before = mode("begun");

    labs.ok("lab --dir begun up --mode user --nodes 1");
    assert_eq!(mode("begun") & 0o777, 0o700, "other users cannot enter the trees or lock the directory");
    labs.ok("lab --dir begun down --keep");
    assert_eq!(mode("begun"), before, "the directory's mode is restored");

    fs::set_permissions(labs.path("begun"), Permissions::from_mode(0o2750)).unwrap();
    labs.ok("lab --dir begun up --mode user --nodes 1");
    assert_eq!(mode("begun"), 0o700);

    // The directory's original mode is restored even after the supervisor is killed.
    kill(labs.status("begun").pid as i32, libc::SIGKILL);
    until("the nodes have exited", || labs.processes("begun").is_empty());
    labs.ok("lab --dir begun up --mode user --nodes 1");
    labs.ok("lab --dir begun down");
    assert_eq!(mode("begun"), 0o2750);
}

#[test]
fn a_directory_that_only_resembles_a_lab_is_left_alone() {
    let Some(labs) = Labs::of(User::Current) else { return };
    fs::create_dir_all(labs.path("mine/run")).unwrap();
    labs.write("mine/lab.json", "");
    labs.write("mine/run/precious", "");

    labs.fails("lab --dir mine down", "mine: no lab found");
    labs.fails("lab --dir mine up", "directory is not empty");
    assert!(labs.path("mine/run/precious").exists());
}

#[test]
fn errors_are_reported_in_one_line() {
    let Some(labs) = Labs::of(User::Current) else { return };
    labs.write("text", "no disk");
    labs.fails("lab up --disk text --nodes 1", "n1 failed to start: ");
    let leftovers = labs.processes("lab");
    assert!(leftovers.is_empty(), "{leftovers:?}");

    labs.ok("lab up --mode user");
    labs.fails("lab up", "a lab is already running in this directory; stop it with: uo2cb lab down");
    labs.fails("lab partition 1 2", "start the lab with --net namespaces");
    labs.fails("lab kill 4", "unknown node n4; the lab has nodes n1 to n3");
    labs.fails("lab down --timeline /none/page", "/none/page: ");
    assert_eq!(labs.node(1).0, "up");

    labs.ok("lab down --keep");
    labs.fails("lab status", "the lab supervisor has exited");

    labs.up_fast("");
    labs.fails("lab start 1", "n1 is already running");
    labs.fails("lab wait up n1 --on 9", "unknown node n9; the lab has nodes n1 to n3");
    for condition in ["up n9", "down 9 R", "event up n9", "connected n9"] {
        labs.fails(&format!("lab wait {condition}"), "9; the lab has nodes n1 to n3");
    }
    for condition in ["down n1 Rr", "steady r"] {
        labs.fails(&format!("lab wait {condition}"), "; the lab has: R");
    }

    for nodes in ["1", "1,2", "all"] {
        let hint = format!("put `--` before the command: uo2cb lab run {nodes} -- ls -l '*'");
        labs.fails(&format!("lab run {nodes} ls -l *"), &hint);
    }
    labs.fails("lab run 1 --no-sandbox", "uo2cb lab run 1 --no-sandbox -- COMMAND");
    labs.fails("lab up 3", "uo2cb lab up --nodes 3");
    labs.fails("lab up other", "uo2cb lab --dir other up");
}

#[test]
fn a_node_outside_a_lab_rejects_fault_injection() {
    let Some(labs) = Labs::of(User::Current) else { return };
    labs.mount();
    let mut client = labs.client();

    let response = send_request(&mut client, json!({"request": "faults", "faults": "hang"}));
    assert!(response["error"].as_str().unwrap().contains("--changeable-faults"), "{response}");
}

#[test]
#[ignore = "host tier: needs root, to create files of another user"]
fn the_directory_of_another_user_is_refused() {
    let Some(labs) = Labs::for_root("a lab directory of another user") else { return };
    fs::create_dir(labs.path("theirs")).unwrap();
    std::os::unix::fs::chown(labs.path("theirs"), Some(65_534), None).unwrap();
    labs.fails("lab --dir theirs up", "theirs: belongs to another user (UID 65534)");

    // Root must not shut down another user's lab, because that user could swap the lab's directory for
    // another one while root deletes its contents.
    labs.write("theirs/lab.json", r#"{"made":true}"#);
    labs.fails("lab --dir theirs down", "theirs: this lab belongs to another user (UID 65534)");
}

#[test]
fn slow_commands_show_progress_on_a_terminal() {
    let Some(labs) = Labs::requiring("/usr/bin/script", "commands on a terminal") else { return };
    labs.ok("format shared");
    let program = labs.quoted_program();
    let node = format!("mount config --nodes n=127.0.0.1:{} --local n --region R=shared", reserve());
    let commands = [("lab up --nodes 1", "starting 1 node ... "), (&node, "waiting until R is steady ... ")];

    let terminals = commands.map(|(args, what)| (Terminal::new(&labs, &format!("{program} {args}")), what));
    for (terminal, what) in terminals {
        until("the elapsed time is printed", || terminal.output().contains(what));
        let end = ["\r\x1b[K1 node is up", "\r\x1b[Kmounted on "];
        until("the command has finished", || end.iter().any(|end| terminal.output().contains(end)));
    }
}

/// n1 must have the files of the host's /etc/default, except those that this user may not read.
fn assert_etc_default_is_a_copy(labs: &Labs) {
    let names =
        |out: String| out.lines().filter(|name| *name != "o2cb").map(str::to_owned).collect::<Vec<_>>();
    let mut outside = names(ok(Command::new("ls").arg("/etc/default")));
    outside.retain(|name| {
        !fs::File::open(format!("/etc/default/{name}"))
            .is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
    });

    assert_eq!(names(labs.ok("lab run 1 -- ls /etc/default")), outside);
}

#[test]
fn commands_on_a_node_share_its_state() {
    let Some(labs) = Labs::of(User::Current) else { return };
    // An ordinary user's node has an IPC namespace only if the lab runs in a user namespace, as it does with
    // `--net`.
    let net = if User::Current.is_root() { "" } else { "--net namespaces" };
    labs.ok(&format!("lab up --mode user --nodes 1 {net} --set idle_timeout_ms=7000"));

    let semaphores = || labs.ok("lab run 1 -- ipcs -s").lines().filter(|line| line.starts_with("0x")).count();
    labs.ok("lab run 1 -- ipcmk -S 1");
    assert_eq!(semaphores(), 1);

    assert_etc_default_is_a_copy(&labs);
    assert_contains_all(&labs.ok("lab run 1 -- cat /etc/default/o2cb"), &["O2CB_IDLE_TIMEOUT_MS=7000\n"]);

    let remount =
        "umount /sys/kernel/config; mount -t configfs none /sys/kernel/config; ls /sys/kernel/config";
    assert_eq!(labs.sh(1, &format!("cd /; {remount}")), "cluster\n");

    labs.ok("lab stop 1");
    labs.ok("lab start 1");
    assert_eq!(semaphores(), 0, "a reboot removes the semaphores");

    let mut stops = [0; 2].map(|_| labs.command("lab stop 1").spawn().unwrap());
    assert!(stops.iter_mut().any(|stop| stop.wait().unwrap().success()), "both concurrent stops failed");
    assert_eq!(labs.node(1).0, "stopped");
}

#[test]
fn global_heartbeat_is_written_to_cluster_conf() {
    let Some(labs) = Labs::of(User::Current) else { return };
    labs.ok(&format!("lab --dir global up --nodes 1 --fast-clock {O2CB_TIMEOUTS},mode=global"));
    assert_contains_all(&labs.read("global/cluster.conf"), &["heartbeat_mode = global"]);
}
