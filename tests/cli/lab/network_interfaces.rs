//! Checks that a node's network interface behaves as programs expect of a real one.

use std::fs;
use std::process::Stdio;

use crate::common::labs::Labs;
use crate::common::{
    PYTHON, User, assert_contains_all, for_each_user, ok, require_file, stdout_lines, until,
};

/// Finds the local address through the default route, as many cluster programs do, and checks that the
/// outside is unreachable. Then sends an unfragmented jumbo datagram to the other node, and a frame tagged
/// with VLAN 5.
const SENDER: &str = include_str!("network_interfaces_sender.py");

const RECEIVER: &str = include_str!("network_interfaces_receiver.py");

fn interface_behaves_like_a_real_one(user: User) {
    let labs = Labs::with_namespaces(user);
    require_file(PYTHON);

    labs.ok("lab up --mode user --nodes 2 --net namespaces");
    let interface = labs.ok("lab run 1 -- ip address show dev eth0");
    assert_contains_all(
        &interface,
        &["BROADCAST,MULTICAST,UP,LOWER_UP", "state UP", "10.9.0.1/24 brd 10.9.0.255", "inet6 fe80:"],
    );
    let routes = labs.ok("lab run 1 -- ip route");
    assert!(routes.starts_with("default via "), "{routes}");
    assert!(routes.contains(" dev eth0 "), "{routes}");

    // The MAC address can be changed as well.
    labs.ok("lab run 1 -- ip link set eth0 address 02:00:00:00:00:07");
    let python = |node: u8, script: &str| {
        labs.ok(&format!("lab run {node} --no-sandbox -- ip link set eth0 mtu 9000"));
        let mut command = labs.command(&format!("lab run {node} -- {PYTHON} -c"));
        command.arg(script).stdout(Stdio::piped());
        command
    };

    let mut receiver = python(2, RECEIVER).spawn().unwrap();
    let mut lines = stdout_lines(&mut receiver);
    assert_eq!(lines.next().unwrap(), "ready");
    assert_eq!(ok(&mut python(1, SENDER)), "10.9.0.1\nENETUNREACH\n");
    assert_eq!(lines.next().unwrap(), "8000", "the size of the jumbo datagram");
    assert_eq!(lines.next().unwrap(), "5", "the VLAN tag");
    assert!(receiver.wait().unwrap().success());
}
for_each_user!(interface_behaves_like_a_real_one, ignore = "host tier: needs iproute2 and python3");

/// All network namespaces share the host's limit of ARP entries, which 33 nodes would exceed by default. The
/// kernel does not count entries with the flag `extern_learn`.
#[test]
#[ignore = "host tier: needs iproute2"]
fn arp_entries_do_not_count_against_the_limit_of_the_host() {
    let labs = Labs::with_namespaces(User::Current);
    labs.up_fast("--net namespaces");
    labs.ok("lab kill 2");
    labs.ok("lab wait down n2");
    labs.ok("lab start 2");
    labs.ok("lab wait connected 2");

    let entries = labs.ok("lab run 2 --no-sandbox -- ip -4 neighbor show dev eth0");
    assert_eq!(entries.lines().count(), entries.matches("extern_learn").count(), "{entries}");
    assert_contains_all(
        &entries,
        &["10.9.0.1 lladdr 52:54:00:09:00:01", "10.9.0.3 lladdr 52:54:00:09:00:03"],
    );
    assert!(!entries.contains("PERMANENT"), "{entries}");
}

fn has_address(labs: &Labs, node: u8) -> bool {
    labs.ok(&format!("lab run {node} --no-sandbox -- ip address show dev eth0")).contains("10.9.0.200")
}

/// Keepalived (VRRP over multicast) elects the node with the highest priority, and fails over when that node
/// is lost.
#[test]
#[ignore = "host tier: needs iproute2 and keepalived"]
fn keepalived_takes_over() {
    const KEEPALIVED: &str = "/usr/sbin/keepalived";
    let labs = Labs::with_namespaces(User::Current);
    require_file(KEEPALIVED);

    labs.ok("lab up --mode user --nodes 3 --net namespaces");

    for node in 1..=3 {
        let text = format!(
            "vrrp_instance V {{\nstate BACKUP\ninterface eth0\nvirtual_router_id 51\npriority {node}\nadvert_int 0.3\n\
             virtual_ipaddress {{\n10.9.0.200/24\n}}\n}}\n"
        );
        let path = labs.path(format!("{node}.conf"));
        fs::write(&path, text).unwrap();
        ok(labs.command(&format!("lab run {node} --shared-namespaces -- {KEEPALIVED} -f")).arg(path));
    }

    let only = |node: u8| [1, 2].map(|other| has_address(&labs, other)) == [node == 1, node == 2];
    until("n3 is elected", || has_address(&labs, 3) && only(3));

    labs.ok("lab partition 3");
    until("n2 takes over from an isolated node", || only(2));

    labs.ok("lab heal 3");
    until("n3 is elected again", || has_address(&labs, 3) && only(3));

    labs.ok("lab kill 3");
    until("n2 takes over from a dead node", || only(2));

    labs.ok("lab kill 2");
    until("n1 takes over as the last node", || has_address(&labs, 1));
}
