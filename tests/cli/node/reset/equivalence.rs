//! A property test: after random operations and a reset, a node cannot be told from a new one.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;

use serde_json::Value;
use uo2cb_test_support::port::reserve;
use uo2cb_test_support::rng::Rng;

use crate::common::TestEnv;

const SEEDS: u64 = 8;
const OPERATIONS: usize = 150;
const TREES: [&str; 3] = ["config", "sys", "debug"];

enum Operation {
    CreateCluster,
    AddNode,
    CreateRegion,
    ChangeLink,
    RemoveDir,
    Chmod,
    Chgrp,
    Write,
}

impl Operation {
    fn random(rng: &mut Rng) -> Self {
        match rng.below(12) {
            0 => Self::CreateCluster,
            1 | 2 => Self::AddNode,
            3 => Self::CreateRegion,
            4 => Self::ChangeLink,
            5 => Self::RemoveDir,
            6 => Self::Chmod,
            7 => Self::Chgrp,
            _ => Self::Write,
        }
    }
}

/// Applies random operations to the trees, and returns each one with its result.
fn operate(env: &TestEnv, seed: u64, port: u16) -> Vec<String> {
    let mut rng = Rng::new(seed);
    let mut results = Vec::new();
    for _ in 0..OPERATIONS {
        let cluster = "config/cluster/c";
        let number = 1 + rng.below(2);
        let node = format!("{cluster}/node/n{number}");
        let region = format!("{cluster}/heartbeat/{}", rng.pick(&["R", "S"]));
        let link = format!("{region}/n{number}");

        let settings = [
            ("config/cluster/heartbeat_mode".to_owned(), rng.pick(&["user", "disk"])),
            ("sys/fs/ocfs2/cluster_stack".to_owned(), rng.pick(&["pcmk", "o2cb", "x"])),
            ("sys/fs/o2cb/logmask/HEARTBEAT".to_owned(), rng.pick(&["allow", "deny"])),
            (format!("{cluster}/idle_timeout_ms"), rng.pick(&["9000", "1"])),
            (format!("{cluster}/fence_method"), "panic"),
            (format!("{cluster}/heartbeat/dead_threshold"), "7"),
            (format!("{cluster}/heartbeat/mode"), rng.pick(&["global", "local"])),
            (format!("{region}/blocks"), "8"),
            (format!("{node}/local"), if number == 1 { rng.pick(&["1", "0"]) } else { "0" }),
        ];
        let (setting, value) = &settings[rng.below(settings.len() as u64) as usize];
        let inode = rng.pick(&[
            "config",
            "config/cluster",
            "sys/fs",
            "debug",
            "debug/o2hb/livenodes",
            setting,
            &node,
        ]);

        let (operation, result) = match Operation::random(&mut rng) {
            Operation::CreateCluster => (format!("mkdir {cluster}"), fs::create_dir(env.path(cluster))),
            Operation::AddNode => (format!("add {node}"), add_node(&env.path(&node), number, port)),
            Operation::CreateRegion => (format!("mkdir {region}"), fs::create_dir(env.path(&region))),
            // With only the local node up, no connection attempts make the status depend on the time.
            Operation::ChangeLink if number == 1 => {
                (format!("symlink {link}"), symlink(env.path(&node), env.path(&link)))
            }
            Operation::ChangeLink => {
                (format!("unlink {region}/n1"), fs::remove_file(env.path(&region).join("n1")))
            }
            Operation::RemoveDir => {
                let dir = rng.pick(&[cluster, &node, &region]);
                (format!("rmdir {dir}"), fs::remove_dir(env.path(dir)))
            }
            Operation::Chmod => {
                let mode = Permissions::from_mode(0o700 | rng.below(0o100) as u32);
                (format!("chmod {inode}"), fs::set_permissions(env.path(inode), mode))
            }
            Operation::Chgrp => (format!("chgrp {inode}"), chown(env.path(inode), None, Some(7))),
            Operation::Write => (format!("write {value} {setting}"), fs::write(env.path(setting), value)),
        };
        results.push(format!("{operation}: {:?}", result.map_err(|error| error.raw_os_error())));
    }
    results
}

fn add_node(dir: &Path, number: u64, port: u16) -> io::Result<()> {
    fs::create_dir(dir)?;
    fs::write(dir.join("ipv4_port"), port.to_string())?;
    fs::write(dir.join("ipv4_address"), format!("127.0.0.{number}"))?;
    fs::write(dir.join("num"), number.to_string())
}

/// Appends a line with the metadata and content of `path`, and of everything below it.
fn walk(path: &Path, lines: &mut Vec<String>) {
    let metadata = fs::symlink_metadata(path).unwrap();
    let content = if metadata.is_file() { fs::read_to_string(path).ok() } else { None };
    let inode = (metadata.mode(), metadata.uid(), metadata.gid(), metadata.nlink());
    lines.push(format!("{path:?} {inode:?} {content:?} {:?}", fs::read_link(path).ok()));
    if metadata.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            walk(&entry.unwrap().path(), lines);
        }
    }
}

fn remove_times(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|key, _| !["time", "since", "for_ms"].contains(&key.as_str()));
            fields.values_mut().for_each(remove_times);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_times),
        _ => {}
    }
}

/// Describes the node's status, without times, and its trees as lines that can be compared.
fn observe(env: &TestEnv) -> Vec<String> {
    let mut status = env.client().status().unwrap();
    remove_times(&mut status);
    let mut lines: Vec<_> =
        serde_json::to_string_pretty(&status).unwrap().lines().map(str::to_owned).collect();
    for tree in TREES {
        walk(&env.path(tree), &mut lines);
    }
    lines
}

#[test]
#[ignore = "host tier: slow, and depends on the user"]
fn a_node_that_was_reset_equals_a_new_one() {
    compare_with_a_new_node(0..SEEDS);
}

#[needs(Fuse)]
#[test]
fn a_reset_restores_a_node_with_an_initial_cluster() {
    compare_with_a_new_node([2]);
}

fn compare_with_a_new_node(seeds: impl IntoIterator<Item = u64>) {
    for seed in seeds {
        let env = TestEnv::mountable();
        let port = reserve();
        let options = match seed % 4 {
            0 => String::new(),
            1 => "--heartbeat-mode user --call-fault mkdir:node/*=ENOMEM@2".to_owned(),
            2 => format!("--heartbeat-mode user --nodes n1=127.0.0.1:{port} --local n1 --region R"),
            _ => "--mainline --kernel-version 7.3".to_owned(),
        };
        env.create_dirs(&TREES[1..]);
        env.ok(&format!("mount config --sysfs sys --debugfs debug {options}"));
        let run = || [observe(&env), operate(&env, seed, port), observe(&env)];

        let when_new = run();
        let [before, _, after] = &when_new;
        assert_ne!(before, after, "the operations of seed {seed} changed nothing");
        for round in 1..=2 {
            operate(&env, seed + round * SEEDS, port);
            // Fill the kernel's caches.
            observe(&env);
            env.client().reset().unwrap();

            let after_reset = run();
            for (expected, actual) in when_new.iter().flatten().zip(after_reset.iter().flatten()) {
                assert_eq!(expected, actual, "seed {seed}, round {round}");
            }
            assert_eq!(when_new, after_reset);
        }
    }
}
