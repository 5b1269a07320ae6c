//! Renders whole screens from simulated node responses, without a terminal.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::draw::{Size, draw};
use super::model::{Daemons, Health, Update};
use super::styled_text::{Span, fit};

/// The positions of lines on a screen that is too full for blank lines.
const TABS_LINE: usize = 0;
const DAEMON_LINE: usize = 1;
const REGION_NAMES_LINE: usize = 2;
const REGION_PHASES_LINE: usize = 3;
const FIRST_NODE_LINE: usize = 5;

struct Fixture {
    nodes: Daemons,
    begin: Instant,
    now: Instant,
}

impl Fixture {
    fn new() -> Self {
        let begin = Instant::now();
        Self { nodes: Daemons::default(), begin, now: begin }
    }

    fn set_time(&mut self, ms: u64) {
        self.now = self.begin + Duration::from_millis(ms);
    }

    fn apply(&mut self, node: usize, update: Update) {
        self.nodes.apply(node, update, self.now);
    }

    fn found(&mut self, node: usize, mount: &str) {
        self.apply(node, Update::Found(Some(mount.into()), Some(100 + node as u32)));
    }

    fn status(&mut self, node: usize, status: Value) {
        self.apply(node, Update::Status(serde_json::from_value(status).unwrap()));
    }

    fn line(&mut self, node: usize, line: Value) {
        self.apply(node, Update::Line(serde_json::from_value(line).unwrap()));
    }

    fn screen(&mut self, width: u16, height: u16) -> Vec<String> {
        let lines = draw(Size { width: width.into(), height: height.into() }, &mut self.nodes, self.now);
        lines.iter().map(|line| text(line).trim_end().to_owned()).collect()
    }

    /// The line of tabs on a screen of the usual size.
    fn tabs(&mut self) -> String {
        self.screen(80, 24).remove(TABS_LINE)
    }

    #[track_caller]
    fn assert_screen(&mut self, size: (u16, u16), expected: &str) {
        let screen = self.screen(size.0, size.1).join("\n");
        assert_eq!(screen, expected.trim_start_matches('\n'), "\n{screen}");
    }

    fn health(&self, node: usize) -> Option<Health> {
        let node = self.nodes.sorted().into_iter().find(|(id, _)| *id == node);
        node.map(|(_, node)| node.health(self.now))
    }
}

#[track_caller]
fn assert_has_line(screen: &[String], expected: &str) {
    assert!(screen.iter().any(|line| line == expected), "no line {expected:?} in {screen:#?}");
}

/// The status that node `local` reports. The cluster has `count` nodes, and the nodes in `up` are up in every
/// region.
fn status(local: u64, count: u64, regions: &[&str], up: &[u64]) -> Value {
    let nodes: Vec<_> = (1..=count)
        .map(|num| json!({"name": format!("n{num}"), "num": num, "local": num == local, "up": up.contains(&num)}))
        .collect();
    let peers: Vec<_> = up
        .iter()
        .filter(|num| **num != local)
        .map(|num| json!({"num": num, "phase": "connected", "heard_ms_ago": 400, "idle_timeout_ms": 5000}))
        .collect();
    let members: Vec<_> =
        up.iter().map(|num| json!({"name": format!("n{num}"), "num": num, "beat_ms_ago": 1200})).collect();
    let disk = json!({"elapsed_time_in_ms": 700, "write_timeout_in_ms": 12_000, "dead_ms": 14_000});
    let regions: Vec<_> = regions
        .iter()
        .map(|name| json!({"name": name, "method": "disk", "phase": "steady", "disk": disk, "up": members}))
        .collect();
    json!({"heartbeat_mode": "disk", "cluster": {"name": "c", "nodes": nodes}, "regions": regions,
        "net": {"listens": true, "peers": peers}, "quorum": {"heartbeating": up, "connected": up, "holds": []}})
}

#[test]
fn a_hint_is_shown_if_no_node_is_running() {
    Fixture::new().assert_screen(
        (60, 5),
        "
uo2cb top
No nodes are running. Start one with: uo2cb mount DIR
Nodes appear here as soon as they start.
q: quit
",
    );
}

