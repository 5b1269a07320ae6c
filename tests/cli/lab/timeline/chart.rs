//! Tests that the chart shows the faults and violations behind a failure. Its times must match the console
//! output of the check.

use std::fs;
use std::mem::MaybeUninit;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use uo2cb_protocol::{CallFaultState, make};

use super::{LAB, in_browser, timeline};
use crate::common::{assert_contains_all, ok};

/// The timestamp `ms` milliseconds after the start of the run. The run does not start on a whole second.
fn time(ms: u64) -> String {
    uo2cb_protocol::utc(Duration::from_millis(1_767_225_600_370 + ms))
}

fn time_zero() -> Value {
    json!({"time_zero": "run", "time": time(0)})
}

fn fault(name: &str, from: u64) -> Value {
    json!({"fault": name, "time": time(from)})
}

fn healed(name: &str, at: u64) -> Value {
    json!({"healed": name, "time": time(at)})
}

fn numbered(mut entry: Value, number: usize) -> Value {
    entry["fault_number"] = number.into();
    entry
}

fn violation(rule: &str, by: Option<&str>, nodes: &[&str], at: u64) -> Value {
    let broken =
        json!({"rule": rule, "by": by, "nodes": nodes, "region": "R", "text": "x", "time": time(at)});
    json!({"fault": format!("{rule}: x"), "broken": broken, "time": time(at)})
}

/// Renders the page of a three-node lab whose fault journal is `journal`. The nodes create their symlinks at
/// 1 s and run until 20 s unless they are killed. n2 removes its symlink to n1 at 9.9 s.
fn page(journal: &[Value]) -> String {
    ok(&mut timeline(logs(journal).path(), &[&LAB[..], &["-o", "-"]].concat()))
}

fn logs(journal: &[Value]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, entries: &[Value]| {
        let lines: String = entries.iter().map(|entry| format!("{entry}\n")).collect();
        fs::write(dir.path().join(name), lines).unwrap();
    };

    for node in 1..=3 {
        let link = |peer: u8, edge: &str, at: u64| {
            json!({"level": "INFO", "about": "node", "node": format!("n{node}"), "node_num": node, "region": "R",
                "peer": format!("n{peer}"), "peer_num": peer, "edge": edge, "time": time(at)})
        };
        let mut log: Vec<_> = (1..=3).map(|peer| link(peer, "up", 1_000)).collect();
        if node == 2 {
            log.push(link(1, "down", 9_900));
        }
        if !journal.iter().any(|entry| entry["fault"] == format!("n{node} killed")) {
            log.push(json!({"level": "INFO", "about": "daemon", "what": "stopped", "time": time(20_000)}));
        }
        write(&format!("n{node}.log"), &log);
    }

    write("faults.log", journal);
    dir
}

/// Unlike elapsed time, CPU time does not include waiting for a CPU on a busy host.
#[allow(clippy::zombie_processes, reason = "wait4 reaps the child")]
fn cpu_time(command: &mut Command) -> Duration {
    let pid = command.spawn().unwrap().id() as i32;
    let mut status = 0;
    let mut usage = MaybeUninit::<libc::rusage>::uninit();
    // SAFETY: both pointers are valid for writes.
    assert_eq!(unsafe { libc::wait4(pid, &raw mut status, 0, usage.as_mut_ptr()) }, pid);
    assert_eq!(status, 0, "{command:?}");

    // SAFETY: wait4 has succeeded, so it has filled the structure.
    let usage = unsafe { usage.assume_init() };
    let duration = |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
    duration(usage.ru_utime) + duration(usage.ru_stime)
}

#[derive(Debug)]
struct Element {
    x: f64,
    y: f64,
    width: f64,
    /// The text of a label, or the tooltip of a shape.
    text: String,
}

/// The chart's elements that have the CSS class `class`, excluding those in the legend.
fn elements(page: &str, class: &str) -> Vec<Element> {
    page.split(&format!(" class=\"{class}\"")).skip(1).filter_map(parse_element).collect()
}

