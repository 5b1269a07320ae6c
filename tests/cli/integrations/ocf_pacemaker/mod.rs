//! Tests the OCF resource agent with real Pacemaker and Corosync on a three-node lab. Fencing kills the lab
//! node. On each node, a mock file system resource depends on the agent's resource and holds the region, as a
//! mounted volume would.

mod procedures;

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use uo2cb::protocol::Line;
use uo2cb_test_support::create_executable;
use uo2cb_test_support::poll::until_every;

use crate::common::labs::Labs;
use crate::common::{User, ok, require_file, require_root};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cli/integrations/ocf_pacemaker");
const AGENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/ocf/group");
const FENCE_PEER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/ocf/fence-peer");
const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/pacemaker.sh");

/// Polling reads the FUSE trees or starts Pacemaker's tools, which is too expensive to do every 10 ms.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A shell on one node of the Pacemaker cluster.
struct NodeShell {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl NodeShell {
    fn new(labs: &Labs, num: usize) -> Self {
        let dir = labs.dir.path().display();
        let mut command = labs.command(&format!("lab run {num} -- sh {dir}/machine {dir}"));
        let program = crate::common::program();
        let path = format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", program.parent().unwrap().display());
        command.env("PATH", path).stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut child = command.spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        Self { child, stdout }
    }

    #[track_caller]
    fn run(&mut self, command: &str) -> String {
        writeln!(self.child.stdin.as_mut().unwrap(), "{command}").unwrap();

        let mut output = String::new();
        loop {
            let mut line = String::new();
            let length = self.stdout.read_line(&mut line).unwrap();
            assert_ne!(length, 0, "{command}: the node has exited: {output}");
            match line.strip_prefix("status ") {
                Some(status) => {
                    assert_eq!(status, "0\n", "{command}: {output}");
                    return output;
                }
                None => output += &line,
            }
        }
    }
}

struct Cluster {
    shells: Vec<NodeShell>,
    /// For each node, the number of file system events that have already been checked.
    checked_events: [usize; 3],
    labs: Labs,
    begin: Instant,
}

impl Cluster {
    fn start(labs: Labs) -> Self {
        Self::install_files(&labs);
        Self::boot_all(labs)
    }

    fn install_files(labs: &Labs) {
        for file in fs::read_dir(FILES).unwrap() {
            let path = file.unwrap().path();
            let dir = labs.dir.path().to_str().unwrap();
            let content = fs::read_to_string(&path).unwrap().replace("FOLDER", dir);
            fs::write(labs.path(path.file_name().unwrap().to_str().unwrap()), content).unwrap();
        }
        fs::copy(AGENT, labs.path("group")).unwrap();
        create_executable::copy(FENCE_PEER.as_ref(), &labs.path("fence-peer"));
    }

    fn boot_all(labs: Labs) -> Self {
        labs.ok("lab up --mode user --net namespaces");
        let shells = (1..=3).map(|num| NodeShell::new(&labs, num)).collect();
        Self { shells, checked_events: [0; 3], labs, begin: Instant::now() }
    }

    fn boot(&mut self, num: usize) {
        self.labs.ok(&format!("lab start {num}"));
        self.shells[num - 1] = NodeShell::new(&self.labs, num);
    }

    fn on(&mut self, num: usize, command: &str) -> String {
        self.shells[num - 1].run(command)
    }

    /// Waits until Pacemaker sees all nodes online and has nothing left to do.
    fn wait_until_all_are_online(&mut self) {
        until_every(POLL_INTERVAL, "all nodes are online", || {
            self.on(1, "crm_mon --one-shot || true").contains("Online: [ n1 n2 n3 ]")
        });
        self.on(1, "crm_resource --wait");
    }

    fn links(&self, num: usize) -> String {
        let region = self.labs.path(format!("lab/n{num}/cluster/c/heartbeat/R"));
        let entries = fs::read_dir(region).into_iter().flatten().flatten();
        let mut names: Vec<_> = entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
        names.sort();
        names.join(" ")
    }

    /// Makes the fence agent block until the file `delay` is removed.
    fn delay_fences(&self) {
        let _ = fs::remove_file(self.labs.path("delay.asked"));
        self.labs.write("delay", "");
    }

