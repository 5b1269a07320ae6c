//! Checks packet loss, latency and reordering as programs on the nodes observe them.

use std::process::Stdio;

use crate::common::labs::Labs;
use crate::common::{PYTHON, User, assert_contains_all, ok, require_file, stdout_lines};

const DATAGRAM_COUNT: usize = 1_000;

/// Reads a TCP stream to its end and prints whether it is intact. Then prints the numbers of the datagrams
/// that have arrived.
const RECEIVER: &str = include_str!("impairment_receiver.py");

const SENDER: &str = include_str!("impairment_sender.py");

#[test]
#[ignore = "host tier: needs python3"]
fn frames_are_lost_and_reordered() {
    let labs = Labs::with_namespaces(User::Current);
    require_file(PYTHON);

    labs.ok("lab up --mode user --nodes 2 --net namespaces");
    let python = |node: u8, script: &str| {
        let mut command = labs.command(&format!("lab run {node} -- {PYTHON} -c"));
        command.arg(script).stdout(Stdio::piped());
        command
    };

    let mut receiver = python(2, RECEIVER).spawn().unwrap();
    let mut lines = stdout_lines(&mut receiver);
    assert_eq!(lines.next().unwrap(), "ready");

    // Fill the ARP caches of both nodes with a connection attempt. It fails, because nothing listens on port
    // 1.
    assert!(!labs.run("lab run 1 -- bash -c :</dev/tcp/n2/1").status.success());

    // The sender ends with a TCP transfer, which takes at least three one-way trips of 50 ms. A datagram
    // takes at most 150 ms. No datagram is therefore still in flight when the transfer finishes.
    labs.ok("lab delay 50ms --jitter 100ms 1 2");
    labs.ok("lab loss 30% 1 2 --one-way");
    let status = labs.ok("lab status");
    assert_contains_all(&status, &["loss       n1 -> n2 30 %\n", "delay      n1 -> n2 by 50 to 150 ms, n2"]);
    ok(python(1, SENDER).arg(DATAGRAM_COUNT.to_string()));

    assert_eq!(lines.next().unwrap(), "True", "TCP delivered all data in order");
    let numbers: Vec<usize> = lines.map(|line| line.parse().unwrap()).collect();
    let share = numbers.len() as f64 / DATAGRAM_COUNT as f64;
    assert!((0.62..0.78).contains(&share), "{share} have arrived");
    assert!(!numbers.is_sorted(), "no datagram was reordered");
    assert!(receiver.wait().unwrap().success());

    labs.ok("lab heal 1");
    let lab = labs.status("lab");
    assert!(lab.lost.is_empty(), "{:?}", lab.lost);
    assert!(lab.late.is_empty(), "{:?}", lab.late);

    labs.ok("lab down --timeline page.html");
    let page = labs.read("page.html");
    assert_contains_all(&page, &["loss 30% n1 -&gt; n2", "delay 50ms --jitter 100ms n1 &lt;-&gt; n2"]);
}