#[test]
fn a_silent_peer_is_shown_with_its_hold_and_events() {
    let mut fixture = Fixture::new();
    fixture.found(1, "/a/node1");
    fixture.found(2, "/a/node2");

    let mut response = status(1, 3, &["R", "S"], &[1, 2, 3]);
    response["regions"][0]["up"][2]["beat_ms_ago"] = json!(9_100);
    response["regions"][1] = json!({"name": "S", "phase": "starting", "up": [],
        "disk": {"start_at_least_in_ms": 3_100, "start_at_most_in_ms": 12_000}});
    response["net"]["peers"][1] = json!({"num": 3, "phase": "silent", "heard_ms_ago": 8_000, "idle_timeout_ms": 5000,
        "warning": "silent"});
    response["quorum"]["holds"] = json!([{"num": 3, "name": "n3", "for_ms": 3_000, "why": "it is silent"}]);
    response["regions"][0]["holds"] = json!(1);
    response["quorum"]["connected"] = json!([1, 2]);
    response["refusals"] = json!([{"time": "2026-01-02T03:04:06.000Z", "line": "mkdir x: no", "times": 2}]);
    fixture.status(1, response);
    fixture.status(2, status(2, 3, &["R"], &[1, 2]));

    let node = json!({"name": "n3", "num": 3});
    let up = json!([{"region": null, "node": node, "since": "2026-01-02T03:04:05.000Z"}]);
    fixture.line(1, json!({"watching": {"up": up}}));
    let note = json!({"time": "2026-01-02T03:04:07.000Z", "about": "connection",
        "text": "o2net: Connection to node n3 (num 3) at 127.0.0.3:7777 has been silent for 5.1 secs"});
    fixture.line(1, json!({"note": note}));
    let event = json!({"time": "2026-01-02T03:04:08.000Z", "region": null, "node": node, "edge": "down",
        "cause": "silent", "pid": null});
    fixture.line(1, json!({"event": event}));

    // Ages keep growing between two responses.
    fixture.set_time(1_000);
    fixture.assert_screen(
        (80, 24),
        "
Seen by [n1!] n2
n1 (1) in cluster c, disk heartbeat, pid 101, /a/node1

          CONNECTION                    REGION R            REGION S
                                        steady, in use      starting 4-12 s
NODE      STATE      LAST SEEN TIMEOUT  LAST SEEN TIMEOUT   LAST SEEN TIMEOUT
n1 (1)    this node                     1 s ago   12 s      -
n2 (2)    connected  1 s ago   5 s      2 s ago   14 s      -
n3 (3)    silent     9 s ago   5 s      10 s ago  14 s      -
TIMEOUT: idle timeout (connection), dead time (peer), write timeout (this node)

quorum heartbeating: 1 2; overdue: 3; connected: 1 2
hold n3 (3) for 3.0 s: heartbeat overdue, and no working connection

RECENT EVENTS AND REJECTED OPERATIONS (UTC)
03:04:05 n3 (3) up
03:04:06 rejected: mkdir x: no (2 times in a row)
03:04:07 o2net: Connection to node n3 (num 3) at 127.0.0.3:7777 has been silent
         for 5.1 secs
03:04:08 n3 (3) down, heartbeat timed out



q: quit   Tab: next node   arrows: scroll",
    );
}

/// Sixteen nodes that are all up in five regions.
fn large_cluster() -> Fixture {
    let mut fixture = Fixture::new();
    let all: Vec<_> = (1..=16).collect();
    for node in 1..=16 {
        fixture.found(node, &format!("/a/node{node}"));
        fixture.status(node, status(node as u64, 16, &["R1", "R2", "R3", "R4", "R5"], &all));
    }
    fixture
}

