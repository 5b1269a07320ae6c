//! Measures the cost of system calls in very large directories.
//!
//! The cost of an operation must not grow with the number of entries, except for readdir, which grows
//! linearly. As in the `requests` benchmark, the daemon is a package's build with logging enabled.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use uo2cb_tests::fuse_server::Mount;
use uo2cb_tests::guest::Error;
use uo2cb_tests::listing;

const SIBLINGS: [usize; 3] = [1_000, 10_000, 100_000];
const SAMPLES: usize = 200;

fn main() -> Result<(), Error> {
    let dir = tempfile::tempdir()?;
    let mount = Mount::for_benchmark(&dir.path().join("log"))?;
    let cluster = mount.root().join("cluster/c");
    fs::create_dir(&cluster)?;
    println!("microseconds, medians; filling: all entries, others: {SAMPLES} tries\n");
    println!("{:>8} {}", "siblings", COLUMNS.map(|name| format!("{name:>11}")).join(" "));
    let mut existing = 0;
    for siblings in SIBLINGS {
        let times = measure(&cluster, existing, siblings)?.map(|time| time.as_nanos() as f64 / 1e3);
        println!("{siblings:8} {}", times.map(|time| format!("{time:11.1}")).join(" "));
        existing = siblings;
    }
    Ok(())
}

const COLUMNS: [&str; 9] =
    ["fill node", "fill region", "mkdir", "address", "ln", "rm", "rmdir", "lookup", "readdir"];

/// Grows the directories from `existing` to `siblings` entries, and returns the median time of each
/// operation.
fn measure(cluster: &Path, existing: usize, siblings: usize) -> Result<[Duration; 9], Error> {
    let mut times = [const { Vec::new() }; 9];
    let [fill_nodes, fill_regions, mkdir, address, ln, rm, rmdir, lookup, readdir] = &mut times;
    let nodes = cluster.join("node");
    let regions = cluster.join("heartbeat");

    for (dir, fill) in [(&nodes, fill_nodes), (&regions, fill_regions)] {
        for number in existing..siblings {
            timed(fill, || fs::create_dir(dir.join(format!("s{number}"))))?;
        }
    }

    for number in 0..SAMPLES {
        let node = nodes.join("new");
        let region = regions.join(format!("s{}", siblings - 1 - number));
        let link = region.join("new");
        let known = nodes.join(format!("s{}", siblings / 2 + number));

        timed(mkdir, || fs::create_dir(&node))?;
        timed(address, || fs::write(node.join("ipv4_address"), "127.0.0.1"))?;
        fs::write(node.join("ipv4_port"), "7777")?;
        fs::write(node.join("num"), "1")?;
        timed(ln, || symlink(&node, &link))?;
        timed(rm, || fs::remove_file(&link))?;
        timed(rmdir, || fs::remove_dir(&node))?;
        timed(lookup, || fs::metadata(&known))?;
    }

    for _ in 0..5 {
        let count = timed(readdir, || Ok(listing::count(&nodes)?))?;
        if count != siblings {
            return Err(format!("{count} entries").into());
        }
    }

    Ok(times.map(|mut times| {
        times.sort();
        times[times.len() / 2]
    }))
}

fn timed<T>(times: &mut Vec<Duration>, call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let start = Instant::now();
    let result = call()?;
    times.push(start.elapsed());
    Ok(result)
}
