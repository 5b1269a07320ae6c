//! Measures the latency from linking a node into a heartbeat region, or unlinking it, until a client of the
//! control socket receives the event. Run it with `cargo bench -p uo2cb --bench events`. It has no pass
//! criterion.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, missing_docs)]

use std::fs;
use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};

use serde_json::json;
use uo2cb::Node;
use uo2cb::setup::Cluster;
use uo2cb_control::Client;

const EVENTS: usize = 5_000;

fn main() {
    if let Err(why) = uo2cb_node::mountpoint::may_mount() {
        return println!("not run: {why}");
    }

    let dir = tempfile::tempdir().unwrap();
    let mount = dir.path().join("config");
    let socket = dir.path().join("socket");
    fs::create_dir(&mount).unwrap();
    let node = Node::builder().user_heartbeat().mount(&mount).control(&socket).start().unwrap();
    let port = uo2cb_test_support::port::reserve();
    let cluster: Cluster = format!("n1=127.0.0.1:{port},n2=127.0.0.2:{port}").parse().unwrap();
    cluster.apply(&node, "n1").unwrap();
    node.mkdir("cluster/c/heartbeat/R").unwrap();

    let mut holder = Client::connect(&socket).unwrap();
    holder.disable_timeout().unwrap();
    holder.send(&json!({"request": "hold", "region": "R"})).unwrap();
    holder.receive().unwrap();
    let received = std::thread::spawn(move || {
        let mut receive_event = || {
            let line = holder.receive().unwrap();
            let at = Instant::now();
            holder.send(&json!({"delivered": line["event"]["number"]})).unwrap();
            at
        };
        (0..EVENTS).map(|_| receive_event()).collect::<Vec<_>>()
    });

    let target = mount.join("cluster/c/node/n2");
    let link = mount.join("cluster/c/heartbeat/R/n2");
    let calls: Vec<_> = (0..EVENTS)
        .map(|index| {
            let begin = Instant::now();
            if index % 2 == 0 { symlink(&target, &link) } else { fs::remove_file(&link) }.unwrap();
            (begin, Instant::now())
        })
        .collect();
    let received = received.join().unwrap();

    let mut event_latencies: Vec<_> =
        calls.iter().zip(&received).map(|((begin, _), received)| *received - *begin).collect();
    let mut call_durations: Vec<_> = calls.iter().map(|(begin, end)| *end - *begin).collect();
    print_percentiles("from the call to the holder's event", &mut event_latencies);
    print_percentiles("the whole call", &mut call_durations);
}

fn print_percentiles(what: &str, times: &mut [Duration]) {
    times.sort_unstable();
    let at = |part: f64| times[(times.len() as f64 * part) as usize].as_secs_f64() * 1e6;
    println!("{what}: median {:.0} us, 99 of 100 within {:.0} us", at(0.5), at(0.99));
}