/// Parses the source that follows an element's `class` attribute. Returns `None` if it has no position or text.
fn parse_element(source: &str) -> Option<Element> {
    let after = |start: &str| source.split_once('>')?.0.split_once(start).map(|(_, rest)| rest);
    let number = |text: &str| text.split(['"', ' ', ')']).next()?.parse().ok();
    let (x, y) = match after("translate(") {
        Some(rest) => (number(rest)?, number(rest.split_once(' ')?.1)?),
        None => (number(after(" x=\"")?)?, number(after(" y=\"")?)?),
    };

    let content = source.split_once('>')?.1;
    let text = content.trim_start_matches("<title>").split('<').next()?.trim().to_owned();
    if text.is_empty() {
        return None;
    }

    let width = after(" width=\"").and_then(number).unwrap_or_default();
    Some(Element { x, y, width, text })
}

fn texts(page: &str, class: &str) -> Vec<String> {
    elements(page, class).into_iter().map(|element| element.text).collect()
}

/// Converts the position `x` to a time, using the labels of the axis.
fn read_axis(page: &str, x: f64) -> String {
    let ticks = elements(page, "time");
    let first = &ticks[0];
    let last = ticks.last().unwrap();
    let seconds = |tick: &Element| tick.text.trim_end_matches(" s").parse::<f64>().unwrap();
    format!("{:.1} s", seconds(first) + (x - first.x) * (seconds(last) - seconds(first)) / (last.x - first.x))
}

/// The group and the row of each violation marker, from top to bottom.
fn marked_rows(page: &str) -> Vec<String> {
    let groups = elements(page, "log");
    let rows = elements(page, "row");
    let location = |marker: &Element| {
        let group = groups.iter().rfind(|group| group.y < marker.y + 10.0).unwrap();
        let row = rows.iter().find(|row| (row.y - marker.y).abs() < 10.0);
        row.map_or_else(|| group.text.clone(), |row| format!("{}: {}", group.text, row.text))
    };
    elements(page, "violation").iter().map(location).collect()
}

fn assert_separate(bars: &[Element]) {
    let mut bars: Vec<_> = bars.iter().collect();
    bars.sort_by(|a, b| a.y.total_cmp(&b.y).then(a.x.total_cmp(&b.x)));
    for pair in bars.windows(2) {
        assert!(pair[0].y + 17.0 < pair[1].y || pair[0].x + pair[0].width < pair[1].x, "{pair:?}");
    }
}

#[test]
fn each_fault_has_its_own_labeled_bar() {
    let page = page(&[
        time_zero(),
        numbered(fault("cut", 2_000), 1),
        numbered(fault("cut", 3_000), 2),
        fault("stack killed", 4_000),
        healed("stack killed", 4_000),
        numbered(healed("cut", 5_000), 1),
        fault("disk slow", 6_000),
        numbered(healed("cut", 7_000), 2),
        fault("n3 killed by n1", 8_000),
        healed("n3 killed by n1", 12_000),
    ]);

    let labels = [
        "cut, 2.0 s to 5.0 s",
        "cut, 3.0 s to 7.0 s",
        "stack killed, at 4.0 s",
        "disk slow, 6.0 s to end of run",
        "n3 killed by n1, 8.0 s to 12.0 s",
    ];
    assert_eq!(texts(&page, "name-of-fault"), labels);

    let bars = elements(&page, "fault");
    let period = |bar: &Element| [bar.x, bar.x + bar.width].map(|x| read_axis(&page, x)).join(" to ");
    let periods: Vec<_> = bars.iter().map(period).collect();
    assert_eq!(periods, ["2.0 s to 5.0 s", "3.0 s to 7.0 s", "6.0 s to 20.0 s"]);
    assert_separate(&bars);

    let position =
        |class| elements(&page, class).iter().map(|one| read_axis(&page, one.x)).collect::<Vec<_>>();
    assert_eq!(position("instant"), ["4.0 s"]);
    assert_eq!(position("unhealed"), ["20.0 s"]);
    assert_eq!(position("fence"), ["8.0 s"]);
}

