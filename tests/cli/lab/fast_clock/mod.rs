//! Tests of `--fast-clock` and of the library's fast clock. The scenarios would take minutes in real time, so each
//! test checks that time was skipped. No test has a limit on its real duration.

mod interference;

use std::error::Error;
use std::fs;
use std::io::Read;
use std::process::Stdio;
use std::time::Duration;

use uo2cb::lab::Lab;
use uo2cb::protocol::{LabNodeState, StartResult, WaitResult};
use uo2cb::{FastClock, FenceAction, Node};
use uo2cb_core::heartbeat::disk::Block;
use uo2cb_test_support::heartbeat_peer::FakePeer;
use uo2cb_test_support::port::reserve;

use crate::common::labs::{Labs, O2CB_TIMEOUTS, require_namespaces};
use crate::common::{
    TestEnv, User, assert_contains_all, encode_slot, for_each_user, kill, ok, program, require_file,
    require_fuse, until,
};

const OTHER_CLOCK: &str = "in use by a node on another clock";

/// Starts three connected nodes.
fn start_lab(user: User) -> Labs {
    let labs = Labs::with_namespaces(user);
    labs.up_fast("--net namespaces");
    for node in 1..=3 {
        labs.ok(&format!("lab wait connected {node}"));
    }
    labs
}

/// In seconds.
fn lab_time(labs: &Labs) -> f64 {
    let skipped = Duration::from_millis(labs.status("lab").clock.unwrap().skipped_ms);
    (std::time::UNIX_EPOCH.elapsed().unwrap() + skipped).as_secs_f64()
}

/// Asserts that the commands take about `seconds` on the lab's clock, and no less. They may take longer by
/// three keepalive or heartbeat periods, plus the real time that passes.
#[track_caller]
fn assert_takes(labs: &Labs, commands: &[&str], seconds: f64) {
    let real = std::time::Instant::now();
    let before = lab_time(labs);
    for command in commands {
        labs.ok(&format!("lab {command}"));
    }

    let elapsed = lab_time(labs) - before;
    assert!(
        (seconds..seconds + 6.5 + real.elapsed().as_secs_f64()).contains(&elapsed),
        "{commands:?}: {elapsed}"
    );
}

fn states(labs: &Labs) -> Vec<String> {
    labs.status("lab").nodes.iter().map(|node| node.lab.state.to_string()).collect()
}

