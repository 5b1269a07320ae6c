//! A lab in which each node runs Corosync, a bridge and a consumer (`uo2cb hold`). All commands on
//! a node go through one shell, which exits with the node.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::thread;
use std::time::Duration;

use uo2cb::protocol::{Event, Line};
use uo2cb_test_support::poll::{until_every, until_some_every};

use crate::common::labs::{Labs, require_namespaces};
use crate::common::{KillOnDrop, User, require_file};

pub(crate) const ALL_NODES: &str = "n1 n2 n3";

pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Each run of corosync-quorumtool makes Corosync set up several connections, with megabytes of shared
/// memory. As root, Corosync does this work at real-time priority, so frequent polls would starve the
/// Corosync daemons of other tests.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(300);

struct Shell {
    child: KillOnDrop,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
}

pub(crate) struct Cluster {
    pub(crate) labs: Labs,
    shells: Vec<Option<Shell>>,
    user: User,
    pub(crate) fence: &'static str,
}

pub(crate) fn require_corosync(user: User) {
    require_file("/usr/sbin/corosync");
    require_namespaces(user);
}

impl Cluster {
    /// Starts three nodes with Corosync and waits for quorum. Starts no bridges.
    pub(crate) fn start(user: User, fence: &'static str) -> Self {
        Self::start_with_nodes(3, user, fence)
    }

    /// `count` is 3, or 2 for a cluster with Corosync's `two_node` option.
    pub(crate) fn start_with_nodes(count: usize, user: User, fence: &'static str) -> Self {
        let labs = Labs::of(user);
        require_corosync(user);

        labs.ok(&format!("lab up --nodes {count} --net namespaces --mode user"));
        let mut cluster = Self { labs, shells: (0..count).map(|_| None).collect(), user, fence };
        for node in 1..=count {
            cluster.set_up_node(node);
        }
        cluster.wait_for_quorum();
        cluster
    }

    pub(crate) fn wait_for_quorum(&mut self) {
        let count = self.shells.len();
        let query = format!("corosync-quorumtool -s 2>&1 | grep -c 'Total votes:  *{count}'");
        for node in 1..=count {
            until_every(QUORUM_POLL_INTERVAL, "all nodes in a ring", || self.on(node, &query).trim() == "1");
        }
    }

    pub(crate) fn wait_for_corosync(&mut self, node: usize) {
        let query = "corosync-cfgtool -s >/dev/null 2>&1 && echo ready";
        until_every(QUORUM_POLL_INTERVAL, "Corosync has started", || self.on(node, query) == "ready");
    }

    fn write_corosync_conf(&self) {
        // The timeouts are in milliseconds. They are longer for an ordinary user, whose Corosync and lab
        // switch may be starved of CPU for seconds. As root, those processes have real-time priority.
        let (token, consensus) = if self.user == User::Nobody { ("3000", "3600") } else { ("1000", "1200") };
        let conf = include_str!("../ocf_pacemaker/corosync.conf");
        let conf = conf.replace("token: 1000", &format!("token: {token}"));
        let mut conf = conf.replace("consensus: 1200", &format!("consensus: {consensus}"));
        if self.shells.len() == 2 {
            conf.replace_range(conf.rfind("    node {").unwrap().., "}\n");
            conf = conf.replace("corosync_votequorum", "corosync_votequorum\n    two_node: 1");
        }
        self.labs.write("corosync.conf", conf);
    }

    pub(crate) fn set_up_node(&mut self, node: usize) {
        self.write_corosync_conf();

        let mut command = self.labs.command(&format!("lab run {node} -- sh"));
        let log = std::fs::File::create(self.labs.path(format!("shell{node}"))).unwrap();
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn().unwrap();
        let stdin = child.stdin.take().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        self.shells[node - 1] = Some(Shell { child: KillOnDrop(child), stdin, stdout });

        let setup = format!(
            r#"export PATH=/usr/sbin:/usr/bin:/sbin:/bin
uo2cb() {{ {} "$@"; }}
for dir in /dev/shm /etc/corosync /var/lib/corosync; do mount -t tmpfs none $dir || exit; done
mkdir /etc/corosync/uidgid.d
cat corosync.conf >/etc/corosync/corosync.conf"#,
            self.labs.quoted_program()
        );
        self.on(node, &setup);
        self.start_corosync(node);
    }

    pub(crate) fn start_corosync(&mut self, node: usize) {
        self.on(node, "corosync -f </dev/null >corosync$(hostname) 2>&1 & COROSYNC=$!");
    }

    /// Runs a command in a node's shell and returns its stdout.
    pub(crate) fn on(&mut self, node: usize, command: &str) -> String {
        let shell = self.shells[node - 1].as_mut().unwrap();
        writeln!(shell.stdin, "{command}\necho; echo END").unwrap();

        let mut out = String::new();
        loop {
            let mut line = String::new();
            assert_ne!(shell.stdout.read_line(&mut line).unwrap(), 0, "n{node} has exited: {command}: {out}");
            if line == "END\n" {
                return out.trim_end().to_owned();
            }
            out += &line;
        }
    }

    pub(crate) fn start_bridge(&mut self, node: usize) {
        self.start_bridge_with(node, &format!("--region R --fence-policy {}", self.fence));
    }