#[test]
fn many_nodes_and_regions_can_be_scrolled() {
    let mut fixture = large_cluster();

    let screen = fixture.screen(80, 24);
    let names = (2..=16).map(|num| format!(" n{num} ")).collect::<String>();
    assert_eq!(screen[TABS_LINE], format!("Seen by [n1]{names}").trim_end());
    assert!(screen[REGION_NAMES_LINE].ends_with("REGION R1           REGION R2"), "{screen:#?}");
    assert!(screen[REGION_PHASES_LINE].trim_start().starts_with("regions 1-2 of 5"), "{screen:#?}");
    assert!(screen[FIRST_NODE_LINE].starts_with("n1 (1)"), "{screen:#?}");
    assert!(screen[FIRST_NODE_LINE + 15].starts_with("n16 (16)"), "{screen:#?}");

    // Scroll past the last node and the last region.
    fixture.nodes.row = 100;
    fixture.nodes.region = 100;
    let screen = fixture.screen(80, 12);
    assert!(screen[REGION_NAMES_LINE].ends_with("REGION R4           REGION R5"), "{screen:#?}");
    assert!(screen.iter().any(|line| line.starts_with("n16 (16)")), "{screen:#?}");
    let range = screen.iter().find(|line| line.contains("nodes ")).expect("no range of nodes is shown");
    assert!(range.ends_with("-16 of 16"), "the range does not end at the last node: {range}");

    // The tab of the selected node is always visible.
    fixture.nodes.move_selection(-1);
    let tabs = &fixture.screen(40, 12)[TABS_LINE];
    assert!(tabs.ends_with("[n16]"), "the selected tab is not visible: {tabs}");

    for (width, height) in [(1, 1), (5, 3), (20, 2), (200, 100)] {
        assert_eq!(fixture.screen(width, height).len(), usize::from(height), "lines at {width}x{height}");
    }
}

#[test]
fn nodes_of_the_user_heartbeat_are_up_or_down() {
    let mut fixture = Fixture::new();
    fixture.found(1, "/a/node1");
    let up = json!([{"name": "n1", "num": 1}, {"name": "old", "num": 3, "configured": false}]);
    let nodes = json!([{"name": "n1", "num": 1}, {"name": "n2", "num": 2}, {"name": "n4", "num": null}]);
    let regions = json!([{"name": "R", "method": "user", "phase": null, "disk": null, "up": up}]);
    fixture.status(
        1,
        json!({"heartbeat_mode": "user", "cluster": {"name": "c", "nodes": nodes}, "regions": regions}),
    );

    let screen = fixture.screen(80, 12);
    assert_eq!(screen[DAEMON_LINE], "no local node yet, cluster c, user heartbeat, pid 101, /a/node1");
    for line in [
        "n1 (1)            -                             up",
        "n2 (2)            -                             down",
        "old (3), removed  -                             up",
        "n4 (-)            -                             down",
    ] {
        assert_has_line(&screen, line);
    }

    let tall = fixture.screen(80, 40).join("\n");
    assert!(tall.contains("idle timeout of the connection"), "the legend is missing:\n{tall}");
    assert!(!tall.contains("dead"), "the user heartbeat has no dead time:\n{tall}");
}