#[test]
fn a_violation_is_marked_by_name_after_renumbering() {
    let dir = logs(&[time_zero(), violation("alive", Some("n2"), &["n2", "n3"], 15_000)]);
    let link = |own: u8, peer: &str, peer_num: u8, edge: &str, at: u64| {
        let line = json!({"level": "INFO", "about": "node", "node": "n2", "node_num": own, "region": "R",
            "peer": peer, "peer_num": peer_num, "edge": edge, "time": time(at)});
        format!("{line}\n")
    };
    let log = [
        link(2, "n3", 3, "up", 1_000),
        link(2, "n3", 3, "down", 2_000),
        link(12, "n1", 3, "up", 3_000),
        link(12, "n3", 13, "up", 3_000),
        link(12, "n3", 13, "down", 15_000),
    ];
    fs::write(dir.path().join("n2.log"), log.concat()).unwrap();

    let page = ok(&mut timeline(dir.path(), &[&LAB[..], &["-o", "-"]].concat()));
    assert_eq!(marked_rows(&page), ["seen by n2 (12): n3 (13) in R"]);
    let rows = texts(&page, "row").join("; ");
    assert_contains_all(&rows, &["n1 (3) in R; n3 (3) in R; n3 (13) in R"]);
}

#[test]
fn a_violation_is_marked_on_its_row() {
    for (rule, by, nodes, row, name) in [
        (
            "alive",
            Some("n2"),
            &["n1", "n2"][..],
            "seen by n2 (2): n1 (1) in R",
            "live node evicted [live-eviction]",
        ),
        ("former life", Some("n1"), &["n1", "n3"], "seen by n1 (1): n3 (3) in R", "stale link [stale-link]"),
        (
            "unknown",
            Some("n3"),
            &["n1", "n3"],
            "seen by n3 (3): n3 (3) in R",
            "premature join [premature-join]",
        ),
        (
            "dead",
            Some("n1"),
            &["n1", "n2", "n3"],
            "seen by n1 (1): n3 (3) in R",
            "dead node not removed [dead-not-removed]",
        ),
        (
            "rest",
            Some("n2"),
            &["n1", "n2"],
            "seen by n2 (2): n1 (1) in R",
            "no convergence after recovery [no-convergence]",
        ),
        ("ended", Some("n2"), &["n2"], "seen by n2 (2)", "stack exited [stack-exit]"),
        ("kernel", None, &["n1"], "seen by n1 (1)", "kernel crash [kernel-crash]"),
        ("data", None, &[], "whole cluster", "data loss [data-loss]"),
    ] {
        let mut journal = vec![time_zero()];
        if rule == "dead" {
            journal.push(fault("n3 killed", 12_000));
        }
        journal.push(violation(rule, by, nodes, 15_000));

        let page = page(&journal);

        assert_eq!(marked_rows(&page), [row], "{rule}");
        assert_eq!(texts(&page, "violation-name"), [format!("{name} at 15.0 s")]);
    }
}

#[test]
fn the_axis_and_the_table_use_the_clock_of_the_console() {
    let alive = violation("alive", Some("n2"), &["n1", "n2"], 9_900);
    let page = page(&[time_zero(), fault("cut", 6_500), healed("cut", 9_800), alive]);

    let bar = &elements(&page, "fault")[0];
    let marker = &elements(&page, "violation")[0];
    assert_eq!(read_axis(&page, bar.x), "6.5 s");
    assert_eq!(read_axis(&page, bar.x + bar.width), "9.8 s");
    assert_eq!(read_axis(&page, marker.x), "9.9 s");
    assert_contains_all(
        &page,
        &[
            "<td>6.5 s</td><td>faults.log</td><td>fault injected: cut<",
            "<td>9.8 s</td><td>faults.log</td><td>fault healed: cut<",
            "<td>9.9 s</td><td>faults.log</td><td>FAIL: live node evicted [live-eviction]: x<",
        ],
    );
}

/// These logs are from version 0.2.0, which recorded violations as plain text and did not record the instant
/// from which a check counts time.
#[test]
fn an_old_journal_gets_bars_and_markers() {
    let logs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cli/lab/timeline/broken");
    let page = ok(&mut timeline(&logs, &[&LAB[..], &["-o", "-"]].concat()));
    assert_eq!(texts(&page, "name-of-fault"), ["cut n2 &lt;-&gt; all"]);
    assert_eq!(marked_rows(&page), ["seen by n1 (1): n2 (2) in R", "seen by n3 (3): n2 (2) in R"]);
    assert_contains_all(&page, &["<h1>FAIL: live node evicted [live-eviction]</h1>", ">07:23:58<"]);
}

