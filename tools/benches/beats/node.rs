//! Runs real nodes in this process, without FUSE mounts.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use uo2cb::Node;
use uo2cb::setup::Cluster;

use super::write_times::WriteTimes;
use super::{BEATS, PERIOD, baselines, report};

/// Starts node 0 of a cluster of `nodes` nodes.
fn start_node(nodes: usize) -> Node {
    let node = Node::builder().start().unwrap();
    let port = uo2cb_test_support::port::reserve();
    let others: String = (1..nodes).map(|num| format!(",n{num}:{num}=10.0.0.{num}:{port}")).collect();
    let cluster: Cluster = format!("n0:0=127.0.0.1:{port}{others}").parse().unwrap();
    cluster.apply(&node, "n0").unwrap();
    node
}

/// Starts one region per file in parallel, and waits until all are steady.
fn start_regions(node: &Node, paths: &[PathBuf]) {
    thread::scope(|scope| {
        for (number, path) in paths.iter().enumerate() {
            let region = format!("cluster/c/heartbeat/R{number}");
            node.mkdir(&region).unwrap();
            for (file, value) in [("block_bytes", "512"), ("start_block", "1"), ("blocks", "255")] {
                node.write(format!("{region}/{file}"), value).unwrap();
            }
            // Use small stacks, because the node calls mlockall(2) once it has opened a disk.
            let start = move || node.start_region(region, path).unwrap();
            thread::Builder::new().stack_size(256 << 10).spawn_scoped(scope, start).unwrap();
        }
    });
}

/// Measures the steady-state CPU time of one node that heartbeats on many disks.
pub(crate) fn measure_one(paths: &[PathBuf], nodes: usize) {
    let node = start_node(nodes);
    start_regions(&node, paths);

    // Watch only a few files, because inotify adds to the cost.
    let mut watch = WriteTimes::new(&paths[..4]);
    // Do not measure the first two periods. During that time, each region starts one heartbeat early to align
    // with the other regions.
    watch.run(PERIOD * 2);
    watch.clear();

    let before = baselines::cpu_time();
    watch.run(PERIOD * BEATS as u32);
    let spent = baselines::cpu_time() - before;

    let error = watch.mean_error(0..4);
    let up = node.state().regions.iter().filter(|region| region.up.len() == 1).count();
    assert_eq!(up, paths.len(), "the node must be up in all regions");
    report(spent, &format!("{:+.4} %", 100.0 * error));

    // Exit without stopping the node. A clean shutdown of this many regions is slow, and it is not measured.
    std::process::exit(0);
}

/// Runs `count` nodes, each on its own disk, until standard input is closed.
pub(crate) fn run_many(dir: &Path, count: usize) {
    let paths = baselines::create_disks(dir, count);
    let nodes: Vec<Node> = paths.iter().map(|_| start_node(2)).collect();
    thread::scope(|scope| {
        for (node, path) in nodes.iter().zip(&paths) {
            scope.spawn(|| start_regions(node, std::slice::from_ref(path)));
            // Stagger the heartbeats of the nodes.
            thread::sleep(Duration::from_millis(170));
        }
    });

    println!("{}", if has_realtime_priority() { "real-time priority" } else { "no real-time priority" });
    let _ = std::io::stdin().read_line(&mut String::new());
}

fn has_realtime_priority() -> bool {
    let tasks = fs::read_dir("/proc/self/task").unwrap();
    tasks.flatten().any(|task| {
        let name = fs::read_to_string(task.path().join("comm")).unwrap_or_default();
        let id: i32 = task.file_name().to_str().unwrap().parse().unwrap();
        // SAFETY: `sched_getscheduler` takes no pointers.
        name.trim() == "beats"
            && unsafe { libc::sched_getscheduler(id) } & !libc::SCHED_RESET_ON_FORK == libc::SCHED_RR
    })
}