fn partition_has_the_same_outcome_and_timing_as_in_real_time(user: User) {
    let labs = start_lab(user);

    assert_takes(&labs, &["partition 3", "wait fenced n3", "wait down n3"], 154.0);
    assert_eq!(states(&labs), ["up", "up", "fenced"]);
    assert_contains_all(&labs.ok("lab status"), &["s ahead of real time", "2 is needed to make a quorum"]);
    assert!(labs.status("lab").clock.unwrap().skipped_ms > 0);

    labs.ok("lab heal");
    labs.ok("lab start 3");
    labs.ok("lab wait agreed R");

    labs.ok("lab down --timeline page.html");
    assert_contains_all(&labs.read("page.html"), &["partition n3", "2 is needed to make a quorum"]);
}
for_each_user!(partition_has_the_same_outcome_and_timing_as_in_real_time, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn kill_pause_and_delayed_kill_use_the_lab_clock() {
    let labs = start_lab(User::Current);

    assert_takes(&labs, &["kill 3 --after 100s"], 100.0);
    let waited: WaitResult = labs.json("lab wait down n3 --on 1 --json");
    assert!(waited.after_ms > 30_000, "{waited:?}");

    labs.fails("lab wait fenced n3", "n3 is down, but was not fenced (state: killed)");
    labs.fails("lab wait fenced n1 --timeout 100s", "n1 is up (timed out after 100s");
    labs.fails("lab wait fenced n9", "n9");

    assert_takes(&labs, &["pause 2", "wait down n2"], 60.0);
    labs.ok("lab resume 2");
    labs.ok("lab wait fenced n2");
    assert_eq!(states(&labs), ["up", "fenced", "killed"]);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_delayed_kill_skips_only_while_its_client_waits() {
    let labs = start_lab(User::Current);
    assert_takes(&labs, &["disk-fault 3 hang", "kill 3 --after 30m", "sleep 100s"], 156.0);
    assert_eq!(states(&labs), ["up", "up", "fenced"]);
    assert_takes(&labs, &["sleep 1s", "status", "sleep 1s"], 2.0);
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_wait_for_a_lock_skips_time_only_while_a_crashed_node_is_up() {
    let labs = start_lab(User::Current);
    let skipped_seconds = || labs.status("lab").clock.unwrap().skipped_ms / 1000;
    let hold_lock = |node: u8| {
        let script = format!("mkdir /dlm/R; touch asked{node}; exec 3<>/dlm/R/lock; touch held{node}; cat");
        let mut command = labs.command(&format!("lab run {node} -- sh -ec"));
        command.arg(script).stdin(Stdio::piped()).spawn().unwrap()
    };
    let wait_for = |file: &str| until(file, || labs.path(file).exists());

    let mut first = hold_lock(3);
    wait_for("held3");
    let before = skipped_seconds();
    let mut second = hold_lock(2);
    wait_for("asked2");
    labs.sh(1, "mkdir /dlm/R; : <>/dlm/R/other");
    assert_eq!(skipped_seconds(), before, "the holder keeps real time");

    labs.ok("lab kill 3");
    wait_for("held2");
    assert!((1..66).contains(&(skipped_seconds() - before)), "{before} s, then {} s", skipped_seconds());
    assert_eq!(states(&labs), ["up", "up", "killed"]);

    assert!(second.wait().unwrap().success());
    first.wait().unwrap();
}

#[needs(Fuse, Namespaces)]
#[test]
fn watch_and_hold_end_on_the_lab_clock() {
    // With `--net namespaces`, an ordinary user could not reach the node from outside the lab.
    let labs = Labs::of(User::Current);
    labs.up_fast("");
    for command in ["watch", "hold R"] {
        let mut subscriber = labs.subscribe(&format!("{command} --json --mount lab/n1"));
        labs.ok("lab sleep 100s");
        let before = lab_time(&labs);

        subscriber.signal(libc::SIGTERM);
        assert_eq!(subscriber.wait_for_exit(), Some(0));
        let end = subscriber.messages().pop().unwrap().time.unwrap();
        assert!(end >= Duration::from_secs_f64(before - 0.01).into(), "{command}: {end}");
    }
}

#[needs(Fuse, Namespaces)]
#[test]
fn a_sandbox_in_real_time_keeps_fast_nodes_off_its_image() {
    let env = env_with_disk();
    require_namespaces(User::Current);

    let mut sandbox = env.command("run --device disk -- sh -c");
    let mut sandbox = sandbox.arg("echo; cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    sandbox.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

    env.fails(&mount("n1", reserve(), "--fast-clock"), 1, OTHER_CLOCK);
    assert!(sandbox.wait().unwrap().success());
}

/// The fast clock must not skip time while TCP, the switch or the disk is still busy. Otherwise the faults
/// below, which are harmless in real time, would fence a node.
#[test]
#[ignore = "host tier: slow"]
fn transient_faults_fence_no_node() {
    let labs = start_lab(User::Current);

    for (fault, time, repair) in [
        ("partition 3", "10s", "heal"),
        ("partition 1 2 --one-way", "10s", "heal"),
        ("delay 300ms --jitter 300ms 3", "100s", "heal"),
        ("loss 2% 3", "100s", "heal"),
        ("pause 3", "10s", "resume 3"),
        ("disk-fault 3 delay=5s", "100s", "disk-fault 3 none"),
        ("disk-fault 3 hang", "20s", "disk-fault 3 none"),
    ] {
        for command in [fault, &format!("sleep {time}"), repair, "sleep 40s"] {
            labs.ok(&format!("lab {command}"));
        }

        assert_eq!(states(&labs), ["up"; 3], "{fault}");
        assert!(!labs.read("lab/n1.log").contains("has been idle"), "{fault}");
    }

    labs.ok("lab wait agreed R --timeout 0");
    assert!(labs.status("lab").clock.unwrap().skipped_ms > 0);
}

/// A connection stays silent after a partition until TCP retransmits, so a partition that heals before the
/// quorum decision can still fence a node. The expected states are those that `tests/benches/cut-sweep` finds in
/// real time.
#[test]
#[ignore = "host tier: slow"]
fn a_healed_partition_fences_the_same_nodes_as_in_real_time() {
    for (options, cut, seconds, expected) in [
        ("", "3", 9, "up up up"),
        ("", "3", 18, "up up fenced"),
        ("", "3 --one-way", 18, "up up fenced"),
        ("--nodes 2", "1 2 --one-way", 9, "up up"),
        ("--nodes 2", "1 2 --one-way", 18, "up fenced"),
        (O2CB_TIMEOUTS, "3", 50, "up up up"),
        (O2CB_TIMEOUTS, "3", 90, "up up fenced"),
    ] {
        let labs = Labs::with_namespaces(User::Current);
        labs.ok(&format!("lab up --fast-clock --net namespaces {options}"));
        for node in 2..=expected.split(' ').count() {
            labs.ok(&format!("lab wait connected {node}"));
        }

        labs.ok(&format!("lab partition {cut}"));
        labs.ok(&format!("lab sleep {seconds}s"));
        labs.ok("lab heal");
        labs.ok("lab sleep 40s");
        assert_eq!(states(&labs).join(" "), expected, "{options}: cut {cut} for {seconds} s");
    }
}

/// An ARP probe that is answered between two partitions keeps TCP's timeout doubling. The expected states are the
/// usual ones in real time.
#[needs(Fuse, Namespaces)]
#[test]
fn a_flapping_link_fences_the_same_nodes_as_in_real_time() {
    for (down, up, count, expected) in
        [(35, 10, 3, "up fenced"), (30, 10, 3, "up fenced"), (25, 10, 4, "up up")]
    {
        let labs = Labs::with_namespaces(User::Current);
        labs.up_fast("--net namespaces --nodes 2");
        labs.ok("lab wait connected 2");

        let mut warned = Vec::new();
        for _ in 0..count {
            labs.ok("lab partition 2");
            labs.ok(&format!("lab sleep {down}s"));
            warned.push(labs.expect_exit("lab heal", 0).1.contains("without --fast-clock"));
            labs.ok(&format!("lab sleep {up}s"));
        }
        assert_eq!(states(&labs).join(" "), expected, "{down} s down, {up} s up");
        assert_eq!(warned[..2], [false, true], "only the first partition is certain to be harmless");
    }
}

/// The commands must see the lab's time, although their sandbox has its own time namespace with a different
/// time since boot.
fn commands_on_a_node_also_skip_time(user: User) {
    let labs = start_lab(user);
    assert_takes(&labs, &["run 1 -- uo2cb lab sleep 100s"], 100.0);
    assert_takes(&labs, &["kill 3", "run 1 -- uo2cb wait down n3"], 60.0);
    assert_eq!(states(&labs), ["up", "up", "killed"]);
    assert!(labs.status("lab").clock.unwrap().skipped_ms > 60_000);
}
for_each_user!(commands_on_a_node_also_skip_time, needs(Fuse, Namespaces));

#[needs(Fuse, Namespaces)]
#[test]
fn a_sandbox_shares_a_clock_file_with_a_node_on_the_host() {
    let env = env_with_disk();
    require_namespaces(User::Current);

    let port = reserve();
    env.ok(&mount("n1", port, "--fast-clock=clock"));

    let node = mount("n2", port, "--fast-clock=clock --net host").replace("mount n2", "run");
    ok(env.command(&node).arg("--").arg(env.program()).args(["wait", "connected", "n1"]));

    env.ok("wait down n2 --mount n1");
    assert_eq!(env.status_at("n1").regions[0].up.len(), 1);
    env.ok("umount n1");
}

#[test]
fn the_clock_waits_for_a_slow_consumer() -> Result<(), Box<dyn Error>> {
    let env = TestEnv::new();
    let clock = FastClock::new()?;
    env.ok("format disk");
    let node = Node::builder().clock(&clock).start()?;
    format!("n1=127.0.0.1:{}", reserve()).parse::<uo2cb::setup::Cluster>()?.apply(&node, "n1")?;

    let (sender, skipped) = std::sync::mpsc::channel();
    let _watch = node.watch(move |_| {
        let before = clock.skipped();
        clock.sleep(Duration::from_millis(200));
        sender.send(clock.skipped() - before).unwrap();
    })?;

    node.mkdir("cluster/c/heartbeat/R")?;
    for (name, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "8")] {
        node.write(format!("cluster/c/heartbeat/R/{name}"), value)?;
    }

    node.start_region("cluster/c/heartbeat/R", env.path("disk"))?;
    assert_eq!(skipped.recv()?, Duration::ZERO);
    Ok(())
}

#[test]
fn in_process_example_passes() -> Result<(), Box<dyn Error>> {
    #[allow(unnameable_test_items, unreachable_pub)]
    #[path = "../../../../tools/examples/ci/fencing.rs"]
    mod example;
    example::a_node_with_a_hung_disk_is_fenced_and_declared_dead()
}

#[needs(Fuse, Namespaces)]
#[test]
fn typed_lab_methods_run_their_commands() -> Result<(), Box<dyn Error>> {
    require_fuse();
    require_namespaces(User::Current);

    let mut lab =
        Lab::builder().program(program()).up(&format!("--fast-clock --net namespaces {O2CB_TIMEOUTS}"))?;
    lab.wait_connected(3)?;

    lab.partition_pair(1, 2)?;
    lab.delay(3, Duration::from_millis(5))?;
    lab.loss(3, 0.5)?;
    let status = lab.status()?;
    assert_eq!(status.cut.len(), 2);
    assert_eq!(status.late[0].ms, 5);
    assert_eq!(status.lost[0].ppm, 5000);
    lab.heal()?;

    lab.pause(2)?;
    lab.sleep(Duration::from_secs(1))?;
    lab.resume(2)?;

    lab.set_disk_faults(3, &"hang=write".parse()?)?;
    lab.wait_fenced(3)?;
    lab.wait_down(3)?;

    lab.start(3)?;
    lab.wait_up(3)?;
    lab.wait_agreed("R")?;

    lab.partition(3)?;
    lab.kill(3)?;
    lab.stop(2)?;
    let states: Vec<_> = lab.status()?.nodes.into_iter().map(|node| node.state).collect();
    assert_eq!(states, [LabNodeState::Up, LabNodeState::Stopped, LabNodeState::Killed]);

    lab.set_timeout(Duration::from_secs(7));
    assert_contains_all(&lab.wait_down(1).unwrap_err().to_string(), &["timed out after 7s"]);
    Ok(())
}

#[needs(Fuse, Namespaces)]
#[test]
fn lab_sleep_and_wait_fenced_also_work_in_real_time() {
    let labs = Labs::with_namespaces(User::Current);
    labs.ok("lab up --mode user");

    let start = std::time::Instant::now();
    labs.ok("lab sleep 300ms");
    let elapsed = start.elapsed();
    assert!(elapsed >= Duration::from_millis(300), "{elapsed:?}");
    assert!(labs.status("lab").clock.is_none());

    labs.ok("lab run 1 -- uo2cb lab kill 3");
    assert_contains_all(&labs.ok("lab wait fenced 3 --json"), &["n3 was fenced by n1"]);
}

/// The arguments that mount `node` on the directory of the same name.
fn mount(node: &str, port: u16, options: &str) -> String {
    let nodes = format!("n1=127.0.0.1:{port},n2=127.0.0.2:{port},n3=127.0.0.3:{port}");
    format!("mount {node} --nodes {nodes} --local {node} --region R=disk {options}")
}

fn env_with_disk() -> TestEnv {
    let env = TestEnv::mountable();
    env.ok("format disk");
    env.create_dirs(&["n1", "n2", "n3"]);
    env
}

#[needs(Fuse)]
#[test]
fn mounted_nodes_share_a_clock_file_and_keep_other_clocks_off_their_disk() {
    let env = env_with_disk();
    let port = reserve();
    env.ok(&mount("n1", port, "--fast-clock=clock"));
    env.ok(&mount("n2", port, "--fast-clock=clock"));

    for options in ["", "--fast-clock", "--fast-clock=other"] {
        env.fails(&mount("n3", port, options), 1, OTHER_CLOCK);
    }
    env.fails("run --device disk -- true", 125, OTHER_CLOCK);

    env.ok("wait connected n2 --mount n1");
    let dump = env.ok("dump disk");
    assert!(dump.lines().any(|line| line.contains("2 ") && line.contains("alive")), "{dump}");

    kill(env.pid_at("n2"), libc::SIGKILL);
    let waited: WaitResult = env.json("wait down n2 --mount n1 --json");
    assert!(waited.after_ms > 30_000, "{waited:?}");
    assert!(env.status_at("n1").clock.unwrap().skipped_ms > 0);

    env.ok(&mount("n2", port, "--fast-clock=clock"));
    env.ok("umount n1");
    env.ok("umount n2");
}

#[needs(Fuse)]
#[test]
fn a_fast_node_detects_the_heartbeats_of_a_node_in_real_time() {
    let env = env_with_disk();
    let block = |seq| encode_slot(Block { seq, node: 2, generation: 1, dead_ms: 62_000 });
    let _peer = FakePeer::on([env.path("disk")], 3, block).unwrap();
    env.fails(&mount("n1", reserve(), "--fast-clock"), 1, OTHER_CLOCK);
}

#[needs(Fuse)]
#[test]
fn blocked_write_to_dev_skips_time_and_umount_removes_the_private_clock() {
    let env = env_with_disk();
    env.ok(&format!("mount config --fast-clock --nodes n1=127.0.0.1:{} --local n1", reserve()));

    let started: StartResult = env.json("region start R disk --json");
    assert!(started.after_ms >= env.status().clock.unwrap().skipped_ms.min(2000), "{started:?}");
    let clock = env.status().clock.unwrap();
    assert!(clock.skipped_ms > 0, "{clock:?}");

    env.ok("umount config");
    until("the clock is removed", || fs::metadata(clock.file.as_ref().unwrap()).is_err());
}

#[test]
#[ignore = "host tier: needs root and ocfs2-tools"]
fn unmodified_tools_start_a_heartbeat_on_a_loop_device() {
    let env = TestEnv::for_root();
    require_file("/sbin/mkfs.ocfs2");

    fs::File::create(env.path("disk")).unwrap().set_len(64 << 20).unwrap();
    let script = "o2cb add-cluster c; o2cb add-node --ip 192.168.7.1 c n1; o2cb heartbeat-mode c global
        mkfs.ocfs2 -q -N 2 -J size=4M --cluster-stack=o2cb --cluster-name=c --global-heartbeat /dev/sdx </dev/null
        o2cb add-heartbeat c /dev/sdx; o2cb register-cluster c; o2cb start-heartbeat c
        o2cb cluster-status c; uo2cb status; o2cb stop-heartbeat c";

    let out = ok(env.command("run --fast-clock --hostname n1 --device disk=sdx -- sh -ec").arg(script));

    assert_contains_all(&out, &["is online", "s ahead of real time"]);
    assert!(!out.contains("fast, 0.0 s"), "{out}");
}

#[needs(Fuse)]
#[test]
fn options_that_need_real_time_are_rejected() {
    let env = env_with_disk();
    env.write("notes", "text");

    for (command, status, why) in [
        ("lab up --fast-clock --vm", 2, "a real kernel keeps real time"),
        ("lab up --fast-clock --mode user", 2, "a cluster stack keeps real time"),
        ("lab up --fast-clock --disk disk", 2, "nodes in real time could use that disk"),
        ("lab check --fast-clock -- true", 2, "a cluster stack keeps real time"),
        ("run --fast-clock --vm -- true", 2, "a real kernel keeps real time"),
        ("run --fast-clock --net 1 -- true", 2, "must share their clock"),
        ("mount n1 --fast-clock --kernel --fence exit", 2, "a real kernel"),
        ("mount n1 --fast-clock --fence watchdog=none", 2, "a watchdog"),
        ("mount n1 --fast-clock --fence reboot", 2, "reboots the host"),
        (
            "mount n1 --fast-clock --nodes n1=127.0.0.1,n2=192.0.2.1 --local n1",
            1,
            "needs addresses in 127.0.0.0/8",
        ),
        ("mount n1 --fast-clock=notes", 1, "notes: not a clock file"),
    ] {
        env.fails(command, status, why);
    }
    assert_eq!(env.read("notes"), "text");

    env.ok("mount config --fast-clock --heartbeat-mode user");
    env.fails("bridge corosync --region R", 1, "Corosync keeps real time");
    env.ok("umount config");

    let builder = || Node::builder().fence(FenceAction::Watchdog(env.path("none")));
    let error = builder().clock(&FastClock::new().unwrap()).start().unwrap_err();
    assert!(error.to_string().contains("a watchdog, which keeps real time"), "{error}");
    assert_contains_all(&builder().stop_on_fence(true).start().unwrap_err().to_string(), &["stop_on_fence"]);
}