#[test]
fn faults_and_violations_are_escaped() {
    let hostile = "</title></text><script>\"";
    let page = page(&[
        time_zero(),
        fault(hostile, 2_000),
        fault(hostile, 3_000),
        healed(hostile, 3_000),
        violation(hostile, Some(hostile), &[hostile], 4_000),
    ]);
    assert!(!page.contains("<script"), "{page}");
    assert!(page.contains("&lt;script&gt;&quot;, 2.0 s"), "{page}");
}

/// Half of the faults are never healed, which is the worst case for pairing entries and assigning lanes.
#[test]
fn thousands_of_faults_take_linear_time_and_space() {
    let render = |count: u64| {
        let at = |index: u64| index * 19_000 / count;
        let faults = (0..count).map(|index| fault(&format!("fault {index}"), at(index)));
        let heals = (0..count / 2).map(|index| healed(&format!("fault {index}"), 19_500));
        let violations = (0..count / 4).map(|_| violation("alive", Some("n2"), &["n1", "n2"], 19_600));
        let journal: Vec<_> =
            [time_zero()].into_iter().chain(faults).chain(heals).chain(violations).collect();
        let dir = logs(&journal);
        let time = cpu_time(&mut timeline(dir.path(), &[&LAB[..], &["-o", "page"]].concat()));
        (time, fs::read_to_string(dir.path().join("page")).unwrap())
    };

    let (short, small) = render(500);
    let (long, large) = render(5_000);

    let bars = elements(&large, "fault");
    assert_eq!(bars.len(), 5_000);
    assert_eq!(elements(&large, "violation").len(), 1_250);
    assert_separate(&bars);
    assert!(large.len() < small.len() * 12, "{} and {} bytes", small.len(), large.len());
    assert!(long < short * 25, "{short:?} and {long:?}");
}

#[test]
#[ignore = "host tier: needs Chromium"]
fn labels_do_not_overlap_in_a_browser() {
    let mut journal = vec![time_zero()];
    for index in 0..20 {
        let name = format!("lose 20% n{} <-> all", index + 1);
        let from = index * 990;
        journal.push(fault(&name, from));
        if index % 5 < 4 {
            journal.push(healed(&name, (from + index % 5 * 1_300).min(20_000)));
        }
    }
    journal.extend([9_900, 9_950, 20_000].map(|at| violation("alive", Some("n2"), &["n1", "n2"], at)));
    journal.sort_by_key(|entry| entry["time"].to_string());

    let report = in_browser(&page(&journal), "1300");
    let count = |start: &str| report.texts.iter().filter(|text| text.starts_with(start)).count();
    assert_eq!(count("lose 20% "), 20);
    assert_eq!(count("live node evicted [live-eviction] at "), 3);
}

/// Renders the chart of a lab that is not a check. n2 is killed at 2 s, boots at 5 s, and is steady at 9 s. The last
/// event is that n2 sees n1 go down.
fn chart_of_a_restart() -> String {
    let dir = logs(&[fault("n2 killed", 2_000), healed("n2 killed", 9_000)]);
    let boot = |at| json!({"level": "INFO", "about": "daemon", "what": "started", "time": time(at)});
    let event = |edge, cause, at| {
        json!({"level": "INFO", "about": "node", "node": "n2", "node_num": 2, "peer": "n1", "peer_num": 1,
            "edge": edge, "cause": cause, "time": time(at)})
    };
    let log = [boot(0), boot(5_000), event("up", "beats", 7_000), event("down", "silent", 20_000)];
    fs::write(dir.path().join("n2.log"), log.map(|entry| entry.to_string()).join("\n")).unwrap();

    ok(&mut timeline(dir.path(), &[&LAB[..], &["-o", "chart.svg"]].concat()));
    fs::read_to_string(dir.path().join("chart.svg")).unwrap()
}

#[test]
fn a_crash_ends_at_the_boot() {
    let bars = elements(&chart_of_a_restart(), "fault");
    assert_contains_all(&bars[0].text, &[&format!("{} to {}", time(2_000), time(5_000))]);
}

#[test]
fn a_down_event_at_the_very_end_is_labeled() {
    assert_contains_all(&chart_of_a_restart(), &[">heartbeat missed<"]);
}

