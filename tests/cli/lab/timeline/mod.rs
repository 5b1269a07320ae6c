//! Tests of `uo2cb timeline`, which renders node logs as an HTML page. Some tests check the page in a
//! browser.

mod chart;

use std::fs::{self, File};
use std::io::{Seek, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use serde::Deserialize;
use serde_json::json;
use uo2cb::protocol::LogLine;
use uo2cb::setup::Cluster;
use uo2cb::{LogFormat, LogTarget, Node};
use uo2cb_test_support::poll::until_some;

use crate::common::{TestEnv, assert_contains_all, fails, ok, wait_for_exit};

/// The logs of two nodes, and the fault journal. One node is disconnected for 9 seconds, and later
/// permanently.
const PARTITION_LOGS: [&str; 3] = ["alpha.json", "beta.json", "faults.json"];

fn timeline(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(crate::common::program());
    command.arg("timeline").args(arguments).current_dir(dir);
    command
}

#[needs(Fuse)]
#[test]
fn page_shows_the_events_of_a_log_or_watch() {
    let env = TestEnv::mountable();
    env.ok("mount config --heartbeat-mode user --log log --log-format json");
    env.create_cluster();
    let mut watch = env.subscribe("watch --json");

    fs::create_dir(env.at("cluster/c/heartbeat/<script>")).unwrap();
    let link = env.at("cluster/c/heartbeat/<script>/n1");
    std::os::unix::fs::symlink(env.at("cluster/c/node/n1"), &link).unwrap();
    env.link("n2");
    env.unlink("n2");
    fs::write(env.at("cluster/c/idle_timeout_ms"), "soon").unwrap_err();

    env.ok("umount config");
    watch.wait_for_exit();
    env.write("watch", watch.lines().join("\n"));

    for log in ["log", "watch"] {
        env.ok(&format!("timeline {log} -o page.html"));
        let page = env.read("page.html");
        assert_contains_all(&page, &[">seen by n1 (1)<", "n1 (1) in &lt;script&gt;", "n2 (2) in R"]);
        assert_contains_all(&page, &["node n2 (2) down in region R, unlinked by pid"]);
        assert!(!page.contains("<script"), "{page}");
        assert_eq!(page.contains("idle_timeout_ms &quot;soon"), log == "log", "{page}");
    }
}

/// Both nodes log the same connection, which lets the timeline compare their clocks.
#[test]
fn clock_skew_is_detected_from_a_connection() {
    let dir = tempfile::tempdir().unwrap();
    let port = uo2cb_test_support::port::reserve();
    let cluster = format!("n1=127.0.0.1:{port},n2=127.0.0.2:{port}").parse::<Cluster>().unwrap();
    let nodes = ["n1", "n2"].map(|own| {
        let log = LogTarget::File(File::create(dir.path().join(own)).unwrap());
        let node = Node::builder().user_heartbeat().log(log, LogFormat::Json).start().unwrap();
        cluster.apply(&node, own).unwrap();
        node.mkdir("cluster/c/heartbeat/R").unwrap();
        for name in ["n1", "n2"] {
            node.symlink(format!("cluster/c/node/{name}"), format!("cluster/c/heartbeat/R/{name}")).unwrap();
        }
        node
    });

    let line = |log: &str, what: &str| {
        let text = fs::read_to_string(dir.path().join(log)).unwrap();
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<LogLine>(line).ok());
        lines.find(|line| line.details.facts.what.as_deref() == Some(what))
    };
    let accepted = until_some("n1 has accepted", || line("n1", "accepted"));
    let connected = until_some("n2 has connected", || line("n2", "connected")).details.facts;
    let facts = &accepted.details.facts;
    assert_eq!(facts.peer.as_deref(), Some("n2"));
    assert_eq!(accepted.node.as_deref(), Some("n1"));
    assert_eq!(accepted.node_num, Some(1));
    assert_eq!(connected.peer_num, Some(1));
    assert_eq!(connected.port, facts.port);
    drop(nodes);

    let page = || {
        ok(&mut timeline(dir.path(), &["n1", "n2", "-o", "page"]));
        fs::read_to_string(dir.path().join("page")).unwrap()
    };
    let without_skew = page();
    assert_contains_all(&without_skew, &["connected"]);
    assert!(!without_skew.contains("ahead of"), "{without_skew}");

    // Rewrite one log as if its node's clock were years ahead.
    let year = &accepted.time.to_string()[..5];
    let log = fs::read_to_string(dir.path().join("n1")).unwrap();
    fs::write(dir.path().join("n1"), log.replace(&format!("\"{year}"), "\"2099-")).unwrap();
    assert_contains_all(&page(), &["<li>The clock of n1 (1) is "]);
}

