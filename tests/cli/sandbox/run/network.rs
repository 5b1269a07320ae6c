//! The private network of a sandbox accepts the addresses of a real cluster.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::Stdio;

use super::fixture::{require_root_sandbox, require_sandbox, wrap_in_shell};
use crate::common::processes::{KillOnDrop, has_terminated};
use crate::common::table::check_table;
use crate::common::{User, expect_exit, fails, for_each_user, text, until};

/// Each row has the form `SCRIPT => OUTPUT`.
/// - The first row checks that the network namespace is private, before later rows send any packet.
/// - The `timeout 20` row checks that connections to unreachable hosts fail quickly. With the kernel's
///   default ARP settings, the ten attempts would take 30 s.
const ROWS: &str = r#"
test -d /sys/class/net/uo2cb-peer || kill -KILL $$; ls /sys/class/net => eth0 lo uo2cb-peer
cat /sys/kernel/config/cluster/c/node/n1/local => 1
bash -c ': </dev/tcp/192.0.2.21/7777' && echo connected => connected
grep -c '^eth0.00000000' /proc/net/route => 1
perl -MIO::Socket::INET -e 'print IO::Socket::INET->new(Proto=>"udp", PeerAddr=>"203.0.113.1:9")->sockhost' => 192.0.2.21
LC_ALL=C timeout 20 bash -c 'for host in 192.0.2.{22..26} 203.0.113.{1..5}; do : </dev/tcp/$host/7777; done' 2>&1 | grep -c 'connect: No route to host' => 10
cd /sys/kernel/config/cluster/c/node; rmdir n1; mkdir n3; cd n3; echo 7777 >ipv4_port; echo 198.51.100.3 >ipv4_address; echo 3 >num; echo 1 >local; bash -c ': </dev/tcp/198.51.100.3/7777' && echo connected => connected
"#;

fn a_node_can_use_any_address(user: User) {
    require_sandbox(user);

    let (_env, command) = user.command(&["--nodes", "n1=192.0.2.21,n2=192.0.2.22", "--local", "n1"]);
    check_table(command, ROWS);
}
for_each_user!(a_node_can_use_any_address, needs(Fuse, Namespaces));

fn nodes_with_real_addresses_share_a_network(user: User) {
    require_sandbox(user);

    let node = |name| ["--nodes", "n1=192.0.2.21,n2=198.51.100.22", "--local", name];
    let (_env, mut first) = user.command(&node("n1"));
    first.args(["--", "sh", "-c", "echo ready; exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut first = first.spawn().unwrap();
    first.stdout.take().unwrap().read_exact(&mut [0; 6]).unwrap();

    let (_env, mut second) = user.command(&node("n2"));
    let script =
        "test -d /sys/class/net/uo2cb-peer && : </dev/tcp/192.0.2.21/7777 && : </dev/tcp/198.51.100.22/7777";
    let output =
        second.args(["--net", &first.id().to_string(), "--", "bash", "-c", script]).output().unwrap();

    // `wait` closes the first command's stdin, which makes it exit.
    first.wait().unwrap();
    assert!(output.status.success(), "{output:?}");
}
for_each_user!(nodes_with_real_addresses_share_a_network, needs(Fuse, Namespaces));

/// A network namespace from unshare(1) acts as the host's network.
#[test]
#[ignore = "host tier: needs root and iproute2"]
fn no_address_is_added_to_the_hosts_network() {
    require_root_sandbox();

    let arguments = ["--net", "host", "--nodes", "n1=192.0.2.21", "--local", "n1", "--", "true"];
    let (_env, command) = User::Current.command(&arguments);
    let host =
        r#"exec unshare --net sh -ec 'ip link set lo up; ip link add eth0 up type veth; exec "$@"' sh "$@""#;
    fails(&mut wrap_in_shell(host, &command), 125, "192.0.2.21 is not an address of this host");
}

/// Checks that `--net PID` waits for a process that has not created its sandbox yet. `script` prints that PID, reads
/// a line, and then executes its arguments in that process.
fn join_a_starting_sandbox(script: &str) {
    require_sandbox(User::Current);

    let (_env, run) = User::Current.command(&["--", "sh", "-c", "readlink /proc/self/ns/net; read line"]);
    let first = wrap_in_shell(script, &run).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut first = KillOnDrop(first.unwrap());
    let mut lines = BufReader::new(first.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let pid = lines.next().unwrap();

    let (_env, mut join) = User::Current.command(&["--net", &pid, "--", "readlink", "/proc/self/ns/net"]);
    let second = join.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until("the second sandbox waits or has failed", || {
        let function = fs::read_to_string(format!("/proc/{}/wchan", second.id())).unwrap_or_default();
        function.contains("nanosleep") || has_terminated(second.id() as i32)
    });
    writeln!(first.0.stdin.as_ref().unwrap()).unwrap();

    let network = lines.next().unwrap();
    let output = second.wait_with_output().unwrap();
    assert_eq!(text(&output.stdout).trim(), network, "{}", text(&output.stderr));
    // This closes standard input, which ends the first sandbox.
    first.0.wait().unwrap();
}

#[needs(Fuse, Namespaces)]
#[test]
fn net_waits_for_a_process_that_has_only_forked() {
    join_a_starting_sandbox(r#"(read pid rest </proc/self/stat; echo $pid; read line; exec "$@"); exit"#);
}

/// `sh run` stands for a `uo2cb run` whose test for namespaces takes long.
#[needs(Fuse, Namespaces)]
#[test]
fn net_does_not_mistake_the_namespace_probe_for_init() {
    join_a_starting_sandbox(
        r#"echo 'unshare --user --map-root-user --mount sh -c "echo $$; read line"; exec "$@"' >run
        exec sh run "$@""#,
    );
}

fn sandboxes_can_share_a_network(user: User) {
    require_sandbox(user);

    let (_env, mut command) = user.command(&["--", "sleep", "1000"]);
    let mut first = command.spawn().unwrap();
    // Deliberately do not wait for the first sandbox. `--net` must work even if that sandbox has not yet
    // created its network namespace.
    let net = first.id().to_string();
    let host_network = fs::read_link("/proc/self/ns/net").unwrap();
    let network = |net: &str| {
        let (_env, mut command) = user.command(&["--net", net, "--", "readlink", "/proc/self/ns/net"]);
        let (stdout, _) = expect_exit(&mut command, 0);
        stdout
    };

    let shared = network(&net);
    assert!(shared.starts_with("net:["), "{user:?}: {shared}");
    assert_eq!(network(&net), shared, "{user:?}: a second sandbox joins the same network");
    assert_ne!(network("private"), shared, "{user:?}");
    assert_ne!(shared.trim(), host_network.to_str().unwrap());
    assert_eq!(network("host").trim(), host_network.to_str().unwrap());

    // `--net PID` must reject a process outside any sandbox, such as a timeout(1) wrapper or this test.
    let output = user.run(&["--net", &std::process::id().to_string(), "--", "true"]);
    let stderr = text(&output.stderr);
    // The user `nobody` gets a different error, because it may not open the namespaces of the test process.
    let why = if user == User::Current {
        "is in the same network namespace as this command"
    } else {
        "cannot open the network namespace"
    };
    assert!(!output.status.success(), "{stderr}");
    assert!(stderr.contains(why), "{stderr}");

    first.kill().unwrap();
    first.wait().unwrap();
}
for_each_user!(sandboxes_can_share_a_network, needs(Fuse, Namespaces));