/// Renders the page of a check in which n1 has logged `log`.
fn page_of_n1(log: &[Value], journal: &[Value]) -> String {
    let dir = logs(journal);
    let lines: String = log.iter().map(|entry| format!("{entry}\n")).collect();
    fs::write(dir.path().join("n1.log"), lines).unwrap();
    ok(&mut timeline(dir.path(), &["n1.log", "faults.log", "-o", "-"]))
}

fn event_of_n2(edge: &str, at: u64) -> Value {
    json!({"level": "INFO", "about": "node", "node": "n1", "node_num": 1, "peer": "n2", "peer_num": 2, "edge": edge,
        "time": time(at)})
}

#[test]
fn a_down_event_is_visible_however_short_the_gap() {
    // One pixel is about 100 ms.
    for (gap, has_notch) in [(0, true), (10, true), (100, true), (250, true), (1_000, false)] {
        let log = [("up", 1_000), ("down", 40_000), ("up", 40_000 + gap), ("down", 99_000)];
        let page = page_of_n1(&log.map(|(edge, at)| event_of_n2(edge, at)), &[time_zero()]);

        let times: Vec<_> = elements(&page, "notch").iter().map(|notch| read_axis(&page, notch.x)).collect();
        assert_eq!(times, Vec::from_iter(has_notch.then_some("40.0 s")), "a gap of {gap} ms");
        assert_eq!(
            texts(&page, "legend").concat().contains("brief interruption"),
            has_notch,
            "a gap of {gap} ms"
        );
    }
}

#[test]
fn down_events_that_are_close_together_share_a_notch() {
    let mut log = vec![event_of_n2("up", 1_000)];
    for at in [40_000, 40_020, 40_040, 70_000] {
        log.extend([event_of_n2("down", at), event_of_n2("up", at + 10)]);
    }

    let notches = texts(&page_of_n1(&log, &[time_zero()]), "notch");

    assert_eq!(notches.len(), 2, "{notches:?}");
    assert!(notches[0].starts_with("3 times; "), "{notches:?}");
}

#[test]
fn the_wait_for_the_removal_of_a_dead_node_is_compressed() {
    for crash in [5_000, 200_000] {
        let mut log: Vec<_> = (0..=crash / 5_000)
            .map(|step| event_of_n2(["down", "up"][step as usize % 2], step * 5_000))
            .collect();
        // o2net repeats this message a little later than its timeout.
        for repetition in 1..=11 {
            log.push(json!({"level": "INFO", "about": "connection", "what": "idle", "silent_ms": 5_000, "peer_num": 2,
                "time": time(crash + repetition * 5_001)}));
        }

        let page =
            page_of_n1(&log, &[time_zero(), violation("dead", Some("n1"), &["n1", "n2"], crash + 60_000)]);

        assert!(page.contains(">58 s idle<"), "a crash at {crash} ms: {:?}", texts(&page, "since"));
    }
}

#[test]
fn only_the_unused_delays_of_the_check_cause_no_warning() {
    for (rule, journal, is_shown) in [
        ("symlink-peer:heartbeat/*/*=delay:500ms", time_zero(), false),
        ("mkdir:heartbeat/*=delay-after:20s@1", time_zero(), false),
        ("mkdir:heartbeat/*=EIO", time_zero(), true),
        ("symlink-peer:heartbeat/*/*=delay:500ms", fault("no check", 0), true),
    ] {
        let state = make!(CallFaultState { rule: rule.to_owned() });
        let warning = json!({"level": "WARN", "message": state.unused_warning(), "time": time(2_000)});

        let page = page_of_n1(&[event_of_n2("up", 1_000), warning], &[journal]);

        assert_eq!(page.contains(rule), is_shown, "{rule}");
    }
}

/// librsvg has no CSS variables.
#[test]
fn colors_are_literal() {
    let chart = chart_of_a_restart();
    assert!(!chart.contains("var("), "{chart}");
    assert_contains_all(&chart, &[".paper { fill: #fff; }", ".paper { fill: #0d1117; }"]);
}

#[test]
fn html_under_the_name_of_an_image_gets_a_warning() {
    let dir = logs(&[]);
    for (name, warns) in
        [("t.png", true), ("t.JPG", true), ("t.SVG", true), ("t.svg", false), ("t.html", false)]
    {
        let output = timeline(dir.path(), &["n1.log", "-o", name]).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert!(dir.path().join(name).exists(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).contains("contains HTML"), warns, "{name}");
    }
}