#[test]
fn invalid_input_is_reported_in_one_line() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
    write("empty", b"");
    write("text", b"2026-11-22T07:55:31.123Z WARN  message\n");
    write("binary", &[0xff; 100_000]);
    write("times", br#"{"time":"22.11.2026 07:55","fault":"cable pulled"}"#);
    write("faults", br#"{"time":"2026-11-22T07:55Z","fault":"cable pulled"}"#);
    write("dull", br#"{"time":"2026-11-22T07:55:31Z","level":"INFO","message":"of another program"}"#);
    let good = br#"{"time":"2026-11-22T07:55:31.123Z","level":"WARN","message":"m"}"#;
    write("good", good);

    let earlier_page = page_of(good);
    write("page", earlier_page.as_bytes());
    for (arguments, status, with) in [
        (&["empty", "-o", "page"][..], 1, "empty: the file is empty"),
        (&["text", "-o", "page"], 1, "text: the log is in text format; JSON is required"),
        (&["binary", "-o", "page"], 1, "binary: not a JSON log"),
        (&["times", "-o", "page"], 1, "times: \"22.11.2026 07:55\" is not an ISO 8601 time"),
        (&["faults", "-o", "page"], 1, "faults: contains only faults; add the log of at least one node"),
        (&["dull", "-o", "page"], 1, "dull: the JSON log has no entries about nodes"),
        (&["none", "good", "-o", "page"], 1, "none: No such file or directory"),
        (&[".", "-o", "page"], 1, ".: Is a directory"),
        (&["good", "-o", "no/page"], 1, "no/page: No such file or directory"),
        // The output is checked before any log is read.
        (&["none", "-o", "no/page"], 1, "no/page: No such file or directory"),
        (&["good", "-o", "./good"], 2, "would overwrite the log good"),
        (&["none", "good", "-o", "./good"], 1, "none: No such file or directory"),
    ] {
        fails(&mut timeline(dir.path(), arguments), status, with);
        assert_eq!(fs::read_to_string(dir.path().join("page")).unwrap(), earlier_page, "{arguments:?}");
    }
    assert_eq!(fs::read(dir.path().join("good")).unwrap(), good);

    // The readable logs are shown, with a warning for each unreadable one.
    ok(&mut timeline(dir.path(), &["text", "good", "empty", "-o", "page"]));
    let page = fs::read_to_string(dir.path().join("page")).unwrap();
    assert_contains_all(&page, &["<li>text: the log is in text format", "<li>empty: the file is empty"]);
}

/// Renders the page for a log that is passed on stdin.
fn page_of(text: &[u8]) -> String {
    let mut input = tempfile::tempfile().unwrap();
    input.write_all(text).unwrap();
    input.rewind().unwrap();
    ok(timeline(Path::new("/"), &["-", "-o", "-"]).stdin(input))
}

#[test]
fn collected_logs_are_unwrapped() {
    let log = include_str!("alpha.json");
    let plain = page_of(log.as_bytes());
    assert!(plain.contains("seen by alpha (0)"), "{plain}");

    let each = |wrap: &dyn Fn(&str) -> String| log.lines().map(wrap).collect::<Vec<_>>().join("\n");
    let docker = |line: &str| json!({"log": format!("{line}\n"), "stream": "stderr"}).to_string();
    let values: Vec<_> = log.lines().map(|line| json!(["1767225600000000000", line])).collect();

    for (what, text) in [
        ("journalctl -o json", each(&|line| json!({"MESSAGE": line, "PRIORITY": "6"}).to_string())),
        ("with bytes", each(&|line| json!({"MESSAGE": line.as_bytes(), "PRIORITY": "6"}).to_string())),
        ("journalctl -o json-pretty", each(&|line| format!("{:#}", json!({"MESSAGE": line, "_PID": "7"})))),
        ("journalctl -o export", each(&|line| format!("_PID=7\nMESSAGE={line}\nPRIORITY=6\n"))),
        ("journalctl", each(&|line| format!("Dec 17 16:29:45 db1 uo2cb[7]: {line}"))),
        ("Docker", each(&docker)),
        ("Docker, in the journal", each(&|line| json!({"MESSAGE": docker(line)}).to_string())),
        ("Kubernetes", each(&|line| format!("2026-12-17T16:29:45.288123456Z stderr F {line}"))),
        (
            "Filebeat",
            each(&|line| json!({"event": {"kind": "x"}, "log": {"offset": 7}, "message": line}).to_string()),
        ),
        ("Fluent Bit", each(&|line| format!("[0] tail.0: [[1765988985.2, {{}}], {}]", json!({"log": line})))),
        ("logcli", each(&|line| format!("2026-12-17T16:29:45Z {{job=\"x\"}} {line}"))),
        ("CSV", each(&|line| format!("1767225600000,\"{}\",x", line.replace('"', "\"\"")))),
        ("Loki", json!({"data": {"result": [{"stream": {"job": "x"}, "values": values}]}}).to_string()),
    ] {
        assert!(page_of(text.as_bytes()) == plain, "{what}: {}", &text[..300]);
    }
}

/// A large number of faults must not displace a node's own events from the page.
#[test]
fn many_faults_do_not_displace_node_events() {
    let up = r#"{"event":{"time":"2026-01-01T00:00:00Z","edge":"up","node":{"name":"n1","num":1},"region":"R","text":"t"}}"#;
    let fault = |second: u32| {
        let time = format!("2026-01-01T{:02}:{:02}:{:02}", second / 3600, second / 60 % 60, second % 60);
        format!("{{\"time\":\"{time}Z\",\"fault\":\"cut\"}}\n{{\"time\":\"{time}.5Z\",\"healed\":\"cut\"}}\n")
    };

    let log = format!("{up}\n{}", (0..6_000).map(fault).collect::<String>());
    assert!(page_of(log.as_bytes()).contains(">n1 (1) in R<"));
}

/// Times are shown in UTC, whatever their input format, and include the date if the log spans midnight.
#[test]
fn dates_are_shown_if_the_log_spans_midnight() {
    let dir = tempfile::tempdir().unwrap();
    let line = |time: &str, text: &str| format!(r#"{{"time":"{time}","level":"WARN","message":"{text}"}}"#);
    let log = [line("2026-11-23T00:59:50+0100", "before"), line("20261123T000010,5Z", "after")].join("\r\n");
    fs::write(dir.path().join("log"), log).unwrap();

    ok(&mut timeline(dir.path(), &["log", "-o", "page"]));
    let page = fs::read_to_string(dir.path().join("page")).unwrap();
    assert_eq!(ok(&mut timeline(dir.path(), &["log", "-o", "-"])), page);

    let log = File::open(dir.path().join("log")).unwrap();
    assert_contains_all(&ok(timeline(dir.path(), &["-", "-o", "-"]).stdin(log)), &["<td>after</td>"]);
    assert_contains_all(
        &page,
        &["<td>2026-11-22 23:59:50.000</td>", "<td>2026-11-23 00:00:10.500</td>", ">11-22 23:59:50<"],
    );
}

/// The logs of a lab with three nodes.
const LAB: [&str; 4] = ["n1.log", "n2.log", "n3.log", "faults.log"];

/// For each chart in the documentation: the directory of its logs below `tests/lab/timeline`, the names of the
/// logs, and the chart's file name.
const DOC_CHARTS: [(&str, &[&str], &str); 2] =
    [("", &PARTITION_LOGS, "timeline.svg"), ("minimal", &LAB, "broken.svg")];

#[test]
fn charts_in_the_documentation_are_up_to_date() {
    let temp_dir = tempfile::tempdir().unwrap();
    for (dir, logs, chart) in DOC_CHARTS {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cli/lab/timeline").join(dir);
        let path = temp_dir.path().join(chart);
        let output = ok(&mut timeline(&dir, &[logs, &["-o", path.to_str().unwrap()]].concat()));
        assert_eq!(output, "");

        let committed = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(chart);
        assert!(
            fs::read(path).unwrap() == fs::read(committed).unwrap(),
            "regenerate it: cd {}; uo2cb timeline {} -o {chart}",
            dir.display(),
            logs.join(" ")
        );
    }
}

/// A script that replaces the page with a JSON report of its texts and layout problems.
const LAYOUT_PROBE: &str = include_str!("layout_probe.html");

#[derive(Deserialize)]
struct LayoutReport {
    texts: Vec<String>,
    wrong: Vec<String>,
    marks: usize,
    rows: usize,
}

/// Asserts that nothing on the page overlaps. Returns `None` without Chromium.
fn in_browser(page: &str, width: &str) -> LayoutReport {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let with_script = page.replace("default-src 'none'; ", "") + &LAYOUT_PROBE.replace("WIDTH", width);
    fs::write(at("page.html"), with_script).unwrap();

    let mut browser = Command::new("chromium");
    browser
        .args(["--headless=new", "--no-sandbox", "--disable-gpu", "--dump-dom"])
        .arg(format!("--user-data-dir={}", at("profile").display()))
        .arg(format!("--window-size={width},900"))
        .arg(at("page.html"));
    browser.stdin(Stdio::null()).stdout(File::create(at("dom")).unwrap()).stderr(Stdio::null());
    let mut browser = browser.spawn().expect("this test needs chromium");
    wait_for_exit(&mut browser);

    let dom = fs::read_to_string(at("dom")).unwrap();
    let report = dom.split_once("<pre>").and_then(|(_, rest)| rest.split_once("</pre>"));
    let report: LayoutReport = serde_json::from_str(report.unwrap_or_else(|| panic!("{dom}")).0).unwrap();
    assert!(report.wrong.is_empty(), "{width}: {:#?}", report.wrong);
    report
}

#[test]
#[ignore = "host tier: needs Chromium"]
fn nothing_overlaps_in_a_browser() {
    let logs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/cli/lab/timeline");
    let page = ok(&mut timeline(&logs, &[&PARTITION_LOGS[..], &["-o", "-"]].concat()));

    for width in ["1300", "600"] {
        let report = in_browser(&page, width);
        for wanted in [
            "seen by alpha (0)",
            "seen by beta (1)",
            "beta's cable pulled",
            "quorum kept",
            "self-fenced: lost quorum",
            "heartbeat missed",
            "quorum hold",
        ] {
            assert!(report.texts.iter().any(|text| text.starts_with(wanted)), "{width}: no {wanted}");
        }
        assert!(report.marks >= 3, "{width}: {} marks", report.marks);
        assert!(report.rows > 40, "{width}: {} rows", report.rows);
    }
}
