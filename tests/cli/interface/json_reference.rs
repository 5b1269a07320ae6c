//! Compares docs/reference/json-output.md with what the programs print: every printed key must be documented, and
//! every documented key must be printed.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use serde_json::{Value, json};
use uo2cb::protocol::{ClosedVolume, Member, MirroredRegion, Recovery, Region, make};
use uo2cb_core::heartbeat::disk::Block;
use uo2cb_test_support::port::reserve;

use crate::common::json_keys::{Keys, collect_keys, documented_keys, section};
use crate::common::labs::{Labs, require_namespaces};
use crate::common::{TestEnv, User, encode_slot, ok, require_file, require_fuse, require_root, text, until};

/// The JSON keys that have been printed, by section of the documentation.
#[derive(Default)]
struct Printed(BTreeMap<&'static str, Keys>);

impl Printed {
    fn add_lines(&mut self, title: &'static str, lines: impl AsRef<str>) {
        for line in lines.as_ref().lines() {
            let mut value: Value =
                serde_json::from_str(line).map_err(|error| format!("{line}: {error}")).unwrap();
            if let Some(verdict) = value.get_mut("verdict") {
                collect_keys(self.0.entry("Verdicts").or_default(), "", &verdict.take());
            }
            collect_keys(self.0.entry(title).or_default(), "", &value);
        }
    }

    /// The documented keys that were never printed. A key also counts as printed if one of its nested keys
    /// was.
    fn missing(&self, title: &str) -> Keys {
        let mut missing = documented_keys(title);
        missing.retain(|key| {
            let within = |one: &String| {
                one.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
            };
            !self.0[title].iter().any(within)
        });
        missing
    }

    /// Checks that every printed key is documented, and that every documented key of the `complete` sections
    /// was printed.
    #[track_caller]
    fn check(&self, complete: &[&str]) {
        // Some types of log record have extra keys, which the section "Message types" lists.
        let message_types = section("Message types");
        let is_type_specific = |key: &str| {
            key.strip_prefix("note.").is_some_and(|key| message_types.contains(&format!("`{key}`")))
        };

        let mut problems = Vec::new();
        for (title, keys) in &self.0 {
            let documented = documented_keys(title);
            let unknown = keys.difference(&documented).filter(|key| !is_type_specific(key));
            problems.extend(unknown.map(|key| format!("{title}: {key} is not documented")));
        }
        for title in complete {
            problems.extend(self.missing(title).iter().map(|key| format!("{title}: {key} was not printed")));
        }
        assert!(problems.is_empty(), "{}", problems.join("\n"));
    }
}

const STATUS: &str = "status --json";
const WATCH: &str = "watch --json";
const MKFS: &str = "/usr/sbin/mkfs.ocfs2";

/// Collects the keys from a node with user heartbeat, and from the commands that need no disk.
fn collect_user_heartbeat(printed: &mut Printed) {
    let env = TestEnv::new();
    env.create_dirs(&["sys", "debug"]);
    let nodes = format!("n1=127.0.0.1:{},n2=127.0.0.2", reserve());
    let cluster = format!("--heartbeat-mode user --nodes {nodes} --local n1 --region R");
    let log = "--log log --log-format json";
    env.ok(&format!("mount config --sysfs sys --debugfs debug {cluster} {log}"));
    env.link("n1");
    let mut subscribers = ["watch --json", "hold R --json"].map(|args| env.subscribe(args));

    // A subscriber that exits on a signal prints additional keys.
    let mut released = env.subscribe("hold R --json");
    released.signal(libc::SIGTERM);
    released.wait_for_exit();
    printed.add_lines(WATCH, released.lines().join("\n"));

    env.link("n2");
    printed.add_lines("wait --json", env.ok("wait up n2 --json"));
    printed.add_lines("start --json", text(&env.run("region start R none --json").stdout));

    // Cause the same error several times, so that the status prints the keys for an error's detail and its
    // repeat count.
    for _ in 0..3 {
        fs::write(env.at("cluster/c/node/n2/num"), "1").unwrap_err();
    }

    let mut socket = UnixStream::connect(env.socket().unwrap()).unwrap();
    writeln!(socket, r#"{{"request":"hold","region":"none"}}"#).unwrap();
    let mut refused = String::new();
    BufReader::new(socket).read_line(&mut refused).unwrap();
    printed.add_lines(WATCH, refused);

    printed.add_lines(STATUS, env.ok("status --json"));
    // Add the keys below `kernel` by hand, because only a host with the kernel modules prints them. The VM
    // tests of `mount --kernel` cover the real output.
    let live = vec![Member::default()];
    let recoveries = vec![Recovery::default()];
    let mirrored = make!(MirroredRegion { live, recoveries });
    printed.add_lines(STATUS, json!({"kernel": [mirrored], "kernel_warnings": [""]}).to_string());
    printed.add_lines(STATUS, json!({"closed_volumes": [ClosedVolume::default()]}).to_string());
    // Only a custom heartbeat method has these counters. The tests of the lease example cover the real output.
    let region = make!(Region { good_beats: Some(1), failed_beats: Some(0), late_ms: Some(0) });
    printed.add_lines(STATUS, json!({"regions": [region]}).to_string());

    env.ok("umount config");
    for subscriber in &mut subscribers {
        subscriber.wait_for_exit();
        printed.add_lines(WATCH, subscriber.lines().join("\n"));
    }
    printed.add_lines("log-format json", env.read("log"));

    collect_call_faults(&env, printed);

    env.ok("mount config --fast-clock");
    printed.add_lines(STATUS, env.ok("status --json"));
    env.ok("umount config");
}

fn collect_call_faults(env: &TestEnv, printed: &mut Printed) {
    env.ok("mount config --log trace --log-format json --trace --call-fault mkdir:*=EIO");
    fs::read(env.at("cluster/heartbeat_mode")).unwrap();
    fs::create_dir(env.at("cluster/c")).unwrap_err();

    printed.add_lines("call-fault --json", env.ok("call-fault --json"));
    env.ok("umount config");
    printed.add_lines("log-format json", env.read("trace"));
}

fn collect_covered_mount(printed: &mut Printed) {
    let env = TestEnv::new();
    let debug = env.path("debug");
    fs::create_dir(&debug).unwrap();
    env.ok("mount config --debugfs debug");
    mount("none", &debug, "tmpfs", MountFlags::empty(), None).unwrap();
    printed.add_lines(STATUS, env.ok("status --json"));
    unmount(&debug, UnmountFlags::DETACH).unwrap();
}

fn collect_partition() -> Printed {
    let mut printed = Printed::default();
    let labs = Labs::of(User::Current);
    labs.ok("lab up --nodes 2 --net namespaces --set dead_threshold=5,idle_timeout_ms=2500");
    labs.ok("lab wait connected n2 --on 1");

    let mut watch = labs.command("lab run 1 --no-sandbox -- sh -c");
    watch.arg(format!("{} watch --json", labs.quoted_program())).stdout(Stdio::piped());
    let watch = watch.stderr(Stdio::null()).spawn().unwrap();
    labs.ok("lab partition 1 2");

    let mut collect_status = |nodes: &[u8]| {
        for node in nodes {
            printed.add_lines(STATUS, labs.ok(&format!("lab run {node} -- uo2cb status --json")));
        }
    };

    labs.ok("lab wait quorum pending --on 1");
    collect_status(&[1, 2]);
    labs.ok("lab wait quorum decided --on 1");
    collect_status(&[1]);

    until("n2 is fenced", || labs.node(2).0 == "fenced");
    labs.ok("lab start 2");
    collect_status(&[2]);

    labs.ok("lab stop 1");
    printed.add_lines(WATCH, text(&watch.wait_with_output().unwrap().stdout));
    printed
}

fn collect_disk_problems() -> Printed {
    let mut printed = Printed::default();
    let env = TestEnv::new();
    env.ok("format shared");
    let disk = fs::File::options().write(true).open(env.path("shared")).unwrap();
    let nodes = format!("n1=127.0.0.1:{},n9:9=127.0.0.9", reserve());
    let faults = "--disk-fault eio=write@6 --changeable-faults";
    env.ok(&format!("mount config --nodes {nodes} --local n1 --region R=shared {faults}"));

    // Writes the next heartbeat of two other nodes, and overwrites the local node's slot.
    let mut seq = 1;
    let mut disturb = || {
        seq += 1;
        for node in [2_u8, 2, 9] {
            let slot = encode_slot(Block { seq, node, generation: 7, dead_ms: 8_000 });
            disk.write_all_at(&slot, 512 * (1 + u64::from(node))).unwrap();
        }
        disk.write_all_at(&[0; 512], 512 * 2).unwrap();
        std::thread::sleep(Duration::from_millis(50));
    };

    let wanted = ["own_slot.time", "last_failure.time", "strangers[]", "other_dead_ms[].num", "warnings[]"];
    until("the status has all optional disk keys", || {
        disturb();
        printed.add_lines(STATUS, env.client().status().unwrap().to_string());
        wanted.iter().all(|key| printed.0[STATUS].contains(&format!("regions[].disk.{key}")))
    });

    fs::remove_dir(env.at("cluster/c/node/n9")).unwrap();
    printed.add_lines(STATUS, env.ok("status --json"));
    printed.add_lines("dump --json", env.ok("dump shared --json --once"));

    let region = env.status().regions.remove(0);
    let disk_status = region.disk.unwrap();
    assert_eq!(disk_status.strangers, [2], "{disk_status:?}");
    assert_eq!(disk_status.other_dead_ms[0].dead_ms, 8000, "{disk_status:?}");
    let unconfigured = "node 2 is heartbeating in this region but is not configured";
    assert!(disk_status.warnings.iter().any(|warning| warning.contains(unconfigured)), "{disk_status:?}");
    assert!(region.up.iter().any(|node| node.name == "n9" && !node.configured), "{:?}", region.up);

    collect_stopping_region(&env, &mut printed);
    printed
}

/// Removes the region `R`, and blocks its final write until the status has shown the region as stopping.
fn collect_stopping_region(env: &TestEnv, printed: &mut Printed) {
    let mut client = env.client();
    let mut faults = |faults: &str| {
        client.send(&json!({"request": "faults", "faults": faults})).unwrap();
        assert_eq!(client.receive().unwrap(), json!({"faults": faults}));
    };

    faults("hang=write");
    let region = env.at("cluster/c/heartbeat/R");
    let removal = std::thread::spawn(move || fs::remove_dir(region).unwrap());
    until("the region is stopping", || {
        printed.add_lines(STATUS, env.ok("status --json"));
        printed.0[STATUS].contains("stopping[].region")
    });

    faults("none");
    removal.join().unwrap();
}

fn collect_volume(printed: &mut Printed) {
    let env = TestEnv::new();
    fs::File::create(env.path("volume")).unwrap().set_len(32 << 20).unwrap();
    let mut mkfs = env.external(MKFS);
    ok(mkfs.args(["-q", "-x", "-F", "-J", "size=4M", "-N", "2", "volume"]));
    printed.add_lines("dump --json", env.ok("dump --json volume"));
}

/// Ignores the keys inside each node's `status`, because the other tests check them.
#[test]
#[ignore = "host tier: needs root"]
fn keys_of_a_lab_match_the_documentation() {
    // The test needs root. If an ordinary user starts a lab with network namespaces, its trees are mounted
    // where `cause_observation_gap` cannot reach them.
    let labs = Labs::with_namespaces(User::Current);
    require_root();

    let mut printed = Printed::default();
    let mut up = labs.command("lab up --nodes 2 --mode user --net namespaces --service");
    ok(up.arg("exec sleep 1000").env("UO2CB_CONSUMER_TIMEOUT", "20s"));
    for fault in ["partition", "delay 5ms", "loss 5%"] {
        labs.ok(&format!("lab {fault} 1 2"));
    }

    labs.cause_observation_gap();
    labs.sh(1, "rm heartbeat/R/n2");
    // Each node links itself before its peer has linked it, which is a violation.
    for node in [1, 2] {
        labs.sh(node, "ln -s $PWD/node/$(hostname) heartbeat/R");
    }

    labs.ok("lab --dir fast up --fast-clock --nodes 2 --set dead_threshold=31");
    labs.ok("lab --dir fast run 1 -- uo2cb lab kill 2");

    for dir in ["lab", "fast"] {
        let mut lab: Value = labs.json(&format!("lab --dir {dir} status --json"));
        for node in lab["nodes"].as_array_mut().unwrap().iter_mut().filter(|node| node["fenced_by"].is_null())
        {
            assert_eq!(node["status"].take()["protocol"], uo2cb_control::PROTOCOL);
        }
        printed.add_lines("lab status --json", lab.to_string());
    }
    printed.check(&["lab status --json"]);
}

#[needs(Fuse)]
#[test]
fn keys_of_user_heartbeat_match_the_documentation() {
    require_fuse();
    let mut printed = Printed::default();
    collect_user_heartbeat(&mut printed);
    printed.check(&["wait --json", "start --json", "log-format json"]);
}

/// No single scenario makes `status`, `watch` and `dump` print all their keys, so this test combines several
/// scenarios.
#[test]
#[ignore = "host tier: needs root and ocfs2-tools"]
fn keys_of_status_watch_and_dump_match_the_documentation() {
    require_fuse();
    require_root();
    require_file(MKFS);
    require_namespaces(User::Current);

    let mut printed = Printed::default();
    let others = [collect_partition, collect_disk_problems].map(std::thread::spawn);
    collect_user_heartbeat(&mut printed);
    collect_covered_mount(&mut printed);
    collect_volume(&mut printed);

    for other in others {
        for (title, keys) in other.join().unwrap().0 {
            printed.0.entry(title).or_default().extend(keys);
        }
    }
    printed.check(&[STATUS, WATCH, "dump --json"]);
}

#[test]
fn each_rule_of_the_stack_check_is_documented_with_both_names() {
    let page = include_str!("../../../docs/reference/json-output.md");
    for rule in uo2cb_protocol::violation_names::STACK {
        let cells = format!("| `{}` | `{}` |", rule.key, rule.name);
        assert!(page.contains(&cells), "the table of rule names lacks {cells}");
    }
}