    pub(crate) fn start_bridge_with(&mut self, node: usize, options: &str) {
        let program = self.labs.quoted_program();
        let command =
            format!("{program} bridge corosync {options} </dev/null >>bridge$(hostname) 2>&1 & BRIDGE=$!");
        self.on(node, &command);
    }

    /// Waits until the node is up in region R, and then starts `uo2cb hold` on it.
    pub(crate) fn hold(&mut self, node: usize) {
        let own_name = format!("n{node}");
        until_every(POLL_INTERVAL, "up", || self.links(node).split(' ').any(|name| name == own_name));
        self.start_consumer(node, "hold R");
    }

    /// Starts `uo2cb COMMAND --json` as the node's consumer, and waits until it has subscribed.
    pub(crate) fn start_consumer(&mut self, node: usize, command: &str) {
        let program = self.labs.quoted_program();
        let command = format!(
            "rm -f hold$(hostname); {program} {command} --json </dev/null >hold$(hostname) 2>&1 & HOLDER=$!",
        );
        self.on(node, &command);
        until_every(POLL_INTERVAL, "the consumer has subscribed", || {
            !self.labs.read_or_empty(&format!("holdn{node}")).is_empty()
        });
    }

    /// The links of R in a node's tree.
    pub(crate) fn links(&mut self, node: usize) -> String {
        // Use only shell builtins, which are cheap enough for polling. If R has no symlinks, the shell prints
        // a literal `*`, which is removed below.
        let list =
            "for link in /sys/kernel/config/cluster/c/heartbeat/R/*; do printf '%s ' \"${link##*/}\"; done";
        self.on(node, list).replace('*', "")
    }

    #[track_caller]
    pub(crate) fn wait_for_links(&mut self, nodes: &[usize], links: &str) {
        for node in nodes {
            until_every(POLL_INTERVAL, &format!("n{node} has {links}"), || self.links(*node) == links);
        }
    }

    /// The events that a node's consumer has received, such as `down n3`, each with its time in milliseconds
    /// since midnight.
    pub(crate) fn events(&mut self, node: usize) -> Vec<(String, u64)> {
        let lines = self.labs.read_or_empty(&format!("holdn{node}"));
        let events = lines.lines().filter_map(|line| serde_json::from_str::<Line>(line).ok()?.event);
        let time = |event: &Event| ms_since_midnight(&event.time.to_string());
        events.map(|event| (format!("{} {}", event.edge, event.node.name), time(&event))).collect()
    }

    /// Returns the time of the event's last occurrence.
    #[track_caller]
    pub(crate) fn wait_for_event(&mut self, node: usize, expected: &str) -> u64 {
        until_some_every(POLL_INTERVAL, &format!("the consumer on n{node} receives: {expected}"), || {
            self.events(node).into_iter().rfind(|(event, _)| event == expected).map(|(_, time)| time)
        })
    }

    /// Waits until a line in the bridge's log contains `expected`. Returns the time of the last such line, in
    /// milliseconds since midnight. The bridge's final error message has no timestamp, so its time is 0.
    #[track_caller]
    pub(crate) fn wait_for_log(&mut self, node: usize, expected: &str) -> u64 {
        until_some_every(POLL_INTERVAL, &format!("the bridge on n{node} logs: {expected}"), || {
            let lines = self.labs.read_or_empty(&format!("bridgen{node}"));
            lines.lines().rfind(|line| line.contains(expected)).map(|line| {
                line.split(' ').next().filter(|time| time.ends_with('Z')).map_or(0, ms_since_midnight)
            })
        })
    }

    pub(crate) fn clear_log(&mut self, node: usize) {
        self.on(node, ": >bridge$(hostname)");
    }

    pub(crate) fn lab_command(&self, args: &str) {
        self.labs.ok(&format!("lab {args}"));
    }

    pub(crate) fn wait_for_shell_exit(&mut self, node: usize) {
        let mut shell = self.shells[node - 1].take().unwrap();
        assert!(!shell.child.0.wait().unwrap().success());
    }

    fn logs(&self) -> String {
        let mut logs = String::new();
        for pattern in ["bridgen#", "holdn#", "shell#", "lab/n#.log", "corosyncn#"] {
            for node in ["1", "2", "3"] {
                let name = pattern.replace('#', node);
                let log = self.labs.read_or_empty(&name);
                let lines: Vec<_> = log.lines().collect();
                logs += &format!("== {name}\n{}\n", lines[lines.len().saturating_sub(30)..].join("\n"));
            }
        }
        logs
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("{}", self.logs());
        }
        // Kill the shells before the lab is shut down.
        self.shells.clear();
    }
}

/// The milliseconds from one time of day to another, allowing for midnight. Returns 0 if `to` is earlier.
pub(crate) fn elapsed_ms(from: u64, to: u64) -> u64 {
    const DAY: u64 = 24 * 60 * 60 * 1000;
    let elapsed = (to + DAY - from) % DAY;
    if elapsed < DAY / 2 { elapsed } else { 0 }
}

/// Converts a timestamp such as `2026-11-22T07:55:31.123Z` to milliseconds since midnight.
fn ms_since_midnight(time: &str) -> u64 {
    let part = |from: usize, to: usize| time[from..to].parse::<u64>().unwrap();
    ((part(11, 13) * 60 + part(14, 16)) * 60 + part(17, 19)) * 1000 + part(20, 23)
}