    /// Checks the state of all nodes while the fence agent is blocked, and then lets the fencing proceed.
    #[track_caller]
    fn expect_before_fence(&mut self, what: &str, nodes: [Expected; 3]) {
        until_every(POLL_INTERVAL, &format!("{what}: a fence"), || self.labs.path("delay.asked").exists());
        self.expect_state(what, nodes);
        fs::remove_file(self.labs.path("delay")).unwrap();
    }

    /// The events that a node's mock file system has received since the last check.
    fn new_events(&self, num: usize) -> Vec<String> {
        let recorded = self.labs.read_or_empty(&format!("n{num}.told"));
        let lines = recorded.lines().filter_map(|line| serde_json::from_str::<Line>(line).ok());
        lines.filter_map(summarize).skip(self.checked_events[num - 1]).collect()
    }

    /// Waits until each node has the expected heartbeat symlinks and has received exactly the expected
    /// events.
    #[track_caller]
    fn expect_state(&mut self, what: &str, nodes: [Expected; 3]) {
        for (num, (links, expected)) in (1..).zip(nodes) {
            until_every(POLL_INTERVAL, &format!("{what}: n{num} receives {expected:?}"), || {
                let events = self.new_events(num);
                let events: Vec<_> = events.iter().map(String::as_str).collect();
                assert!(expected.starts_with(&events), "{what}: n{num}: {events:?}");
                events.len() == expected.len()
            });
            until_every(POLL_INTERVAL, &format!("{what}: n{num} has the links {links}"), || {
                self.links(num) == links
            });
            self.checked_events[num - 1] += expected.len();
        }
        eprintln!("{:5.1} s {what}", self.begin.elapsed().as_secs_f32());
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            let patterns = ["notice:", "warning:", "error:", "notify", "group(group)", " R: ", "uo2cb: "];
            for log in ["n1.pacemaker", "n2.pacemaker", "n3.pacemaker", "n1.bridge", "n2.bridge", "n3.bridge"]
            {
                let lines = self.labs.read_or_empty(log);
                let lines = lines.lines().filter(|line| patterns.iter().any(|kind| line.contains(kind)));
                for line in lines {
                    eprintln!("{log}: {line}");
                }
            }
        }

        // The shells exit with their nodes.
        self.labs.run("lab down");
        for shell in &mut self.shells {
            let _ = shell.child.wait();
        }
    }
}

fn summarize(line: Line) -> Option<String> {
    if let Some(holding) = line.holding {
        let names: Vec<_> = holding.up.into_iter().map(|up| up.node.name).collect();
        Some(format!("mounted with {}", names.join(" ")))
    } else if let Some(event) = line.event {
        Some(format!("{} {}", event.node.name, event.edge))
    } else {
        // Only the exit reason `released` counts as an unmount. `uo2cb hold` may print another reason while
        // its node is being killed.
        (line.ended? == "released").then(|| "unmounted".into())
    }
}

fn pacemaker_labs() -> Labs {
    require_file("/usr/sbin/pacemakerd");
    require_file("/usr/sbin/corosync");
    require_root();
    Labs::with_namespaces(User::Current)
}

fn start_cluster() -> Cluster {
    let mut cluster = Cluster::start(pacemaker_labs());
    cluster.wait_until_all_are_online();
    for property in ["startup-fencing", "stop-all-resources"] {
        cluster.on(1, &format!("crm_attribute --type crm_config --name {property} --delete"));
    }
    cluster.expect_state("all start", [ALL, ALL, ALL]);
    cluster
}