#[test]
fn hung_stopped_dead_and_restarted_daemons_are_marked() {
    let mut fixture = Fixture::new();
    for node in 1..=3 {
        fixture.found(node, &format!("/a/node{node}"));
        assert_eq!(fixture.health(node), Some(Health::New));
        fixture.status(node, status(node as u64, 3, &["R"], &[1, 2, 3]));
        assert_eq!(fixture.health(node), Some(Health::Responsive));
    }

    // n1 responds again, n2 stays silent, and n3 stops.
    fixture.set_time(4_000);
    fixture.status(1, status(1, 3, &["R"], &[1, 2, 3]));
    fixture.apply(3, Update::Exited(Health::Stopped));
    assert_eq!(fixture.health(1), Some(Health::Responsive));
    assert_eq!(fixture.health(2), Some(Health::Unresponsive(Duration::from_secs(4))));
    assert_eq!(fixture.health(3), Some(Health::Stopped));
    assert_eq!(fixture.tabs(), "Seen by [n1] n2 unresponsive  n3 stopped");

    fixture.nodes.move_selection(1);
    fixture.apply(2, Update::Unresponsive("it is stopped".into()));
    let screen = fixture.screen(80, 24).join("\n");
    assert!(
        screen.contains("No response for 4 s (it is stopped). Showing the last known state."),
        "{screen}"
    );
    // The ages in the last response of an unresponsive daemon stop growing.
    assert!(screen.contains("n1 (1)    connected  0 s ago   5 s      1 s ago   14 s"), "{screen}");

    fixture.apply(2, Update::Exited(Health::Dead));
    assert_eq!(fixture.tabs(), "Seen by  n1 [n2 dead] n3 stopped");

    // A new daemon on the same mount point is shown instead of the dead one.
    fixture.found(4, "/a/node2");
    assert_eq!(fixture.health(2), None, "the dead daemon is still listed");
    assert_eq!(fixture.health(4), Some(Health::New));
    assert_eq!(fixture.nodes.selected(), Some(4));
    assert_eq!(fixture.tabs(), "Seen by  n1  n3 stopped [node2]");
}

#[test]
fn kernel_recoveries_and_membership_mismatches_are_shown() {
    let mut fixture = Fixture::new();
    fixture.found(1, "/a/node1");
    let mut response = status(1, 3, &["R"], &[1, 2]);
    let live = json!([{"name": "n1", "num": 1}, {"name": "n2", "num": 2}]);
    let time = "2026-01-02T03:04:05.000Z";
    let recovery = json!({"name": "n3", "num": 3, "time": time, "took_ms": null});
    response["kernel"] = json!([{"region": "R", "live": live, "mounted": time, "recoveries": [recovery]}]);

    fixture.status(1, response.clone());
    let screen = fixture.screen(100, 24);
    assert!(screen[TABS_LINE].contains("[n1!]"), "the tab has no warning: {screen:#?}");
    // This screen has room for a blank line above the table.
    assert!(screen[REGION_PHASES_LINE + 1].ends_with("steady, mounted"), "{screen:#?}");
    assert_has_line(
        &screen,
        "R: recovery of n3 (3) at 2026-01-02T03:04:05.000Z: in progress, most I/O on the volume is blocked",
    );

    // The recovery ends, and the kernel's live nodes no longer match the region.
    response["kernel"][0]["recoveries"][0]["took_ms"] = json!(3_100);
    response["kernel"][0]["live"][1]["num"] = json!(3);
    fixture.status(1, response);
    let screen = fixture.screen(100, 24);
    assert!(screen[TABS_LINE].contains("[n1!]"), "the tab has no warning: {screen:#?}");
    assert!(!screen.join("").contains("recovery"), "a finished recovery is shown: {screen:#?}");
    assert_has_line(&screen, "R: live nodes in the kernel: 1 3");
}

/// A slow node, for example on a busy host, is polled less often.
#[test]
fn a_node_is_not_unresponsive_during_poll_backoff() {
    let mut fixture = Fixture::new();
    fixture.found(1, "/a/node1");
    fixture.status(1, status(1, 3, &["R"], &[1, 2, 3]));
    fixture.apply(1, Update::NextPollIn(Duration::from_secs(10)));

    fixture.set_time(12_000);
    assert_eq!(fixture.health(1), Some(Health::Responsive));

    fixture.set_time(14_000);
    assert_eq!(fixture.health(1), Some(Health::Unresponsive(Duration::from_secs(14))));
}

fn text(line: &[Span]) -> String {
    line.iter().map(|span| span.text.as_str()).collect()
}

#[test]
fn lines_fill_the_screen_and_contain_no_control_characters() {
    let lines = vec![vec![Span::plain("a\x1b\n"), Span::plain("\u{6f22}\u{5b57}")], vec![Span::plain("b")]];
    let screen: Vec<_> = fit(lines, 4, 3).iter().map(|line| text(line)).collect();
    assert_eq!(screen, ["a\u{6f22} ", "b   ", "    "]);
}