/// The expected state of a node: its heartbeat symlinks, and the events that its file system must receive.
type Expected = (&'static str, &'static [&'static str]);
const ALL: Expected = ("n1 n2 n3", &["mounted with n1 n2 n3"]);
const UNCHANGED: Expected = ("n1 n2 n3", &[]);
const N3_JOINED: Expected = ("n1 n2 n3", &["n3 up"]);
const N3_LEFT: Expected = ("n1 n2", &["n3 down"]);
const STOPPED: Expected = ("", &["unmounted"]);
const DEAD: Expected = ("", &[]);

const BAN_N3: &str = "crm_resource --ban --resource groups --node n3";
const CLEAR_BANS: &str = "crm_resource --clear --resource groups";

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn nodes_leave_and_rejoin() {
    let mut cluster = start_cluster();

    cluster.on(1, BAN_N3);
    cluster.expect_state("n3 is banned", [N3_LEFT, N3_LEFT, STOPPED]);
    cluster.on(1, CLEAR_BANS);
    cluster.expect_state("n3 is allowed again", [N3_JOINED, N3_JOINED, ALL]);

    cluster.on(3, "stop_pacemaker");
    cluster.expect_state("Pacemaker stops on n3", [N3_LEFT, N3_LEFT, STOPPED]);
    cluster.on(3, "start_pacemaker");
    cluster.expect_state("Pacemaker starts on n3", [N3_JOINED, N3_JOINED, ALL]);

    check_killed_controller(&mut cluster);
    check_simultaneous_leave_and_join(&mut cluster);
    check_refused_starts(&mut cluster);
}

fn check_killed_controller(cluster: &mut Cluster) {
    // Kill pacemaker-controld on the DC (Designated Controller). Any other node would be fenced by the DC,
    // unless its controller restarted immediately.
    cluster.on(1, "crm_resource --wait");
    let dc = cluster.on(1, "crmadmin --dc_lookup --quiet");
    let dc = (1..=3).find(|num| dc.contains(&format!("n{num}"))).unwrap();
    cluster.on(dc, "kill -9 $(pidof pacemaker-controld)");
    until_every(POLL_INTERVAL, "the controller has restarted", || {
        !cluster.on(dc, "pidof pacemaker-controld || true").is_empty()
    });

    cluster.on(1, "crm_resource --wait");
    cluster.expect_state("a controller was killed", [UNCHANGED, UNCHANGED, UNCHANGED]);
}

/// Afterwards, n2 is banned.
fn check_simultaneous_leave_and_join(cluster: &mut Cluster) {
    cluster.on(1, BAN_N3);
    cluster.expect_state("n3 is banned once more", [N3_LEFT, N3_LEFT, STOPPED]);

    cluster.on(1, r#"cibadmin --modify --xml-text '<rsc_location id="cli-ban-groups-on-n3" node="n2"/>'"#);
    let change = ("n1 n3", &["n2 down", "n3 up"][..]);
    cluster.expect_state("n3 takes the place of n2", [change, STOPPED, ("n1 n3", &["mounted with n1 n3"])]);
}

/// Lets n2 start without fencing.
fn check_refused_starts(cluster: &mut Cluster) {
    cluster.on(1, "crm_attribute --type crm_config --name stonith-enabled --update Off");
    cluster.on(1, CLEAR_BANS);
    until_every(POLL_INTERVAL, "the agent refuses to start", || {
        cluster.on(1, "crm_mon --one-shot").contains("fencing is disabled")
    });
    let unchanged = ("n1 n3", &[][..]);
    cluster.expect_state("n2 does not start without fencing", [unchanged, DEAD, unchanged]);
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn failed_nodes_are_unlinked_only_after_fencing() {
    let mut cluster = start_cluster();

    cluster.delay_fences();
    cluster.labs.ok("lab kill 3");
    cluster.expect_before_fence("n3 has died", [UNCHANGED, UNCHANGED, DEAD]);
    cluster.expect_state("n3 is fenced", [N3_LEFT, N3_LEFT, DEAD]);

    cluster.boot(3);
    cluster.expect_state("n3 is back", [N3_JOINED, N3_JOINED, ALL]);

    // A process unknown to Pacemaker holds the region on n3, so the resource cannot stop.
    cluster.delay_fences();
    cluster.on(3, "uo2cb hold R >/run/held & until [ -s /run/held ]; do sleep 0.1; done");
    cluster.on(1, BAN_N3);
    cluster.expect_before_fence("n3 cannot stop", [UNCHANGED, UNCHANGED, ("n1 n2 n3", &["unmounted"])]);
    cluster.expect_state("n3 could not stop, and is fenced", [N3_LEFT, N3_LEFT, DEAD]);
    cluster.on(1, CLEAR_BANS);
    cluster.boot(3);
    cluster.expect_state("n3 is back again", [N3_JOINED, N3_JOINED, ALL]);

    assert_eq!(cluster.on(1, COUNT_FENCES), "2\n");
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn a_node_that_gives_up_is_fenced() {
    let mut cluster = start_cluster();

    // Kill the bridge on n3. The file system on n3 gets the event `n3 down` immediately, but the other nodes
    // wait until n3 is fenced. Pacemaker must therefore fence n3, and not treat its resource as cleanly
    // stopped.
    cluster.on(3, "pkill -KILL -f 'bridge corosync'");
    cluster.expect_state("the bridge of n3 was killed", [N3_LEFT, N3_LEFT, ("", &["n3 down", "unmounted"])]);
    cluster.boot(3);
    cluster.expect_state("n3 is back again", [N3_JOINED, N3_JOINED, ALL]);

    // The file system on the isolated node gets its down event immediately. The node
    // keeps the links to its peers until Pacemaker stops its resources.
    cluster.delay_fences();
    cluster.labs.write("delay-unmount", "");
    cluster.labs.ok("lab partition 3");
    cluster.expect_state("n3 is isolated", [UNCHANGED, UNCHANGED, ("n1 n2", &["n3 down"])]);
    fs::remove_file(cluster.labs.path("delay-unmount")).unwrap();
    cluster.expect_before_fence("n3 has stopped", [UNCHANGED, UNCHANGED, STOPPED]);
    cluster.expect_state("n3 is fenced, too", [N3_LEFT, N3_LEFT, DEAD]);
}

/// Crashes n3, and returns when n3 is fenced and Pacemaker has begun a stop on n1, which waits for the unlink.
fn block_a_stop(cluster: &mut Cluster) {
    until_every(POLL_INTERVAL, "the service runs", || cluster.on(1, "ls /run").contains("web.running"));
    cluster.on(1, "crm_resource --wait");

    cluster.delay_fences();
    cluster.labs.ok("lab kill 3");
    cluster.expect_before_fence("n3 has died", [UNCHANGED, UNCHANGED, DEAD]);

    until_every(POLL_INTERVAL, "the service stops", || {
        fs::remove_file(cluster.labs.path("stopping")).is_ok()
    });
    cluster.on(1, "while crm_resource --locate --resource groups | grep -q n3; do sleep 0.2; done");
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn a_blocked_stop_does_not_delay_the_unlink() {
    let mut cluster = start_cluster();
    // On a busy host, Pacemaker runs only one action at a time, so the stop would block the fence.
    cluster.on(1, "crm_attribute --type crm_config --name load-threshold --update 10000%");
    let services = cluster.labs.path("services.xml");
    cluster.on(1, &format!("cibadmin --modify --xml-file {}", services.display()));

    block_a_stop(&mut cluster);
    cluster.expect_state("n3 is fenced", [N3_LEFT, N3_LEFT, DEAD]);
    cluster.boot(3);
    cluster.expect_state("n3 is back", [N3_JOINED, N3_JOINED, ALL]);
}

/// No operation times out in this cluster, so only the bridge can end a deadlock.
fn start_cluster_without_timeouts() -> Cluster {
    let mut cluster = start_cluster();
    cluster.on(1, "crm_attribute --type crm_config --name load-threshold --update 10000%");
    cluster.on(1, "crm_attribute --type op_defaults --name timeout --update 1h");
    cluster.on(1, "crm_resource --wait");
    cluster
}

const COUNT_FENCES: &str = "stonith_admin --history '*' --verbose --output-as=xml | grep -c '<fence_event '";

/// Pacemaker computes no new transition while a stop runs, unless it has lost its DC.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn fence_peer_fences_a_node_that_crashes_during_a_standby() {
    let mut cluster = start_cluster_without_timeouts();
    let is_n3_dc = cluster.on(1, "crmadmin --dc_lookup --quiet").contains("n3");
    let (victim, survivors) = if is_n3_dc { (2, "n1 n3") } else { (3, "n1 n2") };
    cluster.labs.write("delay-unmount", "");
    cluster.on(1, "crm_standby --node n1 --update on");
    cluster.on(1, "until pgrep -f 'filesystem stop'; do sleep 0.2; done");

    cluster.labs.ok(&format!("lab kill {victim}"));
    until_every(POLL_INTERVAL, "n1 unlinks the dead node", || cluster.links(1) == survivors);

    fs::remove_file(cluster.labs.path("delay-unmount")).unwrap();
    until_every(POLL_INTERVAL, "n1 has left", || cluster.links(1).is_empty());
    cluster.on(1, "crm_resource --wait");
    assert_eq!(cluster.on(1, COUNT_FENCES), "1\n");
}

/// The executor waits for a canceled monitor that sleeps uninterruptibly, and then runs no action of the agent.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn fence_peer_confirms_a_fence_while_a_monitor_blocks_the_executor() {
    let mut cluster = start_cluster_without_timeouts();
    let monitor = r#"<operations><op id="web-monitor" name="monitor" interval="1s"/>"#;
    let services =
        cluster.labs.read_or_empty("services.xml").replace("<operations>", monitor).replace('\n', "");
    cluster.on(1, &format!("cibadmin --modify --xml-text '{services}'"));
    // Only the bridge on n1 can then confirm the fence.
    cluster.on(1, "crm_resource --ban --resource groups --node n2; crm_resource --wait");

    // A hanging symlink(2) holds the lock of its directory.
    cluster.on(
        1,
        "cd /sys/kernel/config/cluster/c; mkdir heartbeat/SPARE; uo2cb call-fault 'symlink:SPARE/*=hang'",
    );
    cluster.on(1, "ln -s $PWD/node/n2 heartbeat/SPARE/n2 >/dev/null 2>&1 &");
    cluster.on(1, "until ps -eo stat,args | grep -q '^D.*service monitor'; do sleep 0.2; done");
    let is_blocked =
        |cluster: &mut Cluster| cluster.on(1, "ps -C pacemaker-execd -o wchan= || true").contains("do_wait");

    cluster.delay_fences();
    cluster.labs.ok("lab kill 3");
    until_every(POLL_INTERVAL, "the executor is blocked", || is_blocked(&mut cluster));
    assert_eq!(cluster.links(1), "n1 n3");

    fs::remove_file(cluster.labs.path("delay")).unwrap();
    until_every(POLL_INTERVAL, "n1 unlinks n3", || cluster.links(1) != "n1 n3");
    assert!(is_blocked(&mut cluster), "pacemakerd has had to kill the executor");
    assert_eq!(cluster.on(1, COUNT_FENCES), "1\n");
    cluster.on(1, "uo2cb call-fault none");
}

/// Follows "Maintenance and upgrades" in docs/integrations/pacemaker-agent.md.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn fence_peer_spares_a_node_that_restarts_in_standby() {
    let mut cluster = start_cluster_without_timeouts();

    cluster.on(1, "crm_standby --node n3 --update on; crm_resource --wait");
    cluster.expect_state("n3 is in standby", [N3_LEFT, N3_LEFT, STOPPED]);
    cluster.on(3, "stop_pacemaker; stop_bridge_and_corosync");
    cluster.labs.ok("lab stop 3");

    cluster.boot(3);
    cluster.on(1, "crm_standby --node n3 --delete");

    cluster.expect_state("n3 is back", [N3_JOINED, N3_JOINED, ALL]);
    assert_eq!(cluster.on(1, &format!("{COUNT_FENCES} || true")), "0\n");
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn fence_peer_spares_a_node_whose_bridge_restarts_in_maintenance_mode() {
    let mut cluster = start_cluster_without_timeouts();
    cluster.on(1, "crm_attribute --name maintenance-mode --update true; crm_resource --wait");
    cluster.on(3, "/usr/lib/ocf/resource.d/test/filesystem stop");

    cluster.on(3, "stop_pacemaker; stop_bridge_and_corosync");
    cluster.expect_state("n3 has left", [N3_LEFT, N3_LEFT, STOPPED]);
    cluster.on(3, "start_corosync_and_bridge; start_pacemaker");
    // `crm_resource --wait` would wait for the recovery, which cannot begin in maintenance mode.
    until_every(POLL_INTERVAL, "the probe has found that n3 has left", || {
        cluster.on(1, "crm_mon --one-shot || true").contains("FAILED n3")
    });
    cluster.on(1, "crm_attribute --name maintenance-mode --update false");

    cluster.expect_state("n3 is back", [N3_JOINED, N3_JOINED, ALL]);
    assert_eq!(cluster.on(1, &format!("{COUNT_FENCES} || true")), "0\n");
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn a_node_whose_pacemaker_restarts_last_keeps_its_link() {
    let mut cluster = start_cluster();
    cluster.on(1, "crm_attribute --type rsc_defaults --name is-managed --update false; crm_resource --wait");
    for num in 1..=3 {
        cluster.on(num, "stop_pacemaker");
    }
    cluster.on(
        1,
        r#"sed -i '1a [ "$1" != monitor ] || echo >>/run/monitors' /usr/lib/ocf/resource.d/uo2cb/group"#,
    );

    for num in [1, 2] {
        cluster.on(num, "start_pacemaker");
    }
    cluster.on(1, "until [ -e /run/monitors ]; do sleep 0.2; done; crm_resource --wait; : >/run/monitors");
    until_every(POLL_INTERVAL, "n1 has run two monitors", || cluster.on(1, "cat /run/monitors").len() > 2);

    assert_eq!(cluster.links(1), "n1 n2 n3");
    cluster.expect_state("Pacemaker runs on n1 and n2", [UNCHANGED, UNCHANGED, UNCHANGED]);
}

/// In `maintenance-mode`, Pacemaker can be upgraded while file systems stay mounted. Pacemaker does not fence in that
/// mode, but the bridge does.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn a_crash_in_maintenance_mode_is_recovered() {
    let mut cluster = start_cluster();
    cluster.on(1, "crm_attribute --type crm_config --name maintenance-mode --update true");

    for command in ["stop_pacemaker", "start_pacemaker"] {
        for num in 1..=3 {
            cluster.on(num, command);
        }
    }
    cluster.wait_until_all_are_online();
    cluster.expect_state("Pacemaker was replaced", [UNCHANGED, UNCHANGED, UNCHANGED]);

    cluster.delay_fences();
    cluster.labs.ok("lab kill 3");
    cluster.expect_before_fence("n3 has died", [UNCHANGED, UNCHANGED, DEAD]);
    cluster.expect_state("n3 is fenced", [N3_LEFT, N3_LEFT, DEAD]);

    cluster.boot(3);
    cluster.wait_until_all_are_online();
    cluster.on(1, "crm_attribute --type crm_config --name maintenance-mode --update false");
    cluster.expect_state("maintenance mode is off", [N3_JOINED, N3_JOINED, ALL]);
}

#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn a_node_that_pacemaker_has_fenced_at_startup_is_not_fenced_again() {
    let labs = pacemaker_labs();
    Cluster::install_files(&labs);
    let cib = labs.read("cib.xml").replace("<nodes/>", r#"<nodes><node id="3" uname="n3"/></nodes>"#);
    labs.write("cib.xml", cib);
    labs.ok("lab up --mode user --net namespaces");
    let shells = (1..=2).map(|num| NodeShell::new(&labs, num)).collect();
    let mut cluster = Cluster { shells, checked_events: [0; 3], labs, begin: Instant::now() };
    until_every(POLL_INTERVAL, "two nodes are online", || {
        cluster.on(1, "crm_mon --one-shot || true").contains("Online: [ n1 n2 ]")
    });

    cluster.on(1, "crm_attribute --type op_defaults --name timeout --update 120s");
    for property in ["startup-fencing", "stop-all-resources"] {
        cluster.on(1, &format!("crm_attribute --type crm_config --name {property} --delete"));
    }

    let both = ("n1 n2", &["mounted with n1 n2"][..]);
    cluster.expect_state("both start", [both, both, DEAD]);
    assert_eq!(cluster.on(1, COUNT_FENCES), "1\n");
}

/// The fault `kill-stack` kills and restarts Pacemaker's daemons on a node that stays alive. That node must
/// not be declared dead.
#[test]
#[ignore = "cluster tier: needs Pacemaker"]
fn pacemaker_example_passes_the_stack_check() {
    let labs = pacemaker_labs();
    let mut check =
        labs.command("lab check --seed 2 --runs 2 --timeout 120s --faults kill,kill-stack,renumber --");
    ok(check.arg(EXAMPLE));
}
